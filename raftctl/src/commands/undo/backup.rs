//! Tells the user how to get a state from a backup, if the history lacks it.

use std::time::SystemTime;

use common::{
    Error,
    json::time,
    types::{ListSchedules, Moment, Sender, WatchTarget},
};

use super::{Invocation, Scope};
use crate::{
    mistakes::creation,
    operations::stored::Folder,
    output::{
        Failure, Hint, command, hint,
        shell::{option, word},
    },
};

/// Converts the error of a request for the state at a moment. No advised command overwrites a key.
pub(crate) async fn advise(
    error: Error,
    scope: &Scope<'_>,
    moment: Moment,
    invocation: &Invocation,
) -> Failure {
    if !matches!(
        error,
        Error::NoHistory { .. }
            | Error::RevisionUnavailable {
                is_future: false,
                ..
            }
    ) {
        return super::failure(error, None);
    }
    if let Some(failure) = creation::explain(&error, &invocation.client()).await {
        return failure;
    }

    let (client, stored) = (invocation.client(), source_of(moment, invocation).await);

    // A user who may not describe the namespace cannot tell when it was created. So do not claim that a backup has the
    // state.
    if let (None, Error::RevisionUnavailable { oldest, .. }) = (&stored, &error)
        && !client
            .is_allowed(|sender| sender.may_describe(scope.namespace))
            .await
    {
        let hint = format!(
            "the earliest moment is revision {oldest}; give that number instead\n\
             the namespace may be younger than the moment that you gave; if it is older, an admin may have a backup"
        );
        return Failure::Api(error).with_other_hint(hint);
    }

    let found = match stored {
        Some(_) => "only a backup has that state".into(),
        None => hint![
            "only a backup has that state, such as a FILE of ",
            command("snapshot save")
        ],
    };
    let source = stored.as_deref().unwrap_or("FILE");

    let (program, name) = (invocation.program(), word(scope.namespace));
    // A name has at most 64 characters.
    let copy = word(format!("{:.55}-restored", scope.namespace));
    let next = match &scope.target.keys {
        WatchTarget::Key(key) => format!(
            "this then prints the old value:\n  {program} get {copy} -- {}",
            word(key)
        ),
        WatchTarget::Prefix(prefix) => {
            let prefix = if prefix.is_empty() {
                String::new()
            } else {
                option("prefix", prefix)
            };
            format!(
                "without --dry-run, this then writes the old values back, and keeps newer keys:\n  \
                 {program} export {copy}{prefix} | {program} import {name} --on-conflict overwrite --dry-run"
            )
        }
    };
    let nearest = match error {
        Error::RevisionUnavailable { oldest, .. } => {
            format!("\nwithout a backup, the earliest moment is revision {oldest}")
        }
        _ => String::new(),
    };
    let steps = format!(
        "this copies its keys into a new namespace:\n  \
         raftnoded extract {source} --namespace {name} | {program} import {copy} --fail-if-empty\n{next}{nearest}"
    );
    Failure::Api(error).with_other_hint(Hint::lines([found, steps.into()]))
}

/// Returns the arguments with which `raftnoded extract` finds the state at a moment, if a schedule may have it.
///
/// A kept log has the exact state, so its schedule is the best one. `extract` chooses among the files itself.
async fn source_of(moment: Moment, invocation: &Invocation) -> Option<String> {
    let client = invocation.client();
    if !client.is_allowed(Sender::may_back_up).await {
        return None;
    }

    // `--before` excludes its value, so add one to include the wanted moment.
    let moment = match moment {
        Moment::Ago(ago) => SystemTime::now().checked_sub(ago)?.into(),
        moment => moment,
    };
    let before = match moment {
        Moment::Revision(wanted) => wanted.saturating_add(1).to_string(),
        Moment::Date(wanted) => time::date(wanted.saturating_add(1)),
        _ => return None,
    };

    let schedules = client.read(ListSchedules, Default::default()).await.ok()?;
    let logs = client.kept_logs().await.unwrap_or_default();
    let cluster = invocation.look().await.ok()?;
    let folders = schedules
        .iter()
        .map(|info| Folder::new(&info.schedule, &logs, &cluster.cluster_id));
    let best = folders.min_by_key(|folder| !folder.is_shipping)?;
    Some(format!("{} --before {before}", word(best.url)))
}
