//! Removes the header `:authority` from the requests of HTTP/2.
//!
//! The crate `h2` resets a stream if that header is not a host and a port, and has no setting for it. etcd accepts any
//! text, and its clients rely on that: jetcd sends an empty one, and some Go clients send the list of their endpoints.
//!
//! Headers are compressed with a table of earlier ones (RFC 7541). `h2` never gets the removed entries, so later
//! headers must name the other entries by lower numbers. Its table is then never fuller than that of the client.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raftnoded_base::limits::MAX_HEAD_BYTES;
use tokio_util::codec::Decoder;

/// The length of the connection preface, which precedes the first frame.
const PREFACE: usize = 24;

/// The bytes before the payload of a frame: its length, its type, its flags and its stream.
const FRAME_HEAD: usize = 9;

/// The longest payload that a member accepts.
const MAX_PAYLOAD: usize = 16 << 10;

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// The number of `:authority` in the static table.
const AUTHORITY: usize = 1;

/// The number of the newest entry in the dynamic table.
const NEWEST: usize = 62;

/// `:authority` as a string: plain, and with Huffman's code.
const NAMES: [&[u8]; 2] = [b"\x0a:authority", b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];

/// Decodes the bytes of a client into those for `h2`.
pub(super) struct WithoutAuthority {
    /// The number of bytes that pass unchanged before the next frame.
    passing: usize,
    /// The headers that have begun: their flags, their stream, and their bytes so far.
    block: Option<(u8, u32, Vec<u8>)>,
    /// A bit for each removed entry in the table of the client, from the newest on. The table has room for 128.
    removed: u128,
}

impl Default for WithoutAuthority {
    fn default() -> Self {
        Self {
            passing: PREFACE,
            block: None,
            removed: 0,
        }
    }
}

impl Decoder for WithoutAuthority {
    type Item = Bytes;
    type Error = io::Error;

    fn decode(&mut self, input: &mut BytesMut) -> io::Result<Option<Bytes>> {
        let malformed =
            || io::Error::new(io::ErrorKind::InvalidData, "malformed or oversized headers");
        while self.passing == 0 {
            let Some(mut head) = input.get(..FRAME_HEAD) else {
                return Ok(None);
            };
            let length = head.get_uint(3) as usize;
            let (kind, flags, stream) = (head.get_u8(), head.get_u8(), head.get_u32());
            if kind != HEADERS && self.block.is_none() {
                self.passing = FRAME_HEAD + length;
            } else if length > MAX_PAYLOAD {
                return Err(malformed());
            } else if let Some(payload) = input.get(FRAME_HEAD..FRAME_HEAD + length) {
                self.add((kind, flags, stream), payload)
                    .ok_or_else(malformed)?;
                input.advance(FRAME_HEAD + length);
                if let Some((flags, stream, block)) =
                    self.block.take_if(|_| flags & END_HEADERS != 0)
                {
                    let block = self.rewrite(&block).ok_or_else(malformed)?;
                    return Ok(Some(frames(flags & END_STREAM, stream, &block)));
                }
            } else {
                return Ok(None);
            }
        }
        let length = self.passing.min(input.len());
        self.passing -= length;
        Ok((length > 0).then(|| input.split_to(length).freeze()))
    }

    fn decode_eof(&mut self, input: &mut BytesMut) -> io::Result<Option<Bytes>> {
        self.decode(input)
    }
}

impl WithoutAuthority {
    /// Adds a frame to the headers.
    fn add(&mut self, (kind, flags, stream): (u8, u8, u32), mut payload: &[u8]) -> Option<()> {
        if let Some((_, own, block)) = &mut self.block {
            block.extend_from_slice(payload);
            return (kind == CONTINUATION && stream == *own && block.len() <= MAX_HEAD_BYTES)
                .then_some(());
        }
        if flags & PADDED != 0 {
            let padding = usize::from(payload.try_get_u8().ok()?);
            payload = &payload[..payload.len().checked_sub(padding)?];
        }
        if flags & PRIORITY != 0 {
            payload = payload.get(5..)?;
        }
        self.block = Some((flags, stream, payload.to_vec()));
        Some(())
    }

    /// Returns the headers without `:authority`.
    fn rewrite(&mut self, mut block: &[u8]) -> Option<Vec<u8>> {
        let mut output = Vec::with_capacity(block.len());

        while let Some(&first) = block.first() {
            // The first byte gives the kind of the field. `mask` has its bits that start the number of a table entry.
            // `strings` is 1 if a literal value follows, and 0 if the entry has the value, too.
            let (mask, strings) = match first {
                0x80.. => (0x7f, 0),
                0x40.. => (0x3f, 1),
                0x20.. => {
                    // This changes the size of the table, and is no header. Pass it on.
                    put_number(&mut output, (0x20, 0x1f), take_number(&mut block, 0x1f)?);
                    continue;
                }
                _ => (0x0f, 1),
            };

            // Find the end of the field. With the number 0, a literal name precedes the value.
            let (number, rest) = (take_number(&mut block, mask)?, block);
            for _ in 0..strings * (1 + usize::from(number == 0)) {
                let length = take_number(&mut block, 0x7f)?;
                block = block.get(length..)?;
            }
            let strings = &rest[..rest.len() - block.len()];

            // `kept` is the number under which `h2` knows the entry, or `None` if the header is `:authority`.
            let kept = match number {
                0 if NAMES.iter().any(|it| strings.starts_with(it)) => None,
                AUTHORITY => None,
                ..NEWEST => Some(number),
                _ => {
                    // The table of `h2` lacks the removed entries, so each newer one of them lowers the number.
                    let bit = 1u128.checked_shl(u32::try_from(number - NEWEST).ok()?)?;
                    let newer = (self.removed & (bit - 1)).count_ones() as usize;
                    (self.removed & bit == 0).then_some(number - newer)
                }
            };
            if let Some(number) = kept {
                put_number(&mut output, (first & !mask, mask), number);
                output.extend_from_slice(strings);
            }

            // This kind of field adds an entry to the client's table. Record whether `h2` lacks that entry.
            if mask == 0x3f {
                self.removed = self.removed << 1 | u128::from(kept.is_none());
            }
        }

        Some(output)
    }
}

/// Reads a number that starts in the `mask` of a byte, and continues with seven bits in each further byte.
fn take_number(bytes: &mut &[u8], mask: u8) -> Option<usize> {
    let mut number = usize::from(bytes.try_get_u8().ok()? & mask);
    if number < usize::from(mask) {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = bytes.try_get_u8().ok()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn put_number(output: &mut Vec<u8>, (kind, mask): (u8, u8), number: usize) {
    let Some(mut rest) = number.checked_sub(mask.into()) else {
        return output.push(kind | number as u8);
    };
    output.push(kind | mask);
    while rest >= 0x80 {
        output.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    output.push(rest as u8);
}

/// Returns the frames with some headers.
fn frames(mut flags: u8, stream: u32, mut block: &[u8]) -> Bytes {
    let (mut output, mut kind) = (Vec::with_capacity(FRAME_HEAD + block.len()), HEADERS);
    loop {
        let (payload, rest) = block.split_at(block.len().min(MAX_PAYLOAD));
        output.put_uint(payload.len() as u64, 3);
        output.extend([kind, flags | (END_HEADERS * u8::from(rest.is_empty()))]);
        output.put_u32(stream);
        output.extend_from_slice(payload);
        if rest.is_empty() {
            return output.into();
        }
        (kind, flags, block) = (CONTINUATION, 0, rest);
    }
}
