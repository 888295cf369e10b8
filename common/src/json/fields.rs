//! Values with fields: JSON objects of strings.
//!
//! The hashes of the Redis protocol are such values. So HTTP and `raftctl` read and write them as JSON,
//! and watches, quotas and backups treat them as any other value. Changing one field costs as much as
//! the whole value.
//!
//! The state machine stores what this module writes, so its results must never change.

use std::{borrow::Cow, collections::BTreeMap};

use base64::{Engine as _, prelude::BASE64_STANDARD};

/// Starts a text that stands for other bytes (RFC 2397).
const DATA_URL: &str = "data:;base64,";

/// Names with their values, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields(pub BTreeMap<Vec<u8>, Vec<u8>>);

impl Fields {
    /// Parses a value. Returns `None` if it is not a JSON object of strings.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let texts: BTreeMap<String, String> = serde_json::from_slice(value).ok()?;
        let fields = texts
            .into_iter()
            .map(|(name, text)| (to_bytes(name), to_bytes(text)));
        Some(Self(fields.collect()))
    }

    /// Returns the value.
    pub fn to_json(&self) -> Vec<u8> {
        let texts = self
            .0
            .iter()
            .map(|(name, text)| (to_text(name), to_text(text)));
        let texts: Vec<_> = texts.collect();
        let mut json = vec![b'{'];
        for (index, (name, text)) in texts.iter().enumerate() {
            if index > 0 {
                json.push(b',');
            }
            write_string(&mut json, name);
            json.push(b':');
            write_string(&mut json, text);
        }
        json.push(b'}');
        json
    }
}

fn write_string(json: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(json, text).expect("a vector accepts every string");
}

fn to_bytes(text: String) -> Vec<u8> {
    decode(text.as_bytes()).unwrap_or_else(|| text.into_bytes())
}

fn to_text(bytes: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Ok(text) if decode(bytes).is_none() => Cow::Borrowed(text),
        _ => Cow::Owned(format!("{DATA_URL}{}", BASE64_STANDARD.encode(bytes))),
    }
}

/// Returns the bytes that a text stands for, or `None` if it stands for itself. That includes URLs that
/// other programs wrote for bytes that need none, so they stay as they are.
fn decode(text: &[u8]) -> Option<Vec<u8>> {
    let encoded = text.strip_prefix(DATA_URL.as_bytes())?;
    let bytes = BASE64_STANDARD.decode(encoded).ok()?;
    let needs_url = str::from_utf8(&bytes).is_err() || decode(&bytes).is_some();
    needs_url.then_some(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_map, prelude::*};

    use super::*;

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            any::<Vec<u8>>(),
            any::<String>().prop_map(String::into_bytes),
            any::<String>().prop_map(|text| format!("{DATA_URL}{text}").into_bytes()),
        ]
    }

    proptest! {
        #[test]
        fn fields_are_read_back(fields in btree_map(bytes(), bytes(), 0..5)) {
            let fields = Fields(fields);
            prop_assert_eq!(Fields::parse(&fields.to_json()), Some(fields));
        }
    }

    #[test]
    fn only_objects_of_strings_have_fields() {
        let fields = Fields::parse(b" {\"b\": \"2\", \"a\": \"\\u00e9\"}\n").unwrap();
        assert_eq!(fields.to_json(), "{\"a\":\"é\",\"b\":\"2\"}".as_bytes());
        let url = br#"{"a":"data:;base64,QQ=="}"#;
        assert_eq!(Fields::parse(url).unwrap().to_json(), url);
        for other in ["", "{", "[]", "1", "{\"a\":1}", "{\"a\":{}}", "{} {}"] {
            assert_eq!(Fields::parse(other.as_bytes()), None, "{other}");
        }
    }
}
