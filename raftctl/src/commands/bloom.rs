//! `raftctl bloom`: tells whether items were added before, with Bloom filters.

use bytes::Bytes;
use common::{BloomFilter, Error, Rejection};
use tokio::sync::mpsc::Receiver;

use super::{
    Invocation,
    idempotent::{Differences, IfNotExists},
};
use crate::{
    args::{KeyArgs, bytes},
    mistakes::{folder, grant::Need},
    output::{
        Exit, Failure, Record, Table, Tone, Value,
        text::{counted, grouped, percent},
    },
    system::input,
};

const CREATE: &str = "\
The filter may confirm items that it does not have, at most at the given rate, but never denies one \
that it has. It needs about 1.5 bytes per item for 1 %, and 2.5 for 0.01 %. When it is full, it grows.

Plain output: ITEMS, CAPACITY, ERROR_RATE, EXPANSION, BYTES.";

const ADD: &str = "\
If the filter does not exist, it is created for 100 items with an error rate of 1 %, and grows.

Plain output: ADDED (without those that the filter seemed to have), ITEMS (as given).";

const CHECK: &str = "\
The exit code is 0 if the filter may have all items, and 3 if one is certainly absent.

Plain output: ITEM, FOUND (maybe or no).";

/// The subcommands of `raftctl bloom`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create a filter
    #[command(after_help = CREATE)]
    Create {
        #[command(flatten)]
        at: KeyArgs,
        /// Number of items
        #[arg(long, value_name = "N")]
        capacity: u64,
        /// Maximum share of other items that the filter confirms, such as 1% or 0.01
        #[arg(long = "error", value_name = "RATE", default_value = "1%", value_parser = parse_rate)]
        error_rate: f64,
        /// How much larger the filter gets when it is full
        #[arg(long, value_name = "FACTOR", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
        expansion: u32,
        /// Reject items when the filter is full
        #[arg(long, conflicts_with = "expansion")]
        fixed: bool,
        #[command(flatten)]
        existing: IfNotExists,
    },
    /// Add items
    #[command(after_help = ADD)]
    Add(ItemsArgs),
    /// Check whether items were added
    #[command(after_help = CHECK)]
    Check(ItemsArgs),
    /// Show the size of a filter
    ///
    /// Plain output: ITEMS, CAPACITY, ERROR_RATE, EXPANSION, BYTES.
    Info(KeyArgs),
}

/// A sketch, and items for it.
#[derive(clap::Args, Debug)]
pub(crate) struct ItemsArgs {
    #[command(flatten)]
    pub(super) at: KeyArgs,
    /// Items; by default, read the lines of a pipe
    #[arg(value_name = "ITEM", allow_negative_numbers = true, value_parser = bytes())]
    items: Vec<Bytes>,
    /// An item, which may be any text; can be repeated
    #[arg(long = "value", value_name = "TEXT", conflicts_with = "items", allow_hyphen_values = true, value_parser = bytes())]
    texts: Vec<Bytes>,
    /// Keep the exact bytes of each line, also blank lines and carriage returns
    #[arg(long)]
    raw: bool,
}

impl ItemsArgs {
    /// Starts to read the items, in [parts](input::items).
    pub(super) fn parts(&self) -> Result<Receiver<Result<Vec<Bytes>, Failure>>, Failure> {
        input::items(&[&self.items[..], &self.texts].concat(), self.raw)
    }
}

/// Parses `1%` or `0.01`.
fn parse_rate(text: &str) -> Result<f64, String> {
    let (number, unit) = match text.strip_suffix('%') {
        Some(number) => (number, 100.0),
        None => (text, 1.0),
    };
    let rate = number.trim().parse::<f64>().map(|number| number / unit);
    let rate = rate.ok().filter(|rate| *rate > 0.0 && *rate < 1.0);
    rate.ok_or_else(|| "use a rate between 0 and 1, such as 1% or 0.01".to_owned())
}

/// Describes a filter in a list of keys.
pub(crate) fn summary(filter: &BloomFilter) -> String {
    format!(
        "Bloom filter with {} of {} items, error rate {}",
        grouped(filter.items()),
        grouped(filter.capacity()),
        percent(filter.error_rate())
    )
}

/// Returns the fields of a filter.
fn describe(at: &KeyArgs, filter: &BloomFilter) -> Record {
    let rate = filter.error_rate();
    at.record()
        .field("items", Value::Count(filter.items()))
        .field("capacity", Value::Count(filter.capacity()))
        .field("error_rate", rate.to_string())
        .shown(percent(rate))
        .field("expansion", u64::from(filter.expansion))
        .field("bytes", Value::Size(filter.size()))
        .title("size")
}

/// Compares a filter with the requested one.
fn differences(found: &BloomFilter, wanted: &BloomFilter) -> Differences {
    // Later layers come from growth.
    let capacity = |it: &BloomFilter| it.layers.first().map_or(0, |layer| layer.capacity);
    let mut differences = Differences::default();
    differences.compare("capacity", capacity(found), capacity(wanted));
    let rate = |it: &BloomFilter| percent(it.error_rate());
    differences.compare("error rate", rate(found), rate(wanted));
    differences.compare("expansion", found.expansion, wanted.expansion);
    differences
}

impl Command {
    /// Returns the key that a grant must cover.
    pub(crate) fn need(&self) -> Need<'_> {
        match self {
            Self::Create { at, .. } | Self::Add(ItemsArgs { at, .. }) => {
                Need::write(&at.namespace, &at.key)
            }
            Self::Info(at) | Self::Check(ItemsArgs { at, .. }) => {
                Need::read(&at.namespace, &at.key)
            }
        }
    }
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;

    match command {
        Command::Create {
            at,
            capacity,
            error_rate,
            expansion,
            fixed,
            existing,
        } => {
            // A filter with an expansion of 0 never grows.
            let expansion = if *fixed { 0 } else { *expansion };
            let filter = BloomFilter::new(*capacity, *error_rate, expansion)?;
            let space = invocation.connect().await?.namespace(&at.namespace);
            let created = space.bloom_create(at.key.clone(), filter.clone()).await;

            // With `--if-not-exists`, an existing filter is no error, unless it differs from the requested one.
            if existing.if_not_exists
                && matches!(
                    created,
                    Err(Error::Rejected(Rejection::ConditionFailed { .. }))
                )
                && let Some(found) = space.bloom_info(at.key.clone()).await?
            {
                let advice = "a filter cannot be changed, so use another key";
                differences(&found, &filter).refuse("the filter", advice)?;
                output.note("the filter already exists; nothing was changed");
                return Ok(());
            }

            created?;
            output.done(&describe(at, &filter))
        }
        Command::Add(args) => {
            let (at, mut parts) = (&args.at, args.parts()?);
            let space = invocation.connect().await?.namespace(&at.namespace);

            // Each part is a separate write, so a failure says how many items were stored before it. `given` counts the
            // items so far, and `added` those that were new to the filter.
            let (mut added, mut given) = (0, 0);
            while let Some(part) = parts.recv().await {
                let adding =
                    async { Ok::<_, Failure>(space.bloom_add(at.key.clone(), part?).await?) };
                let reply = adding.await.map_err(|failure| match given {
                    0 => failure,
                    _ => failure.after(
                        &format!("the filter has the first {}", counted(given, "item")),
                        "run the command again; an item is added only once",
                    ),
                })?;
                given += reply.added.len() as u64;
                added += reply.added.iter().filter(|added| **added).count() as u64;
            }

            let record = at.record();
            let record = record
                .field("added", Value::Count(added))
                .field("items", Value::Count(given));
            let text = format!("added {} of {}", added, counted(given, "item"));
            output.done_as(&record, text)
        }
        Command::Check(args) => {
            let (at, mut parts) = (&args.at, args.parts()?);
            let space = invocation.connect().await?.namespace(&at.namespace);

            // Print the results part by part. One absent item is enough for the exit code `NOT_FOUND`.
            let (mut table, mut exit) = (Table::default(), Exit::OK);
            while let Some(part) = parts.recv().await {
                let part = part?;
                let found = space.bloom_check(at.key.clone(), part.clone()).await?;
                if found.contains(&false) {
                    exit = Exit::NOT_FOUND;
                }

                let records = part.iter().zip(found).map(|(item, found)| {
                    let (found, tone) = match found {
                        true => ("maybe", Tone::Good),
                        false => ("no", Tone::Warning),
                    };
                    let record = Record::new().field("item", item).tone(Tone::Accent);
                    record.field("found", found).tone(tone)
                });
                if !output.is_quiet() {
                    output.list(&mut table, &records.collect::<Vec<_>>())?;
                }
            }

            exit.result()
        }
        Command::Info(at) => {
            let client = invocation.connect().await?;
            let space = client.namespace(&at.namespace);
            match space.bloom_info(at.key.clone()).await? {
                Some(filter) => output.print(&describe(at, &filter)),
                None => Err(folder::not_found(&at.namespace, &at.key, &client).await),
            }
        }
    }
}
