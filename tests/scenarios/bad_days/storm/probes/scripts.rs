//! A script is atomic, although the leader rehearses it before it is in the log. One that is refused changes nothing.

use common::types::Tag;
use futures::future::try_join_all;

use super::{
    NAMESPACE,
    round::{Checked, Round, Stop, eval, pause, require},
};

/// Increments a counter in two steps. A rehearsal on an outdated state would lose a write in between.
const INCREMENT: &str = "local count = (redis.call('get', KEYS[1]) or 0) + 1
    redis.call('set', KEYS[1], count)
    return count";

/// The same with a reply so large that few of them fill a batch.
const TALKATIVE: &str = "local count = redis.call('incr', KEYS[1])
    return {count, ('x'):rep(8e5)}";

/// These write, and then exceed a limit: that of the reply, of the writes, or of the memory.
const EXCESSIVE: [&str; 3] = [
    "redis.call('incr', KEYS[1]) return ('x'):rep(2e7)",
    "for i = 1, 40 do redis.call('set', KEYS[1], ('x'):rep(5e5)) end",
    "redis.call('incr', KEYS[1]) pcall(string.rep, 'x', 2^30) return 1",
];

/// The clients that increment at the same time.
const RACERS: i64 = 6;

pub(super) async fn race(round: &Round) -> Checked {
    let key = round.key("counter");
    let script = if rand::random_ratio(1, 12) {
        TALKATIVE
    } else {
        INCREMENT
    };

    let racers = (0..RACERS).map(|_| increment(round, &key, script));
    let mut counts = try_join_all(racers).await?;
    counts.sort_unstable();
    let is_each_once = counts.iter().copied().eq(1..=RACERS);
    require(
        is_each_once,
        format_args!("the increments return {counts:?}"),
    )?;

    if rand::random_ratio(1, 3) {
        exceed_a_limit(round, &key).await?;
    }

    let count = round.client.namespace(NAMESPACE).increment(key, 0).await?;
    let what = format_args!("{RACERS} increments leave {}", count.value);
    require(count.value == RACERS, what)
}

/// Increments with a command or with a script, which it may retry. Returns the new count.
async fn increment(round: &Round, key: &str, script: &str) -> Checked<i64> {
    pause(if script == TALKATIVE { 0 } else { 10 }).await;
    if rand::random_ratio(1, 3) {
        let space = round.client.namespace(NAMESPACE);
        return Ok(space.increment(key.to_owned(), 1).await?.value);
    }

    let client = round.client.with_tag(Some(Tag::Once(rand::random())));
    let is_atomic = rand::random();
    let (revision, replies) = eval(&client, key, &[script], is_atomic).await?;
    if script == INCREMENT && rand::random() {
        let again = eval(&client, key, &[script], is_atomic).await?;
        let what = format_args!("a retry returns {again:?} after {replies:?}");
        require(again.0 == revision && again.1 == replies, what)?;
    }

    let reply = replies.concat();
    let count = reply
        .lines()
        .find_map(|line| line.strip_prefix(':')?.parse().ok());
    count.ok_or_else(|| failure(&reply))
}

/// Judges a reply that is no number. A full cluster refuses a script in its reply.
fn failure(reply: &str) -> Stop {
    match reply.starts_with("-OOM") {
        true => Stop::Unsure(reply.to_owned()),
        false => Stop::Wrong(format!("a script returns {reply:.200}")),
    }
}

/// Runs a script that exceeds a limit, perhaps in a transaction after one that does not.
async fn exceed_a_limit(round: &Round, key: &str) -> Checked {
    let excessive = EXCESSIVE[rand::random_range(0..EXCESSIVE.len())];
    let (_, replies) = match rand::random() {
        true => eval(&round.client, key, &[INCREMENT, excessive], true).await?,
        false => eval(&round.client, key, &[excessive], false).await?,
    };

    let is_refused = replies.len() == 1 && replies[0].starts_with('-');
    require(
        is_refused,
        format_args!("{excessive:?} returns {replies:.200?}"),
    )
}
