//! The commands for subscriptions, and the delivery of messages.
//!
//! A client is disconnected if it has missed a message, or if the member is unfit. So it never waits in vain.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use common::{
    protocol::{ListTopics, Message, TopicKind},
    types::MAX_KEY_BYTES,
};
use futures::future::try_join_all;
use raftnoded_base::limits::{MAX_COMMAND_BYTES, MAX_PATTERNS, MAX_SUBSCRIPTION_BYTES};
use raftnoded_state::{
    hub::{Lost, Subscriber, Topic, joint_space},
    state_machine::notifications::namespace_of,
};

use super::{
    commands::Census,
    context::Context,
    outcome::{Outcome, aborted, dismissed},
    sentinel,
    sources::{self, Source},
    subscriptions::size_of_topic,
};
use crate::redis::{commands::Pattern, reply::Reply};

/// Runs SUBSCRIBE, or its form for patterns or shards.
pub(super) async fn subscribe(
    context: &mut Context<'_>,
    kind: TopicKind,
    names: Vec<Bytes>,
) -> Outcome<Reply> {
    let service = context.service();
    let namespace = context.session.settings.namespace.clone();
    let database = context.session.settings.database.clone();

    context.link.room().await?;
    let hub = match sentinel::are_events(names.iter().map(|name| (kind, name))) {
        true => service.hub(),
        // Catch up first. A member that lags would deliver messages from before the subscription, and miss a new grant.
        false => {
            let current = service
                .fitness()
                .wait(context.session.origin.stay(), service.current_hub());
            current.await.map_err(dismissed)?
        }
    };

    // Check all names first, so that a refused command changes nothing.
    let (mut checked, mut bytes) = (Vec::new(), context.session.subscriptions.memory());
    for name in &names {
        let too_many = || {
            Reply::error(format!(
                "a connection has at most about 100,000 subscriptions, each with {MAX_KEY_BYTES} bytes"
            ))
        };
        if name.len() > MAX_KEY_BYTES {
            return Err(too_many().into());
        }
        let (has_topic, sources) = check_subscription(context, &namespace, kind, name).await?;
        bytes += size_of_topic(name, sources.len());
        if bytes > MAX_SUBSCRIPTION_BYTES {
            return Err(too_many().into());
        }
        checked.push((has_topic, sources));
        context.link.usage.pace().await;
    }

    let channels = hub?.channels();
    if kind == TopicKind::Pattern && channels.patterns(&namespace) + names.len() > MAX_PATTERNS {
        return Err(Reply::error(format!(
            "a database has at most {MAX_PATTERNS} patterns on a member"
        ))
        .into());
    }

    let databases = context.session.databases.all();
    let mut replies = Vec::new();
    for (name, (has_topic, sources)) in names.into_iter().zip(checked) {
        // Copy the name, because a slice of the request would keep its whole buffer.
        let name = Bytes::copy_from_slice(&name);
        let readable = has_topic.then_some(&namespace);
        let topic = topic_in(context, &databases, readable, kind, name.clone());

        let own = &mut context.session.subscriptions;
        own.add(topic, database.clone(), sources, || channels.subscriber());
        replies.push(own.confirm(kind, "subscribe", Some(name)));
        context.link.usage.pace().await;
    }
    context.hold_session();
    Ok(Reply::Several(replies))
}

/// Makes each subscription again, after the grants or the databases of the connection have changed. Fails if one is no
/// longer allowed.
pub(super) async fn renew(context: &mut Context<'_>) -> Outcome<()> {
    let databases = context.session.databases.all();

    for (kind, name, database) in context.session.subscriptions.all() {
        let channels = context.service().hub()?.channels();
        let namespace = context.session.databases.parse(&database)?;
        let (has_topic, sources) = check_subscription(context, &namespace, kind, &name).await?;
        let readable = has_topic.then_some(&namespace);
        let topic = topic_in(context, &databases, readable, kind, name);

        let own = &mut context.session.subscriptions;
        own.add(topic, database, sources, || channels.subscriber());
        if own.memory() > MAX_SUBSCRIPTION_BYTES {
            return Err(aborted("the subscriptions exceed their limit").into());
        }
        context.link.usage.pace().await;
    }
    Ok(())
}

/// Returns the topic of a subscription in the `selected` namespace.
///
/// A user who may read only the sources has none. It gets a space without a name, where nobody publishes.
fn topic_in(
    context: &Context<'_>,
    databases: &[String],
    selected: Option<&String>,
    kind: TopicKind,
    name: Bytes,
) -> Topic {
    let prefix = prefix_of(kind, &name);
    let shared = selected.map(|selected| shared_with(context, databases, selected, &prefix));

    Topic {
        namespace: joint_space(&shared.unwrap_or_default()),
        kind,
        name,
    }
}

/// Returns the namespaces whose channels with a prefix a client shares. The first is the selected one, where its user may
/// read them.
///
/// A channel of Redis belongs to no database. So a client in one of the numbered `databases` shares the channels of all
/// that it may read. Any other namespace has its channels to itself.
fn shared_with<'a>(
    context: &Context<'_>,
    databases: &'a [String],
    selected: &'a String,
    prefix: &[u8],
) -> Vec<&'a str> {
    if !databases.contains(selected) {
        return vec![selected.as_str()];
    }

    let (service, sender) = (context.service(), context.sender());
    let others = databases
        .iter()
        .filter(|name| *name != selected && service.may_read(sender, name, prefix));
    let others = BTreeSet::from_iter(others.map(String::as_str));
    std::iter::once(selected.as_str()).chain(others).collect()
}

/// Returns whether a subscription gets the messages of clients, and the sources that its user may read.
async fn check_subscription(
    context: &mut Context<'_>,
    namespace: &str,
    kind: TopicKind,
    name: &Bytes,
) -> Outcome<(bool, Vec<Source>)> {
    let service = context.service();
    let prefix = prefix_of(kind, name);
    let mut sources = sources::of(&context.session.databases, namespace, kind, name);

    // A notification may name any key, so the user must be able to read all keys.
    if let [(topic, _)] = &sources[..]
        && let Some(namespace) = namespace_of(&topic.namespace)
    {
        service
            .check_reading(context.sender(), namespace, b"")
            .await?;
    }
    sources.retain(|(topic, _)| {
        namespace_of(&topic.namespace)
            .is_none_or(|namespace| service.may_read(context.sender(), namespace, b""))
    });
    if sources.is_empty() {
        service
            .check_reading(context.sender(), namespace, &prefix)
            .await?;
    }
    let gets_messages =
        sources.is_empty() || service.may_read(context.sender(), namespace, &prefix);
    Ok((gets_messages, sources))
}

/// Runs UNSUBSCRIBE, or its form for patterns or shards. Without names, it ends all subscriptions of the kind.
pub(super) async fn unsubscribe(
    context: &mut Context<'_>,
    kind: TopicKind,
    mut names: Vec<Bytes>,
) -> Outcome<Reply> {
    if !context.session.subscriptions.is_empty() {
        // Earlier messages come first. A member without a leader has none, and must still unsubscribe.
        let _ = context.service().current_hub().await;
        deliver(context).await?;
    }
    let own = &mut context.session.subscriptions;
    if names.is_empty() {
        names = own.names(kind);
    }

    let mut replies = Vec::new();
    for name in names {
        own.remove(kind, &name);
        replies.push(own.confirm(kind, "unsubscribe", Some(name)));
        context.link.usage.pace().await;
    }
    if replies.is_empty() {
        replies.push(own.confirm(kind, "unsubscribe", None));
    }
    Ok(Reply::Several(replies))
}

/// Writes the messages that are waiting now. Fails if the client has missed one, or may not get it.
pub(super) async fn deliver(context: &mut Context<'_>) -> io::Result<()> {
    let own = &context.session.subscriptions;
    let Some(waiting) = own.subscriber().map(Subscriber::waiting) else {
        return Ok(());
    };

    // One more turn finds out whether the subscriber is lost.
    let missed = |Lost| aborted("a subscriber has missed messages");
    for _ in 0..=waiting {
        let Some(subscriber) = context.session.subscriptions.subscriber() else {
            break;
        };
        let Some(message) = subscriber.peek().map_err(missed)? else {
            break;
        };
        let lost = subscriber.lost();
        tokio::select! {
            biased;
            written = Box::pin(write_message(context, &message)) => written?,
            lost = lost => return Err(missed(lost)),
        }
        if let Some(subscriber) = context.session.subscriptions.subscriber() {
            subscriber.advance();
        }
    }
    Ok(())
}

async fn write_message(context: &mut Context<'_>, message: &Message) -> io::Result<()> {
    let Message {
        namespace,
        channel,
        content,
        is_sharded,
    } = message;

    // Each subscription that matches gets the message, with the items that go before its content.
    let own = &context.session.subscriptions;
    let mut heads = Vec::new();
    for channel in own.channels_for(message) {
        let word = if *is_sharded { "smessage" } else { "message" };
        heads.push(vec![Reply::text(word), Reply::Bytes(channel)]);
    }
    for (pattern, channel) in own.patterns_for(message) {
        let matches = Pattern::new(pattern.clone()).matches(&channel);
        if matches.map_err(|_| aborted("the pattern of a subscriber is too slow"))? {
            heads.push(vec![
                Reply::text("pmessage"),
                Reply::Bytes(pattern.clone()),
                Reply::Bytes(channel),
            ]);
        }
        context.link.usage.pace().await;
    }

    let version = context.session.settings.version;
    for items in heads {
        if namespace == sentinel::SPACE {
            let session = &context.session;
            for content in session.sentinel.messages(&session.asker(), message) {
                context.link.push(items.clone(), &content, version).await?;
            }
            continue;
        }
        let (namespace, prefix) = namespace_of(namespace)
            .map_or((&**namespace, &channel[..]), |notified| (notified, b""));
        let service = context.service();
        let checked = service.check_reading(context.sender(), namespace, prefix);
        checked.await.map_err(|error| aborted(&error.to_string()))?;
        context.link.push(items, content, version).await?;
    }
    Ok(())
}

/// Runs PUBSUB for the whole cluster.
pub(super) async fn census(
    context: &mut Context<'_>,
    Census { list, pattern }: Census,
) -> Outcome<Reply> {
    let service = context.service();
    let prefix = pattern.as_ref().map(Pattern::prefix).unwrap_or_default();
    let names = list
        .names
        .as_deref()
        .unwrap_or(std::slice::from_ref(&prefix));

    let bytes = names.iter().map(|name| name.len() + 8).sum::<usize>();
    let limit = 1 << 20;
    if bytes > limit {
        return Err(Reply::error(format!("PUBSUB has at most {limit} bytes")).into());
    }
    for name in names {
        service
            .check_reading(context.sender(), &list.namespace, name)
            .await?;
        context.link.usage.pace().await;
    }

    let expected = list.names.as_ref().map_or(MAX_COMMAND_BYTES / 2, |_| bytes);
    let _reserved = context.reserve(expected).await?;
    // Without names, each namespace lists only its own subscribers.
    let databases = context.session.databases.all();
    let namespaces = match list.names {
        Some(_) => vec![list.namespace.as_str()],
        None => shared_with(context, &databases, &list.namespace, &prefix),
    };
    let lists = Vec::from_iter(namespaces.into_iter().map(|namespace| ListTopics {
        namespace: namespace.to_owned(),
        ..list.clone()
    }));
    let counting = Vec::from_iter(
        lists
            .iter()
            .map(|list| service.census().count_subscribers(list)),
    );
    let counts = BTreeMap::from_iter(try_join_all(counting).await?.into_iter().flatten());
    if let Some(mut pattern) = pattern {
        let mut channels = Vec::new();
        for name in counts.into_keys() {
            channels.extend(pattern.matches(&name)?.then_some(Reply::Bytes(name)));
            context.link.usage.pace().await;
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

/// Returns the prefix of the channels of a topic.
fn prefix_of(kind: TopicKind, name: &Bytes) -> Bytes {
    match kind {
        TopicKind::Pattern => Pattern::new(name.clone()).prefix(),
        TopicKind::Channel | TopicKind::Shard => name.clone(),
    }
}
