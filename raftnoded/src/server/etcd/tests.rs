use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde_json::{Value, json};
use tokio_util::codec::Decoder;

use super::{
    authority::WithoutAuthority,
    call::parse_timeout,
    encoding::Encoding,
    json::Json,
    keys::txn_of,
    messages::{TxnRequest, WatchRequest},
    status,
};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(super) fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
}

/// Returns what `h2` gets for some frames that arrive in pieces of this size.
pub(super) fn without_authority(frames: &[u8], piece: usize) -> std::io::Result<Vec<u8>> {
    let (mut decoder, mut input, mut output) =
        (WithoutAuthority::default(), BytesMut::new(), Vec::new());
    for piece in [PREFACE, frames].concat().chunks(piece) {
        input.extend_from_slice(piece);
        while let Some(bytes) = decoder.decode(&mut input)? {
            output.extend_from_slice(&bytes);
        }
    }
    Ok(output.split_off(PREFACE.len()))
}

#[test]
fn the_authority_is_removed_and_later_headers_keep_their_meaning() {
    // The table of the client, newest first, gets: `x`, an empty authority, and a path.
    let blocks: [(&[u8], &[u8]); 5] = [
        (
            b"\x83\x44\x02/a\x41\x00\x40\x01x\x01y",
            b"\x83\x44\x02/a\x40\x01x\x01y",
        ),
        (b"\x83\xc0\xbf\xbe", b"\x83\xbf\xbe"),
        // New values for those names. Only the first is added to the table.
        (b"\x7f\x00\x01#\x0f\x32\x02/b", b"\x0f\x30\x02/b"),
        (b"\xc1\xc0\xbe\xbf", b"\xbf\xbe"),
        (
            b"\x3f\xe1\x1f\x00\x0a:authority\x01#\x11\x01#\x81\x86",
            b"\x3f\xe1\x1f\x86",
        ),
    ];
    let frames = |block| [frame(1, 4, block), frame(0, 1, b"\x41\x00")].concat();
    let (sent, expected): (Vec<_>, Vec<_>) = blocks
        .into_iter()
        .map(|(a, b)| (frames(a), frames(b)))
        .unzip();
    for piece in [1, 7, 1000] {
        assert_eq!(
            without_authority(&sent.concat(), piece).unwrap(),
            expected.concat()
        );
    }
}

#[test]
fn headers_may_be_padded_and_continued_but_not_endless() {
    let padded = frame(1, 0x29, b"\x02\0\0\0\0\x10\x83\x41\x02a\0\0");
    let both = [padded.clone(), frame(9, 4, b"b\x86")].concat();
    assert_eq!(
        without_authority(&both, 5).unwrap(),
        frame(1, 5, b"\x83\x86")
    );
    let long = [frame(1, 0, &[0x83; 16_384]), frame(9, 4, &[0x83; 10])].concat();
    assert_eq!(without_authority(&long, 999).unwrap(), long);
    for wrong in [
        [padded.clone(), frame(0, 0, b"")].concat(),
        [padded, frame(9, 0, &[0x83; 16_000]).repeat(3)].concat(),
        frame(1, 4, b"\x41\x05a"),
    ] {
        without_authority(&wrong, 1000).unwrap_err();
    }
}

#[test]
fn a_transaction_may_write_a_key_once_on_each_path() {
    let put = |key: &str| json!({"request_put": {"key": key}});
    let delete =
        |key: &str, end: &str| json!({"request_delete_range": {"key": key, "range_end": end}});
    let either = |a: Value, b: Value| json!({"request_txn": {"success": [a], "failure": [b]}});
    // In base64, these are in ascending order.
    let (a, b, c) = ("AAAB", "AAAC", "AAAD");
    for (operations, is_allowed) in [
        (vec![put(a), put(b), delete(c, "")], true),
        (vec![put(a), put(a)], false),
        (vec![put(b), delete(a, c)], false),
        (vec![put(c), delete(a, c), delete(a, b)], true),
        (vec![either(put(a), put(a)), put(b)], true),
        (vec![either(put(a), delete(a, "")), put(b)], true),
        (vec![either(put(a), put(b)), put(b)], false),
        (vec![either(put(a), delete(a, c)), put(b)], false),
    ] {
        let request = json!({"success": operations});
        let converted = txn_of(TxnRequest::read(request.clone(), &[]).unwrap());
        assert_eq!(
            converted.err(),
            (!is_allowed).then_some(status::DUPLICATE_KEY),
            "{request}"
        );
    }
}

#[test]
fn a_stream_of_json_is_split_after_each_message() {
    let mut bytes = BytesMut::from(
        r#" {"create_request": {"key": "aw", "filters": ["NODELETE", 0]}}{} {"cancel"#,
    );
    let mut next = || Encoding::Json.split(&mut bytes, 100).unwrap();
    let request: WatchRequest = Encoding::Json.decode(next().unwrap(), 100).unwrap();
    let create = request.create_request.unwrap();
    assert_eq!((create.key, create.filters), (Bytes::from("k"), vec![1, 0]));
    assert_eq!((next(), next()), (Some("{}".into()), None));
    assert_eq!(Encoding::Json.split(&mut bytes, 3), Err(status::TOO_LARGE));
}

#[test]
fn a_deadline_has_a_number_and_a_unit() {
    assert_eq!(parse_timeout("1500m"), Some(Duration::from_millis(1500)));
    assert_eq!(
        parse_timeout("99999999H"),
        Some(Duration::from_secs(365 * 86_400))
    );
    for wrong in ["", "S", "5", "-1S", "5é"] {
        assert_eq!(parse_timeout(wrong), None, "{wrong}");
    }
}
