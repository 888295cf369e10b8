//! Reads lines and combines them into batches, in bounded memory.

use std::{
    collections::HashSet,
    io::{BufRead, Read},
    time::Duration,
};

use bytes::Bytes;
use common::{
    BloomFilter,
    types::{BLOOM_BLOCK_BYTES, BloomBlock, Lifetime, MAX_DELETE_BYTES, MAX_TTL},
};
use serde::Deserialize;

use crate::{
    commands::export::VERSION,
    output::{Exit, Failure, error::reason, text::from_base64},
};

/// A longer line exceeds what any server accepts as a key and its value.
const MAX_LINE: usize = 128 * 1024 * 1024;

/// The size of an operation in a transaction, without its key and value.
const OVERHEAD: usize = 64;

/// The maximum number of blocks of a Bloom filter in a batch.
const MAX_BLOCKS: usize = 500;

/// A key to write, and its line in the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) line: u64,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) lifetime: Lifetime,
    /// A part of a Bloom filter, which has no value.
    pub(super) filter: Option<FilterPart>,
}

/// A part of a Bloom filter: the first one has no blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FilterPart {
    pub(super) filter: BloomFilter,
    pub(super) blocks: Vec<BloomBlock>,
}

impl Item {
    /// Returns the size in a transaction that compares, writes or reads each key.
    fn size(&self) -> usize {
        3 * (OVERHEAD + self.key.len()) + self.value.len()
    }
}

/// A line of the input. Fields that it does not know are ignored, so the output of `ls -o json` can
/// be imported, too.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    raftnode_export: Option<u64>,
    key: Option<String>,
    key_b64: Option<String>,
    value: Option<String>,
    value_b64: Option<String>,
    ttl_ms: Option<u64>,
    end: bool,
    keys: Option<String>,
    bloom_b64: Option<String>,
    layer: u8,
    block: u32,
    bits_b64: Option<String>,
}

/// Reads batches.
pub(super) struct Reader<R> {
    input: R,
    /// The maximum number of keys in a batch.
    limit: usize,
    /// The number of the last line that was read.
    line: u64,
    /// Whether the input is an export, and whether its last line was read.
    is_export: bool,
    has_ended: bool,
    keys: u64,
    /// The item that did not fit into the last batch, or ended it.
    next: Option<Result<Item, Failure>>,
    /// The Bloom filter whose blocks follow.
    filter: Option<Item>,
}

impl<R: BufRead> Reader<R> {
    pub(super) fn new(input: R, limit: usize) -> Self {
        Self {
            input,
            limit,
            line: 0,
            is_export: false,
            has_ended: false,
            keys: 0,
            next: None,
            filter: None,
        }
    }

    /// Returns the next keys; none at the end. No key comes twice in a batch.
    ///
    /// # Errors
    /// If a line is invalid or the input is incomplete. All keys before were returned.
    pub(super) fn batch(&mut self) -> Result<Vec<Item>, Failure> {
        let mut batch: Vec<Item> = Vec::new();
        let mut keys: HashSet<Bytes> = HashSet::new();
        let mut size = 0;
        while let Some(next) = self.next.take().or_else(|| self.item().transpose()) {
            let item = match next {
                Err(failure) if batch.is_empty() => return Err(failure),
                Ok(item) => item,
                failure => {
                    self.next = Some(failure);
                    break;
                }
            };
            if let ([first], Some(next)) = (&mut batch[..], &item.filter)
                && let Some(part) = &mut first.filter
                && !part.blocks.is_empty()
                && !next.blocks.is_empty()
                && part.blocks.len() < MAX_BLOCKS
            {
                part.blocks.extend_from_slice(&next.blocks);
                first.line = item.line;
                continue;
            }
            let is_alone = item.filter.is_some() || batch.iter().any(|it| it.filter.is_some());
            size += item.size();
            let has_room = !is_alone && batch.len() < self.limit && size <= MAX_DELETE_BYTES;
            if !batch.is_empty() && (!has_room || keys.contains(&item.key)) {
                self.next = Some(Ok(item));
                break;
            }
            keys.insert(item.key.clone());
            batch.push(item);
        }
        Ok(batch)
    }

    fn item(&mut self) -> Result<Option<Item>, Failure> {
        loop {
            let text = self.text()?;
            if text.is_empty() {
                let is_complete = !self.is_export || self.has_ended;
                return match is_complete {
                    true => Ok(None),
                    false => {
                        Err(self.invalid("the export is incomplete: its last line is missing"))
                    }
                };
            }
            if text.trim_ascii().is_empty() {
                continue;
            }
            if self.has_ended {
                return Err(self.invalid("there is text after the last line of the export"));
            }
            let line = self.parse(&text)?;
            if let Some(version) = line.raftnode_export {
                if version != VERSION {
                    return Err(self.invalid(format!(
                        "the export has version {version}, and this raftctl reads version {VERSION}"
                    )));
                }
                if self.line > 1 {
                    return Err(self.invalid("another export starts here"));
                }
                self.is_export = true;
            } else if line.end {
                let keys = self.keys.to_string();
                if !self.is_export || line.keys.as_ref() != Some(&keys) {
                    return Err(
                        self.invalid(format!("the export does not end with its {keys} keys"))
                    );
                }
                self.has_ended = true;
            } else if let Some(bits) = &line.bits_b64 {
                return self.block(&line, bits).map(Some);
            } else {
                self.keys += 1;
                let item = self.convert(line)?;
                self.filter = item.filter.is_some().then(|| item.clone());
                return Ok(Some(item));
            }
        }
    }

    /// Returns the next line, or nothing at the end of the input.
    fn text(&mut self) -> Result<Vec<u8>, Failure> {
        let mut text = Vec::new();
        let mut limited = Read::take(&mut self.input, MAX_LINE as u64 + 1);
        let read = limited.read_until(b'\n', &mut text);
        self.line += 1;
        match read {
            Err(error) => Err(self.invalid(format!("cannot read: {}", reason(&error)))),
            Ok(length) if length > MAX_LINE => Err(self.invalid("the line is longer than 128 MiB")),
            Ok(_) => Ok(text),
        }
    }

    fn parse(&self, text: &[u8]) -> Result<Line, Failure> {
        // serde would accept an array with the fields in order.
        if !text.trim_ascii_start().starts_with(b"{") {
            return Err(self.invalid(self.or_encoding(text, "not a JSON object")));
        }
        serde_json::from_slice(text).map_err(|error| {
            let message = error.to_string();
            let message = message.split(" at line ").next().unwrap_or_default();
            if error.is_eof() && !text.ends_with(b"\n") {
                return self.invalid("the input ends within this line");
            }
            let message = format!("{message} (column {})", error.column());
            self.invalid(self.or_encoding(text, &message))
        })
    }

    /// Names the encoding as the reason, if it is.
    fn or_encoding(&self, text: &[u8], message: &str) -> String {
        match std::str::from_utf8(text).is_err() || text.contains(&0) {
            true => "the text is not UTF-8; convert it with iconv".to_owned(),
            false => message.to_owned(),
        }
    }

    /// Returns a block of the last Bloom filter.
    fn block(&self, line: &Line, bits: &str) -> Result<Item, Failure> {
        let mut item = self.filter.clone();
        let bits = from_base64(bits).filter(|bits| bits.len() == BLOOM_BLOCK_BYTES);
        if let (Some(item), Some(bits)) = (&mut item, bits)
            && let Some(part) = &mut item.filter
            && let Some(layer) = part.filter.layers.get(usize::from(line.layer))
            && line.block < layer.blocks
        {
            item.line = self.line;
            part.blocks.push(BloomBlock {
                layer: line.layer,
                block: line.block,
                bits: bits.into(),
            });
        } else {
            item = None;
        }
        item.ok_or_else(|| self.invalid("the block does not belong to the Bloom filter before it"))
    }

    fn convert(&self, line: Line) -> Result<Item, Failure> {
        let bytes = |name: &str, text: Option<String>, base64: Option<String>| match (text, base64)
        {
            (Some(text), None) => Ok(Bytes::from(text)),
            (None, Some(base64)) => match from_base64(&base64) {
                Some(bytes) => Ok(bytes.into()),
                None => Err(self.invalid(format!("`{name}_b64` is not base64"))),
            },
            _ => Err(self.invalid(format!("either `{name}` or `{name}_b64` is required"))),
        };
        let key = bytes("key", line.key, line.key_b64)?;
        let mut filter = None;
        let mut value = Bytes::new();
        if let Some(text) = line.bloom_b64 {
            let found = from_base64(&text).and_then(|bytes| BloomFilter::from_bytes(&bytes));
            filter = Some(FilterPart {
                filter: found.ok_or_else(|| self.invalid("`bloom_b64` is not a Bloom filter"))?,
                blocks: Vec::new(),
            });
        } else {
            value = bytes("value", line.value, line.value_b64)?;
        }
        let lifetime = match line.ttl_ms.map(Duration::from_millis) {
            Some(ttl) if ttl.is_zero() || ttl > MAX_TTL => {
                let most = MAX_TTL.as_millis();
                return Err(self.invalid(format!("`ttl_ms` is not between 1 and {most}")));
            }
            Some(ttl) => Lifetime::Ttl(ttl),
            // In an export, keys without a TTL do not expire.
            None if self.is_export => Lifetime::Forever,
            None => Lifetime::Default,
        };
        Ok(Item {
            line: self.line,
            key,
            value,
            lifetime,
            filter,
        })
    }

    fn invalid(&self, message: impl std::fmt::Display) -> Failure {
        let message = format!("line {}: {message}", self.line);
        Failure::new(Exit::ERROR, "invalid_input", message)
            .with_hint("correct the input, then import the rest with --on-conflict skip")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = r#"{"raftnode_export":1,"namespace":"default","revision":"9"}"#;

    /// Returns the lines of each batch, and how the input ended.
    fn read(text: &str, limit: usize) -> (Vec<Vec<u64>>, Result<(), String>) {
        let mut reader = Reader::new(text.as_bytes(), limit);
        let mut batches = Vec::new();
        loop {
            match reader.batch() {
                Ok(batch) if batch.is_empty() => return (batches, Ok(())),
                Ok(batch) => batches.push(batch.iter().map(|item| item.line).collect()),
                Err(failure) => return (batches, Err(failure.to_string())),
            }
        }
    }

    fn lines(keys: &[&str]) -> String {
        let line = |key| format!("{{\"key\":\"{key}\",\"value\":\"\"}}\n");
        keys.iter().map(line).collect()
    }

    #[test]
    fn lines_become_batches_without_duplicate_keys() {
        let text = format!("\n{}", lines(&["a", "b", "c"]));
        assert_eq!(read(&text, 2), (vec![vec![2, 3], vec![4]], Ok(())));
        let text = lines(&["a", "b", "a"]);
        assert_eq!(read(&text, 9), (vec![vec![1, 2], vec![3]], Ok(())));
        assert_eq!(read("", 9), (vec![], Ok(())));
    }

    #[test]
    fn everything_before_an_invalid_line_is_read() {
        let end = |keys: u64| format!("{{\"end\":true,\"keys\":\"{keys}\"}}\n");
        for (rest, message) in [
            (
                format!("{{}}\n{}", lines(&["c"])),
                "line 4: either `key` or",
            ),
            (format!("{HEADER}\n"), "line 4: another export starts here"),
            (end(3), "line 4: the export does not end with its 2 keys"),
            (String::new(), "line 4: the export is incomplete"),
            (
                "{\"key\":\"c".to_owned(),
                "line 4: the input ends within this line",
            ),
            (
                end(2) + &lines(&["c"]),
                "line 5: there is text after the last line",
            ),
            ("[]\n".to_owned(), "line 4: not a JSON object"),
            (
                "{\"key\":5}\n".to_owned(),
                "line 4: invalid type: integer `5`, expected a string (column 8)",
            ),
        ] {
            let (batches, ended) = read(&format!("{HEADER}\n{}{rest}", lines(&["a", "b"])), 9);
            assert_eq!(batches, [[2, 3]], "{rest}");
            let found = ended.unwrap_err();
            assert!(found.starts_with(message), "{found}");
        }
        let (_, ended) = read(&format!("{HEADER}\n{}{}\n\n", lines(&["a"]), end(1)), 9);
        assert_eq!(ended, Ok(()));
        let mut reader = Reader::new(&b"{\"key\":\"\xfc\",\"value\":\"\"}\n"[..], 9);
        assert!(
            reader
                .batch()
                .unwrap_err()
                .to_string()
                .contains("not UTF-8")
        );
    }

    #[test]
    fn keys_of_an_export_expire_only_if_they_have_a_ttl() {
        let text = "{\"key\":\"a\",\"value\":\"\"}\n{\"key\":\"b\",\"value\":\"\",\"ttl_ms\":5}\n";
        let lifetimes = |text: &str| {
            let batch = Reader::new(text.as_bytes(), 9).batch().unwrap();
            batch.iter().map(|item| item.lifetime).collect::<Vec<_>>()
        };
        let five = Lifetime::Ttl(Duration::from_millis(5));
        assert_eq!(lifetimes(text), [Lifetime::Default, five]);
        let export = format!("{HEADER}\n{text}");
        assert_eq!(lifetimes(&export), [Lifetime::Forever, five]);
    }
}
