//! All commands of the Redis protocol and of the native one. A command that is missing here fails the test.

use std::{collections::BTreeSet, time::Duration};

use ::redis::Cmd;
use bytes::Bytes;
use common::{
    BloomFilter,
    protocol::{
        ChangeKeptLog, Command, Configure, EvictionPolicy, KeptLogChange, Newer, NoteReads,
        Notified, PurgeHistory, Recipient, Revert, Reverted, Run, Scrub, SetEviction,
        SetEvictionPolicy, SetHistory, SetInventory, SetLargeHashes, SetNotifications, Step,
        TypedPut, Undo, etcd,
    },
    types::*,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::world::{MAX_VALUE, OTHER, SHOP, World};
use crate::harness::{grpc, resp::command, table::assert_complete};

/// The commands that may add data. See [`fill`] for the words with `$`.
#[rustfmt::skip]
const WRITES: &[&str] = &[
    "append $s $v", "bf.add $b $m", "bf.madd $b $m $v", "bf.reserve $b 0.01 100", "decr $n", "decrby $n 100",
    "getset $s $v", "hincrby $h $m 1", "hincrbyfloat $h $m 0.5", "hmset $h $m $v $m $v", "hset $h $m $v",
    "hsetnx $h $m $v", "incr $n", "incrby $n 100", "incrbyfloat $n 0.5", "linsert $l before $m $v", "lpush $l $v",
    "lpushx $l $v", "lset $l 0 $v", "mset $s $v $s $v", "pfadd $p $m $m", "pfmerge $p $p $p", "psetex $s 129600000 $v",
    "rpush $l $m $v", "rpushx $l $v", "sadd $e $m $v", "sdiffstore $e $e $e", "set $s $v", "set $s $v get",
    "set $s $m nx ex $t", "setex $s $t $v", "setnx $s $v", "setrange $s $o $m", "sinterstore $e $e $e",
    "sunionstore $e $e $e", "xadd $x * $m $v", "xadd $x maxlen 1 * $m $v", "zadd $z 1 $v", "zdiffstore $z 2 $z $z",
    "zincrby $z 1 $m", "zinterstore $z 2 $z $z", "zrangestore $z $z 0 -1", "zunionstore $z 2 $z $z",
    "rename $k $k", "renamenx $k $k", "bf.reserve $b 0.01 100000000000", "setbit $s $o 1",
    "bitfield $s set u8 $o 7 incrby i4 0 1", "bitop or $s $s $s", "copy $k $k replace", "sort $l alpha store $l",
    "xgroup create $x g 0 mkstream",
];

/// The commands that remove or move data, or let it expire. They work in a full cluster.
#[rustfmt::skip]
const REMOVALS: &[&str] = &[
    "blmove $l $l left right 0.01", "blmpop 0.01 2 $l $l left", "blpop $l $l 0.01", "brpop $l 0.01",
    "brpoplpush $l $l 0.01", "bzmpop 0.01 1 $z min", "bzpopmax $z 0.01", "bzpopmin $z $z 0.01", "del $k $k",
    "expire $k $t", "expireat $k 1", "getdel $s", "getex $s ex $t", "hdel $h $m", "lmove $l $l left right",
    "lmpop 2 $l $l right", "lpop $l", "lrem $l 0 $m", "ltrim $l 1 -1", "persist $k", "pexpire $k 129600000",
    "pexpireat $k 1", "rpop $l 2", "rpoplpush $l $l", "smove $e $e $m", "spop $e", "srem $e $m", "unlink $k",
    "xdel $x 1-1", "xsetid $x 99999999999999-1", "xtrim $x maxlen 0", "zmpop 1 $z max", "zpopmax $z", "zpopmin $z",
    "zrem $z $m", "zremrangebylex $z - [m0", "zremrangebyrank $z 0 0", "zremrangebyscore $z 0 0",
    "xack $x g 1-1", "xautoclaim $x g $m 0 0", "xclaim $x g $m 0 1-1 force", "xgroup delconsumer $x g $m",
    "xgroup destroy $x g", "xreadgroup group g $m count 1 streams $x $x > 0",
];

/// The commands that store nothing. They work in a full cluster.
#[rustfmt::skip]
const READS: &[&str] = &[
    "bf.exists $b $m", "bf.info $b", "bf.mexists $b $m $m", "exists $k $k", "expiretime $k", "get $s",
    "getrange $s 0 9", "hexists $h $m", "hget $h $m", "hgetall $h", "hkeys $h", "hlen $h", "hmget $h $m $m",
    "hrandfield $h", "hscan $h 0", "hstrlen $h $m", "hvals $h", "lindex $l 0", "llen $l", "lpos $l $m",
    "lrange $l 0 -1", "mget $s $s", "pexpiretime $k", "pfcount $p $p", "pttl $k", "publish $k $m", "scard $e",
    "sdiff $e $e", "sinter $e $e", "sintercard 2 $e $e", "sismember $e $m", "smembers $e", "smismember $e $m",
    "spublish $k $m", "srandmember $e", "srandmember $e -100000000", "sscan $e 0", "strlen $s", "substr $s 0 9",
    "sunion $e $e", "touch $k", "ttl $k", "type $k", "xinfo stream $x", "xlen $x", "xrange $x - +",
    "xread streams $x 0", "xrevrange $x + -", "zcard $z", "zcount $z 0 9", "zdiff 2 $z $z", "zinter 2 $z $z",
    "zintercard 2 $z $z", "zlexcount $z - +", "zmscore $z $m", "zrandmember $z", "zrange $z 0 -1",
    "zrangebylex $z - +", "zrangebyscore $z 0 9", "zrank $z $m", "zrevrange $z 0 -1", "zrevrangebylex $z + -",
    "zrevrangebyscore $z 9 0", "zrevrank $z $m", "zscan $z 0", "zscore $z $m", "zunion 2 $z $z",
    "bitcount $s", "bitfield_ro $s get u8 $o", "bitpos $s 1", "getbit $s $o", "hexpiretime $h fields 1 $m",
    "hpersist $h fields 1 $m", "hpexpiretime $h fields 1 $m", "hpttl $h fields 1 $m", "httl $h fields 1 $m",
    "memory usage $k", "object encoding $k", "randomkey", "sort_ro $l alpha get $s", "xinfo stream $x full",
    "xpending $x g", "wait 0 1",
];

/// The commands that a transaction cannot contain. FLUSHALL does not reach the namespace.
const ALONE: &[&str] = &[
    "dbsize",
    "flushall",
    "flushdb",
    "keys a:*",
    "msetnx $s $v $s $v",
    "scan 0",
];

/// The commands that run others, or do not use keys.
#[rustfmt::skip]
const OTHERS: &[&str] = &[
    "auth", "client", "command", "config", "discard", "echo", "eval", "eval_ro", "evalsha", "evalsha_ro", "exec",
    "hello", "info", "multi", "ping", "psubscribe", "pubsub", "punsubscribe", "quit", "reset", "role", "script",
    "select", "sentinel", "ssubscribe", "subscribe", "sunsubscribe", "time", "unsubscribe", "unwatch", "watch",
];

/// Runs the commands in its arguments with `redis.call` or `redis.pcall`, and returns their errors.
const SCRIPT: &str = "
    local errors, at = {}, 2
    while ARGV[at] do
        local last = at + tonumber(ARGV[at])
        local reply = redis[ARGV[1]](unpack(ARGV, at + 1, last))
        if type(reply) == 'table' and reply.err then errors[#errors + 1] = reply end
        at = last + 1
    end
    return errors";

/// Returns a key of a type, which is a letter. It may be missing or forbidden.
pub(super) fn key(rng: &mut StdRng, kind: &str) -> String {
    let owner = if rng.random_bool(0.85) { "a" } else { "b" };
    format!("{owner}:{kind}{}", rng.random_range(0..4))
}

/// Returns a value that may be above a quota, at the limit of the members, or above it.
pub(super) fn value(rng: &mut StdRng) -> String {
    let sizes = [1, 1, 20, 20, 20, 200, 200, 3000, MAX_VALUE, MAX_VALUE + 1];
    "v".repeat(*sizes.choose(rng).expect("size"))
}

/// Replaces `$v` by a value, `$m` by a member, `$o` by an offset, `$t` by a TTL, and `$k` by any key. Another letter
/// stands for a key of that type.
fn fill(rng: &mut StdRng, template: &str) -> Vec<String> {
    let words = template
        .split(' ')
        .map(|word| match word.strip_prefix('$') {
            None => word.to_owned(),
            Some("v") => value(rng),
            Some("m") => format!("m{}", rng.random_range(0..4)),
            Some("o") => rng.random_range(0..2 * MAX_VALUE).to_string(),
            Some("t") => (rng.random_range(2..1000) * 86_400 + 43_200).to_string(),
            Some(kind) if kind != "k" && rng.random_bool(0.95) => key(rng, kind),
            Some(_) => {
                let kind = ["s", "n", "l", "e", "z", "h", "x", "p", "b"].choose(rng);
                key(rng, kind.expect("kind"))
            }
        });
    words.collect()
}

/// One command, a transaction, or a script.
pub(super) struct Request {
    /// The last one gets the reply.
    pub(super) commands: Vec<Cmd>,
    /// Whether any error of the whole request promises that nothing has changed.
    pub(super) is_atomic: bool,
    pub(super) may_add: bool,
    pub(super) description: String,
}

fn script(function: &str, calls: &[Vec<String>]) -> Cmd {
    let mut script = command("EVAL");
    script.arg(SCRIPT).arg(0).arg(function);
    for words in calls {
        script.arg(words.len()).arg(words);
    }
    script
}

pub(super) fn redis_request(rng: &mut StdRng) -> Request {
    let forms = ["alone", "multi", "call", "pcall", "script in multi"];
    let form = *forms.choose(rng).expect("form");
    let count = if form == "alone" {
        1
    } else {
        rng.random_range(2..5)
    };
    let mut may_add = false;
    let calls = Vec::from_iter((0..count).map(|_| {
        let table = match rng.random_range(0..20) {
            0 if form == "alone" => ALONE,
            0..9 => WRITES,
            9..17 => REMOVALS,
            _ => READS,
        };
        let template = table.choose(rng).expect("command");
        may_add |= table == WRITES || template.contains("$v");
        fill(rng, template)
    }));
    let plain = |words: &Vec<String>| Cmd::new().arg(words).to_owned();
    let multi = |queued: Vec<Cmd>| [vec![command("MULTI")], queued, vec![command("EXEC")]].concat();
    let commands = match form {
        "alone" => vec![plain(&calls[0])],
        "multi" => multi(calls.iter().map(plain).collect()),
        "script in multi" => multi(vec![plain(&calls[0]), script("pcall", &calls[1..])]),
        function => vec![script(function, &calls)],
    };
    let short = |word: &String| match word.len() {
        ..=20 => word.clone(),
        length => format!("<{length} bytes>"),
    };
    let shown = calls
        .iter()
        .map(|words| Vec::from_iter(words.iter().map(short)).join(" "));
    Request {
        commands,
        is_atomic: form != "call",
        may_add,
        description: format!("{form}: {}", Vec::from_iter(shown).join("; ")),
    }
}

/// Returns each native command with random arguments, and whether it may add data.
#[rustfmt::skip]
pub(super) fn commands(rng: &mut StdRng) -> Vec<(Command, bool)> {
    let mut keys = |kind| Bytes::from(key(rng, kind));
    let [text, other, number, bloom] = ["s", "s", "n", "b"].map(&mut keys);
    let (shop, name) = (|| SHOP.to_owned(), || OTHER.to_owned());
    let ttl = Duration::from_secs(129_600);
    let put = Put::new(SHOP, text.clone(), value(rng));
    let delete = Delete::new(SHOP, vec![other.clone()]);
    let edit = Edit { namespace: shop(), key: text.clone(), change: ValueChange::Append(value(rng).into()) };
    let filter = Box::new(BloomFilter::new(100, 0.01, 2).expect("filter"));
    let then = vec![Operation::Delete(delete.clone()), Operation::Put(put.clone())];
    let steps = vec![Step::Delete(delete.clone()), Step::Edit(edit.clone()), Step::Put(put.clone())];
    let role = SetGrants { to: Grantee::Role("reader".to_owned()), grants: vec![Grant::Operate], mode: GrantMode::Create };
    let max_keys = Change::Set(rng.random_range(1..1000));
    let ago = rng.random_range(0..200);
    let rollback = Reverted::After(Moment::Ago(Duration::from_millis(ago)));
    let changes = if ago % 3 == 0 { rollback.beside(Newer::Merge) } else { rollback };
    let token = CreateToken { hash: rng.random(), user: Some("app".to_owned()), label: String::new(), ttl: None };
    let tenant = || grpc::NAMESPACE.to_owned();
    let write = etcd::Put { key: text.clone(), value: Some(value(rng).into()), lease: Some(0), previous: true };
    let limits = SetNamespace { name: name(), max_keys, ..SetNamespace::default() };
    let configure = |recipient, evict| Command::Configure(Box::new(Configure {
        recipient, limits: limits.clone(), history_age: Change::Set(ttl), evict: Some(evict), ..Configure::default()
    }));
    vec![
        (configure(Recipient::Existing, rng.random()), false),
        // The last part is refused.
        (configure(Recipient::NewForEtcd, true), true),
        (Command::CreateEtcdNamespace(etcd::CreateNamespace(CreateNamespace { name: name(), ..CreateNamespace::default() })), true),
        (Command::CreateEtcdToken(etcd::CreateToken { token, namespace: tenant() }), false),
        (Command::Etcd(etcd::Write { namespace: tenant(), action: etcd::Action::Txn(etcd::Operation::Put(write).into()) }), true),
        (Command::PutTyped(TypedPut { put: put.clone(), value_type: Some(ValueType::Text) }), true),
        (Box::new(common::protocol::ReportedWrite::Put { typed: TypedPut { put: put.clone(), value_type: None }, is_yaml_scalar: false }).into(), true),
        (put.into(), true),
        (delete.into(), false),
        (DeletePrefix { namespace: shop(), prefix: other.clone() }.into(), false),
        (Touch { namespace: shop(), key: text.clone(), lifetime: Lifetime::Ttl(ttl), ..Touch::default() }.into(), false),
        (Increment { namespace: shop(), key: number, by: 1000, ..Increment::default() }.into(), true),
        (edit.into(), true),
        (Rename { namespace: shop(), from: text.clone(), to: other, condition: None }.into(), true),
        (Txn { then, ..Txn::default() }.into(), true),
        (Command::Actions(common::protocol::Actions { lengths: vec![1; steps.len()], run: Run { steps: steps.clone(), ..Run::default() } }), true),
        (Command::WatchedRun(common::protocol::WatchedRun { run: Run { steps: steps.clone(), all_or_none: true, ..Run::default() }, since: 0 }), true),
        (Command::Run(Run { steps, all_or_none: true, ..Run::default() }), true),
        (CreateNamespace { name: name(), ..CreateNamespace::default() }.into(), true),
        (SetNamespace { name: name(), max_keys, ..SetNamespace::default() }.into(), false),
        (DeleteNamespace { name: name(), only_if_empty: true }.into(), false),
        (GrantLease { ttl }.into(), false),
        (KeepAliveLease { id: 1 }.into(), false),
        (RevokeLease { id: 1 }.into(), false),
        (OpenSession { ttl: Duration::from_secs(60) }.into(), false),
        (ChangeSchedule { name: name(), change: ScheduleChange::Pause }.into(), false),
        (Command::ChangeKeptLog(Box::new(ChangeKeptLog { name: name(), change: KeptLogChange::RequestBase })), false),
        (Command::SetInventory(Box::new(SetInventory { name: name(), inventory: Default::default() })), false),
        (AddItems { namespace: shop(), key: bloom.clone(), items: vec!["m".into()], filter: filter.clone(), condition: None }.into(), true),
        (LoadFilter { namespace: shop(), key: bloom, filter, blocks: Vec::new(), lifetime: Lifetime::Keep, condition: None }.into(), true),
        (Command::ChangeAccess(role.into()), false),
        (SetUser { name: "bad-days".to_owned(), grants: Vec::new(), mode: GrantMode::Add, databases: vec![shop()] }.into(), false),
        (SetClusterSettings::default().into(), false),
        (Command::RaiseLevel(1), false),
        (Command::Undo(Undo { namespace: shop(), target: WatchTarget::Key(text.clone()).into(), revision: None }), true),
        (Command::Revert(Revert { namespace: shop(), target: WatchTarget::Prefix("a:s".into()).into(), changes, unchanged_since: None }), true),
        (Command::SetHistory(SetHistory { namespace: name(), max_age: Change::Clear, max_bytes: Change::Keep }), false),
        (Command::PurgeHistory(PurgeHistory { namespace: shop(), key: Some(text) }), false),
        (Command::Scrub(Scrub { namespace: shop() }), false),
        (Command::SetLargeHashes(SetLargeHashes { namespace: shop(), is_on: true }), false),
        (Command::SetEviction(SetEviction { namespace: name(), is_on: rng.random() }), false),
        (Command::SetEvictionPolicy(SetEvictionPolicy { namespace: name(), policy: EvictionPolicy::Volatile }), false),
        (Command::NoteReads(Box::new(NoteReads { namespace: name(), keys: vec!["a:s".into()], hits: 1, misses: 0 })), true),
        (Command::SetNotifications(SetNotifications { namespaces: vec![shop()], notified: Notified::parse(b"KA").expect("letters") }), false),
    ]
}

pub(super) async fn assert_tables_are_complete(world: &mut World) {
    let listed = world.redis().await.run("COMMAND LIST").await;
    let listed: BTreeSet<_> = listed.trim_matches(['[', ']']).split(' ').collect();
    let all = [WRITES, REMOVALS, READS, ALONE, OTHERS].concat();
    assert_eq!(
        listed,
        all.iter().flat_map(|it| it.split(' ').next()).collect()
    );
    let native = commands(&mut StdRng::seed_from_u64(0));
    assert_complete(native.iter().map(|(command, _)| command));
}
