//! The subscriptions of a connection, and the delivery of its messages.
//!
//! A client is disconnected if it has missed a message, or if the member is unfit. So it never waits in vain.

use std::{collections::BTreeMap, future::pending, io};

use bytes::Bytes;
use common::{
    protocol::{Message, TopicKind},
    types::MAX_KEY_BYTES,
};
use raftnoded_base::limits::{MAX_COMMAND_BYTES, MAX_PATTERNS, MAX_SUBSCRIPTION_BYTES};
use raftnoded_state::{
    hub::{Lost, Subscriber, Topic, kind_of},
    state_machine::notifications::namespace_of,
};

use super::{
    Outcome,
    attend::{aborted, dismissed},
    commands::Census,
    connection::Connection,
    sentinel,
    session::Session,
    sources::{self, Source, Sources},
};
use crate::{
    redis::{commands::Pattern, reply::Reply},
    service::budget::Use,
};

/// The memory of a subscription without its name.
const TOPIC_BYTES: usize = 320;

/// The topics of a connection.
#[derive(Default)]
pub(super) struct Subscriptions {
    subscriber: Option<Subscriber>,
    /// The namespace of each name, for each kind.
    topics: [BTreeMap<Bytes, String>; 3],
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

    /// Returns the number of the topics of a kind.
    pub(super) fn count(&self, kind: TopicKind) -> usize {
        self.topics[kind as usize].len()
    }

    /// Returns the reply for a change of a topic.
    fn confirm(&self, kind: TopicKind, command: &str, name: Option<Bytes>) -> Reply {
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

    fn remove(&mut self, kind: TopicKind, name: &Bytes) {
        if let Some((name, namespace)) = self.topics[kind as usize].remove_entry(name)
            && let Some(subscriber) = &self.subscriber
        {
            self.bytes -= size_of_topic(&name, self.sources.remove(subscriber, kind, &name));
            subscriber.remove(&Topic {
                namespace,
                kind,
                name,
            });
        }
        if self.is_empty() {
            self.subscriber = None;
        }
    }

    fn names(&self, kind: TopicKind) -> Vec<Bytes> {
        self.topics[kind as usize].keys().cloned().collect()
    }

    /// Returns whether it listens only to the Sentinel, which works on an unfit member, too.
    fn is_of_sentinel(&self) -> bool {
        let [channels, others @ ..] = &self.topics;
        others.iter().all(BTreeMap::is_empty) && sentinel::are_events(channels.keys())
    }
}

impl Session {
    /// Returns whether the client uses this member as a Sentinel, which works even while the member is unfit.
    pub(super) fn is_with_sentinel(&self) -> bool {
        self.role.is_sentinel()
            || (self.subscriptions.subscriber.is_some() && self.subscriptions.is_of_sentinel())
    }

    /// Waits until the connection should call [`Connection::deliver`]. Fails if a subscriber must leave this member.
    pub(super) async fn await_message(&self) -> io::Result<()> {
        let Some(subscriber) = &self.subscriptions.subscriber else {
            return pending().await;
        };
        if self.subscriptions.is_of_sentinel() {
            subscriber.filled().await;
            return Ok(());
        }
        let service = &self.gateway.service;
        let filled = service
            .fitness()
            .wait(self.origin.stay(), subscriber.filled());
        // Boxed to keep the connection's future small.
        Box::pin(filled).await.map_err(dismissed)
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
fn size_of_topic(name: &[u8], sources: usize) -> usize {
    (TOPIC_BYTES + name.len()) * (1 + 3 * sources)
}

/// Returns the prefix of the channels of a topic.
fn prefix_of(kind: TopicKind, name: &Bytes) -> Bytes {
    match kind {
        TopicKind::Pattern => Pattern::new(name.clone()).prefix(),
        TopicKind::Channel | TopicKind::Shard => name.clone(),
    }
}

impl Connection<'_> {
    pub(super) async fn subscribe(&mut self, kind: TopicKind, names: Vec<Bytes>) -> Outcome<Reply> {
        let service = &self.server.gateway.service;
        let namespace = self.session.settings.namespace.clone();
        let (mut checked, mut bytes) = (Vec::new(), self.session.subscriptions.bytes);
        for name in &names {
            let too_many = || {
                Reply::error(format!(
                    "a connection has at most about 100,000 subscriptions, each with {MAX_KEY_BYTES} bytes"
                ))
            };
            if name.len() > MAX_KEY_BYTES {
                return Err(too_many().into());
            }
            let (has_topic, sources) = self.check_subscription(kind, name).await?;
            bytes += size_of_topic(name, sources.len());
            if bytes > MAX_SUBSCRIPTION_BYTES {
                return Err(too_many().into());
            }
            checked.push((has_topic, sources));
            self.link.usage.pace().await;
        }
        self.link.room().await?;
        let hub = match kind == TopicKind::Channel && sentinel::are_events(names.iter()) {
            true => service.hub(),
            // Otherwise a member that lags would deliver messages from before the subscription.
            false => {
                let current = service
                    .fitness()
                    .wait(self.session.origin.stay(), service.current_hub());
                current.await.map_err(dismissed)?
            }
        };
        let channels = hub?.channels();
        if kind == TopicKind::Pattern && channels.patterns(&namespace) + names.len() > MAX_PATTERNS
        {
            return Err(Reply::error(format!(
                "a database has at most {MAX_PATTERNS} patterns on a member"
            ))
            .into());
        }
        let mut replies = Vec::new();
        for (name, (has_topic, sources)) in names.into_iter().zip(checked) {
            // The name of a request would keep its whole buffer.
            let own = &mut self.session.subscriptions;
            let name = Bytes::copy_from_slice(&name);
            // Nobody publishes in a namespace without a name.
            let namespace = if has_topic {
                namespace.clone()
            } else {
                String::new()
            };
            if own.topics[kind as usize].get(&name) != Some(&namespace) {
                own.remove(kind, &name);
                own.topics[kind as usize].insert(name.clone(), namespace.clone());
                own.bytes += size_of_topic(&name, sources.len());
                let subscriber = own.subscriber.get_or_insert_with(|| channels.subscriber());
                own.sources.add(subscriber, &name, sources);
                subscriber.add(&Topic {
                    namespace,
                    kind,
                    name: name.clone(),
                });
            }
            replies.push(own.confirm(kind, "subscribe", Some(name)));
            self.link.usage.pace().await;
        }
        self.link.usage.hold(Use::Session, self.session.memory());
        Ok(Reply::Several(replies))
    }

    /// Returns whether a subscription gets the messages of clients, and the sources that its user may read.
    async fn check_subscription(
        &mut self,
        kind: TopicKind,
        name: &Bytes,
    ) -> Outcome<(bool, Vec<Source>)> {
        let service = &self.server.gateway.service;
        let namespace = &self.session.settings.namespace;
        let prefix = prefix_of(kind, name);
        let mut sources = sources::of(&self.session, kind, name);
        // A notification may name any key.
        if let [(topic, _)] = &sources[..]
            && let Some(namespace) = namespace_of(&topic.namespace)
        {
            service.check_reading(self.sender, namespace, b"").await?;
        }
        sources.retain(|(it, _)| {
            namespace_of(&it.namespace).is_none_or(|it| service.may_read(self.sender, it, b""))
        });
        if sources.is_empty() {
            service
                .check_reading(self.sender, namespace, &prefix)
                .await?;
        }
        let gets_messages = sources.is_empty() || service.may_read(self.sender, namespace, &prefix);
        // Some clients ask a Sentinel for all its messages.
        if kind == TopicKind::Pattern && name == "*" {
            sources.push(sources::of_sentinel(kind, name));
        }
        Ok((gets_messages, sources))
    }

    /// Without names, it ends all subscriptions of the kind.
    pub(super) async fn unsubscribe(
        &mut self,
        kind: TopicKind,
        mut names: Vec<Bytes>,
    ) -> Outcome<Reply> {
        if !self.session.subscriptions.is_empty() {
            // Earlier messages come first. A member without a leader has none, and must still unsubscribe.
            let _ = self.server.gateway.service.current_hub().await;
            self.deliver().await?;
        }
        let own = &mut self.session.subscriptions;
        if names.is_empty() {
            names = own.names(kind);
        }
        let mut replies = Vec::new();
        for name in names {
            own.remove(kind, &name);
            replies.push(own.confirm(kind, "unsubscribe", Some(name)));
            self.link.usage.pace().await;
        }
        if replies.is_empty() {
            replies.push(own.confirm(kind, "unsubscribe", None));
        }
        Ok(Reply::Several(replies))
    }

    /// Writes the messages that are waiting now. Fails if the client has missed one, or may not get it.
    pub(super) async fn deliver(&mut self) -> io::Result<()> {
        let own = &self.session.subscriptions;
        let Some(waiting) = own.subscriber.as_ref().map(Subscriber::waiting) else {
            return Ok(());
        };
        // One more finds out whether the subscriber is lost.
        let missed = |Lost| aborted("a subscriber has missed messages");
        for _ in 0..=waiting {
            let Some(subscriber) = &self.session.subscriptions.subscriber else {
                break;
            };
            let Some(message) = subscriber.peek().map_err(missed)? else {
                break;
            };
            let lost = subscriber.lost();
            tokio::select! {
                biased;
                written = Box::pin(self.write_message(&message)) => written?,
                lost = lost => return Err(missed(lost)),
            }
            if let Some(subscriber) = &self.session.subscriptions.subscriber {
                subscriber.advance();
            }
        }
        Ok(())
    }

    async fn write_message(&mut self, message: &Message) -> io::Result<()> {
        let Message {
            namespace,
            channel,
            content,
            is_sharded,
        } = message;
        let Subscriptions {
            topics, sources, ..
        } = &self.session.subscriptions;
        let (kind, mut heads) = (kind_of(*is_sharded), Vec::new());
        let is_named = topics[kind as usize].get(channel) == Some(namespace);
        let named = sources
            .candidates(kind, message)
            .map(|(_, channel)| channel);
        for channel in named.chain(is_named.then(|| channel.clone())) {
            let word = if *is_sharded { "smessage" } else { "message" };
            heads.push(vec![Reply::text(word), Reply::Bytes(channel)]);
        }
        let patterns = topics[TopicKind::Pattern as usize]
            .iter()
            .filter(|(_, own)| !is_sharded && *own == namespace);
        let patterns = patterns.map(|(pattern, _)| (pattern, channel.clone()));
        for (pattern, channel) in patterns.chain(sources.candidates(TopicKind::Pattern, message)) {
            let matches = Pattern::new(pattern.clone()).matches(&channel);
            if matches.map_err(|_| aborted("the pattern of a subscriber is too slow"))? {
                heads.push(vec![
                    Reply::text("pmessage"),
                    Reply::Bytes(pattern.clone()),
                    Reply::Bytes(channel),
                ]);
            }
            self.link.usage.pace().await;
        }
        let version = self.session.settings.version;
        for items in heads {
            if namespace == sentinel::SPACE {
                for content in self.session.sentinel.messages(&self.session, message) {
                    self.link.push(items.clone(), &content, version).await?;
                }
                continue;
            }
            let (namespace, prefix) =
                namespace_of(namespace).map_or((&**namespace, &channel[..]), |it| (it, b""));
            let service = &self.server.gateway.service;
            let checked = service.check_reading(self.sender, namespace, prefix);
            checked.await.map_err(|error| aborted(&error.to_string()))?;
            self.link.push(items, content, version).await?;
        }
        Ok(())
    }

    /// Runs PUBSUB for the whole cluster.
    pub(super) async fn census(&mut self, Census { list, pattern }: Census) -> Outcome<Reply> {
        let service = &self.server.gateway.service;
        let prefix = pattern.as_ref().map(Pattern::prefix).unwrap_or_default();
        let names = list
            .names
            .as_deref()
            .unwrap_or(std::slice::from_ref(&prefix));
        let (bytes, limit) = (names.iter().map(|it| it.len() + 8).sum::<usize>(), 1 << 20);
        if bytes > limit {
            return Err(Reply::error(format!("PUBSUB has at most {limit} bytes")).into());
        }
        for name in names {
            service
                .check_reading(self.sender, &list.namespace, name)
                .await?;
            self.link.usage.pace().await;
        }
        let expected = list.names.as_ref().map_or(MAX_COMMAND_BYTES / 2, |_| bytes);
        let _reserved = self.expect(expected).await?;
        let counts = service.census().count_subscribers(&list).await?;
        if let Some(mut pattern) = pattern {
            let mut channels = Vec::new();
            for name in counts.into_keys() {
                channels.extend(pattern.matches(&name)?.then_some(Reply::Bytes(name)));
                self.link.usage.pace().await;
            }
            return Ok(Reply::Array(channels));
        }
        let Some(names) = list.names else {
            return Ok(Reply::count(counts.len()));
        };
        let counted = names.into_iter().flat_map(|name| {
            let count = counts.get(&name).copied().unwrap_or(0);
            [Reply::Bytes(name), Reply::Integer(count.cast_signed())]
        });
        Ok(Reply::Array(counted.collect()))
    }
}
