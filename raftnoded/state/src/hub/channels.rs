//! The subscribers on this member, and the messages that wait for them.
//!
//! The state machine delivers each message when it applies its log entry, so all subscribers see one order.
//!
//! A message is published in one namespace. A subscription is in a *space*, which gets the messages of one namespace, or
//! of [several](joint_space). So it takes the same memory for any number of namespaces.
//!
//! # Invariants
//!
//! - A subscriber gets every message after its subscription, or learns that it is [`Lost`].
//! - All inboxes together take at most their limit. Beyond that, the subscriber that lags most is lost.
//! - A message stays in an inbox until its subscriber has sent it. So all subscribers share one copy, which counts once.
//! - No pattern is matched here. A subscriber with patterns gets all messages of its space, so an expensive
//!   pattern delays only its owner.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use common::protocol::{ListTopics, Message, TopicKind};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::state_machine::notifications::namespace_of;

/// The memory of a message without its bytes.
const MESSAGE_BYTES: usize = 192;

/// The memory of a place in an inbox.
const SLOT_BYTES: usize = 16;

/// The size after which a list of topics ends.
const LIST_BYTES: usize = 8 << 20;

/// Separates the namespaces in the name of a space. No name of a namespace has it.
const SEPARATOR: &str = ",";

/// Returns the space that gets the messages of all these namespaces, which must differ. The first one is that of its
/// subscribers.
pub fn joint_space(namespaces: &[&str]) -> String {
    namespaces.join(SEPARATOR)
}

/// Returns whether a space gets the messages of a namespace.
pub fn space_includes(space: &str, namespace: &str) -> bool {
    space.split(SEPARATOR).any(|name| name == namespace)
}

/// A channel or pattern in a space.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    /// A namespace, or the [`joint_space`] of several.
    pub namespace: String,
    pub kind: TopicKind,
    pub name: Bytes,
}

/// A message in one or more inboxes.
struct Letter {
    message: Message,
    /// Its position among the delivered messages.
    number: u64,
    used: Arc<AtomicUsize>,
}

impl Letter {
    fn size(&self) -> usize {
        MESSAGE_BYTES + self.message.channel.len() + self.message.content.len()
    }
}

impl Drop for Letter {
    fn drop(&mut self) {
        self.used.fetch_sub(self.size(), Relaxed);
    }
}

/// A subscriber has missed messages: it was too slow, or the member loaded a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost;

#[derive(Default)]
struct Inbox {
    queue: Mutex<Queue>,
    filled: Notify,
}

#[derive(Default)]
struct Queue {
    letters: VecDeque<Arc<Letter>>,
    bytes: usize,
    is_lost: bool,
    /// Whether rights or settings have changed since the subscriber last waited.
    is_alerted: bool,
    /// The number of the last message, so that a channel and a pattern deliver it once.
    last: u64,
}

impl Queue {
    /// Returns the size times the age. A new message may be as large as the inbox of a stalled subscriber.
    fn lag(&self, delivered: u64) -> u64 {
        let age = self
            .letters
            .front()
            .map_or(0, |it| delivered - it.number + 1);
        age.saturating_mul(self.bytes as u64)
    }
}

type Inboxes = HashMap<u64, Arc<Inbox>>;

#[derive(Default)]
struct Space {
    topics: HashMap<(TopicKind, Bytes), Inboxes>,
    /// The subscribers with patterns, and the number of those.
    matching: HashMap<u64, (Arc<Inbox>, usize)>,
    patterns: BTreeMap<Bytes, u64>,
}

impl Space {
    /// Returns the subscribers of the channel of a message, and all that have a pattern. One may appear twice.
    fn inboxes(&self, message: &Message) -> impl Iterator<Item = &Arc<Inbox>> + use<'_> {
        let kind = kind_of(message.is_sharded);
        let named = self.topics.get(&(kind, message.channel.clone()));

        // Patterns do not apply to sharded channels.
        let matching = (kind == TopicKind::Channel).then_some(&self.matching);
        let matching = matching.into_iter().flat_map(HashMap::values);
        let named = named.into_iter().flat_map(Inboxes::values);
        named.chain(matching.map(|(inbox, _)| inbox))
    }

    /// Returns the topics that a list asks for, with the number of their subscribers.
    fn list<'a>(&'a self, list: &'a ListTopics) -> Box<dyn Iterator<Item = (Bytes, u64)> + 'a> {
        let counted = |((kind, name), inboxes): (&(TopicKind, Bytes), &Inboxes)| {
            (*kind == list.kind).then(|| (name.clone(), inboxes.len() as u64))
        };
        match (&list.names, list.kind) {
            (_, TopicKind::Pattern) => {
                let patterns = self.patterns.iter();
                Box::new(patterns.map(|(pattern, count)| (pattern.clone(), *count)))
            }
            (None, _) => Box::new(self.topics.iter().filter_map(counted)),
            (Some(names), kind) => {
                let found = names
                    .iter()
                    .filter_map(move |name| self.topics.get_key_value(&(kind, name.clone())));
                Box::new(found.filter_map(counted))
            }
        }
    }
}

/// The spaces that have subscriptions.
#[derive(Default)]
struct Spaces {
    by_name: HashMap<Arc<str>, Space>,
    /// The names of those that get the messages of each namespace.
    by_namespace: HashMap<String, Vec<Arc<str>>>,
}

impl Spaces {
    /// Returns those that get the messages of a namespace.
    fn of(&self, namespace: &str) -> impl Iterator<Item = &Space> + use<'_> {
        let names = self.by_namespace.get(namespace).into_iter().flatten();
        names.filter_map(|name| self.by_name.get(name))
    }

    /// Returns a space with the shared copy of its name. A missing one is added.
    fn open(&mut self, name: &str) -> (Arc<str>, &mut Space) {
        let shared = match self.by_name.get_key_value(name) {
            Some((shared, _)) => Arc::clone(shared),
            None => {
                let shared = Arc::from(name);
                for namespace in name.split(SEPARATOR) {
                    let names = self.by_namespace.entry(namespace.to_owned()).or_default();
                    names.push(Arc::clone(&shared));
                }
                shared
            }
        };
        (Arc::clone(&shared), self.by_name.entry(shared).or_default())
    }

    fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
        for namespace in name.split(SEPARATOR) {
            let Some(names) = self.by_namespace.get_mut(namespace) else {
                continue;
            };
            names.retain(|other| **other != *name);
            if names.is_empty() {
                self.by_namespace.remove(namespace);
            }
        }
    }
}

#[derive(Default)]
struct State {
    spaces: Spaces,
    inboxes: Inboxes,
    delivered: u64,
}

/// All subscriptions.
#[derive(Clone)]
pub struct Channels(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The memory for all waiting messages.
    max_bytes: AtomicUsize,
    state: Mutex<State>,
    used: Arc<AtomicUsize>,
    next_id: AtomicU64,
    /// The number of subscriptions to keyspace notifications.
    notified: AtomicUsize,
}

impl Channels {
    /// Creates channels whose waiting messages take at most `max_bytes`.
    pub fn new(max_bytes: usize) -> Self {
        Self(Arc::new(Shared {
            max_bytes: max_bytes.into(),
            ..Shared::default()
        }))
    }

    /// Returns a subscriber without subscriptions.
    pub fn subscriber(&self) -> Subscriber {
        let (id, inbox) = (self.0.next_id.fetch_add(1, Relaxed), Arc::default());
        self.0.state.lock().inboxes.insert(id, Arc::clone(&inbox));
        Subscriber {
            channels: self.clone(),
            id,
            inbox,
        }
    }

    /// Returns the number of subscribers.
    pub fn subscribers(&self) -> usize {
        self.0.state.lock().inboxes.len()
    }

    /// Puts messages into the inboxes of their subscribers.
    pub fn deliver(&self, messages: Vec<Message>) {
        let used = &self.0.used;
        for message in messages {
            let state = &mut *self.0.state.lock();
            if !state.spaces.by_namespace.contains_key(&message.namespace) {
                continue;
            }

            // All inboxes share one letter, so its size counts once.
            state.delivered += 1;
            let letter = Arc::new(Letter {
                message,
                number: state.delivered,
                used: Arc::clone(used),
            });
            used.fetch_add(letter.size(), Relaxed);

            // A subscriber with both the channel and a pattern appears twice here. `last` makes sure that it gets the
            // letter once.
            let spaces = state.spaces.of(&letter.message.namespace);
            for inbox in spaces.flat_map(|space| space.inboxes(&letter.message)) {
                let mut queue = inbox.queue.lock();
                if !queue.is_lost && queue.last != state.delivered {
                    (queue.last, queue.bytes) = (state.delivered, queue.bytes + letter.size());
                    queue.letters.push_back(Arc::clone(&letter));
                    used.fetch_add(SLOT_BYTES, Relaxed);
                    inbox.filled.notify_one();
                }
            }

            // Drop this reference first. Otherwise the letter would still count after its last inbox is emptied.
            drop(letter);
            self.make_room(state);
        }
    }

    /// Changes the memory for waiting messages. If they no longer fit, the slowest subscribers lose theirs.
    pub fn resize(&self, max_bytes: usize) {
        if self.0.max_bytes.swap(max_bytes, Relaxed) > max_bytes {
            self.make_room(&self.0.state.lock());
        }
    }

    fn make_room(&self, state: &State) {
        let max_bytes = self.0.max_bytes.load(Relaxed);
        if self.0.used.load(Relaxed) <= max_bytes {
            return;
        }
        let inboxes = state.inboxes.values();
        let lags = inboxes.map(|it| (it.queue.lock().lag(state.delivered), it));
        let mut lags: Vec<_> = lags.filter(|(lag, _)| *lag > 0).collect();
        lags.sort_unstable_by_key(|(lag, _)| *lag);
        while self.0.used.load(Relaxed) > max_bytes
            && let Some((_, slowest)) = lags.pop()
        {
            self.lose(slowest);
        }
    }

    fn lose(&self, inbox: &Inbox) {
        let lost = Queue {
            is_lost: true,
            ..Queue::default()
        };
        let letters = std::mem::replace(&mut *inbox.queue.lock(), lost).letters;
        self.0.used.fetch_sub(letters.len() * SLOT_BYTES, Relaxed);
        inbox.filled.notify_one();
    }

    /// Tells all subscribers that they have missed messages.
    pub fn lose_all(&self) {
        self.0
            .state
            .lock()
            .inboxes
            .values()
            .for_each(|it| self.lose(it));
    }

    /// Wakes all subscribers, because new rights or settings may give them other topics.
    pub fn alert_all(&self) {
        for inbox in self.0.state.lock().inboxes.values() {
            inbox.queue.lock().is_alerted = true;
            inbox.filled.notify_one();
        }
    }

    /// Returns whether anybody has subscribed to a topic in a namespace.
    pub fn has_subscribers(&self, namespace: &str) -> bool {
        self.0.state.lock().spaces.of(namespace).next().is_some()
    }

    /// Returns whether anybody has subscribed to keyspace notifications.
    pub fn wants_notifications(&self) -> bool {
        self.0.notified.load(Relaxed) > 0
    }

    /// Tells those subscribers that they have missed some.
    pub fn lose_notifications(&self) {
        let state = self.0.state.lock();
        let spaces = state
            .spaces
            .by_name
            .iter()
            .filter(|(name, _)| namespace_of(name).is_some());
        for (_, space) in spaces {
            let named = space.topics.values().flat_map(Inboxes::values);
            let matching = space.matching.values().map(|(inbox, _)| inbox);
            named.chain(matching).for_each(|it| self.lose(it));
        }
    }

    /// Counts the subscriptions that get a message. `matches` gets each pattern, and decides for it.
    pub fn receivers(
        &self,
        namespace: &str,
        (kind, channel): (TopicKind, &Bytes),
        mut matches: impl FnMut(&Bytes) -> bool,
    ) -> u64 {
        let state = self.0.state.lock();
        let mut receivers = 0;
        for space in state.spaces.of(namespace) {
            let named = space.topics.get(&(kind, channel.clone()));
            receivers += named.map_or(0, Inboxes::len) as u64;

            let patterns = space.patterns.iter().filter(|_| kind == TopicKind::Channel);
            let matching = patterns.filter(|(pattern, _)| matches(pattern));
            receivers += matching.map(|(_, count)| count).sum::<u64>();
        }
        receivers
    }

    /// Returns the number of the patterns with which each message of a namespace is compared.
    pub fn patterns(&self, namespace: &str) -> usize {
        let state = self.0.state.lock();
        let spaces = state.spaces.of(namespace);
        spaces.map(|space| space.patterns.len()).sum()
    }

    /// Returns topics with the number of their subscribers: at most about 8 MiB. A name appears once for each space.
    ///
    /// A name may be a secret. So a list without names has only the topics of subscribers that are in its namespace.
    pub fn topics(&self, list: &ListTopics) -> Vec<(Bytes, u64)> {
        let state = self.0.state.lock();
        let is_listed = |name: &&Arc<str>| {
            list.names.is_some() || name.split(SEPARATOR).next() == Some(list.namespace.as_str())
        };
        let names = state
            .spaces
            .by_namespace
            .get(&list.namespace)
            .into_iter()
            .flatten();
        let spaces = names
            .filter(is_listed)
            .filter_map(|name| state.spaces.by_name.get(name));
        let all = spaces.flat_map(|space| space.list(list));
        let mut bytes = 0;
        let fitting = all.take_while(|(name, _)| {
            bytes += name.len() + size_of::<(Bytes, u64)>();
            bytes <= LIST_BYTES
        });
        fitting.collect()
    }
}

/// Returns the kind of the channel of a message.
pub fn kind_of(is_sharded: bool) -> TopicKind {
    if is_sharded {
        TopicKind::Shard
    } else {
        TopicKind::Channel
    }
}

/// The inbox of a connection. The owner removes each topic that it has added before it drops this.
pub struct Subscriber {
    channels: Channels,
    id: u64,
    inbox: Arc<Inbox>,
}

impl Subscriber {
    /// Adds a topic that the subscriber lacks. Returns the name of its space, in a copy that all subscriptions share.
    pub fn add(&self, topic: &Topic) -> Arc<str> {
        let is_notified = namespace_of(&topic.namespace).is_some();
        self.channels
            .0
            .notified
            .fetch_add(is_notified.into(), Relaxed);
        let mut state = self.channels.0.state.lock();
        let (shared, space) = state.spaces.open(&topic.namespace);
        let inbox = Arc::clone(&self.inbox);
        if topic.kind == TopicKind::Pattern {
            space.matching.entry(self.id).or_insert((inbox, 0)).1 += 1;
            *space.patterns.entry(topic.name.clone()).or_default() += 1;
        } else {
            let name = (topic.kind, topic.name.clone());
            space.topics.entry(name).or_default().insert(self.id, inbox);
        }
        shared
    }

    /// Removes a topic that the subscriber has.
    pub fn remove(&self, topic: &Topic) {
        let is_notified = namespace_of(&topic.namespace).is_some();
        self.channels
            .0
            .notified
            .fetch_sub(is_notified.into(), Relaxed);
        let mut state = self.channels.0.state.lock();
        let Some(space) = state.spaces.by_name.get_mut(&*topic.namespace) else {
            return;
        };
        let name = (topic.kind, topic.name.clone());
        if let Some(inboxes) = space.topics.get_mut(&name) {
            inboxes.remove(&self.id);
            if inboxes.is_empty() {
                space.topics.remove(&name);
            }
        } else if let (Some(all), Some((_, own))) = (
            space.patterns.get_mut(&topic.name),
            space.matching.get_mut(&self.id),
        ) {
            (*all, *own) = (*all - 1, *own - 1);
            if *all == 0 {
                space.patterns.remove(&topic.name);
            }
            if *own == 0 {
                space.matching.remove(&self.id);
            }
        }
        if space.topics.is_empty() && space.patterns.is_empty() {
            state.spaces.remove(&topic.namespace);
        }
    }

    /// Returns the number of waiting messages.
    pub fn waiting(&self) -> usize {
        self.inbox.queue.lock().letters.len()
    }

    /// Returns the next message, if one is waiting. The caller drops it as soon as it is [`lost`](Self::lost).
    pub fn peek(&self) -> Result<Option<Message>, Lost> {
        let mut queue = self.inbox.queue.lock();
        if queue.letters.is_empty() {
            queue.letters.shrink_to(16);
        }
        match queue.is_lost {
            true => Err(Lost),
            false => Ok(queue.letters.front().map(|it| it.message.clone())),
        }
    }

    /// Removes the next message, because it is sent.
    pub fn advance(&self) {
        let mut queue = self.inbox.queue.lock();
        if let Some(letter) = queue.letters.pop_front() {
            queue.bytes -= letter.size();
            self.channels.0.used.fetch_sub(SLOT_BYTES, Relaxed);
        }
    }

    /// Waits until the subscriber has missed a message.
    pub fn lost(&self) -> impl Future<Output = Lost> + use<> {
        let inbox = Arc::clone(&self.inbox);
        async move {
            while !inbox.queue.lock().is_lost {
                inbox.filled.notified().await;
            }
            Lost
        }
    }

    /// Waits until [`peek`](Self::peek) has a message or an error, or for an [alert](Channels::alert_all).
    pub async fn filled(&self) {
        let is_empty = || {
            let mut queue = self.inbox.queue.lock();
            let was_alerted = std::mem::take(&mut queue.is_alerted);
            queue.letters.is_empty() && !queue.is_lost && !was_alerted
        };
        while is_empty() {
            self.inbox.filled.notified().await;
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.channels.0.state.lock().inboxes.remove(&self.id);
        self.channels.lose(&self.inbox);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Waker},
    };

    use super::*;

    const MAX_BYTES: usize = 16 << 20;

    fn topic(kind: TopicKind, name: &str) -> Topic {
        Topic {
            namespace: "n".to_owned(),
            kind,
            name: name.to_owned().into(),
        }
    }

    fn message(channel: &str, bytes: usize) -> Vec<Message> {
        vec![Message {
            namespace: "n".to_owned(),
            channel: channel.to_owned().into(),
            is_sharded: false,
            content: vec![0; bytes].into(),
        }]
    }

    #[test]
    fn many_stalled_subscribers_leave_room_for_a_large_message() {
        let channels = Channels::new(MAX_BYTES);
        let subscribe = |channel: &str, bytes| {
            let subscriber = channels.subscriber();
            subscriber.add(&topic(TopicKind::Channel, channel));
            channels.deliver(message(channel, bytes));
            subscriber
        };
        let stalled = (0..MAX_BYTES >> 18).map(|number| subscribe(&number.to_string(), 1 << 18));
        let _stalled = Vec::from_iter(stalled);
        assert!(subscribe("news", 1 << 20).peek().unwrap().is_some());
    }

    #[test]
    fn only_the_slow_subscriber_is_lost() {
        let channels = Channels::new(MAX_BYTES);
        let topics = [
            topic(TopicKind::Channel, "news"),
            topic(TopicKind::Pattern, "n*"),
        ];
        let [slow, quick] = [(); 2].map(|()| channels.subscriber());
        for topic in &topics {
            slow.add(topic);
            quick.add(topic);
        }
        for _ in 0..=MAX_BYTES >> 20 {
            channels.deliver(message("news", 1 << 20));
            assert!(quick.peek().unwrap().is_some());
            quick.advance();
            assert!(
                quick.peek().unwrap().is_none(),
                "two topics deliver it once"
            );
        }
        assert!(matches!(slow.peek(), Err(Lost)));
        let mut context = Context::from_waker(Waker::noop());
        let mut is_lost = |it: &Subscriber| pin!(it.lost()).poll(&mut context).is_ready();
        assert!(is_lost(&slow) && !is_lost(&quick));
        for topic in &topics {
            slow.remove(topic);
            quick.remove(topic);
        }
        assert_eq!(channels.0.used.load(Relaxed), 0);
        let spaces = &channels.0.state.lock().spaces;
        assert!(spaces.by_name.is_empty() && spaces.by_namespace.is_empty());
    }
}
