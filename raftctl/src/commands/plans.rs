//! Reads a prefix, and shows a plan that changes it. `import` and `edit` share this.

use std::io::{self, IsTerminal};

use bytes::Bytes;
use common::{Error, ErrorCode, Rejection, types::Lifetime};

use crate::{
    formats::{Item, write::tree::Node},
    operations::transfer::plan::{Difference, Plan},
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

/// Prints the first changes on stderr, unless the output is quiet. Only a terminal gets the values, which may be secrets.
pub(super) fn preview(plan: &Plan, limit: usize, output: &Output) {
    if output.is_quiet() || plan.is_empty() {
        return;
    }

    let describe: fn(Difference) -> Record = match io::stderr().is_terminal() {
        true => record,
        false => |change| action(change.key, change.new, change.old.is_some()),
    };
    let records = Vec::from_iter(plan.changes().take(limit).map(describe));
    output.preview(|style| Table::default().part(&records, style));
    if let more @ 1.. = plan.changes().count() - records.len() {
        let more = counted(more as u64, "more change");
        output.note(format!("--dry-run would show {more}"));
    }
}

/// Names a key, and what happens to it.
fn action(key: &Bytes, new: Option<&Item>, exists: bool) -> Record {
    let (action, tone) = match (new, exists) {
        (None, _) => ("delete", Tone::Bad),
        (_, false) => ("add", Tone::Good),
        (_, true) => ("change", Tone::Warning),
    };
    let record = Record::new().field("action", action).tone(tone);
    record.field("key", key).tone(Tone::Accent)
}

/// Describes the change of a key, with its new value.
pub(super) fn change(key: &Bytes, new: Option<&Item>, exists: bool) -> Record {
    let ttl = match new.map(|it| it.lifetime) {
        Some(Lifetime::Ttl(ttl)) => Some(Value::Millis(ttl)),
        _ => None,
    };
    let shown = new.and_then(|it| Some(summary(it.collection.as_ref()?.so_far)));
    action(key, new, exists)
        .field("value", new.map(|it| &it.value))
        .shown(shown)
        .last()
        .field("ttl_ms", ttl)
}
