//! JSON lines, the format that [`common::json::export`] defines.
//!
//! The reader also accepts keys without the first and last line of an export, as other programs write them.

use std::{
    borrow::Cow,
    io::{BufRead, Read},
};

use bytes::Bytes;
use common::{
    BloomFilter,
    json::{
        self, cause,
        export::{Line, Settings, VERSION, VERSION_WITH_SETTINGS},
    },
    types::{
        BLOOM_BLOCK_BYTES, BloomBlock, CollectionKind, Element, Entry, Lifetime, Revision,
        StreamId, ValueType,
    },
};

use super::{
    FilterPart, Item, MAX_RECORD_BYTES,
    collection::Parts,
    read::{
        self, Sink,
        record::{Dialect, Object, check_type, lifetime, text_or_base64},
    },
};
use crate::output::{Failure, command, error::reason, hint, text::from_base64};

/// The maximum number of objects in a line. A field of a stream takes 170 bytes, even if it is only `{}`.
const MAX_OBJECTS: usize = 1_000_000;

/// Writes an export into a buffer.
#[derive(Default)]
pub(crate) struct Writer {
    buffer: Vec<u8>,
    keys: u64,
}

impl Writer {
    /// Starts an export with its first line.
    pub(crate) fn new(
        namespace: &str,
        prefix: &[u8],
        revision: Revision,
        settings: Option<&Settings>,
    ) -> Result<Self, Failure> {
        let mut writer = Self::default();
        writer.line(&Line::header(namespace, Some(prefix), revision).with_settings(settings))?;
        Ok(writer)
    }

    /// Appends a key. If it is a Bloom filter, its blocks must follow.
    pub(crate) fn entry(
        &mut self,
        entry: &Entry,
        value_type: Option<ValueType>,
    ) -> Result<(), Failure> {
        self.keys += 1;
        self.line(&Line::typed(entry, value_type))
    }

    /// Appends a block of the last Bloom filter.
    pub(crate) fn block(&mut self, block: &BloomBlock) -> Result<(), Failure> {
        self.line(&Line::block(block))
    }

    /// Appends a collection. Its elements must follow.
    pub(crate) fn collection(
        &mut self,
        entry: &Entry,
        last_id: Option<StreamId>,
    ) -> Result<(), Failure> {
        self.keys += 1;
        self.line(&Line::collection(entry, last_id))
    }

    /// Appends an element of the last collection.
    pub(crate) fn element(&mut self, element: &Element) -> Result<(), Failure> {
        self.line(&Line::element(element))
    }

    /// Empties the buffer and returns its bytes.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.buffer)
    }

    /// Appends the last line, and returns the remaining bytes.
    pub(crate) fn finish(mut self) -> Result<Vec<u8>, Failure> {
        self.line(&Line::end(self.keys))?;
        Ok(self.buffer)
    }

    fn line(&mut self, line: &Line) -> Result<(), Failure> {
        let written = serde_json::to_writer(&mut self.buffer, line);
        written.map_err(|error| Failure::Output(error.into()))?;
        self.buffer.push(b'\n');
        Ok(())
    }
}

/// Reads lines. All keys before an invalid line are passed on, so an import can continue from there.
pub(super) fn read(
    input: impl BufRead,
    dialect: Option<Dialect>,
    sink: &mut Sink,
) -> Result<(), Failure> {
    let ended = Reader::new(input).run(dialect, sink);
    sink.flush()?;
    ended
}

/// Counts the objects and arrays in JSON.
fn objects(text: &[u8]) -> usize {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let opens = |byte: &&u8| {
        is_quoted ^= **byte == b'"' && !is_escaped;
        is_escaped = **byte == b'\\' && !is_escaped;
        matches!(**byte, b'{' | b'[') && !is_quoted
    };
    text.iter().filter(opens).count()
}

/// Validates the order of lines.
struct Reader<R> {
    input: R,
    /// The number of the last line that was read.
    line: u64,
    /// Whether the input is an export, and whether its last line was read.
    is_export: bool,
    has_ended: bool,
    keys: u64,
    /// The Bloom filter whose blocks follow.
    filter: Option<Item>,
    /// The collection whose elements follow, and its length.
    collection: Option<(Parts, u64)>,
}

impl<R: BufRead> Reader<R> {
    fn new(input: R) -> Self {
        Self {
            input,
            line: 0,
            is_export: false,
            has_ended: false,
            keys: 0,
            filter: None,
            collection: None,
        }
    }

    fn run(&mut self, dialect: Option<Dialect>, sink: &mut Sink) -> Result<(), Failure> {
        loop {
            let text = self.text()?;
            read::check_mark(&text, self.line, sink)?;
            let is_blank = !text.is_empty() && text.trim_ascii().is_empty();

            // If a collection is open, the line must be its next element. After the last item of a stream, the line may
            // belong to a consumer group.
            if let Some((parts, length)) = self.collection.take_if(|_| !is_blank) {
                let line = (!text.is_empty()).then(|| self.parse(&text));
                if parts.so_far().length < length {
                    self.element(
                        parts,
                        length,
                        line.transpose()?.and_then(|line| line.element),
                        sink,
                    )?;
                    continue;
                }
                if self.add_to_groups(parts, length, line, sink)? {
                    continue;
                }
            }

            // Empty text is the end of the input, because even a blank line has its line feed.
            if text.is_empty() {
                if self.is_export && !self.has_ended {
                    return Err(self.invalid("the export is incomplete: its last line is missing"));
                }
                return Ok(());
            }
            if is_blank {
                continue;
            }
            if self.has_ended {
                return Err(self.invalid("there is text after the last line of the export"));
            }

            // Outside an export, try to read the line as a record of another program.
            match (!self.is_export).then(|| serde_json::from_slice::<Object>(&text)) {
                Some(Ok(object)) if object.is_record() => {
                    self.keys += 1;
                    self.filter = None;
                    object.read(self.line, dialect, sink)?;
                    continue;
                }
                // An object fails with a data error if it has too many fields. Report that, and leave other errors to
                // the parser below.
                Some(Err(error))
                    if error.is_data() && text.trim_ascii_start().starts_with(b"{") =>
                {
                    return Err(self.invalid(cause(&error)));
                }
                _ => {}
            }

            // Any other line has the format of an export. Only the first line has a version.
            let line = self.parse(&text)?;
            if let Some(version) = line.version {
                if ![VERSION, VERSION_WITH_SETTINGS].contains(&version) {
                    return Err(self.invalid(format!(
                        "the export has version {version}, and this raftctl reads versions {VERSION} and {VERSION_WITH_SETTINGS}"
                    )));
                }
                if self.is_export || self.keys > 0 {
                    return Err(self.invalid("another export starts here"));
                }
                self.is_export = true;

                let header: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
                let prefix = header["prefix"].as_str().map(Vec::from);
                let prefix = prefix.or_else(|| from_base64(header["prefix_b64"].as_str()?));
                sink.start_export(&prefix.unwrap_or_default())?;

                if version == VERSION_WITH_SETTINGS {
                    let settings = serde_json::from_value(header["settings"].clone());
                    let invalid = |error| self.invalid(format!("invalid `settings`: {error}"));
                    sink.settings(settings.map_err(invalid)?);
                }
            } else if line.end {
                let keys = self.keys.to_string();
                if !self.is_export || line.keys.as_ref() != Some(&keys) {
                    return Err(
                        self.invalid(format!("the export does not end with its {keys} keys"))
                    );
                }
                self.has_ended = true;
            } else if let Some(bits) = &line.bits_b64 {
                sink.item(self.block(&line, bits)?)?;
            } else if line.consumer_group.is_some() {
                return Err(
                    self.invalid("the consumer group does not belong to a stream before it")
                );
            } else if line.element.is_some() {
                return Err(self.invalid("the element does not belong to a collection before it"));
            } else {
                // The line starts a key. Remember a Bloom filter or a collection, because its parts follow.
                self.keys += 1;
                let (collection, last_id) = (line.collection, self.last_id(&line)?);
                let item = self.convert(line)?;
                self.filter = item.filter.is_some().then(|| item.clone());
                match collection.filter(|_| item.filter.is_none()) {
                    Some(it) => {
                        self.continue_with(Parts::new(item, it.kind, last_id), it.length, sink)?
                    }
                    None => sink.item(item)?,
                }
            }
        }
    }

    /// Adds the element that a collection expects.
    fn element(
        &mut self,
        mut parts: Parts,
        length: u64,
        element: Option<json::Element>,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let Some(element) = element else {
            return Err(self
                .invalid("the collection before this line lacks elements")
                .with_hint(hint![command("export NS"), " writes all elements"]));
        };
        let element = element.parse(parts.so_far().kind);
        parts.push(self.line, element.map_err(|it| self.invalid(it))?, sink)?;
        self.continue_with(parts, length, sink)
    }

    /// Returns whether a line belongs to the groups of a stream that has all its items. If not, ends the stream.
    fn add_to_groups(
        &mut self,
        mut parts: Parts,
        length: u64,
        line: Option<Result<Line, Failure>>,
        sink: &mut Sink,
    ) -> Result<bool, Failure> {
        match line.map(|line| line.map(|it| it.consumer_group)) {
            Some(Ok(Some(group))) => {
                let row = group.parse().map_err(|it| self.invalid(it))?;
                parts.push(self.line, row.into(), sink)?;
                self.continue_with(parts, length, sink).map(|()| true)
            }
            // Its groups may be cut off, so it is not imported.
            Some(Err(failure)) if self.is_export => Err(failure),
            None if self.is_export => Ok(false),
            _ => parts.finish(sink).map(|()| false),
        }
    }

    /// Ends a collection that has its length, or waits for its next line. Consumer groups may follow a stream.
    fn continue_with(&mut self, parts: Parts, length: u64, sink: &mut Sink) -> Result<(), Failure> {
        if parts.so_far().length == length && parts.so_far().kind != CollectionKind::Stream {
            return parts.finish(sink);
        }
        self.collection = Some((parts, length));
        Ok(())
    }

    fn last_id(&self, line: &Line) -> Result<Option<StreamId>, Failure> {
        let invalid = || self.invalid("`last_id` is not MILLISECONDS-SEQUENCE");
        let text = line.collection.and(line.last_id.as_deref());
        text.map(|text| StreamId::parse(text).ok_or_else(invalid))
            .transpose()
    }

    /// Returns the next line, or nothing at the end of the input.
    fn text(&mut self) -> Result<Vec<u8>, Failure> {
        let mut text = Vec::new();
        let mut limited = Read::take(&mut self.input, MAX_RECORD_BYTES as u64 + 1);
        let read = limited.read_until(b'\n', &mut text);
        self.line += 1;
        match read {
            Err(error) => Err(self.invalid(format!("cannot read: {}", reason(&error)))),
            Ok(length) if length > MAX_RECORD_BYTES => {
                Err(self.invalid("the line is longer than 128 MiB"))
            }
            Ok(_) => Ok(text),
        }
    }

    fn parse(&self, text: &[u8]) -> Result<Line<'static>, Failure> {
        // serde would accept an array with the fields in order.
        if !text.trim_ascii_start().starts_with(b"{") {
            return Err(self.invalid(self.or_encoding(text, "not a JSON object")));
        }
        if text.len() > 2 * MAX_OBJECTS && objects(text) > MAX_OBJECTS {
            return Err(self.invalid(format!(
                "the line exceeds the limit of {MAX_OBJECTS} objects"
            )));
        }
        serde_json::from_slice(text).map_err(|error| {
            if error.is_eof() && !text.ends_with(b"\n") {
                return self.invalid("the input ends within this line");
            }
            let message = format!("{} (column {})", cause(&error), error.column());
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
        let (layer, block) = (line.layer.unwrap_or(0), line.block.unwrap_or(0));
        let bits = from_base64(bits).filter(|bits| bits.len() == BLOOM_BLOCK_BYTES);
        if let (Some(mut item), Some(bits)) = (self.filter.clone(), bits.map(Bytes::from))
            && let Some(part) = &mut item.filter
            && let Some(shape) = part.filter.layers.get(usize::from(layer))
            && block < shape.blocks
        {
            item.line = self.line;
            part.blocks.push(BloomBlock { layer, block, bits });
            return Ok(item);
        }
        Err(self.invalid("the block does not belong to the Bloom filter before it"))
    }

    fn convert(&self, line: Line) -> Result<Item, Failure> {
        let bytes = |name, text: Option<Cow<str>>, base64: Option<String>| {
            text_or_base64(name, text, base64.as_deref()).map_err(|message| self.invalid(message))
        };
        let key = bytes("key", line.key, line.key_b64)?;

        // Only a plain key has a value in this line. The blocks of a Bloom filter and the elements of a collection
        // follow.
        let mut filter = None;
        let mut value = Bytes::new();
        if let Some(text) = line.bloom_b64 {
            let found = from_base64(&text).and_then(|bytes| BloomFilter::from_bytes(&bytes));
            filter = Some(FilterPart {
                filter: found.ok_or_else(|| self.invalid("`bloom_b64` is not a Bloom filter"))?,
                blocks: Vec::new(),
            });
        } else if line.collection.is_none() {
            value = bytes("value", line.value, line.value_b64)?;
        }

        let lifetime = match line.ttl_ms.map(|millis| millis.to_string()) {
            // In an export, keys without a TTL do not expire.
            None if self.is_export => Lifetime::Forever,
            millis => lifetime(millis.as_deref(), None).map_err(|message| self.invalid(message))?,
        };

        let value_type = line.value_type;
        check_type(value_type, &value).map_err(|it| self.invalid(it))?;
        Ok(Item {
            value_type,
            is_exported: self.is_export,
            lifetime,
            filter,
            ..Item::new(self.line, key, value)
        })
    }

    fn invalid(&self, message: impl std::fmt::Display) -> Failure {
        read::invalid(self.line, message)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        formats::read::{Format, tests::Outcome},
        output::text::base64,
    };

    const HEADER: &str = r#"{"raftnode_export":1,"namespace":"default","revision":"9"}"#;

    pub(crate) fn entry(key: &'static [u8], value: &'static [u8], ttl: Option<Duration>) -> Entry {
        Entry {
            key: key.into(),
            value: value.into(),
            size: value.len() as u64,
            create_revision: 1,
            revision: 2,
            version: 1,
            ttl,
            lease: None,
            bloom: None,
        }
    }

    /// Returns the lines of each batch, and how the input ended.
    fn read(text: &str, limit: usize) -> (Vec<Vec<u64>>, Result<(), String>) {
        let outcome = Outcome::of(text.as_bytes(), "", Some(Format::Jsonl), limit);
        let lines = |batch: &Vec<Item>| batch.iter().map(|item| item.line).collect();
        (outcome.batches.iter().map(lines).collect(), outcome.ended)
    }

    /// Returns the keys of valid lines.
    pub(crate) fn items(text: &[u8]) -> Vec<Item> {
        let outcome = Outcome::of(text, "", None, 9);
        outcome.ended.unwrap();
        outcome.batches.concat()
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

        // Each input has two valid keys in lines 2 and 3, and then `rest`.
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
                "line 4: expected a string (column 8)",
            ),
        ] {
            let (batches, ended) = read(&format!("{HEADER}\n{}{rest}", lines(&["a", "b"])), 9);
            assert_eq!(batches, [[2, 3]], "{rest}");
            let found = ended.unwrap_err();
            assert!(found.starts_with(message), "{found}");
        }

        // Blank lines may follow the last line.
        let (_, ended) = read(&format!("{HEADER}\n{}{}\n\n", lines(&["a"]), end(1)), 9);
        assert_eq!(ended, Ok(()));

        // The error for a byte of Latin-1 names the encoding.
        let latin = Outcome::of(
            &b"{\"key\":\"\xfc\",\"value\":\"\"}\n"[..],
            "",
            Some(Format::Jsonl),
            9,
        );
        assert!(latin.ended.unwrap_err().contains("not UTF-8"));
    }

    #[test]
    fn settings_that_cannot_be_applied_are_refused() {
        for (header, message) in [
            (r#"2,"settings":{"max_key":1}"#, "unknown field `max_key`"),
            (r#"2,"settings":{"max_keys":-1}"#, "invalid `settings`"),
            (r#"2,"settings":{"notify_keyspace_events":"?"}"#, "letter"),
            ("2", "invalid `settings`"),
            ("3", "the export has version 3"),
        ] {
            let text = format!("{{\"raftnode_export\":{header}}}\n{}", lines(&["a"]));
            let (batches, ended) = read(&text, 9);
            let found = ended.unwrap_err();
            assert!(batches.is_empty() && found.contains(message), "{found}");
        }
    }

    #[test]
    fn keys_of_an_export_expire_only_if_they_have_a_ttl() {
        let text = "{\"key\":\"a\",\"value\":\"\"}\n{\"key\":\"b\",\"value\":\"\",\"ttl_ms\":5}\n";
        let lifetimes = |text: &str| {
            let items = items(text.as_bytes()).into_iter();
            items.map(|item| item.lifetime).collect::<Vec<_>>()
        };
        let five = Lifetime::Ttl(Duration::from_millis(5));
        assert_eq!(lifetimes(text), [Lifetime::Default, five]);
        let export = format!("{HEADER}\n{text}{{\"end\":true,\"keys\":\"2\"}}\n");
        assert_eq!(lifetimes(&export), [Lifetime::Forever, five]);
    }

    #[test]
    fn an_export_has_fixed_bytes_and_is_read_back() {
        let minute = Duration::from_secs(60);
        let filter = BloomFilter {
            hash_key: (1, 2),
            ..BloomFilter::small()
        };
        let entries = [
            entry(b"a\n", b"", None),
            entry(b"\xff", b"\x80", Some(minute)),
            entry(b"soon", b"x", Some(Duration::from_micros(10))),
            Entry {
                bloom: Some(filter.clone().into()),
                ..entry(b"seen", b"", Some(minute))
            },
        ];
        let block = BloomBlock {
            layer: 0,
            block: 0,
            bits: vec![7; BLOOM_BLOCK_BYTES].into(),
        };
        let mut writer = Writer::new("default", b"\xfe", 9, None).unwrap();
        for entry in &entries {
            writer.entry(entry, None).unwrap();
        }
        let mut export = writer.take();
        writer.block(&block).unwrap();
        export.extend(writer.finish().unwrap());

        let expected = r#"{"raftnode_export":1,"namespace":"default","prefix_b64":"/g==","revision":"9"}
{"key":"a\n","value":""}
{"key_b64":"/w==","value_b64":"gA==","ttl_ms":60000}
{"key":"soon","value":"x","ttl_ms":1}
{"key":"seen","bloom_b64":"<shape>","ttl_ms":60000}
{"layer":0,"block":0,"bits_b64":"<bits>"}
{"end":true,"keys":"4"}
"#;
        let expected = expected
            .replace("<shape>", &base64(&filter.to_bytes()))
            .replace("<bits>", &base64(&block.bits));
        assert_eq!(str::from_utf8(&export).unwrap(), expected);

        let item = |line, entry: &Entry, lifetime, blocks: Option<_>| Item {
            lifetime,
            filter: blocks.map(|blocks| FilterPart {
                filter: filter.clone(),
                blocks,
            }),
            is_exported: true,
            ..Item::new(line, entry.key.clone(), entry.value.clone())
        };
        assert_eq!(
            items(&export),
            [
                item(2, &entries[0], Lifetime::Forever, None),
                item(3, &entries[1], Lifetime::Ttl(minute), None),
                item(
                    4,
                    &entries[2],
                    Lifetime::Ttl(Duration::from_millis(1)),
                    None
                ),
                item(5, &entries[3], Lifetime::Ttl(minute), Some(Vec::new())),
                item(6, &entries[3], Lifetime::Ttl(minute), Some(vec![block])),
            ]
        );
    }

    #[test]
    fn a_collection_is_read_back_in_parts() {
        use common::types::Collection;
        let list = Entry {
            value: Collection::new(CollectionKind::List, 1001).to_value(0),
            ..entry(b"jobs", b"", None)
        };
        let element = Element::Plain(Bytes::from_static(b"\xff"));
        let mut writer = Writer::new("default", b"", 9, None).unwrap();
        writer.collection(&list, None).unwrap();
        for _ in 0..1001 {
            writer.element(&element).unwrap();
        }
        writer.entry(&entry(b"next", b"", None), None).unwrap();
        let export = String::from_utf8(writer.finish().unwrap()).unwrap();
        let expected = [
            r#"{"key":"jobs","collection":{"type":"list","length":1001}}"#,
            r#"{"element":{"value_b64":"/w=="}}"#,
        ];
        assert_eq!(export.lines().skip(1).take(2).collect::<Vec<_>>(), expected);
        assert_eq!(
            read(&export, 9),
            (vec![vec![1002], vec![1003], vec![1004]], Ok(()))
        );
        let parts = items(export.as_bytes())
            .into_iter()
            .filter_map(|it| it.collection);
        let parts: Vec<_> = parts.map(|it| (it.elements, it.is_last)).collect();
        assert_eq!(
            parts,
            [(vec![element.clone(); 1000], false), (vec![element], true)]
        );
    }

    #[test]
    fn a_stream_ends_only_after_its_groups() {
        let stream = r#"{"key":"s","collection":{"type":"stream","length":0}}"#;
        let group = r#"{"consumer_group":{"group":"g","last_id":"0-0"}}"#;
        let whole = format!("{HEADER}\n{stream}\n{group}\n{{\"end\":true,\"keys\":\"1\"}}\n");
        assert_eq!(read(&whole, 9), (vec![vec![3]], Ok(())));
        assert_eq!(
            read(&format!("{stream}\n{group}"), 9),
            (vec![vec![2]], Ok(()))
        );
        for cut in [
            format!("{HEADER}\n{stream}\n{group}\n"),
            format!("{HEADER}\n{stream}\n{}", &group[..9]),
            group.to_owned(),
        ] {
            let (batches, ended) = read(&cut, 9);
            assert!(batches.is_empty() && ended.is_err(), "{cut}");
        }
    }

    #[test]
    fn a_collection_must_have_its_length() {
        let set = r#"{"key":"s","collection":{"type":"set","length":1}}"#;
        let element = r#"{"element":{"value":"a"}}"#;
        let lacks = "line 2: the collection before this line lacks elements";
        for (rest, batches, message) in [
            (String::new(), 0, lacks),
            (lines(&["a"]), 0, lacks),
            (r#"{"element":{}}"#.to_owned(), 0, "line 2: either `value`"),
            (
                format!("{element}\n{element}"),
                1,
                "line 3: the element does not belong",
            ),
        ] {
            let (read, ended) = read(&format!("{set}\n{rest}"), 9);
            let found = ended.unwrap_err();
            assert!(
                read.len() == batches && found.starts_with(message),
                "{found}"
            );
        }
    }

    #[test]
    fn only_the_fields_of_the_format_must_have_their_types() {
        let accepts = |field: &str| {
            let line = format!(r#"{{"key":"a","value":"x",{field}}}"#);
            read(&line, 9) == (vec![vec![1]], Ok(()))
        };
        for field in [
            r#""namespace":5"#,
            r#""revision":7"#,
            r#""version":3"#,
            r#""ttl_ms":null"#,
            r#""value_type":"text""#,
        ] {
            assert!(accepts(field), "{field}");
        }
        for field in [
            r#""ttl_ms":0"#,
            r#""ttl":"soon""#,
            r#""key_b64":"YQ==""#,
            r#""value_type":"date""#,
            r#""value_type":"json""#,
        ] {
            assert!(!accepts(field), "{field}");
        }
    }
}
