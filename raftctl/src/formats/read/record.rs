//! A JSON object that describes one key, as people, etcd and Consul write it.

use std::{borrow::Cow, fmt, time::Duration};

use bytes::Bytes;
use common::{
    json::cause,
    types::{Lifetime, MAX_TTL, ValueType},
};
use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{Format, Sink, excerpt, invalid};
use crate::{
    formats::{Item, shape},
    output::{Failure, text::from_base64},
};

/// The maximum number of fields in a record.
const MAX_FIELDS: usize = 10_000;

/// The fields that make a key.
const FIELDS: [&str; 7] = [
    "key",
    "key_b64",
    "value",
    "value_b64",
    "value_type",
    "ttl_ms",
    "ttl",
];

/// The fields in the output of `raftctl`, etcd and Consul that only describe the old store.
const METADATA: [&str; 13] = [
    "namespace",
    "revision",
    "create_revision",
    "mod_revision",
    "version",
    "size",
    "staleness",
    "value_kind",
    "lease",
    "bloom",
    "createindex",
    "modifyindex",
    "lockindex",
];

/// The encoding of `key` and `value`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Both are text.
    Plain,
    /// Both are base64.
    Etcd,
    /// The value is base64.
    Consul,
}

/// Notices records of etcd or Consul that lack the optional fields by which they are recognized.
#[derive(Default)]
pub(super) struct Encodings {
    /// The first line with base64 that can hardly be a word, and its likely format.
    suspect: Option<(u64, Format)>,
    has_plain_text: bool,
}

impl Encodings {
    /// Looks at a record that is kept as it is.
    fn add(&mut self, item: &Item) {
        if self.has_plain_text || item.value.is_empty() {
            return;
        }
        let (format, text) = match is_base64_of_text(&item.key) && decoded(&item.value).is_some() {
            true => (Format::Etcd, &item.key),
            false => (Format::Consul, &item.value),
        };
        self.has_plain_text = !is_base64_of_text(text);

        // Some short words, such as `city`, are the base64 of a text by chance.
        if text.len() > 8 || text.ends_with(b"=") {
            self.suspect.get_or_insert((item.line, format));
        }
    }

    /// Fails if all records so far look encoded.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let Some((line, format)) = self.suspect.filter(|_| !self.has_plain_text) else {
            return Ok(());
        };
        let hint = format!("--format {format} decodes them, and --literal keeps them");
        Err(invalid(line, "the values look like base64").with_hint(hint))
    }
}

fn decoded(base64: &[u8]) -> Option<Vec<u8>> {
    from_base64(str::from_utf8(base64).ok()?)
}

fn is_base64_of_text(base64: &[u8]) -> bool {
    let text = decoded(base64).and_then(|bytes| String::from_utf8(bytes).ok());
    let is_visible = |character: char| character.is_whitespace() || !character.is_control();
    text.is_some_and(|text| text.chars().all(is_visible))
}

/// The members of a JSON object in their order, with unparsed values.
pub(crate) struct Object<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Object(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Object<'de> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            if self.0.len() == MAX_FIELDS {
                let message = format!("the record exceeds the limit of {MAX_FIELDS} fields");
                return Err(de::Error::custom(message));
            }
            self.0.push(member);
        }
        Ok(self)
    }
}

impl Object<'_> {
    /// Returns a field that is not null. Its exact name comes before another letter case.
    fn get(&self, wanted: &str) -> Option<&RawValue> {
        let exact = self.0.iter().find(|(name, _)| name == wanted);
        let mut all = self.0.iter();
        let found = exact.or_else(|| all.find(|(name, _)| name.eq_ignore_ascii_case(wanted)));
        found.map(|it| it.1).filter(|value| value.get() != "null")
    }

    /// Whether this is a key with a value, unlike the other lines of an export.
    pub(crate) fn is_record(&self) -> bool {
        let has = |name| self.get(name).is_some();
        let is_collection = has("collection") && !has("value") && !has("value_b64");
        (has("key") || has("key_b64")) && !has("bloom_b64") && !is_collection
    }

    fn dialect(&self) -> Dialect {
        let is_number = |value: &RawValue| value.get().parse::<u64>().is_ok();
        if self.get("mod_revision").is_some() && self.get("create_revision").is_some() {
            Dialect::Etcd
        } else if self.get("flags").is_some_and(is_number) {
            Dialect::Consul
        } else {
            Dialect::Plain
        }
    }

    /// Passes on the key. Without a dialect, the fields decide.
    ///
    /// # Errors
    /// If a field is missing or invalid.
    pub(crate) fn read(
        &self,
        line: u64,
        chosen: Option<Dialect>,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let dialect = chosen.unwrap_or_else(|| self.dialect());
        let item = self.item(line, dialect);
        let mut item = item.map_err(|message| invalid(line, message))?;

        // Many short words are valid base64. So if Consul is only a guess and the decoded value is not text, let the
        // user choose the format.
        if chosen.is_none() && dialect == Dialect::Consul && str::from_utf8(&item.value).is_err() {
            return Err(
                invalid(line, "`flags` suggests Consul, but its base64 is not text").with_hint(
                    "--format consul decodes the values; --format jsonl or json keeps them",
                ),
            );
        }
        if chosen.is_none() && dialect == Dialect::Plain {
            sink.encodings.add(&item);
        }

        // An export of etcd has the id of a lease, but not its TTL, which comes from --leases. The key keeps the lease
        // in an etcd namespace, and gets the TTL in any other. The gateway of etcd sends numbers as strings.
        let lease = self.get("lease").map(|id| id.get().trim_matches('"'));
        if let Some(lease) = lease.filter(|id| *id != "0" && item.lifetime == Lifetime::Default) {
            let id = lease.parse().ok();
            item.lifetime = match id.and_then(|id| sink.target.leases.get_key_value(&id)) {
                Some((_, ttl)) if ttl.is_zero() => {
                    sink.skip_gone(&item.key);
                    return Ok(());
                }
                Some((id, _)) if sink.target.etcd.is_some() => Lifetime::Lease(id.cast_unsigned()),
                Some((_, ttl)) => Lifetime::Ttl(*ttl),
                None => {
                    return sink.skip(&item.key, "it has a lease, and --leases must give its TTL");
                }
            };
        }

        // A null is no loss, and neither is Consul's `flags` if it is 0.
        for (name, value) in &self.0 {
            let is = |known: &&str| name.eq_ignore_ascii_case(known);
            let is_unused = value.get() == "null" || is(&"flags") && value.get() == "0";
            if !FIELDS.iter().chain(&METADATA).any(is) && !is_unused {
                let loss = format!("cannot import the unknown field {}", excerpt(name));
                sink.leave_behind("field", loss)?;
            }
        }

        sink.item(item)
    }

    fn item(&self, line: u64, dialect: Dialect) -> Result<Item, String> {
        let is_repeated = |name: &&str| self.0.iter().filter(|it| it.0 == *name).count() > 1;
        if let Some(name) = FIELDS.into_iter().find(is_repeated) {
            return Err(format!("the field `{name}` comes twice"));
        }
        let field = |name: &str| self.get(name).map(text).transpose();
        let bytes = |name, other, is_base64| match (field(name)?, field(other)?) {
            (Some(text), None) if is_base64 => {
                from_base64(&text).map(Bytes::from).ok_or_else(|| {
                    format!("`{name}` is not base64; --format jsonl or json keeps it as it is")
                })
            }
            // etcd and Consul omit an empty value.
            (None, None) if is_base64 && name == "value" => Ok(Bytes::new()),
            (text, base64) => text_or_base64(name, text, base64.as_deref()),
        };
        let key = bytes("key", "key_b64", dialect == Dialect::Etcd)?;
        let value = bytes("value", "value_b64", dialect != Dialect::Plain)?;
        let value_type = field("value_type")?.map(|name| {
            ValueType::from_name(&name).ok_or("`value_type` is not text, json or hash")
        });
        let value_type = value_type.transpose()?;
        check_type(value_type, &value)?;
        Ok(Item {
            value_type,
            lifetime: lifetime(field("ttl_ms")?.as_deref(), field("ttl")?.as_deref())?,
            ..Item::new(line, key, value)
        })
    }
}

/// Returns the bytes of a field such as `key`, or those of its twin `key_b64`.
pub(crate) fn text_or_base64(
    name: &str,
    text: Option<Cow<str>>,
    base64: Option<&str>,
) -> Result<Bytes, String> {
    match (text, base64.map(from_base64)) {
        (Some(text), None) => Ok(text.into_owned().into()),
        (None, Some(Some(bytes))) => Ok(bytes.into()),
        (None, Some(None)) => Err(format!("`{name}_b64` is not base64")),
        _ => Err(format!("either `{name}` or `{name}_b64` is required")),
    }
}

/// Checks that a value fits its field `value_type`.
pub(crate) fn check_type(value_type: Option<ValueType>, value: &[u8]) -> Result<(), String> {
    let is_yaml = |it| it == ValueType::Json && str::from_utf8(value).is_ok_and(shape::is_literal);
    // An export may have a hash without fields, which other clients can store.
    match value_type.filter(|it| value != b"{}" && !it.admits(value) && !is_yaml(*it)) {
        Some(it) => Err(format!(
            "`value_type` is {}, but the value is not {}",
            it.as_str(),
            it.description()
        )),
        None => Ok(()),
    }
}

/// Returns the content of a string, and any other value as it was typed.
pub(super) fn text(value: &RawValue) -> Result<Cow<'_, str>, String> {
    match value.get() {
        string if string.starts_with('"') => match serde_json::from_str::<String>(string) {
            Ok(text) => Ok(text.into()),
            Err(error) => Err(cause(&error)),
        },
        other => Ok(other.into()),
    }
}

/// Parses the fields `ttl_ms` and `ttl`. The second has a unit, or counts seconds.
pub(crate) fn lifetime(millis: Option<&str>, ttl: Option<&str>) -> Result<Lifetime, String> {
    let is_valid = |ttl: &Duration| (Duration::from_millis(1)..=MAX_TTL).contains(ttl);
    let millis = millis.map(str::trim).filter(|text| !text.is_empty());
    let parsed = match (millis, ttl.map(str::trim)) {
        (Some(millis), _) => {
            let ttl = millis.parse().ok().map(Duration::from_millis);
            let most = MAX_TTL.as_millis();
            let message = || format!("`ttl_ms` is not between 1 and {most}");
            ttl.filter(is_valid).ok_or_else(message)
        }
        (None, None | Some("")) => return Ok(Lifetime::Default),
        // Other stores write these for a key that does not expire.
        (None, Some("0" | "-1")) => return Ok(Lifetime::Forever),
        (None, Some(text)) => {
            let seconds = text.parse().ok().map(Duration::from_secs);
            let ttl = seconds.or_else(|| humantime::parse_duration(text).ok());
            let message = || "`ttl` is not a duration of up to 10 years, such as 30s".to_owned();
            ttl.filter(is_valid).ok_or_else(message)
        }
    };
    parsed.map(Lifetime::Ttl)
}
