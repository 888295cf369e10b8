//! The collections and scripts of the recorded clusters, from feature level 1 on.
//!
//! Only open clusters have them, because the Redis client of the tests has no TLS.

use common::Client;

use super::content::PARTS;
use crate::harness::{cluster::Member, resp};

/// A script that only reads, and its SHA-1.
const SCRIPT: [&str; 2] = [
    "return(redis.call('llen','list'))",
    "45498d4a960cca5263d9b1165fe9f4c89bb18a30",
];

/// Writes each kind of collection. The tail also changes those of the snapshot.
pub(super) async fn fill(client: &Client, member: &Member, part: &str) {
    let large = client.set_large_hashes(part, true).await;
    large.expect("large hashes");
    let fields = String::from_iter((0..130).map(|number| format!(" {number} v")));
    let replies = resp::Client::connect(member.client()).run(&format!(
        "SELECT {part}; RPUSH list a b c d; LPUSH list e; RPOP list; SADD set a b c; SREM set b; \
         ZADD ranks -inf low 0.1 middle 7 high; HSET large{fields}; INCRBYFLOAT sum 0.1; \
         XADD stream 1-1 a 1 b 2; XADD stream * c 3; XADD stream * d 4; XDEL stream 1-1; \
         XADD empty 7-7 a 1; XTRIM empty MAXLEN 0; SCRIPT LOAD {script}; \
         EVAL return(redis.call('lmove','list','moved','left','right')) 0; \
         SELECT {first}; RPUSH list {part}; SADD set {part}; ZINCRBY ranks 1 middle; HSET large 0 {part}",
        script = SCRIPT[0],
        first = PARTS[0],
    ));
    assert!(!replies.contains("; -"), "{replies}");
}

/// Returns the elements of all collections as one member has them, and the reply of a stored script.
pub(super) fn dump(member: &Member) -> String {
    let mut redis = resp::Client::connect(member.client());
    let mut lines = String::new();
    for part in PARTS {
        let reads = format!(
            "SELECT {part}; LRANGE list 0 -1; LRANGE moved 0 -1; SMEMBERS set; ZRANGE ranks 0 -1 WITHSCORES; \
             HGETALL large; XRANGE stream - +; XINFO STREAM stream; XINFO STREAM empty; EVALSHA_RO {} 0",
            SCRIPT[1]
        );
        for read in reads.split("; ") {
            lines += &format!("{read}: {}\n", redis.run(read));
        }
    }
    lines
}
