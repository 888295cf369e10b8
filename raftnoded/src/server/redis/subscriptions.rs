//! The topics to which a connection has subscribed. [`pubsub`](super::pubsub) has the commands that change them.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use common::protocol::{Message, TopicKind};
use raftnoded_state::hub::{Subscriber, Topic, kind_of, space_includes};

use super::{
    sentinel,
    sources::{Source, Sources},
};
use crate::redis::reply::Reply;

/// The memory of a subscription without its name.
const TOPIC_BYTES: usize = 320;

/// The topics of a connection.
#[derive(Default)]
pub(super) struct Subscriptions {
    subscriber: Option<Subscriber>,
    /// The subscriptions by name, for each kind.
    topics: [BTreeMap<Bytes, Subscription>; 3],
    sources: Sources,
    bytes: usize,
}

struct Subscription {
    space: Arc<str>,
    /// The number or name that the client had selected when it subscribed.
    database: Bytes,
}

impl Subscription {
    fn topic(&self, kind: TopicKind, name: &Bytes) -> Topic {
        Topic {
            namespace: self.space.to_string(),
            kind,
            name: name.clone(),
        }
    }

    fn includes(&self, message: &Message) -> bool {
        space_includes(&self.space, &message.namespace)
    }
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes
    }

    /// Returns the inbox of the connection, if it has subscriptions.
    pub(super) fn subscriber(&self) -> Option<&Subscriber> {
        self.subscriber.as_ref()
    }

    /// Returns the number of the topics of a kind.
    fn count(&self, kind: TopicKind) -> usize {
        self.topics[kind as usize].len()
    }

    /// Returns the reply for a change of a topic.
    pub(super) fn confirm(&self, kind: TopicKind, command: &str, name: Option<Bytes>) -> Reply {
        let unsharded = self.count(TopicKind::Channel) + self.count(TopicKind::Pattern);
        let (prefix, count) = match kind {
            TopicKind::Channel => ("", unsharded),
            TopicKind::Pattern => ("p", unsharded),
            TopicKind::Shard => ("s", self.count(kind)),
        };
        Reply::Push(vec![
            Reply::text([prefix, command].concat()),
            Reply::maybe(name),
            Reply::count(count),
        ])
    }

    /// Adds or replaces a subscription that was made in a `database`. The first one calls `new_subscriber`.
    pub(super) fn add(
        &mut self,
        topic: Topic,
        database: Bytes,
        sources: Vec<Source>,
        new_subscriber: impl FnOnce() -> Subscriber,
    ) {
        let (kind, name) = (topic.kind, &topic.name);
        let subscriber = self.subscriber.get_or_insert_with(new_subscriber);
        let old = self.topics[kind as usize].remove(name);

        self.bytes += size_of_topic(name, sources.len());
        let old_sources = self.sources.replace(subscriber, (kind, name), sources);
        if old.is_some() {
            self.bytes -= size_of_topic(name, old_sources);
        }

        // Enter the new space before leaving the old one, so that no message falls between them.
        let space = match old {
            Some(old) if *old.space == *topic.namespace => old.space,
            Some(old) => {
                let space = subscriber.add(&topic);
                subscriber.remove(&old.topic(kind, name));
                space
            }
            None => subscriber.add(&topic),
        };
        self.topics[kind as usize].insert(topic.name, Subscription { space, database });
    }

    pub(super) fn remove(&mut self, kind: TopicKind, name: &Bytes) {
        if let Some(old) = self.topics[kind as usize].remove(name)
            && let Some(subscriber) = &self.subscriber
        {
            let sources = self.sources.replace(subscriber, (kind, name), Vec::new());
            self.bytes -= size_of_topic(name, sources);
            subscriber.remove(&old.topic(kind, name));
        }
        if self.is_empty() {
            self.subscriber = None;
        }
    }

    /// Returns the kind, the name and the database of each subscription.
    pub(super) fn all(&self) -> Vec<(TopicKind, Bytes, Bytes)> {
        let mut all = Vec::new();
        for kind in [TopicKind::Channel, TopicKind::Pattern, TopicKind::Shard] {
            for (name, subscription) in &self.topics[kind as usize] {
                all.push((kind, name.clone(), subscription.database.clone()));
            }
        }
        all
    }

    pub(super) fn names(&self, kind: TopicKind) -> Vec<Bytes> {
        self.topics[kind as usize].keys().cloned().collect()
    }

    /// Returns whether it listens only to the Sentinel, which works on an unfit member, too.
    pub(super) fn is_of_sentinel(&self) -> bool {
        let of_kind = |kind| {
            self.topics[kind as usize]
                .keys()
                .map(move |name| (kind, name))
        };
        let channels = of_kind(TopicKind::Channel);
        let patterns = of_kind(TopicKind::Pattern);
        self.count(TopicKind::Shard) == 0 && sentinel::are_events(channels.chain(patterns))
    }

    /// Returns each channel by whose name the connection has subscribed to a message.
    pub(super) fn channels_for(&self, message: &Message) -> impl Iterator<Item = Bytes> {
        let kind = kind_of(message.is_sharded);
        let subscription = self.topics[kind as usize].get(&message.channel);
        let is_named = subscription.is_some_and(|subscription| subscription.includes(message));

        let of_sources = self
            .sources
            .candidates(kind, message)
            .map(|(_, channel)| channel);
        of_sources.chain(is_named.then(|| message.channel.clone()))
    }

    /// Returns the patterns that may match a message, each with the channel that it must match.
    pub(super) fn patterns_for(&self, message: &Message) -> impl Iterator<Item = (&Bytes, Bytes)> {
        let in_namespace = self.topics[TopicKind::Pattern as usize]
            .iter()
            .filter(move |(_, subscription)| !message.is_sharded && subscription.includes(message))
            .map(move |(pattern, _)| (pattern, message.channel.clone()));

        in_namespace.chain(self.sources.candidates(TopicKind::Pattern, message))
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        for (kind, name, _) in self.all() {
            self.remove(kind, &name);
        }
    }
}

/// Returns the memory of a subscription with this many sources.
pub(super) fn size_of_topic(name: &[u8], sources: usize) -> usize {
    (TOPIC_BYTES + name.len()) * (1 + 3 * sources)
}
