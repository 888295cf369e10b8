//! Finds the names that an argument can take.
//!
//! Without an answer from the cluster within [`TIMEOUT`], there are none. There is never an error, because it would
//! appear in the middle of the command line.

use std::{
    iter,
    time::{Duration, Instant},
};

use bytes::Bytes;
use clap::{Arg, ArgMatches, ColorChoice, FromArgMatches};
use common::{
    Client,
    types::{Consistency, Grantee, ListAccess, ListNamespaces, ListSchedules},
};

use super::{Invocation, keys};
use crate::{
    connection::{contexts::Contexts, credentials::AccessArgs},
    output::{Format, Output},
    system::{block_on, prompt::Prompt},
};

/// People wait for completions, so they must be fast.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The kind of name that an argument takes.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Namespace,
    Key,
    /// A later argument of `cp` or `mv`, whose meaning depends on how many follow.
    KeyOrNamespace,
    Member,
    Schedule,
    User,
    Role,
    Token,
    Context,
}

impl Kind {
    /// Recognizes an argument by the path of its command, and by its value name in the help.
    pub(super) fn of(path: &str, argument: &Arg) -> Option<Self> {
        if !argument.get_action().takes_values() {
            return None;
        }
        Some(
            match (path, argument.get_value_names()?.first()?.as_str()) {
                (_, "NS") => Self::Namespace,
                (_, "KEY" | "PREFIX") | ("hll merge", _) | ("export" | "cp" | "mv", "P") => {
                    Self::Key
                }
                ("cp" | "mv", "NAME") => Self::KeyOrNamespace,
                (_, "MEMBER") | ("members replace", "NEW") => Self::Member,
                (_, "SCHEDULE") => Self::Schedule,
                (_, "USER") | ("user set" | "user rm", "NAME") => Self::User,
                ("role set" | "role rm", "NAME") => Self::Role,
                ("token rm", "ID") => Self::Token,
                ("" | "context use" | "context rm", "NAME") => Self::Context,
                _ => return None,
            },
        )
    }

    /// Returns names of this kind, among them those that start with `current`.
    pub(super) fn names(self, typed: &ArgMatches, current: &str) -> Option<Vec<String>> {
        if let Self::Context = self {
            let contexts = Contexts::load().ok()?;
            return Some(contexts.list().map(|(name, ..)| name.to_owned()).collect());
        }
        let invocation = invocation(typed)?;
        let request = self.ask(&invocation, typed, current);
        let names = block_on(async { tokio::time::timeout(TIMEOUT, request).await });
        names.ok()?.ok()?
    }

    async fn ask(
        self,
        invocation: &Invocation,
        typed: &ArgMatches,
        current: &str,
    ) -> Option<Vec<String>> {
        let client = invocation.client();
        // `command` has the arguments of the innermost subcommand.
        let command = iter::successors(Some(typed), |it| Some(it.subcommand()?.1)).last()?;
        let namespace = || command.try_get_one::<String>("namespace").ok().flatten();

        Some(match self {
            Self::Namespace => namespaces(&client).await?,
            Self::Key => keys(&client, namespace()?, current).await?,
            Self::KeyOrNamespace => {
                // Collect the words after the namespace. The last one is the current word, and a prefix stands for the
                // key.
                let prefix = command.try_get_one::<Bytes>("prefix").ok()?;
                let names = command.try_get_many::<Bytes>("names").ok()?;
                let names = Vec::from_iter(prefix.into_iter().chain(names.into_iter().flatten()));

                // The third word can only be a key in the namespace that the second one names.
                if let [_, to_namespace, _] = names[..] {
                    return keys(&client, str::from_utf8(to_namespace).ok()?, current).await;
                }

                // Any other word may be a key or a namespace, so offer both.
                let (keys, namespaces) =
                    tokio::join!(keys(&client, namespace()?, current), namespaces(&client));
                keys.into_iter().chain(namespaces).flatten().collect()
            }
            Self::Member => {
                let survey = invocation.look().await.ok()?;
                let members = survey.membership();
                members.map(|seen| seen.member.name.clone()).collect()
            }
            Self::Schedule => {
                let all = client.read(ListSchedules, Consistency::STALE).await.ok()?;
                all.into_iter().map(|info| info.schedule.name).collect()
            }
            Self::User | Self::Role => {
                let all = client.read(ListAccess, Consistency::STALE).await.ok()?;
                let names =
                    all.grantees
                        .into_iter()
                        .filter_map(|it| match (self, it.grantee) {
                            (Self::User, Grantee::User(name))
                            | (Self::Role, Grantee::Role(name)) => Some(name),
                            _ => None,
                        });
                names.collect()
            }
            Self::Token => {
                let all = client.read(ListAccess, Consistency::STALE).await.ok()?;
                all.tokens
                    .iter()
                    .map(|token| token.id.to_string())
                    .collect()
            }
            // `names` reads the contexts without asking the cluster.
            Self::Context => return None,
        })
    }
}

async fn namespaces(client: &Client) -> Option<Vec<String>> {
    let all = client.read(ListNamespaces, Consistency::STALE).await.ok()?;
    Some(all.into_iter().map(|namespace| namespace.name).collect())
}

async fn keys(client: &Client, namespace: &str, current: &str) -> Option<Vec<String>> {
    let deadline = Instant::now() + TIMEOUT / 2;
    let all = keys::folder(client, namespace, current.as_bytes(), deadline).await;
    let text = |key: Bytes| String::from_utf8(key.into()).ok();
    Some(all.ok()?.into_iter().filter_map(text).collect())
}

/// Returns how to reach the cluster, with the options that were typed before the Tab.
fn invocation(typed: &ArgMatches) -> Option<Invocation> {
    let access = AccessArgs::from_arg_matches(typed).ok()?;
    let access = access.resolve().ok()?;
    let output = Output::new(Format::Table, ColorChoice::Never, true, false);
    // A member that is down must leave time for the others.
    let timeout = Some(TIMEOUT / 2);
    let prompt = Prompt::new(false, true);
    Some(Invocation::new(access, timeout, prompt, output))
}
