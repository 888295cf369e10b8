//! `raftctl edit`: opens a value in an editor, and writes it unless somebody else has changed it.

mod document;
mod lifetimes;
mod merge;
mod origins;
mod prefix;
#[cfg(test)]
mod tests;
mod types;

use std::io::{self, IsTerminal};

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    json::Current,
    protocol::TypedPut,
    types::{Condition, Consistency, Entry, Get, Lifetime, Put, Sender, ValueType, WhoAmI},
};
use serde::de::IgnoredAny;
use serde_json::json;

use super::Invocation;
use crate::{
    args::{KeyArgs, bytes},
    mistakes::{folder, typo},
    operations::types::kind::{Edited, is_json},
    output::{
        Exit, Failure, Hint, Record, Value, command, diff,
        error::arguments,
        hint,
        shell::{option, subcommand},
        text::quote,
    },
    system::editor::{Draft, not_text},
};

const USAGE: &str =
    "raftctl edit [OPTIONS] <NS> <KEY>\n       raftctl edit [OPTIONS] <NS> --prefix <P>";

const DETAILS: &str = "\
Opens the value in $VISUAL, $EDITOR or vi, and writes it when the editor exits. A missing key is \
created, unless it names a folder with keys. The key keeps its TTL and its type. The value must be \
UTF-8 text. A newline that the editor adds at the end is removed. An empty file cancels the edit.

--prefix opens all keys with the prefix as one YAML document, like a nested export. \
It shows your changes and writes only those, in one transaction. A setting that you remove is deleted, \
and an empty file cancels the edit. A setting keeps its TTL and its type, also under a new name. \
Collections, binary values and keys with a lease are not shown, and stay.

Nothing is written if JSON or YAML no longer parses, if a value no longer fits its type, or if someone \
else's change conflicts with yours. A terminal then offers the editor again. Otherwise your text is \
kept in a file, and the exit code is 1, or 4 after a conflict.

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
    let prefix = args.prefix.clone().unwrap_or_default();
    match args.key.clone() {
        Some(key) => edit_key(&KeyArgs { namespace, key }, invocation).await,
        None => prefix::run(&namespace, &prefix, invocation).await,
    }
}

async fn edit_key(at: &KeyArgs, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let KeyArgs { namespace, key } = at;
    let client = invocation.connect().await?;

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
        if base.is_none()
            && let Some(folder) = chosen_folder(at, &client, invocation).await?
        {
            return prefix::run(namespace, &folder, invocation).await;
        }

        let original = text(namespace, key, base.as_ref())?;
        let Some(draft) = edit_value(at, &original, old_type, invocation).await? else {
            let written = base.map(|base| (base.revision, base.version));
            let text = "unchanged: nothing was written".to_owned();
            return output.done_as(&record(false, written), text);
        };

        let kept = |base: &Entry| ValueType::of_changed_string(&base.value, &draft.text);
        let value_type = old_type.or(base.as_ref().and_then(kept));
        let condition = match &base {
            Some(entry) => Condition::Revision(entry.revision),
            None => Condition::Absent,
        };
        let put = Put {
            condition: Some(condition),
            lifetime: Lifetime::Keep,
            ..Put::new(namespace, key.clone(), draft.text.clone())
        };
        match client.put_typed(TypedPut { put, value_type }).await {
            Ok(reply) => {
                draft.discard();
                if reply.namespace_created {
                    typo::note_created(namespace, output);
                }
                let (revision, version) = (reply.revision, reply.version);
                let text = format!("revision {revision}  version {version}");
                return output.done_as(&record(true, Some((revision, version))), text);
            }
            Err(Error::Rejected(Rejection::ConditionFailed { .. })) => {}
            Err(error) => return Err(error.into()),
        }

        let (theirs, _) = read().await?;
        on_conflict(at, theirs, &draft, invocation).await?;
    }
}

/// Lets the user edit a value until it fits its type. Returns the text, or `None` if it is unchanged or empty.
async fn edit_value(
    at: &KeyArgs,
    original: &[u8],
    stored: Option<ValueType>,
    invocation: &Invocation,
) -> Result<Option<Draft>, Failure> {
    let Some(mut draft) = Draft::edit(&at.key, original).await? else {
        return Ok(None);
    };

    // An empty file cancels the edit, as with a prefix.
    while draft.text != original && !draft.text.is_empty() {
        let Some(problem) = misfit(original, stored, &draft.text) else {
            return Ok(Some(draft));
        };
        let name = arguments(&at.namespace, &at.key);
        let put = command(format!("put {name} --file FILE --type text --keep-ttl"));
        let failure = Failure::new(Exit::ERROR, "invalid_input", problem)
            .with_hint(hint!["correct it, or change the type with ", put]);
        correct(failure, &mut draft, invocation).await?;
    }
    draft.discard();
    Ok(None)
}

/// Returns why an edited text cannot replace a value. The reason has no part of either, which may be secrets.
fn misfit(original: &[u8], stored: Option<ValueType>, text: &[u8]) -> Option<String> {
    // Programs also parse an object or an array that has no type.
    let guessed = is_json(original, false).then_some(ValueType::Json);
    let wanted = stored.or(guessed)?;
    if Edited::new(original, Some(wanted), text)
        .value_type
        .is_some()
    {
        return None;
    }

    let place = match serde_json::from_slice::<IgnoredAny>(text) {
        Err(error) => format!("line {}, column {}: ", error.line(), error.column()),
        Ok(_) => String::new(),
    };
    Some(format!("{place}the text is not {}", wanted.description()))
}

/// Tells the user that someone else has changed the key. Fails unless the user wants to edit it again.
async fn on_conflict(
    at: &KeyArgs,
    theirs: Option<Entry>,
    draft: &Draft,
    invocation: &Invocation,
) -> Result<(), Failure> {
    // A log must have no values.
    if io::stderr().is_terminal() {
        let value = theirs.as_ref().map(|entry| &entry.value[..]);
        let mut lines = vec![diff::note("from the current value to your text")];
        lines.extend(diff::lines(value, Some(&draft.text)));
        invocation
            .output
            .preview(|style| diff::unified(&lines, style.color));
    }

    let key = quote(&at.key);
    let (question, cause, remedy) = match theirs {
        Some(_) => (
            "Edit the new value?",
            format!("someone else changed key {key}"),
            " opens the new value",
        ),
        None => (
            "Edit it as a new key?",
            format!("key {key} has expired or was deleted"),
            " creates it again",
        ),
    };
    let edit = command(format!("edit {}", arguments(&at.namespace, &at.key)));
    let message = format!("{cause}; nothing was written");
    let failure = Failure::new(Exit::PRECONDITION, "condition_failed", message)
        .with_hint(hint![edit, remedy]);

    let current = theirs.map(|entry| Current {
        version: entry.version,
        revision: entry.revision.into(),
    });
    let details = Record::new()
        .json("key", &at.key)
        .json("current", json!(current));
    offer_editor(question, failure, details, draft, invocation).await
}

/// Opens an invalid text in the editor again, if the user wants that.
async fn correct(
    failure: Failure,
    draft: &mut Draft,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let message = format!("{failure}; nothing was written");
    let failure = failure.with_message(message);
    let question = "Edit the file again?";
    offer_editor(question, failure, Record::new(), draft, invocation).await?;
    draft.reopen().await
}

/// Ends the command with a failure, unless the user sees it and wants the editor again.
async fn offer_editor(
    question: &str,
    failure: Failure,
    details: Record,
    draft: &Draft,
    invocation: &Invocation,
) -> Result<(), Failure> {
    if !can_ask(invocation) {
        return Err(failure.with_details(details.json("kept", draft.path().display().to_string())));
    }

    invocation.output.failure(&failure);
    match invocation.prompt.agrees(question.to_owned()).await? {
        true => Ok(()),
        false => Err(Failure::Silent(failure.exit())),
    }
}

/// Whether the user can decide what to edit. `--yes` must not: an editor that is a script would repeat its changes.
fn can_ask(invocation: &Invocation) -> bool {
    invocation.prompt.is_interactive() && !invocation.prompt.assumes_yes()
}

/// Returns the folder to edit instead of a missing key, if the key names one and the user agrees.
///
/// # Errors
/// If the user cannot be asked. An editor that is a script would find nothing to change, and succeed.
async fn chosen_folder(
    at: &KeyArgs,
    client: &Client,
    invocation: &Invocation,
) -> Result<Option<Bytes>, Failure> {
    let Some(folder) = folder::instead_of(&at.namespace, &at.key, client).await else {
        return Ok(None);
    };

    let (key, shown) = (quote(&at.key), quote(&folder));
    if !can_ask(invocation) {
        let message = format!("key {key} does not exist, but the folder {shown} has keys");
        let edit = edit_command(&at.namespace, &folder);
        let hint = hint![edit, " opens them as one document; `put` creates the key"];
        return Err(Failure::usage(message, hint));
    }

    let question = format!("Edit the keys in {shown} instead of a new key?");
    Ok(invocation.prompt.agrees(question).await?.then_some(folder))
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
