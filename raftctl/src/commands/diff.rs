//! `raftctl diff`: compares two states of a namespace.

use bytes::Bytes;
use common::{
    Client,
    json::{
        self,
        time::{date, date_in_seconds},
    },
    types::{Consistency, DiffEntry, Difference, Moment},
};

use super::{
    Invocation,
    selection::{Scope, SelectionArgs},
    undo::backup,
};
use crate::{
    args::parse_state,
    mistakes::creation,
    operations::types::past::{Reader, Types},
    output::{
        Failure, Format, Record, Table, Tone, Value, diff,
        text::{counted, escape},
    },
};

const DETAILS: &str = "\
Lists the keys that were added, changed or removed, or have expired, in order. Each has its last \
change, and a diff of its value. A key that has its old value again is omitted. With --user or \
--revision, only the keys of those changes are compared.

WHEN is a duration before now, a date in UTC, or a revision. The history must reach back to it. If a \
duration reaches back further than the namespace, the namespace counts as empty then. That needs a \
grant on the whole namespace.

To compare a namespace with a file, use `raftctl import NS FILE --replace --dry-run`. To compare two \
namespaces, compare their exports.

Plain output: KIND, KEY, REVISION, TIME, USER, BEFORE, AFTER. With --keys-only: KIND, KEY.";

/// The arguments of `raftctl diff`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    #[command(flatten)]
    selection: SelectionArgs,
    /// The earlier state, such as 10m, '2026-11-24 17:32' or 1207
    #[arg(long, value_name = "WHEN", required_unless_present = "revision", conflicts_with = "revision", value_parser = parse_state)]
    from: Option<Moment>,
    /// The later state [default: now]
    #[arg(long, value_name = "WHEN", conflicts_with = "revision", value_parser = parse_state)]
    to: Option<Moment>,
    /// List the keys without their values
    #[arg(long)]
    keys_only: bool,
}

impl Args {
    /// Returns the namespace and the key or prefix.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        Some((&self.namespace, self.selection.name()?))
    }

    /// Returns the earlier and the later state. Those of some revisions lie before the first and after the last one.
    fn states(&self, scope: &Scope<'_>) -> (Moment, Option<Moment>) {
        let (listed, sole) = (&scope.target.revisions, self.selection.sole_revision());
        let first = sole.or(listed.first().map(|range| *range.start()));
        let last = sole.or(listed.last().map(|range| *range.end()));
        let before = first.unwrap_or_default().saturating_sub(1);
        (
            self.from.unwrap_or(before.into()),
            self.to.or(last.map(Moment::Revision)),
        )
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let scope = args.selection.scope(&args.namespace);
    let client = invocation.connect().await?;
    let is_table = output.format() == Format::Table;

    // Read and print one page at a time. `printed` counts the differences so far, and `next` is the next page's token.
    let (mut table, mut printed, mut next) = (Table::default(), 0, None::<Bytes>);
    let (mut from, to) = args.states(&scope);
    let mut types = Reader::new(&client, scope.namespace, Consistency::Linearizable);
    loop {
        let read = async |client: Client| {
            let mut request = client
                .namespace(scope.namespace)
                .diff_of(scope.target.clone(), from);
            if let Some(to) = to {
                request = request.to(to);
            }
            if !args.keys_only {
                request = request.with_values();
            }
            if let Some(next) = &next {
                request = request.page(next.clone());
            }
            request.await
        };

        let page = match invocation.scan(&client, "comparing", read).await {
            Ok(page) => page,
            // If a duration reaches back further than the namespace, retry from the empty namespace.
            Err(error) => match creation::empty_state(from, &error, &client, output).await {
                Some(empty) => {
                    from = empty;
                    continue;
                }
                None => return Err(backup::advise(error, &scope, from, invocation).await),
            },
        };

        if is_table && !args.keys_only {
            let color = output.style().color;
            for (index, difference) in (printed..).zip(&page.differences) {
                let gap = if index == 0 { "" } else { "\n" };
                let types = types.difference(difference, page.from).await;
                output.raw(format!("{gap}{}", patch(difference, types, color)))?;
            }
        } else {
            let records = page.differences.iter().map(|it| record(args, it));
            output.list(&mut table, &records.collect::<Vec<_>>())?;
        }
        output.flush()?;

        printed += page.differences.len() as u64;
        next = page.next;
        if next.is_none() {
            // An empty result may come from a mistake: the key may be meant as a folder.
            if printed == 0 {
                scope.note_folder(&client, output).await;
            }
            types.remark_if_late(output);
            if is_table {
                let (all, from, to) = (counted(printed, "difference"), page.from, page.to);
                output.note(format!("{all} between revisions {from} and {to}"));
            }
            return Ok(());
        }
    }
}

fn tone(difference: &Difference) -> Tone {
    match (&difference.before, &difference.after) {
        (None, _) => Tone::Good,
        (_, None) => Tone::Bad,
        _ => Tone::Warning,
    }
}

fn record(args: &Args, difference: &Difference) -> Record {
    let record = Record::new()
        .field("kind", difference.kind())
        .tone(tone(difference))
        .field("key", &difference.key)
        .tone(Tone::Accent)
        .with_json(&json::Difference::new(
            &args.namespace,
            difference,
            !args.keys_only,
        ));
    if args.keys_only {
        return record;
    }
    let value = |entry: Option<&DiffEntry>| {
        Value::from(entry.filter(|it| !it.lacks_value).map(|it| &it.value))
    };
    record
        .field("revision", Value::Id(difference.revision))
        .field("time", date(difference.at_ms))
        .field("user", difference.user.as_ref())
        .field("before", value(difference.before.as_ref()))
        .field("after", value(difference.after.as_ref()))
}

/// Returns a difference as a heading and a diff.
fn patch(difference: &Difference, types: Types, color: bool) -> String {
    let kind = tone(difference).paint(difference.kind(), color);
    let key = Tone::Accent.paint(&escape(&difference.key), color);
    let mut last = format!(
        "revision {}  {}",
        difference.revision,
        date_in_seconds(difference.at_ms)
    );
    last.extend(
        difference
            .user
            .iter()
            .map(|user| format!("  {}", escape(user))),
    );
    let lines = types.entries(difference.before.as_ref(), difference.after.as_ref());
    format!(
        "{kind}  {key}  {}\n{}",
        Tone::Dim.paint(&last, color),
        diff::unified(&lines, color)
    )
}
