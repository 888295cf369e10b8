//! A retry gets the first reply at any member, and is never applied again.

use std::time::Duration;

use common::{
    ErrorCode,
    types::{Get, OpenSession, Operation, Put, PutReply, SESSION_WINDOW, Tag, Txn},
};
use futures::future::try_join_all;
use rand::seq::{IndexedRandom, SliceRandom};

use super::{
    NAMESPACE,
    round::{Checked, Round, pause, refused, require},
};

/// The members keep replies of these sizes in different ways.
const SIZES: [usize; 4] = [0, 100, 1000, 20_000];

/// The writes of a round.
const WRITES: u64 = 4;

/// A write with its first reply.
struct Sent {
    tag: Tag,
    put: Put,
    reply: PutReply,
}

pub(super) async fn repeat_writes(round: &Round) -> Checked {
    let ttl = Duration::from_secs(600);
    let session = round.client.write(OpenSession { ttl }).await?;
    let numbered = |seq, first_unacked| Tag::Session {
        session,
        seq,
        first_unacked,
    };

    // The numbers of a session may arrive in any order.
    let mut tags = Vec::from_iter((1..=WRITES).map(|seq| numbered(seq, 1)));
    tags.extend((0..WRITES).map(|_| Tag::Once(rand::random())));
    tags.shuffle(&mut rand::rng());
    let mut sent = Vec::new();
    for tag in tags {
        sent.push(send(round, tag).await?);
    }

    // A failover or a snapshot may come in between.
    pause(2000).await;
    for write in &sent {
        retry(round, write).await?;
    }
    let other = Put::new(NAMESPACE, round.key("value"), "other");
    for Sent { tag, .. } in sent.sample(&mut rand::rng(), 2) {
        let reused = round.client.with_tag(Some(*tag));
        let reused = reused.write(other.clone()).await;
        refused(
            reused,
            ErrorCode::InvalidTag,
            "another write with a used tag",
        )?;
    }

    // The client confirms some replies. Their writes may still be on their way, and must have no effect.
    let confirmed = rand::random_range(1..=WRITES);
    let read = Txn {
        then: vec![Operation::Get(Get::new(NAMESPACE, round.key("value")))],
        ..Txn::default()
    };
    let confirming = numbered(WRITES + 1, confirmed + 1);
    round.client.with_tag(Some(confirming)).write(read).await?;
    for write in &sent {
        match write.tag {
            Tag::Session { seq, .. } if seq <= confirmed => {
                let late = round.client.with_tag(Some(write.tag));
                let late = late.write(write.put.clone()).await;
                refused(late, ErrorCode::InvalidTag, "a confirmed write")?;
            }
            _ => retry(round, write).await?,
        }
    }
    let ahead = numbered(confirmed + 1 + SESSION_WINDOW, 1);
    let ahead = round.client.with_tag(Some(ahead)).write(other).await;
    refused(ahead, ErrorCode::InvalidTag, "a write beyond the window")?;

    match rand::random_range(0..8) {
        0 | 1 => crowd_a_session(round).await?,
        2 | 3 => erase_a_reply(round).await?,
        _ => {}
    }

    let space = round.client.namespace(NAMESPACE);
    let last = space.delete(round.key("value")).previous().await?.previous;
    let versions = Vec::from_iter(last.iter().map(|entry| entry.version));
    let what = format_args!("{} writes leave the versions {versions:?}", sent.len());
    require(versions == [sent.len() as u64], what)
}

/// Sends more writes at once than the window of one session holds. The client must use several.
async fn crowd_a_session(round: &Round) -> Checked {
    let (space, writes) = (round.client.namespace(NAMESPACE), 2 * SESSION_WINDOW as i64);
    let increment = |_| space.increment(round.key("crowd"), 1).into_future();

    let replies = try_join_all((0..writes).map(increment)).await?;
    let mut counts = Vec::from_iter(replies.iter().map(|reply| reply.value));
    counts.sort_unstable();
    require(
        counts.into_iter().eq(1..=writes),
        "an increment of a crowd does not count once",
    )
}

/// Erases a value that a reply has. The retry must neither show it, nor be applied again.
async fn erase_a_reply(round: &Round) -> Checked {
    let (space, key) = (round.client.namespace(NAMESPACE), round.key("secret"));
    let size = *SIZES[1..].choose(&mut rand::rng()).expect("a size");
    space.put(key.clone(), vec![7; size]).await?;

    let once = round.client.with_tag(Some(Tag::Once(rand::random())));
    let overwrite = || once.namespace(NAMESPACE).put(key.clone(), "").previous();
    overwrite().await?;

    // The erasure concerns no reply with the value of another key, or with a later value.
    let other = round.key("other");
    space.put(other.clone(), "kept").await?;
    let other = send_put(round, Tag::Once(rand::random()), overwrite_of(other)).await?;
    space.purge_key_history(key.clone()).await?;
    space.put(key.clone(), "later").await?;
    let later = send_put(round, Tag::Once(rand::random()), overwrite_of(key.clone())).await?;

    // The members remove the value from their records in the background.
    pause(3000).await;
    retry(round, &later).await?;
    retry(round, &other).await?;
    refused(
        overwrite().await,
        ErrorCode::Compacted,
        "a retry after an erasure",
    )
}

/// Returns a write whose reply has the value that it replaces.
fn overwrite_of(key: String) -> Put {
    Put {
        previous: true,
        ..Put::new(NAMESPACE, key, "")
    }
}

/// Writes a value. The reply has the previous one, so its size varies.
async fn send(round: &Round, tag: Tag) -> Checked<Sent> {
    let size = *SIZES.choose(&mut rand::rng()).expect("a size");
    let mut put = Put::new(NAMESPACE, round.key("value"), vec![rand::random(); size]);
    put.previous = rand::random_ratio(3, 4);
    send_put(round, tag, put).await
}

async fn send_put(round: &Round, tag: Tag, put: Put) -> Checked<Sent> {
    let reply = round.client.with_tag(Some(tag)).write(put.clone()).await?;
    Ok(Sent { tag, put, reply })
}

async fn retry(round: &Round, Sent { tag, put, reply }: &Sent) -> Checked {
    let again = round.client.with_tag(Some(*tag)).write(put.clone()).await?;

    let (first, second) = (reply.revision, again.revision);
    let what =
        format_args!("a retry with {tag:?} gets another reply, of revision {second} after {first}");
    require(again == *reply, what)
}
