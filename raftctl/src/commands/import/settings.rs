//! Creates a namespace with the settings of an export. A namespace that exists must have them already.
//!
//! The quotas are set after the last key. A namespace may exceed them, because they can be lowered at any time, and a
//! collection takes more room while it is loaded.

use common::{
    Client, Error, ErrorCode,
    json::export::Settings,
    protocol::{Configure, Description, SetNotifications},
    types::{Change, SetNamespace},
};

use super::{Args, Invocation};
use crate::{
    commands::ns::{change::is_over_limits, compare},
    output::{Exit, Failure, Hint, shell::word},
};

/// A namespace that an import has created, and that lacks its quotas yet.
pub(super) struct Created {
    settings: Settings,
    pub(super) space: Description,
    /// The number of keys that the quotas have evicted, if there are any.
    pub(super) evicted: Option<u64>,
}

/// Creates the namespace, unless it exists.
pub(super) async fn create(
    args: &Args,
    settings: Settings,
    client: &Client,
    invocation: &Invocation,
) -> Result<Option<Created>, Failure> {
    while !exists(args, &settings, client, invocation).await? {
        match client
            .configure(&without_quotas(&args.namespace, &settings))
            .await
        {
            Ok(space) => {
                return Ok(Some(Created {
                    settings,
                    space,
                    evicted: None,
                }));
            }
            // A write of another client has just created it.
            Err(error) if error.code() == ErrorCode::NamespaceExists => {}
            Err(error) => return Err(refused(error)),
        }
    }
    Ok(None)
}

/// Says what [`create`] would do, or fails as it would.
pub(super) async fn preview(
    args: &Args,
    settings: &Settings,
    client: &Client,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let name = &args.namespace;
    if exists(args, settings, client, invocation).await? {
        return Ok(());
    }
    let creation = without_quotas(name, settings);
    client.preview_settings(&creation).await.map_err(refused)?;
    let settings = listed(settings);
    let text = format!("the import would create namespace {name:?} with {settings}");
    invocation.output.note(&text);
    Ok(())
}

/// Returns whether the namespace exists. Fails if it has other settings.
async fn exists(
    args: &Args,
    settings: &Settings,
    client: &Client,
    invocation: &Invocation,
) -> Result<bool, Failure> {
    let name = args.namespace.as_str();
    let space = match client.describe_settings(name, Default::default()).await {
        Err(error) if error.code() == ErrorCode::NamespaceNotFound => return Ok(false),
        space => space.map_err(refused)?,
    };

    let code = ErrorCode::NamespaceExists.as_str();
    let refusal = |message: String| Failure::new(Exit::PRECONDITION, code, message);
    if space.is_etcd != settings.etcd {
        let message = match settings.etcd {
            true => format!("the export is of an etcd namespace, and {name:?} is not one"),
            false => format!("{name:?} is an etcd namespace, and the export is not of one"),
        };
        let hint = "import it under a new name, or make the export without --settings";
        return Err(refusal(message).with_hint(hint));
    }

    let options = compare::differences(&space, &settings.creation(name)).options;
    if !options.is_empty() && !args.skip_unfit {
        let set = format!("{} ns set {}{options}", invocation.program(), word(name));
        let message = format!("namespace {name:?} exists with other settings than the export");
        return Err(refusal(message).with_hint(format!(
            "--skip-unfit imports only the keys; to change the settings first: {set}"
        )));
    }

    // Only Redis clients can read this setting.
    if let Some(events) = settings.notify_keyspace_events {
        invocation.output.note(format!(
            "namespace {name:?} keeps its notify-keyspace-events; the export has {events}"
        ));
    }
    Ok(true)
}

impl Created {
    /// Completes the settings after the last key.
    pub(super) async fn finish(
        &mut self,
        client: &Client,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let (name, output) = (&self.space.info.name, &invocation.output);

        // Set the quotas, if the export has any. The default TTL was set when the namespace was created.
        let wanted = self.settings.creation(name).limits;
        if [wanted.max_keys, wanted.max_bytes, wanted.max_value_bytes] != [Change::Clear; 3] {
            let quotas = Configure {
                limits: SetNamespace {
                    default_ttl: Change::Keep,
                    ..wanted
                },
                ..Configure::default()
            };
            client.configure(&quotas).await?;
        }

        if let Some(notified) = self.settings.notify_keyspace_events {
            let namespaces = vec![name.clone()];
            let set = SetNotifications {
                namespaces,
                notified,
            };
            client.write(set).await?;
        }

        // Report the settings, and warn if the imported keys do not fit them.
        let space = client.describe_settings(name, Default::default()).await?;
        output.note(format!("namespace {name:?} has {}", listed(&self.settings)));
        if is_over_limits(&space) {
            output.warn(format!(
                "{name} exceeds its limits: only deletes are accepted"
            ));
        }
        self.evicted = space
            .cache
            .map(|cache| cache.evicted)
            .filter(|count| *count > 0);
        Ok(())
    }

    /// Names the settings that are missing because the import has ended early.
    pub(super) fn abandon(&self, invocation: &Invocation) {
        let (name, output) = (&self.space.info.name, &invocation.output);
        let options = compare::differences(&self.space, &self.settings.creation(name)).options;
        if !options.is_empty() {
            let set = format!("{} ns set {}{options}", invocation.program(), word(name));
            output.warn(format!(
                "namespace {name:?} lacks its quotas; after the last key, set them: {set}"
            ));
        }
        if let Some(events) = self.settings.notify_keyspace_events {
            output.warn(format!(
                "namespace {name:?} may lack its notify-keyspace-events {events}"
            ));
        }
    }
}

fn without_quotas(name: &str, settings: &Settings) -> Configure {
    let all = settings.creation(name);
    Configure {
        limits: SetNamespace {
            name: name.to_owned(),
            default_ttl: all.limits.default_ttl,
            ..SetNamespace::default()
        },
        ..all
    }
}

fn listed(settings: &Settings) -> String {
    match &settings.unusual()[..] {
        [] => "the default settings".to_owned(),
        all => format!("the settings of the export: {}", all.join(", ")),
    }
}

fn refused(error: Error) -> Failure {
    let failure = Failure::from(error);
    let message = format!("its settings cannot be applied: {}", failure.cause());
    let other_way = "an export without --settings has only the keys".into();
    let hint = Hint::lines([failure.hint().unwrap_or_default(), other_way]);
    failure.retold(message).with_hint(hint)
}
