//! Reads a prefix, and shows a plan that changes it. `import` and `edit` share this.

use bytes::Bytes;
use common::{Error, ErrorCode, Rejection, types::Lifetime};

use crate::{
    formats::{Item, read::excerpt, write::tree::Node},
    operations::{
        transfer::plan::{Difference, Plan},
        types::kind::Type,
    },
    output::{
        Exit, Failure, Output, Record, Table, Tone, Value,
        describe::summary,
        text::{counted, escape, quote},
    },
    waiting::prefix::{Prefix, State},
};

/// How often the changes are planned while other clients write.
pub(super) const ATTEMPTS: u32 = 5;

/// The number of changes that an import shows. A dry run shows all.
pub(super) const MAX_SHOWN: usize = 100;

/// Reads the keys. A missing namespace has none.
pub(super) async fn read(prefix: &Prefix, output: &Output) -> Result<State, Failure> {
    match prefix.read(None, output).await {
        Err(Failure::Api(Error::Rejected(Rejection::NamespaceNotFound { .. }))) => {
            Ok(State::default())
        }
        state => state,
    }
}

/// Creates the failure after [`ATTEMPTS`] plans.
pub(super) fn outpaced() -> Failure {
    Failure::new(
        Exit::PRECONDITION,
        ErrorCode::ConditionFailed.as_str(),
        "other clients keep changing the keys",
    )
    .with_hint("try again, or choose a longer --prefix")
}

pub(super) fn record(Difference { key, old, new }: Difference) -> Record {
    // Otherwise, a new type would look like no change.
    let retyped = new.filter(|new| new.is_leaf && old.is_some_and(|old| old.value == new.value));
    let shown = retyped.map(|new| match Node::of(&new.value, new.value_type) {
        Node::Text(_) => format!("{} (not a string)", escape(&new.value)),
        _ => quote(&new.value),
    });
    change(key, new, old.is_some())
        .field("before", old.map(|it| &it.value))
        .shown(shown)
        .may_cut()
}

/// Prints the first changes on stderr, unless the output is quiet.
pub(super) fn preview(plan: &Plan, limit: usize, output: &Output) {
    if output.is_quiet() || plan.is_empty() {
        return;
    }
    let records = Vec::from_iter(plan.changes().take(limit).map(record));
    output.preview(|style| Table::default().part(&records, style));
    if let more @ 1.. = plan.changes().count() - records.len() {
        let more = counted(more as u64, "more change");
        output.note(format!("--dry-run would show {more}"));
    }
}

/// Warns of the first keys whose type changes. YAML makes that easy: `NO` is a boolean, and `1.10` a number.
pub(super) fn warn_of_types(plan: &Plan, state: &State, output: &Output) {
    let mut changes = plan.puts.iter().filter_map(|(new, _)| {
        let (old, old_type) = state.get(&new.key)?;
        let change =
            Type::of(&old.value, old_type).change_to(Type::of(&new.value, new.value_type))?;
        Some(format!(
            "the type of key {} changes {change}",
            excerpt(&new.key)
        ))
    });
    for text in changes.by_ref().take(MAX_SHOWN) {
        output.caution(&text);
    }
    if let more @ 1.. = changes.count() {
        let more = counted(more as u64, "more key");
        output.caution(format!("the type of {more} changes"));
    }
}

/// Describes the change of a key.
pub(super) fn change(key: &Bytes, new: Option<&Item>, exists: bool) -> Record {
    let (action, tone) = match (new, exists) {
        (None, _) => ("delete", Tone::Bad),
        (_, false) => ("add", Tone::Good),
        (_, true) => ("change", Tone::Warning),
    };
    let ttl = match new.map(|it| it.lifetime) {
        Some(Lifetime::Ttl(ttl)) => Some(Value::Millis(ttl)),
        _ => None,
    };
    let shown = new.and_then(|it| Some(summary(it.collection.as_ref()?.so_far)));
    let record = Record::new().field("action", action).tone(tone);
    let record = record.field("key", key).tone(Tone::Accent);
    let record = record
        .field("value", new.map(|it| &it.value))
        .shown(shown)
        .last();
    record.field("ttl_ms", ttl)
}
