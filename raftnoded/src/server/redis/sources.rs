//! The messages of the cluster itself: keyspace notifications, and those of a [`sentinel`].
//!
//! The hub has them in spaces where no client can publish. So a subscription whose name asks for them has a *source* in such
//! a space, in addition to its topic in the selected database.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::protocol::{Message, TopicKind};
use raftnoded_state::{
    hub::{Subscriber, Topic},
    state_machine::notifications::{KEYEVENT, KEYSPACE, space_of},
};

use super::sentinel;
use crate::redis::{commands::Pattern, databases::Databases};

/// The end of the database in the channel of a notification.
const SEPARATOR: &[u8] = b"__:";

/// A topic, and the number or name by which its subscriber knows the database. That is empty for a Sentinel.
pub(super) type Source = (Topic, Bytes);

/// Returns the source in a space. For a pattern, the hub sends all messages, and the connection filters them.
fn source(space: String, kind: TopicKind, channel: Bytes, database: Bytes) -> Source {
    let name = if kind == TopicKind::Pattern {
        Bytes::from_static(b"*")
    } else {
        channel
    };
    (
        Topic {
            namespace: space,
            kind,
            name,
        },
        database,
    )
}

fn of_sentinel(kind: TopicKind, name: &Bytes) -> Source {
    let space = sentinel::SPACE.to_owned();
    source(space, kind, Bytes::copy_from_slice(name), Bytes::new())
}

/// Splits the channel of a notification into its start, its database, and the rest from the separator on.
fn split(channel: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let start = [KEYSPACE, KEYEVENT]
        .into_iter()
        .find(|start| channel.starts_with(start))?;
    let rest = &channel[start.len()..];
    let (database, rest) = rest.split_at(
        rest.windows(SEPARATOR.len())
            .position(|window| window == SEPARATOR)?,
    );
    Some((start, database, rest))
}

/// Returns the sources of a subscription, whatever the rights of its user are. `selected` is the namespace of the
/// connection.
pub(super) fn of(
    databases: &Databases,
    selected: &str,
    kind: TopicKind,
    name: &Bytes,
) -> Vec<Source> {
    // `prefix` is the text with which every matching channel starts.
    let prefix = match kind {
        TopicKind::Channel => name.clone(),
        TopicKind::Pattern => Pattern::new(name.clone()).prefix(),
        TopicKind::Shard => return Vec::new(),
    };

    if sentinel::is_event(kind, name) {
        return vec![of_sentinel(kind, name)];
    }

    // A prefix such as `__keyspace@0__:` names one database, which is then the only source.
    if let Some((start, database, rest)) = split(&prefix) {
        let namespace = databases.parse(database).ok();
        let of = |namespace: String| {
            let database = Bytes::copy_from_slice(database);
            source(
                space_of(&namespace),
                kind,
                [start, rest].concat().into(),
                database,
            )
        };
        return namespace.map(of).into_iter().collect();
    }

    // Of the rest, only patterns can match a notification. One without a prefix always can.
    let may_match = |start: &[u8]| start.starts_with(&prefix) || prefix.starts_with(start);
    if kind != TopicKind::Pattern || !(may_match(KEYSPACE) || may_match(KEYEVENT)) {
        return Vec::new();
    }

    // Such a pattern gets a source for each numbered database, and for the selected one.
    let mut namespaces = databases.all();
    namespaces.push(selected.to_owned());
    namespaces.sort_unstable();
    namespaces.dedup();
    let of = |namespace: String| {
        let number = databases.number_of(&namespace);
        let space = space_of(&namespace);
        let database = number.map_or(namespace, |number| number.to_string());
        source(space, kind, Bytes::new(), database.into())
    };

    // Lettuce asks a Sentinel for all its messages.
    let events = (name == "*").then(|| of_sentinel(kind, name));
    namespaces.into_iter().map(of).chain(events).collect()
}

/// The sources of a connection. Several subscriptions can share one.
#[derive(Default)]
pub(super) struct Sources {
    /// The names of the subscriptions, each with its database.
    by_topic: BTreeMap<Topic, BTreeMap<Bytes, Bytes>>,
    by_name: BTreeMap<(TopicKind, Bytes), Vec<Topic>>,
}

impl Sources {
    /// Replaces those of a subscription. Returns how many it had. One that stays misses no message.
    pub(super) fn replace(
        &mut self,
        subscriber: &Subscriber,
        (kind, name): (TopicKind, &Bytes),
        sources: Vec<Source>,
    ) -> usize {
        let subscription = (kind, name.clone());
        let old = self.by_name.remove(&subscription).unwrap_or_default();

        let mut new = Vec::new();
        for (topic, database) in sources {
            let names = self.by_topic.entry(topic.clone()).or_default();
            if names.is_empty() {
                subscriber.add(&topic);
            }
            names.insert(name.clone(), database);
            new.push(topic);
        }

        for topic in old.iter().filter(|topic| !new.contains(topic)) {
            if let Some(names) = self.by_topic.get_mut(topic)
                && names.remove(name).is_some()
                && names.is_empty()
            {
                self.by_topic.remove(topic);
                subscriber.remove(topic);
            }
        }

        if !new.is_empty() {
            self.by_name.insert(subscription, new);
        }
        old.len()
    }

    /// Returns the subscriptions of a kind that may get a message, each with the channel as it knows it.
    pub(super) fn candidates(
        &self,
        kind: TopicKind,
        message: &Message,
    ) -> impl Iterator<Item = (&Bytes, Bytes)> {
        let topic = || {
            let (space, channel) = (message.namespace.clone(), message.channel.clone());
            source(space, kind, channel, Bytes::new()).0
        };
        let names = (!self.by_topic.is_empty())
            .then(|| self.by_topic.get(&topic()))
            .flatten();
        names
            .into_iter()
            .flatten()
            .map(|(name, database)| match split(&message.channel) {
                Some((start, _, rest)) => (name, [start, database, rest].concat().into()),
                None => (name, message.channel.clone()),
            })
    }
}
