//! `raftctl ns delete`.
//!
//! Only a question waits for the storage of the backups. Otherwise the delete comes first.

use common::{
    Client,
    types::{DeleteNamespace, NamespaceInfo, Revision},
};

use super::Invocation;
use crate::{
    operations::cover::Cover,
    output::{
        Failure, Hint, Record, Value,
        shell::word,
        text::{counted, escape},
    },
};

pub(super) async fn run(name: &str, invocation: &Invocation) -> Result<(), Failure> {
    let (client, output) = (invocation.connect().await?, &invocation.output);

    // Ask first. `created` is the revision that created the namespace, and `cover` says whether a backup has
    // the namespace.
    let (mut created, mut cover, mut only_if_empty) = (None, None, false);
    if !invocation.prompt.assumes_yes() {
        let info = client.describe_namespace(name).await?;
        created = Some(info.create_revision);

        // An empty namespace needs no confirmation. The delete then fails if somebody writes a key before it.
        only_if_empty = info.keys == 0;
        if info.keys > 0 {
            cover = confirm(&info, &client, invocation).await?;
        }
    } else if !output.is_quiet() {
        created = Some(client.describe_namespace(name).await?.create_revision);
    }

    let delete = DeleteNamespace {
        name: name.to_owned(),
        only_if_empty,
    };
    let reply = client.write(delete).await?;

    let record = Record::new()
        .json("name", name)
        .field("keys", Value::Count(reply.deleted))
        .field("revision", Value::Id(reply.revision));
    let (keys, revision) = (counted(reply.deleted, "key"), reply.revision);
    let text = format!("deleted {} with {keys}  revision {revision}", escape(name));
    output.done_as(&record, text)?;
    output.flush()?;

    // Show the way back. Search the backups now, unless the question has done so.
    if let Some(created) = created.filter(|_| !output.is_quiet()) {
        let cover = match cover {
            Some(cover) => cover,
            None => {
                let cover = Cover::find(&client, created..revision).await;
                tell(&cover, name, Some(revision), invocation);
                cover
            }
        };

        if let Some(command) = cover.way_back(name, revision, invocation.program()) {
            output.note(match cover.is_found() {
                true => format!("to bring it back: {command}"),
                false => format!("to bring it back, try: {command}"),
            });
        }
    }
    Ok(())
}

/// Asks for the name, after saying what a backup has and how to keep an undo. Returns the cover that it has shown.
async fn confirm(
    info: &NamespaceInfo,
    client: &Client,
    invocation: &Invocation,
) -> Result<Option<Cover>, Failure> {
    let (name, output, prompt) = (&info.name, &invocation.output, invocation.prompt);
    let keys = counted(info.keys, "key");
    let effect = format!("this deletes namespace {name:?} and the {keys} in it (there is no undo)");
    if output.is_quiet() {
        return prompt.confirm_by_name(effect, name).await.map(|()| None);
    }
    let space = client.namespace(name);
    let (cover, history) = tokio::join!(
        Cover::find(client, info.create_revision..Revision::MAX),
        space.describe_history()
    );
    let by_prefix = matches!(history, Ok(Some(_))).then(|| {
        let del = format!("{} del {} --prefix ''", invocation.program(), word(name));
        format!("an undo can take back a delete of only the keys: {del}")
    });
    if prompt.is_interactive() {
        tell(&cover, name, None, invocation);
        by_prefix.iter().for_each(|text| output.note(text));
    }
    match prompt.confirm_by_name(effect, name).await {
        // A script reads stderr as one error.
        Err(failure) if !prompt.is_interactive() => {
            let backups = (cover != Cover::NoSchedule).then(|| cover.describe(name, None));
            let ways_back = [backups, by_prefix].into_iter().flatten().map(Hint::from);
            let hint = Hint::lines(failure.hint().into_iter().chain(ways_back));
            Err(failure.with_hint(hint))
        }
        confirmed => confirmed.map(|()| Some(cover)),
    }
}

/// Says whether a backup has the namespace.
fn tell(cover: &Cover, name: &str, deleted: Option<Revision>, invocation: &Invocation) {
    let (output, text) = (&invocation.output, cover.describe(name, deleted));
    match cover {
        // A script that runs at a cluster without schedules would get this warning each time.
        Cover::NoSchedule if !invocation.prompt.is_interactive() => {}
        Cover::Found(_, _, Some(_)) => output.note(&text),
        _ => output.warn(&text),
    }
}
