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
    /// The space of each name, for each kind.
    topics: [BTreeMap<Bytes, Arc<str>>; 3],
    sources: Sources,
    bytes: usize,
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

    /// Adds a subscription, or moves it to another space. The first one calls `new_subscriber`.
    pub(super) fn add(
        &mut self,
        topic: Topic,
        sources: Vec<Source>,
        new_subscriber: impl FnOnce() -> Subscriber,
    ) {
        let Topic {
            namespace,
            kind,
            name,
        } = &topic;
        let current = self.topics[*kind as usize].get(name);
        if current.is_some_and(|space| **space == **namespace) {
            return;
        }

        self.remove(*kind, name);
        self.bytes += size_of_topic(name, sources.len());

        let subscriber = self.subscriber.get_or_insert_with(new_subscriber);
        self.sources.add(subscriber, name, sources);
        self.topics[*kind as usize].insert(name.clone(), subscriber.add(&topic));
    }

    pub(super) fn remove(&mut self, kind: TopicKind, name: &Bytes) {
        if let Some((name, space)) = self.topics[kind as usize].remove_entry(name)
            && let Some(subscriber) = &self.subscriber
        {
            self.bytes -= size_of_topic(&name, self.sources.remove(subscriber, kind, &name));
            subscriber.remove(&Topic {
                namespace: space.to_string(),
                kind,
                name,
            });
        }
        if self.is_empty() {
            self.subscriber = None;
        }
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
        let space = self.topics[kind as usize].get(&message.channel);
        let is_named = space.is_some_and(|space| space_includes(space, &message.namespace));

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
            .filter(move |(_, space)| {
                !message.is_sharded && space_includes(space, &message.namespace)
            })
            .map(move |(pattern, _)| (pattern, message.channel.clone()));

        in_namespace.chain(self.sources.candidates(TopicKind::Pattern, message))
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        for kind in [TopicKind::Channel, TopicKind::Pattern, TopicKind::Shard] {
            self.names(kind)
                .iter()
                .for_each(|name| self.remove(kind, name));
        }
    }
}

/// Returns the memory of a subscription with this many sources.
pub(super) fn size_of_topic(name: &[u8], sources: usize) -> usize {
    (TOPIC_BYTES + name.len()) * (1 + 3 * sources)
}
