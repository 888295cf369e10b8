//! The OpenAPI document only grows: everything in a recorded one stays, and no request needs more.

use fuzzing::released::{self, RELEASES};
use serde_json::{Value, json};

use super::get;
use crate::harness::cluster::Cluster;

pub(super) const FIXTURE: &str = "openapi.json";

/// Keywords that programs do not depend on.
const PROSE: [&str; 7] = [
    "description",
    "example",
    "examples",
    "info",
    "summary",
    "tags",
    "title",
];

/// Keywords that reject requests, as do those that start with `min` or `max`.
const LIMITS: [&str; 8] = [
    "additionalProperties",
    "allOf",
    "const",
    "enum",
    "not",
    "oneOf",
    "pattern",
    "type",
];

/// Returns the document of a member, without prose.
pub(super) async fn served(cluster: &Cluster) -> Value {
    let text = get(cluster.address(0), "/v1/openapi.json").await;
    without_prose("", &serde_json::from_str(&text).expect("JSON"))
}

fn recorded(release: &str) -> Value {
    serde_json::from_str(&released::read(release, FIXTURE)).expect("JSON")
}

fn without_prose(name: &str, value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .iter()
            .filter(|(key, _)| name == "properties" || !PROSE.contains(&key.as_str()))
            .map(|(key, value)| (key, without_prose(key, value)))
            .collect(),
        Value::Array(items) => items.iter().map(|item| without_prose("", item)).collect(),
        _ => value.clone(),
    }
}

/// Replaces references, so that a schema is compared where it is used.
fn expand(document: &Value, name: &str, value: &Value) -> Value {
    if let Some(reference) = value["$ref"].as_str() {
        return expand(
            document,
            name,
            document.pointer(&reference[1..]).expect(reference),
        );
    }
    match value {
        Value::Object(fields) => fields
            .iter()
            .map(|(key, value)| (key, expand(document, key, value)))
            .collect(),
        Value::Array(items) => items
            .iter()
            .map(|item| expand(document, "", item))
            .flat_map(|item| match item["allOf"].as_array() {
                // Nesting does not change what the parts require.
                Some(parts)
                    if name == "allOf" && item.as_object().is_some_and(|it| it.len() == 1) =>
                {
                    parts.clone()
                }
                _ => vec![item],
            })
            .collect(),
        _ => value.clone(),
    }
}

/// Returns whether everything that `one` requires is also required by `other`.
fn requires_at_most(one: &Value, other: &Value) -> bool {
    match (&one["required"], &other["required"]) {
        (Value::Array(names), others) => names
            .iter()
            .all(|name| others.as_array().is_some_and(|it| it.contains(name))),
        (one, other) => one != true || other == true,
    }
}

/// Returns the number of required parameters and bodies of an operation.
fn required_inputs(operation: &Value) -> usize {
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    parameters
        .chain([&operation["requestBody"]])
        .filter(|input| input["required"] == true)
        .count()
}

/// Returns the first incompatible change.
fn compare(place: &str, old: &Value, new: &Value) -> Result<(), String> {
    let is_output = place.contains(" responses ");
    let is_input = !is_output && place.starts_with(" paths ");
    match (old, new) {
        (Value::Object(before), Value::Object(after)) => {
            if is_output && !requires_at_most(old, new) {
                return Err(format!("{place}: a field became optional"));
            }
            let is_limit = |key: &str| {
                LIMITS.contains(&key) || key.starts_with("min") || key.starts_with("max")
            };
            let has_new_limit = !place.ends_with(" properties")
                && after
                    .keys()
                    .any(|key| is_limit(key) && !before.contains_key(key));
            if is_input
                && (has_new_limit
                    || !requires_at_most(new, old)
                    || required_inputs(new) > required_inputs(old))
            {
                return Err(format!("{place}: requests have a new requirement"));
            }
            // Without these, an input accepts more. A component is also compared where it is an output.
            let is_lifted = |key: &str| {
                !is_output && ["pattern", "minItems"].contains(&key) && !after.contains_key(key)
            };
            let mut kept = before
                .iter()
                .filter(|(key, _)| *key != "required" && !is_lifted(key));
            kept.try_for_each(|(key, old)| compare(&format!("{place} {key}"), old, &new[key]))
        }
        // Any other list may grow, in any order.
        (Value::Array(before), Value::Array(after)) if !place.ends_with(" type") => {
            let is_kept = |old| after.iter().any(|new| compare(place, old, new).is_ok());
            match before.iter().find(|old| !is_kept(old)) {
                Some(old) => Err(format!("{place}: {old} was changed or removed")),
                None => Ok(()),
            }
        }
        _ if old == new => Ok(()),
        _ => Err(format!("{place}: {old} became {new}")),
    }
}

fn check(old: &Value, new: &Value) -> Result<(), String> {
    let [old, new] = [old, new].map(|document| {
        let document = without_prose("", document);
        expand(&document, "", &document)
    });
    compare("", &old, &new)
}

#[tokio::test]
async fn the_document_only_grows() {
    let served = served(&Cluster::single(&[]).await).await;
    for release in RELEASES {
        assert_eq!(check(&recorded(release), &served), Ok(()), "{release}");
    }
}

#[test]
fn additions_pass_and_other_changes_fail() {
    let old = json!({
        "paths": { "/a": { "put": {
            "summary": "Old",
            "parameters": [{ "name": "p", "required": false }],
            "requestBody": { "schema": { "$ref": "#/components/In" } },
            "responses": { "200": { "schema": { "$ref": "#/components/Out" } } },
        } } },
        "components": {
            "In": { "properties": { "i": { "type": "string" } } },
            "Out": { "properties": { "title": { "enum": ["x"] } }, "required": ["title"] },
        },
    });
    let put = "/paths/~1a/put";
    let another = |required| json!([{ "name": "q", "required": required }, { "name": "p" }]);
    for (passes, place, key, value) in [
        (true, "/paths", "/b", json!({})),
        (true, put, "summary", json!("New")),
        (true, put, "parameters", another(false)),
        (true, "/components/In/properties", "max_keys", json!({})),
        (true, "/components/Out", "required", json!(["new", "title"])),
        (
            true,
            "/components/Out/properties/title",
            "enum",
            json!(["y", "x"]),
        ),
        (false, "/paths", "/a", json!({})),
        (false, put, "parameters", json!([])),
        (false, put, "parameters", another(true)),
        (false, put, "responses", json!({ "201": {} })),
        (false, "/components/In", "required", json!(["i"])),
        (
            false,
            "/components/In/properties/i",
            "type",
            json!("integer"),
        ),
        (false, "/components/In/properties/i", "maxLength", json!(3)),
        (false, "/components/Out", "required", json!([])),
        (false, "/components/Out", "properties", json!({})),
    ] {
        let mut new = old.clone();
        new.pointer_mut(place).expect(place)[key] = value;
        assert_eq!(check(&old, &new).is_ok(), passes, "{new}");
    }
}
