//! `raftctl ns create` and `ns set`.

use common::{
    Client, ErrorCode,
    protocol::{Configure, Description, EvictionPolicy, Recipient, SettingsPreview},
    types::SetNamespace,
};

use super::{Invocation, SettingsArgs, history, in_full, policy};
use crate::{
    cluster::{losses, quota},
    output::{
        Exit, Failure, Output, Record, Value,
        shell::word,
        text::{counted, escape, exact, grouped, size},
    },
};

impl SettingsArgs {
    pub(super) fn configure(&self, name: &str, recipient: Recipient) -> Configure {
        Configure {
            recipient,
            limits: SetNamespace {
                name: name.to_owned(),
                max_keys: self.max_keys.unwrap_or_default(),
                max_bytes: self.max_bytes.unwrap_or_default(),
                max_value_bytes: self.max_value.unwrap_or_default(),
                default_ttl: self.default_ttl.unwrap_or_default(),
            },
            history_age: self.history.history.unwrap_or_default(),
            history_bytes: self.history.history_bytes.unwrap_or_default(),
            large_hashes: self.large_hashes,
            evict: self.evict,
            evict_policy: self.evict_policy,
        }
    }
}

pub(super) async fn create(
    name: &str,
    args: &SettingsArgs,
    is_etcd: bool,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let output = &invocation.output;
    let recipient = if is_etcd {
        Recipient::NewForEtcd
    } else {
        Recipient::New
    };
    args.history.check()?;
    let change = args.configure(name, recipient);
    if is_etcd && change.ends_history() {
        return Err(Failure::usage(
            "etcd clients need a history",
            "omit --history off",
        ));
    }

    let client = invocation.connect().await?;
    let created = client.configure(&change).await;
    let exists = matches!(&created, Err(error) if error.code() == ErrorCode::NamespaceExists);

    // If the namespace exists but is not for etcd, fail even with `--if-not-exists`.
    if is_etcd
        && exists
        && !client
            .describe_settings(name, Default::default())
            .await?
            .is_etcd
    {
        let message = format!("namespace {name:?} exists, and was created without --etcd");
        let code = ErrorCode::NamespaceExists.as_str();
        let hint = "export its keys, delete it, and import them into the new one";
        return Err(Failure::new(Exit::PRECONDITION, code, message).with_hint(hint));
    }

    let space = created?;
    let info = &space.info;
    let (id, revision) = (info.id, info.create_revision);
    let text = format!("created {}  id {id}  revision {revision}", escape(name));
    output.done_as(&in_full(&space), text)?;
    output.flush()?;

    // Only a default TTL turns the history off without being asked.
    if space.history.is_none() && space.cache.is_none() && !change.names_history() {
        let (program, name) = (invocation.program(), word(name));
        output.note(format!(
            "a namespace with a default TTL keeps no history, so its changes cannot be undone; to keep one: {program} ns set {name} --history 24h"
        ));
    }
    Ok(())
}

pub(super) async fn set(
    name: &str,
    args: &SettingsArgs,
    is_dry_run: bool,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let output = &invocation.output;
    args.history.check()?;
    let change = args.configure(name, Recipient::Existing);
    let client = invocation.connect().await?;
    if is_dry_run {
        return print_preview(&change, &client.preview_settings(&change).await?, output);
    }
    confirm(&change, &client, invocation).await?;
    let space = client.configure(&change).await?;
    if is_over_limits(&space) {
        output.note(format!(
            "{name} exceeds its limits: only deletes are accepted"
        ));
    }
    output.done_as(&in_full(&space), summary(&change, &space))
}

pub(in crate::commands) fn is_over_limits(space: &Description) -> bool {
    space.cache.is_none() && quota(&space.info).is_some_and(|(used, _)| used > 100)
}

fn print_preview(
    change: &Configure,
    preview: &SettingsPreview,
    output: &Output,
) -> Result<(), Failure> {
    let (after, lost) = (&preview.after, preview.losses);
    let record = Record::new()
        .json("dry_run", serde_json::Value::Bool(true))
        .field("evicts_keys", Value::Count(lost.evicts_keys))
        .field("evicts_bytes", Value::Size(lost.evicts_bytes))
        .field(
            "erases_history_bytes",
            Value::Size(lost.erases_history_bytes),
        )
        .json("is_estimate", serde_json::Value::Bool(lost.is_estimate));
    let effect =
        losses(preview).unwrap_or_else(|| "evicts no key and erases no history".to_owned());
    let text = || format!("{}\nthis {effect}\n", summary(change, after));
    output.print_as(&in_full(after).extend(record), text)?;
    output.flush()?;
    if is_over_limits(after) {
        let name = change.name();
        output.note(format!(
            "{name} would exceed its limits, and accept only deletes"
        ));
    }
    output.note("this was a dry run; nothing was changed");
    Ok(())
}

/// Asks before a change evicts keys or erases history, or lets a cache evict keys that were safe.
async fn confirm(
    change: &Configure,
    client: &Client,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let (name, prompt) = (change.name(), invocation.prompt);
    if prompt.assumes_yes() {
        return Ok(());
    }

    let before = client.describe_settings(name, Default::default()).await?;
    let mut preview = client.preview_settings(change).await?;

    // The preview includes what the leader is about to trim anyway. That is no loss, so a script can repeat its limits.
    if history::limits(before.history.as_ref()) == history::limits(preview.after.history.as_ref()) {
        preview.losses.erases_history_bytes = 0;
    }

    let at_risk = match (before.cache, change.evict_policy) {
        (Some(cache), Some(EvictionPolicy::AllKeys)) if cache.kept_keys > 0 => {
            Some(format!("{} without a TTL", counted(cache.kept_keys, "key")))
        }
        (Some(_), _) => None,
        (None, _) if before.info.keys == 0 || !change.evicts() => None,
        (None, Some(EvictionPolicy::Volatile)) => Some("keys with a TTL".to_owned()),
        (None, _) => Some(counted(before.info.keys, "key")),
    };
    let risk = at_risk.map(|keys| format!("lets a cache drop its {keys} at any time"));

    let effects = Vec::from_iter(risk.into_iter().chain(losses(&preview)));
    if effects.is_empty() {
        return Ok(());
    }
    let effect = format!("in namespace {name:?}, this {}", effects.join(", and "));
    prompt.confirm(effect).await
}

/// Returns the name and the settings as they are typed. A switch that is off appears only if the change names it.
fn summary(change: &Configure, after: &Description) -> String {
    let settings = &after.info.settings;
    let mut words = vec![escape(change.name())];
    for (option, limit) in [
        ("max-keys", settings.max_keys.map(grouped)),
        ("max-bytes", settings.max_bytes.map(size)),
        ("max-value", settings.max_value_bytes.map(size)),
        ("default-ttl", settings.default_ttl.map(exact)),
    ] {
        words.push(format!("{option} {}", limit.as_deref().unwrap_or("none")));
    }
    words.push(history::limits(after.history.as_ref()));
    for (option, is_on, named) in [
        ("large-hashes", after.large_hashes, change.large_hashes),
        ("evict", after.cache.is_some(), change.evict),
    ] {
        if is_on || named.is_some() {
            words.push(format!("{option} {}", if is_on { "on" } else { "off" }));
        }
    }
    if let Some(policy) = policy(after.cache).filter(|_| change.evict_policy.is_some()) {
        words.push(format!("evict-policy {policy}"));
    }
    words.join("  ")
}
