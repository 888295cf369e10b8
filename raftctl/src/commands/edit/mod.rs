//! `raftctl edit`: opens a value in an editor, and writes it unless somebody else has changed it.

mod document;
mod lifetimes;
mod merge;
mod prefix;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    json::Current,
    protocol::TypedPut,
    types::{Condition, Consistency, Entry, Get, Lifetime, Put, Sender, WhoAmI},
};
use serde_json::json;
use similar::TextDiff;

use super::Invocation;
use crate::{
    args::{KeyArgs, bytes},
    mistakes::{folder, typo},
    operations::types::kind::Edited,
    output::{
        self, Exit, Failure, Hint, Record, Value, command,
        error::arguments,
        hint,
        shell::{option, subcommand},
        text::{escape, quote},
    },
    system::editor::{Draft, not_text},
};

/// A longer search for differences is cut short.
const DIFF_TIME: Duration = Duration::from_secs(1);

const USAGE: &str =
    "raftctl edit [OPTIONS] <NS> <KEY>\n       raftctl edit [OPTIONS] <NS> --prefix <P>";

const DETAILS: &str = "\
Opens the value in $VISUAL, $EDITOR or vi, and writes it when the editor exits. A missing key is \
created. The key keeps its TTL and its type. The value must be UTF-8 text. A newline that the editor adds at \
the end is removed. If KEY does not exist but is a folder with keys, a terminal offers to edit those.

If someone else changes the key in the meantime, nothing is written and the exit code is 4. The \
differences are printed on stderr, and your text is kept in a file.

--prefix opens all keys with the prefix as one YAML document, like a nested export. \
It shows your changes and writes only those, in one transaction. A setting that you remove is deleted, \
and an empty file cancels the edit. Changes that others make in the meantime stay. If one conflicts with \
yours, or the YAML is invalid, nothing is written: a terminal offers the editor again, and otherwise \
your text is kept in a file. Collections, binary values and keys with a lease are not shown, and stay.

Plain output: CHANGED (true or false), REVISION, VERSION. With --prefix: CHANGED, REVISION, WRITTEN, \
DELETED.";

/// The arguments of `raftctl edit`.
#[derive(clap::Args, Debug)]
#[command(override_usage = USAGE, after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Key
    #[arg(required_unless_present = "prefix", value_parser = bytes())]
    key: Option<Bytes>,
    /// Edit all keys with this prefix as one YAML document, such as app/; '' is the whole namespace
    #[arg(long, value_name = "P", conflicts_with = "key", allow_hyphen_values = true, value_parser = bytes())]
    prefix: Option<Bytes>,
}

impl Args {
    /// Returns the namespace and the key or prefix.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        Some((&self.namespace, self.key.as_ref().or(self.prefix.as_ref())?))
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let namespace = args.namespace.clone();
    match args.key.clone() {
        Some(key) => edit_key(&KeyArgs { namespace, key }, invocation).await,
        None => {
            prefix::run(
                &namespace,
                &args.prefix.clone().unwrap_or_default(),
                invocation,
            )
            .await
        }
    }
}

async fn edit_key(at: &KeyArgs, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let KeyArgs { namespace, key } = at;
    let client = invocation.connect().await?;
    if let Some(folder) = chosen_folder(at, &client, invocation).await? {
        return prefix::run(namespace, &folder, invocation).await;
    }

    let read = async || {
        let get = Get::new(namespace, key.clone());
        match client.get_typed(&get).await {
            // The write creates the namespace, or tells why not.
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok((None, None)),
            found => found,
        }
    };
    let record = |changed: bool, written: Option<(u64, u64)>| {
        let (revision, version) = written.unzip();
        let record = at.record().field("changed", changed.to_string());
        record
            .field("revision", revision.map(Value::Id))
            .field("version", version)
    };
    loop {
        let (base, old_type) = match read().await {
            Err(error @ Error::Forbidden { .. }) => return Err(forbidden(error, at, &client).await),
            found => found?,
        };
        let original = text(namespace, key, base.as_ref())?;
        let Some(draft) = Draft::edit(key, &original).await? else {
            let written = base.map(|base| (base.revision, base.version));
            let text = "unchanged: nothing was written".to_owned();
            return output.done_as(&record(false, written), text);
        };
        let condition = match &base {
            Some(entry) => Condition::Revision(entry.revision),
            None => Condition::Absent,
        };
        let put = Put {
            condition: Some(condition),
            lifetime: Lifetime::Keep,
            ..Put::new(namespace, key.clone(), draft.text.clone())
        };
        let Edited {
            value_type,
            warning,
        } = Edited::new(&original, old_type, &draft.text);
        match client.put_typed(TypedPut { put, value_type }).await {
            Ok(reply) => {
                draft.discard();
                if let Some(warning) = warning {
                    output::warning(&warning);
                }

                let (revision, version) = (reply.revision, reply.version);
                if reply.namespace_created {
                    typo::note_created(namespace, output);
                }
                let text = format!("revision {revision}  version {version}");
                return output.done_as(&record(true, Some((revision, version))), text);
            }
            Err(Error::Rejected(Rejection::ConditionFailed { .. })) => {}
            Err(error) => return Err(error.into()),
        }
        let (theirs, _) = read().await?;
        let difference = difference(key, theirs.as_ref(), &draft.text);
        output.difference(&difference);
        let kept = draft.keep();

        let (question, cause, remedy) = match theirs {
            Some(_) => (
                "Someone else changed the key. Edit the new value?",
                format!("someone else changed key {}", quote(key)),
                " opens the new value",
            ),
            None => (
                "The key has expired or was deleted. Edit it as a new key?",
                format!("key {} has expired or was deleted", quote(key)),
                " creates it again",
            ),
        };
        if !invocation.prompt.agrees(question.to_owned()).await? {
            let message = format!("{cause}; nothing was written");
            let hint = hint![
                command(format!("edit {}", arguments(namespace, key))),
                remedy
            ];
            let current = theirs.map(|entry| Current {
                version: entry.version,
                revision: entry.revision.into(),
            });
            let details = Record::new()
                .json("key", key)
                .json("current", json!(current))
                .json("difference", difference)
                .json("kept", kept.display().to_string());
            let failure = Failure::new(Exit::PRECONDITION, "condition_failed", message);
            return Err(failure.with_hint(hint).with_details(details));
        }
    }
}

/// Returns the folder to edit instead of the key, if the key only names a folder and the user agrees.
///
/// A script may create such a key on purpose, so it only gets a note.
async fn chosen_folder(
    at: &KeyArgs,
    client: &Client,
    invocation: &Invocation,
) -> Result<Option<Bytes>, Failure> {
    let (output, prompt) = (&invocation.output, invocation.prompt);
    if output.is_quiet() {
        return Ok(None);
    }
    let Some(folder) = folder::instead_of(&at.namespace, &at.key, client).await else {
        return Ok(None);
    };

    let (key, shown) = (quote(&at.key), quote(&folder));
    output.remark(hint![
        format!("key {key} does not exist, but the folder {shown} has keys; "),
        edit_command(&at.namespace, &folder),
        " opens them as one document"
    ]);

    // The editor would cover the note at once, so ask first. `--yes` must not change what a script edits.
    let can_ask = prompt.is_interactive() && !prompt.assumes_yes();
    let question = format!("Edit the keys in {shown} instead of a new key?");
    let is_chosen = can_ask && prompt.agrees(question).await?;
    Ok(is_chosen.then_some(folder))
}

/// Returns the failure for a key that the user may not read.
///
/// A grant on `app/` does not cover the key `app`. A user with that grant most likely means the folder, and needs
/// no wider grant.
async fn forbidden(error: Error, at: &KeyArgs, client: &Client) -> Failure {
    let failure = Failure::Api(error);
    let sender = client.read(WhoAmI, Consistency::STALE).await.ok();
    let Some(folder) = sender.and_then(|sender| granted_folder(at, &sender)) else {
        return failure;
    };

    let (key, shown) = (quote(&at.key), quote(&folder));
    let message = format!("your grants cover the folder {shown}, but not the key {key}");
    let hint = hint![
        edit_command(&at.namespace, &folder),
        " opens the keys of the folder as one document"
    ];
    failure.with_message(message).with_hint(hint)
}

/// Returns the key with a separator, if the sender may read that folder.
fn granted_folder(at: &KeyArgs, sender: &Sender) -> Option<Vec<u8>> {
    let folders = [b"/", b":"].map(|separator| [&at.key[..], separator].concat());
    folders
        .into_iter()
        .find(|folder| sender.may_read(&at.namespace, folder))
}

/// Returns the command that edits the keys of a folder.
fn edit_command(namespace: &str, folder: &[u8]) -> Hint {
    let options = option("prefix", folder);
    command(subcommand("edit", &[namespace.as_bytes()], &options))
}

/// Returns the value as text. That of a missing key is empty.
fn text(namespace: &str, key: &[u8], entry: Option<&Entry>) -> Result<Bytes, Failure> {
    let Some(entry) = entry else {
        return Ok(Bytes::new());
    };
    if std::str::from_utf8(&entry.value).is_ok() {
        return Ok(entry.value.clone());
    }
    Err(not_text(namespace, key, entry.revision))
}

/// Returns the differences between the current value and the text of the user.
fn difference(key: &[u8], theirs: Option<&Entry>, ours: &[u8]) -> String {
    let key = escape(key);
    let now = match theirs {
        Some(entry) => format!("{key} at revision {}", entry.revision),
        None => format!("{key} has expired or was deleted"),
    };
    let theirs = theirs.map_or_else(Bytes::new, |entry| entry.value.clone());
    let theirs = String::from_utf8_lossy(&theirs);
    let ours = String::from_utf8_lossy(ours);
    let mut config = TextDiff::configure();
    let diff = config.timeout(DIFF_TIME).diff_lines(&theirs, &ours);
    let mut unified = diff.unified_diff();
    unified.header(&now, "your text").to_string()
}
