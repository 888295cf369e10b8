//! A flat JSON object of strings.

use std::collections::BTreeMap;

use super::{Pair, Written, texts};

pub(crate) fn write(pairs: &[Pair]) -> Written<String> {
    texts(pairs).map(|texts| {
        let object: BTreeMap<&str, &str> = texts.into_iter().collect();
        format!("{:#}\n", serde_json::json!(object))
    })
}
