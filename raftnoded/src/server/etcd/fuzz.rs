//! Fuzzes what this API parses itself.

use bytes::BytesMut;
use fuzzing::{Answer, Target};

use super::{
    encoding::{Encoding, Message},
    keys::txn_of,
    messages::{TxnRequest, WatchRequest},
    tests::{frame, without_authority},
};

const LIMIT: usize = 1 << 20;

const TXN: &str = r#"{
    "compare": [{"key": "YQ==", "range_end": "Yg==", "target": "MOD", "result": 2, "mod_revision": "7"}],
    "success": [
        {"request_put": {"key": "YQ==", "value": "dg==", "lease": 7, "prev_kv": true}},
        {"requestTxn": {"success": [{"request_put": {"key": "Yg=="}}], "failure": [{"request_delete_range": {"key": "Yg=="}}]}}
    ],
    "failure": [{"request_range": {"key": "AA==", "limit": 5.0, "sort_order": "DESCEND", "min_mod_revision": 3}}]
}"#;

const WATCHES: [&str; 3] = [
    r#"{"create_request": {"key": "YQ==", "start_revision": "7", "filters": ["NOPUT", 1]}}"#,
    r#"{"progress_request": {}}"#,
    r#"{"cancel_request": {"watch_id": 1}}"#,
];

fn target(name: &'static str) -> Target {
    Target::new(name, env!("CARGO_MANIFEST_DIR"))
}

/// Returns a message of JSON in one of the encodings.
fn sample<M: Message>(json: &'static str, encoding: Encoding) -> Vec<u8> {
    match encoding {
        Encoding::Json => json.into(),
        Encoding::Grpc => encoding.encode(
            &Encoding::Json.decode::<M>(json.into(), LIMIT).unwrap(),
            false,
        ),
    }
}

fn transaction(bytes: &[u8], encoding: Encoding) -> Answer {
    let request = encoding.decode::<TxnRequest>(bytes.to_vec().into(), LIMIT);
    let request = request.map_err(|it| it.message)?;
    let again = encoding.decode(encoding.encode(&request, false).into(), LIMIT);
    assert_eq!(again.as_ref(), Ok(&request));
    let (txn, _) = txn_of(request).map_err(|it| it.message)?;
    Ok(format!("only reads: {}", txn.only_reads()))
}

fn watches(bytes: &[u8], encoding: Encoding) -> Answer {
    let (mut bytes, mut kinds) = (BytesMut::from(bytes), Vec::new());
    while let Some(message) = encoding.split(&mut bytes, LIMIT).map_err(|it| it.message)? {
        let request: WatchRequest = encoding.decode(message, LIMIT).map_err(|it| it.message)?;
        kinds.push(request.create_request.is_some());
    }
    Ok(format!("{:?}", kinds.first_chunk::<2>()))
}

#[test]
fn transactions_in_grpc() {
    let repair = |bytes: &mut Vec<u8>| {
        if let Some((prefix, message)) = bytes.split_at_mut_checked(5) {
            prefix[1..].copy_from_slice(&(message.len() as u32).to_be_bytes());
        }
    };
    let target = target("etcd-grpc").samples([sample::<TxnRequest>(TXN, Encoding::Grpc)]);
    target
        .repaired(repair)
        .run(|bytes| transaction(bytes, Encoding::Grpc));
}

#[test]
fn transactions_in_json() {
    let target = target("etcd-json").samples([TXN.into()]);
    target.run(|bytes| transaction(bytes, Encoding::Json));
}

#[test]
fn streams() {
    let encodings = [Encoding::Grpc, Encoding::Json];
    let samples = encodings.map(|it| {
        WATCHES
            .map(|json| sample::<WatchRequest>(json, it))
            .concat()
    });
    let encoding = move |bytes: &[u8]| encodings[usize::from(bytes.starts_with(b"{"))];
    target("etcd-streams")
        .samples(samples)
        .run(move |bytes| watches(bytes, encoding(bytes)));
}

#[test]
fn headers() {
    let sample = [
        frame(1, 0x28, b"\x01\0\0\0\0\x10\x83\x44\x02/a\x41\0"),
        frame(9, 4, b"\x01#\x40\x01x\x01y"),
        frame(0, 1, b"data"),
        frame(1, 5, b"\x3f\xe1\x1f\xc0\xbf\x7f\x00\x01#"),
    ];
    target("etcd-headers")
        .samples([sample.concat()])
        .run(|bytes| {
            let output = without_authority(bytes, 13).map_err(|it| it.to_string())?;
            assert!(output.len() <= bytes.len());
            // Nothing is left to remove.
            assert_eq!(without_authority(&output, 1000).unwrap(), output);
            Ok(format!("shorter: {}", output.len() < bytes.len()))
        });
}
