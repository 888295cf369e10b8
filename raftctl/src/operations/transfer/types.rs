//! Keeps a string a string. Programs take a JSON object of strings for a hash, unless it has the type `text`.

use common::{
    Client, Error, ErrorCode,
    protocol::{ReadSteps, Step, StepResult},
    types::{Consistency, Get, MAX_KEY_BYTES, ValueType},
};

use crate::{formats::Item, waiting::prefix::is_plain};

/// Returns whether programs would take the value of an item for a hash, although its source does not say so.
pub(super) fn passes_for_hash(item: &Item) -> bool {
    item.value_type.is_none()
        && !item.is_exported
        && ValueType::of_changed_string(b"", &item.value).is_some()
}

/// Returns whether programs take a stored value for a string.
pub(super) fn is_string(value: &[u8], stored: Option<ValueType>) -> bool {
    stored.map_or(ValueType::of_string(value).is_none(), |stored| {
        stored == ValueType::Text
    })
}

/// Gives the type `text` to the items that would turn a stored string into a hash.
pub(crate) async fn keep_strings(
    client: &Client,
    namespace: &str,
    items: &mut [Item],
) -> Result<(), Error> {
    let is_doubtful = |item: &&mut Item| passes_for_hash(item) && item.key.len() <= MAX_KEY_BYTES;
    let mut doubtful = Vec::from_iter(items.iter_mut().filter(is_doubtful));
    let gets = doubtful.iter();
    let gets = gets.map(|item| Get::new(namespace, item.key.clone()));
    let steps = gets.flat_map(|get| [Step::GetType(get.clone()), Step::Get(get)]);

    // Each key has two results: its type, and then its value.
    let mut stored = None;
    let read = read_steps(client, steps.collect(), |at, result| match result {
        StepResult::Type(value_type) => stored = value_type,
        StepResult::Entry(Some(old)) if is_plain(&old) && is_string(&old.value, stored) => {
            doubtful[at / 2].value_type = Some(ValueType::Text);
        }
        _ => {}
    });
    read.await.or_else(|error| match error.code() {
        // The write creates the namespace, and has the better words for a missing grant.
        ErrorCode::NamespaceNotFound | ErrorCode::Forbidden => Ok(()),
        _ => Err(error),
    })
}

/// Runs steps that read, and passes on each result with its position. A reply may have only the first results.
pub(super) async fn read_steps(
    client: &Client,
    steps: Vec<Step>,
    mut take: impl FnMut(usize, StepResult),
) -> Result<(), Error> {
    let mut done = 0;
    while done < steps.len() {
        let rest = ReadSteps(steps[done..].to_vec());
        for result in client.read(rest, Consistency::Linearizable).await?.results {
            take(done, result);
            done += 1;
        }
    }
    Ok(())
}
