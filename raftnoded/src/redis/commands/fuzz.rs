//! Pipelines with mutated bytes, and replies made from any value.

use bytes::BytesMut;
use common::{protocol::StepResult, types::Entry};
use fuzzing::Target;

use super::*;
use crate::redis::request::Parser;

fn encode(request: &str) -> Vec<u8> {
    let words: Vec<_> = request.split(' ').collect();
    let words = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    let words: Vec<_> = words.collect();
    format!("*{}\r\n{}", words.len(), words.concat()).into()
}

#[test]
fn redis() {
    let samples = [
        "GET k",
        "SET k v EX 10 NX GET",
        "GETRANGE k -3 -1",
        "EXPIRE k 10 GT",
        "PEXPIREAT k 99999999999999",
        "HSET k a 1 b 2",
        "HSCAN k 0 MATCH a* COUNT 5",
        "SETRANGE k 5 v",
        "MGET a b c",
        "PFADD k a b",
        "PFCOUNT k l",
        "PFMERGE k l",
        "BF.RESERVE k 0.01 100 EXPANSION 4",
        "BF.MADD k a b",
        "BF.MEXISTS k a b",
        "BF.INFO k ITEMS",
        "HINCRBYFLOAT k f 1.5e3",
        "HRANDFIELD k -2 WITHVALUES",
        "LPOS k v RANK -1 COUNT 2 MAXLEN 9",
        "BLMPOP 0.5 2 a b LEFT COUNT 2",
        "BLMOVE a b LEFT RIGHT 0",
        "SINTERCARD 2 a b LIMIT 1",
        "ZADD k GT CH 1 a -inf b",
        "ZRANGE k (5 1 BYSCORE REV LIMIT 0 2 WITHSCORES",
        "ZRANGESTORE d k [a + BYLEX",
        "ZUNIONSTORE d 2 a b WEIGHTS 1 2 AGGREGATE MAX",
        "XADD k NOMKSTREAM MAXLEN ~ 5 LIMIT 9 1-* f v",
        "XRANGE k (1-1 + COUNT 2",
        "XREAD COUNT 1 BLOCK 5 STREAMS a b 0 $",
        "XGROUP CREATE k g $ MKSTREAM ENTRIESREAD 3",
        "XREADGROUP GROUP g c NOACK COUNT 2 STREAMS a b > 1-1",
        "XPENDING k g IDLE 5 - (7-1 10 c",
        "XCLAIM k g c 10 1-1 2 IDLE 5 RETRYCOUNT 2 FORCE LASTID 9",
        "XAUTOCLAIM k g c 10 - COUNT 5 JUSTID",
        "XINFO STREAM k FULL COUNT 2",
        "GETBIT k 17",
        "BITCOUNT k -9 13 BIT",
        "BITPOS k 0 1 -1 BYTE",
        "BITFIELD_RO k GET i64 #3 GET u7 9",
        "HTTL k FIELDS 2 a b",
        "OBJECT ENCODING k",
    ];
    let pipeline: Vec<_> = samples.iter().flat_map(|sample| encode(sample)).collect();
    let samples = samples.iter().map(|sample| encode(sample));
    let samples = samples.chain([pipeline, b"SET \"a b\" 'c'\r\nGET a\n".to_vec()]);
    let run = |bytes: &[u8]| {
        let (mut parser, mut input) = (Parser::new(1000), BytesMut::from(bytes));
        let (mut seen, mut rejected) = (String::new(), false);
        loop {
            let request = match parser.next(&mut input) {
                Ok(Some(request)) => request,
                // Otherwise, a sample could pass without reaching its command.
                Ok(None) if rejected || seen.is_empty() => return Err(format!("rejected: {seen}")),
                Ok(None) => return Ok(seen),
                Err(malformed) => return Err(format!("{malformed:?}")),
            };
            let last = request.last().cloned().unwrap_or_default();
            let drafted = find(&request).map(|(name, handler)| {
                (
                    name,
                    handler.draft(request, "default", Version::Two, None, Calendar::default),
                )
            });
            let Ok((name, Drafted::Steps(draft))) = drafted else {
                rejected = true;
                continue;
            };
            seen += name;
            let mut steps = Vec::new();
            let mut open = super::OpenRun {
                namespace: "default",
                steps: &mut steps,
            };
            let Ok(answer) = draft.add.run(draft.request, &mut open) else {
                rejected = true;
                continue;
            };
            let entry = Entry {
                key: Bytes::new(),
                size: last.len() as u64,
                value: last,
                create_revision: 1,
                revision: 1,
                version: 1,
                ttl: None,
                lease: None,
                bloom: None,
            };
            let results = steps.iter().map(|_| StepResult::Entry(Some(entry.clone())));
            let mut results = Results(results.collect());
            let call = Call {
                steps: steps.len(),
                answer,
                inline_bytes: None,
            };
            call.answer(&mut results);
            assert!(results.0.is_empty(), "{name} left results");
        }
    };
    let target = Target::new("redis", env!("CARGO_MANIFEST_DIR"));
    target.samples(samples).run(run);
}
