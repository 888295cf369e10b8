//! `raftctl edit --prefix`: opens the keys with a prefix as one YAML document.
//!
//! Only the keys that the user has changed are written, in one transaction that compares each of them. The file is
//! removed only when its changes are stored, or the user has emptied it.

use std::io::{self, IsTerminal};

use bytes::Bytes;
use common::{Error, ErrorCode, types::Revision};
use serde_json::json;

use super::{
    Invocation,
    document::{Changes, Document, Settings, is_blank},
    lifetimes,
    merge::{Merged, merge},
    offer_editor,
};
use crate::{
    commands::{plans, undo::offer::Written},
    formats::{Item, read::excerpt},
    mistakes::{folder::check_prefix, typo},
    operations::transfer::{
        Destination, Writer,
        plan::{Difference, Plan},
    },
    output::{
        Exit, Failure, Record, Table, Tone, Value,
        shell::{option, word},
        text::{counted, quote},
    },
    system::editor::Draft,
    waiting::prefix::Prefix,
};

/// The end of the name of the file. It tells the editor the format.
const FILE: &[u8] = b"settings.yaml";

/// The most omitted keys that the document names.
const MAX_NAMED: usize = 10;

/// How an attempt to write ends.
enum Outcome {
    /// The keys already have the new values.
    Unchanged,
    Written(Changes, Revision),
    /// Nothing was written. These are the current keys.
    Conflict(Merged, Settings),
}

struct Edit<'a> {
    source: Prefix,
    invocation: &'a Invocation,
}

pub(super) async fn run(
    namespace: &str,
    prefix: &Bytes,
    invocation: &Invocation,
) -> Result<(), Failure> {
    check_prefix(prefix)?;
    let source = Prefix {
        client: invocation.connect().await?,
        namespace: namespace.to_owned(),
        prefix: prefix.clone(),
    };
    Edit { source, invocation }.run().await
}

impl Edit<'_> {
    async fn run(&self) -> Result<(), Failure> {
        let mut document = Document::new(self.read().await?)?;
        let text = self.text(&document.settings, &Merged::default());
        let Some(mut draft) = Draft::edit(FILE, text.as_bytes()).await? else {
            return self.unchanged("unchanged");
        };

        // Each round tries to store the file. After an invalid text or a conflict, the user may edit it again.
        loop {
            if is_blank(&draft.text) {
                draft.discard();
                return self.unchanged("the file is empty");
            }

            let changes = match document.changes(&draft.text) {
                Ok(changes) => changes,
                Err(failure) => {
                    super::correct(failure, &mut draft, self.invocation).await?;
                    continue;
                }
            };

            let (merged, now) = match self.write(&changes, &document.settings).await? {
                Outcome::Unchanged => {
                    draft.discard();
                    return self.unchanged("no value differs");
                }
                Outcome::Written(changes, revision) => {
                    draft.discard();
                    return self.written(&changes, revision);
                }
                Outcome::Conflict(merged, now) => (merged, now),
            };

            // Someone else's change conflicts with the edit. If the user cannot be asked, fail and keep the file.
            self.show_conflicts(&merged.conflicts, &now);
            let failure = self.conflict(&merged.conflicts, &document.settings, &now);
            let keys = merged
                .conflicts
                .keys()
                .map(|key| String::from_utf8_lossy(key));
            let details = Record::new().json("keys", json!(Vec::from_iter(keys)));
            let question = "Edit the new values, with your other changes?";
            offer_editor(question, failure, details, &draft, self.invocation).await?;

            // Start again from the current keys. The new text keeps the user's changes that did not conflict.
            document = Document::new(now)?;
            draft.replace(self.text(&document.settings, &merged).as_bytes())?;
            draft.reopen().await?;
        }
    }

    async fn read(&self) -> Result<Settings, Failure> {
        let state = plans::read(&self.source, &self.invocation.output).await?;
        Ok(Settings::new(self.source.prefix.clone(), state))
    }

    /// Returns the text for the editor. It has the user's side of a conflict only as a comment, so that saving it as
    /// it is reverts nothing.
    fn text(&self, settings: &Settings, merged: &Merged) -> String {
        let (namespace, prefix) = (&self.source.namespace, &self.source.prefix);
        let name = |key: &Bytes| excerpt(&key[prefix.len()..]);
        let mut comments = vec![
            format!("Namespace {namespace:?}, prefix {}.", quote(prefix)),
            "Removing a setting deletes its key. An empty file cancels the edit.".to_owned(),
        ];
        for (key, reason) in settings.hidden.iter().take(MAX_NAMED) {
            comments.push(format!("{} is not shown, and stays: {reason}.", name(key)));
        }
        if let more @ 1.. = settings.hidden.len().saturating_sub(MAX_NAMED) {
            let keys = counted(more as u64, "more key");
            comments.push(format!("The same holds for {keys}."));
        }
        if !merged.conflicts.is_empty() {
            let text =
                "Someone else changed these settings, so their values are below. Yours were:";
            comments.push(text.to_owned());
        }
        for (key, new) in &merged.conflicts {
            let value = new.as_ref().map(|item| quote(&item.value));
            let value = value.as_deref().unwrap_or("(deleted)");
            comments.push(format!("  {}: {value}", name(key)));
        }
        let comments = comments.iter().map(|line| format!("# {line}\n"));
        String::from_iter(comments) + &settings.text(&merged.clean)
    }

    /// Shows the changes, and writes them unless they conflict with newer ones.
    async fn write(&self, changes: &Changes, seen: &Settings) -> Result<Outcome, Failure> {
        if changes.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        let mut is_shown = false;
        for _ in 0..=plans::ATTEMPTS {
            let now = self.read().await?;
            let merged = merge(changes, seen, &now);
            if !merged.conflicts.is_empty() {
                return Ok(Outcome::Conflict(merged, now));
            }
            let (clean, doubt) = lifetimes::follow(merged.clean, &now);
            let plan = plan(&clean, &now);
            if plan.is_empty() {
                return Ok(Outcome::Unchanged);
            }
            if !std::mem::replace(&mut is_shown, true) && self.show(&plan, doubt, &now).await? {
                // The answer may have taken long.
                continue;
            }
            if let Some(revision) = self.commit(&plan).await? {
                return Ok(Outcome::Written(clean, revision));
            }
        }
        Err(plans::outpaced())
    }

    /// Shows the changes, and has deletes and a doubt confirmed. Returns whether that was needed.
    async fn show(
        &self,
        plan: &Plan<'_>,
        doubt: Option<String>,
        now: &Settings,
    ) -> Result<bool, Failure> {
        let Invocation { output, prompt, .. } = self.invocation;
        plans::preview(plan, usize::MAX, output);

        // As in an import, even a script must confirm that nothing is left.
        let deletes_all = plan.puts.is_empty() && plan.deletes.len() == now.shown.entries.len();
        let asks = !plan.deletes.is_empty() && (deletes_all || prompt.is_interactive());
        let keys = counted(plan.deletes.len() as u64, "key");
        let deletes = asks.then(|| format!("this deletes {keys}"));

        let effects = Vec::from_iter(deletes.into_iter().chain(doubt));
        if !effects.is_empty() {
            prompt.confirm(effects.join(", and ")).await?;
        }
        Ok(!effects.is_empty())
    }

    /// Sends the transaction. Returns nothing if another client was faster.
    async fn commit(&self, plan: &Plan<'_>) -> Result<Option<Revision>, Failure> {
        let Prefix {
            client, namespace, ..
        } = &self.source;
        let mut writer = Writer::new(client, Destination::new(namespace));
        let changes = Vec::from_iter(plan.changes().map(Difference::guarded));
        writer.write_together(&changes).await.map_err(refused)?;

        if writer.progress().created_namespace {
            typo::note_created(namespace, &self.invocation.output);
        }
        Ok(writer.progress().revision())
    }

    /// Shows both sides of each conflict. Only a terminal gets them, because a log must have no values.
    fn show_conflicts(&self, conflicts: &Changes, now: &Settings) {
        let output = &self.invocation.output;
        let record = |(key, ours): (&Bytes, &Option<Item>)| {
            let theirs = now.shown.get(key).map(|(entry, _)| entry.value.clone());
            let reason = now.hidden.get(key).unwrap_or(&"missing");
            let theirs = theirs.unwrap_or_else(|| format!("({reason})").into());
            let ours = ours.as_ref().map(|item| item.value.clone());
            let ours = ours.unwrap_or_else(|| "(deleted)".into());
            let record = Record::new().field("key", key).tone(Tone::Accent);
            let record = record.field("theirs", &theirs).may_cut();
            record.field("yours", &ours).may_cut()
        };
        if !output.is_quiet() && io::stderr().is_terminal() {
            let records = Vec::from_iter(conflicts.iter().map(record));
            output.preview(|style| Table::default().part(&records, style));
        }
    }

    fn conflict(&self, conflicts: &Changes, seen: &Settings, now: &Settings) -> Failure {
        let keys = match conflicts.first_key_value() {
            Some((key, _)) if conflicts.len() == 1 => format!("key {}", excerpt(key)),
            _ => counted(conflicts.len() as u64, "key"),
        };

        // A key that is gone may have expired, so do not blame another client for it.
        let is_gone = |key: &Bytes| {
            seen.shown.get(key).is_some()
                && now.shown.get(key).is_none()
                && !now.hidden.contains_key(key)
        };
        let cause = match (conflicts.keys().all(is_gone), conflicts.len()) {
            (true, 1) => format!("{keys} has expired or was deleted"),
            (true, _) => format!("{keys} have expired or were deleted"),
            (false, _) => format!("someone else's change conflicts with your edit of {keys}"),
        };

        let message = format!("{cause}; nothing was written");
        let hint = format!(
            "`{} edit {}{}` opens the new values",
            self.invocation.program(),
            word(&self.source.namespace),
            option("prefix", &self.source.prefix)
        );
        let code = ErrorCode::ConditionFailed.as_str();
        Failure::new(Exit::PRECONDITION, code, message).with_hint(hint)
    }

    fn record(&self, changes: &Changes, revision: Option<Revision>) -> Record {
        let written = changes.values().flatten().count();
        Record::new()
            .json("namespace", &self.source.namespace)
            .json("prefix", &self.source.prefix)
            .field("changed", revision.is_some().to_string())
            .field("revision", revision.map(Value::Id))
            .field("written", Value::Count(written as u64))
            .field("deleted", Value::Count((changes.len() - written) as u64))
    }

    fn unchanged(&self, reason: &str) -> Result<(), Failure> {
        let (record, output) = (self.record(&Changes::new(), None), &self.invocation.output);
        output.done_as(&record, format!("{reason}: nothing was written"))
    }

    fn written(&self, changes: &Changes, revision: Revision) -> Result<(), Failure> {
        let output = &self.invocation.output;
        let keys = counted(changes.len() as u64, "key");
        let text = format!("changed {keys}  revision {revision}");
        output.done_as(&self.record(changes, Some(revision)), text)?;
        output.flush()?;

        let prefix = std::slice::from_ref(&self.source.prefix);
        let written = Written::of_keys(&self.source.namespace, prefix, revision);
        written.offer(None, self.invocation.program()).print(output);
        Ok(())
    }
}

/// Returns changes together with the keys that they replace.
fn plan<'a>(changes: &Changes, now: &'a Settings) -> Plan<'a> {
    let mut plan = Plan::default();
    for (key, new) in changes {
        let old = now.shown.get(key).map(|(entry, _)| entry);
        match new {
            Some(new) => plan.puts.push((new.clone(), old)),
            None => plan.deletes.extend(old),
        }
    }
    plan
}

fn refused(error: Error) -> Failure {
    let failure = Failure::from(error);
    match failure.code() == ErrorCode::TooLarge.as_str() {
        true => failure
            .retold(format!(
                "the edit does not fit into one transaction: {failure}"
            ))
            .with_hint("change fewer keys at once, or edit a large value as a single key"),
        false => failure,
    }
}
