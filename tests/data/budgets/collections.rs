//! The Redis table for collections, scripts and messages. The data of both tables would not fit in one cluster.

use std::iter::repeat_n;

use ::redis::Cmd;

use super::Limited;
use super::redis::{
    Expected::{Refusal, Success},
    LARGE, Row, TOO_MUCH_WORK, no_row_harms_a_member, numbers, one, pairs, repeated, row,
    transaction, with,
};
use crate::harness::resp::{command, eval};

/// The length of a long collection.
const LONG: usize = 50_000;

/// The error of a step that is over a limit.
const TOO_MUCH: &str = "needs too many elements";

/// The keys that the table uses. `heavy` and `fields` are larger than a reply between members.
fn data() -> Vec<Cmd> {
    let large = "v".repeat(LARGE);
    let mut commands = vec![with("SET large", [&large])];
    for part in Vec::from_iter(numbers(LONG)).chunks(10_000) {
        let scored = part.iter().flat_map(|number| [number, number]);
        commands.extend([
            with("RPUSH list", part),
            with("SADD set", part),
            with("ZADD zset", scored),
        ]);
    }
    commands.extend((1..=10_000).map(|id| command(&format!("XADD stream {id} f v"))));
    for number in numbers(10) {
        commands.extend([
            with("RPUSH heavy", [&large]),
            with("HSET fields", [&number, &large]),
        ]);
    }
    let name = "a".repeat(LARGE / 10);
    commands.extend([
        with("SADD long-set", [&name]),
        with("ZADD long-zset 0", [&name]),
    ]);
    commands
}

#[rustfmt::skip]
fn scripts() -> Vec<Row> {
    let stopped = |text: &str| row("eval", [eval(text)], Refusal("changed nothing"));
    let unknown = "0".repeat(40);
    vec![
        stopped("while true do end"),
        stopped("while true do pcall(function() while true do end end) end"),
        stopped("local s = 'x' while true do s = s .. s end"),
        stopped("local t = {} for i = 1, 1e9 do t[i] = {} end"),
        stopped("string.find(('a'):rep(60), ('a*'):rep(30) .. 'b')"),
        stopped("local t = {} for i = 1, 60 do t = {t, t} end return t"),
        stopped("local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)"),
        stopped("for i = 1, 1e9 do redis.call('SET', 'new:' .. i, ('x'):rep(1e5)) end"),
        stopped("while true do redis.call('GET', 'large') end"),
        stopped("while true do redis.call('LPOS', 'list', 'missing') end"),
        stopped("while true do redis.call('PUBLISH', 'news', ('x'):rep(1e5)) end"),
        stopped("while true do redis.call('KEYS', '*') end"),
        row("eval", [eval("local function f() return 1 + f() end f()")], Refusal("stack overflow")),
        row("eval", repeat_n(eval("while true do end"), 20), Refusal("changed nothing")),
        row("eval", repeat_n(eval("return ('x'):rep(2e6)"), 20), Success),
        transaction("EVAL repeat\tuntil\tfalse 0", 1000, Refusal("changed nothing")),
        one("EVAL_RO", ["while true do end", "0"], Refusal("changed nothing")),
        one(&format!("EVALSHA {unknown} 50000"), numbers(LONG), Refusal("NOSCRIPT")),
        one(&format!("EVALSHA_RO {unknown} 0"), numbers(LONG), Refusal("NOSCRIPT")),
        one("SCRIPT EXISTS", repeat_n(&unknown, 10_000), Success),
        one("SCRIPT LOAD", ["(".repeat(LARGE)], Refusal("Error compiling")),
        // Together, the texts are larger than the cluster keeps.
        row("script", numbers(100).map(|number| with("SCRIPT LOAD", [format!("return {number}{}", " ".repeat(LARGE))])), Success),
    ]
}

#[rustfmt::skip]
fn messages() -> Vec<Row> {
    let large = "v".repeat(LARGE);
    let mut rows = vec![
        row("publish", repeat_n(with("PUBLISH news", [&large]), 50), Success),
        row("spublish", repeat_n(with("SPUBLISH news", [&large]), 4), Success),
        one("SUBSCRIBE", numbers(100_000), Success),
        one("SUBSCRIBE", numbers(150_000), Refusal("100,000 subscriptions")),
        one("SSUBSCRIBE", [&large], Refusal("100,000 subscriptions")),
        one("PSUBSCRIBE", numbers(10_000), Success),
        one("PSUBSCRIBE", numbers(20_000), Refusal("at most 10000 patterns")),
        one("PUBSUB NUMSUB", numbers(LONG), Success),
        one("PUBSUB NUMSUB", numbers(150_000), Refusal("PUBSUB has at most")),
        repeated("PUBSUB CHANNELS", 20),
    ];
    rows.extend(["UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE"].map(|name| one(name, numbers(100_000), Success)));
    rows
}

/// Consumer groups, and the commands that the leader runs like scripts.
#[rustfmt::skip]
fn groups_and_procedures() -> Vec<Row> {
    let refused = |words: &str, error| one(words, [""; 0], Refusal(error));
    let many = |words: &str| (0..1000).map(|number| command(&words.replace('#', &number.to_string()))).collect::<Vec<_>>();
    vec![
        row("xgroup", many("XGROUP CREATE stream g# 0"), Success),
        row("xreadgroup", many("XREADGROUP GROUP g0 c# COUNT 5 STREAMS stream >"), Success),
        repeated("XREADGROUP GROUP g1 c STREAMS stream >", 2),
        repeated("XREADGROUP GROUP g1 c STREAMS stream 0", 2),
        one("XREADGROUP GROUP g1 c STREAMS", repeat_n("stream", 1000).chain(repeat_n("0", 1000)), Success).long(),
        one("XGROUP CREATECONSUMER stream g1", ["c".repeat(LARGE)], Refusal("the limit of 4096")),
        repeated("XPENDING stream g1 - + 1000000000", 2),
        repeated("XINFO STREAM stream FULL COUNT 0", 2),
        one("XCLAIM stream g1 other 0", numbers(LONG), Success),
        repeated("XAUTOCLAIM stream g1 c 0 0 COUNT 1000000000", 2),
        repeated("COPY stream copy REPLACE", 2),
        one("XACK stream g1", numbers(LONG), Success),
        repeated("COPY zset copy REPLACE", 2),
        repeated("COPY heavy copy REPLACE", 2),
        refused("COPY heavy copy DB 1", "exceeds the limit"),
        repeated("SORT list BY weight:* STORE copy", 2),
        refused("SORT_RO heavy ALPHA", "changed nothing"),
        one("SORT_RO list", repeat_n(["GET", "#"], 10_000).flatten(), Refusal("changed nothing")).long(),
        one("SORT_RO list", repeat_n(["GET", "missing:*"], 10_000).flatten(), Refusal("changed nothing")).long(),
    ]
}

/// The last rows empty the collections.
#[rustfmt::skip]
pub(super) fn table() -> Vec<Row> {
    let slow_pattern = format!("*{}b", "a".repeat(2000));
    let refused = |words: &str| one(words, [""; 0], Refusal(TOO_MUCH));
    let mut rows = scripts();
    rows.extend(groups_and_procedures());
    rows.extend([
        // Replies that are much larger than their commands.
        repeated("LINDEX heavy 5", 600),
        repeated("LRANGE heavy 0 6", 80),
        repeated("LRANGE heavy 0 -1", 10),
        refused("LPOP heavy 10"),
        repeated("HGETALL fields", 10),
        refused("SRANDMEMBER set -1000000000"),
        refused("ZRANDMEMBER zset -1000000000"),
        refused("HRANDFIELD fields -1000000000"),
        refused("SRANDMEMBER long-set -10000"),
        one("SMISMEMBER set", numbers(LONG), Success),
        one("ZMSCORE zset", numbers(LONG), Success),
        one("XREAD BLOCK 1 STREAMS", repeat_n("stream", 1000).chain(repeat_n("0", 1000)), Success).long(),
        transaction("LPOS list missing", 1000, Refusal(TOO_MUCH_WORK)).long(),
        transaction("SMEMBERS set", 1000, Refusal("the limit is 34603008")).long(),
        // Patterns.
        one("SSCAN long-set 0 MATCH", [&slow_pattern], Refusal("the pattern takes too long")),
        one("ZSCAN long-zset 0 MATCH", [&slow_pattern], Refusal("the pattern takes too long")),
        // Large writes.
        one("SADD set", numbers(LONG), Success),
        one("SADD other", numbers(150_000), Refusal(TOO_MUCH)).long(),
        one("ZADD zset", numbers(20_000).flat_map(|it| [it.clone(), it]), Success),
        one("XADD stream *", pairs(10_000), Success),
        one("INCRBYFLOAT float", ["1".repeat(LARGE)], Refusal("float")),
        one("HINCRBYFLOAT hash float", ["1e-4000"], Success),
        row("rename", ["RENAME zset moved", "RENAME moved zset"].repeat(20).into_iter().map(command), Success),
    ]);
    rows.extend(["LPUSH", "LPUSHX", "RPUSH", "RPUSHX"].map(|name| one(&format!("{name} queue"), repeat_n("", LONG), Success)));
    // Each names the same long collection many times. A difference ends early, because it is empty.
    let expected = |words: &str| if words.contains("DIFF") { Success } else { Refusal(TOO_MUCH) };
    let of_sets = ["SUNION", "SINTER", "SDIFF", "SINTERCARD 1000", "SUNIONSTORE copy", "SINTERSTORE copy", "SDIFFSTORE copy"];
    rows.extend(of_sets.map(|words| one(words, repeat_n("set", 1000), expected(words)).long()));
    let of_sorted_sets = ["ZUNION", "ZINTER", "ZDIFF", "ZINTERCARD", "ZUNIONSTORE copy", "ZINTERSTORE copy", "ZDIFFSTORE copy"];
    rows.extend(of_sorted_sets.map(|words| one(&format!("{words} 1000"), repeat_n("zset", 1000), expected(words)).long()));
    // Each waits for many keys.
    let missing = || numbers(1000).map(|number| format!("missing:{number}"));
    let waits = |words: &str, last: &[&str]| one(words, missing().chain(last.iter().map(|&it| it.to_owned())), Success);
    rows.extend(["BLPOP", "BRPOP", "BZPOPMIN", "BZPOPMAX"].map(|name| waits(name, &["0.1"])));
    rows.extend([waits("BLMPOP 0.1 1000", &["LEFT"]), waits("BZMPOP 0.1 1000", &["MIN"])]);
    rows.push(one("BLPOP", numbers(10_000), Refusal("at most 1000 keys")));
    // Each visits all or half of the elements.
    let long = [
        "LRANGE list 0 -1", "LPOS list missing", "LINSERT list BEFORE 25000 new", "LREM list 0 new", "SMEMBERS set",
        "SSCAN set 0 COUNT 1000000", "SUNIONSTORE copy set", "ZRANGE zset 0 -1 WITHSCORES", "ZREVRANGE zset 0 -1",
        "ZRANGEBYSCORE zset -inf +inf LIMIT 49999 1", "ZREVRANGEBYSCORE zset +inf -inf", "ZRANGEBYLEX zset - +",
        "ZREVRANGEBYLEX zset + -", "ZCOUNT zset 1 +inf", "ZLEXCOUNT zset [1 +", "ZRANK zset 49999", "ZREVRANK zset 0",
        "ZSCAN zset 0 COUNT 1000000", "ZRANGESTORE copy zset 0 -1", "XRANGE stream - +", "XREVRANGE stream + -",
        "XREAD STREAMS stream 0",
    ];
    rows.extend(long.map(|words| repeated(words, 2)));
    let short = [
        "LLEN list", "LSET list 25000 v", "LMOVE heavy heavy LEFT RIGHT", "BLMOVE heavy heavy LEFT RIGHT 0",
        "RPOPLPUSH heavy heavy", "BRPOPLPUSH heavy heavy 0", "SCARD set", "SISMEMBER set 1", "SMOVE set other 1",
        "ZCARD zset", "ZSCORE zset 1", "ZINCRBY zset 1 1", "XLEN stream", "XINFO STREAM stream",
        "XSETID stream 99999999999999", "INCRBYFLOAT float 0.1", "HINCRBYFLOAT hash sum 0.1",
    ];
    rows.extend(short.map(|words| repeated(words, 10)));
    rows.extend(messages());
    rows.extend([one("SREM set", numbers(10_000), Success), one("ZREM zset", numbers(5000), Success)]);
    rows.push(one("XDEL stream", numbers(5000), Success));
    let removals = [
        "LPOP list 20000", "RPOP list 20000", "LMPOP 1 list LEFT COUNT 1000000000", "LTRIM queue 0 100000",
        "LTRIM queue 1 0", "SPOP set 1000000000", "ZPOPMIN zset 10000", "ZPOPMAX zset 10000",
        "ZMPOP 1 zset MIN COUNT 10000", "ZREMRANGEBYRANK zset 0 5000", "ZREMRANGEBYLEX zset - +",
        "ZREMRANGEBYSCORE copy -inf +inf", "XTRIM stream MAXLEN 0",
    ];
    rows.extend(removals.map(|words| repeated(words, 1)));
    rows
}

#[tokio::test]
#[ignore = "test-load: heavy load"]
async fn commands_at_a_follower_with_rocksdb() {
    let mut limited = Limited::start("rocksdb").await;
    let follower = limited.cluster.follower().await;
    no_row_harms_a_member(&mut limited, follower, &data(), table()).await;
}
