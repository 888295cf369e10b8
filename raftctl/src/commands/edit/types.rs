//! Lets a setting keep its type, whatever YAML makes of its new value. There, `NO` is a boolean and `1.10` a number.

use common::types::ValueType;

use super::origins::Origins;
use crate::{
    formats::{Item, read::excerpt, shape::is_empty_container},
    operations::{
        transfer::plan::Wanted,
        types::kind::{Kind, Type},
    },
    output::{Exit, Failure},
};

/// Gives each value of an edited text the type that it had. `old` has the values of the untouched text.
///
/// The user changes a type with quotes: by adding them, or by removing them from a value that stays.
///
/// # Errors
/// If a number, a boolean or a date has become a word without quotes. That is more often a typo than a wish.
pub(super) fn keep(
    new: &mut Wanted,
    old: &Wanted,
    origins: &Origins,
    text: &str,
) -> Result<(), Failure> {
    for item in new.values_mut() {
        let origin = origins.get(&item.key).and_then(|path| old.get(path));
        let Some(origin) = origin.filter(|origin| origin.value != item.value) else {
            continue;
        };

        match (kind(origin), kind(item)) {
            // Null stands for a missing value of any type, and `{}` or `[]` for a table or a list.
            (None, _) | (_, None) => {}
            (Some(Kind::Text), Some(Kind::Text)) => {}
            (Some(Kind::Text), _) => item.value_type = None,
            (Some(was), Some(Kind::Text)) if !is_quoted(item, text) => {
                let hint = "correct the value, or put it in quotes to make it text";
                return Err(lost(item, was.name()).with_hint(hint));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the failure for a setting that no longer has its type.
pub(super) fn lost(item: &Item, name: &str) -> Failure {
    let (line, key) = (item.line, excerpt(&item.key));
    let message = format!("line {line}: key {key} is no longer a {name}");
    Failure::new(Exit::ERROR, "invalid_input", message)
}

/// Returns the kind of a scalar, unless it is null.
fn kind(item: &Item) -> Option<Kind> {
    match item.value_type {
        Some(ValueType::Json) if is_empty_container(&item.value) => None,
        Some(ValueType::Json) => {
            Some(Type::of(&item.value, item.value_type).kind).filter(|kind| *kind != Kind::Null)
        }
        _ => Some(Kind::Text),
    }
}

/// Returns whether the line of a value has it in quotes.
fn is_quoted(item: &Item, text: &str) -> bool {
    let line = text.lines().nth(item.line.saturating_sub(1) as usize);
    let value = String::from_utf8_lossy(&item.value);
    let spellings = [format!("{value:?}"), format!("'{value}'")];
    line.is_some_and(|line| spellings.iter().any(|quoted| line.contains(quoted)))
}
