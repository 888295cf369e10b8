//! `raftctl import --replace`: makes a prefix equal to a source.
//!
//! Both are compared in memory. The transaction holds only if no key has changed since it was read.

use common::{
    Client, Error, ErrorCode, Rejection,
    types::{Comparison, Operator, Revision, Target},
};

use super::{
    Args, Invocation,
    check::Check,
    plan::{self, Plan, Wanted},
    preview::change,
    source::Reader,
    write::{Import, patiently},
};
use crate::{
    connection::prefix::{MAX_BYTES, Prefix, State},
    formats::{Batches, Item, read::excerpt, write::tree::Node},
    output::{
        Exit, Failure, Output, Record, Table, Tally,
        text::{counted, escape, quote, size},
        warning,
    },
};

/// How often the changes are planned while other clients write.
const ATTEMPTS: u32 = 5;

/// The number of changes that an import shows. A dry run shows all.
const MAX_SHOWN: usize = 100;

/// The number of keys in a delete. They fit at any length.
const DELETE_BATCH: usize = 200;

/// Shows the changes, and makes them unless this is a dry run.
pub(super) async fn run(
    import: &mut Import<'_>,
    reader: &mut Reader,
    client: &Client,
    args: &Args,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let output = &invocation.output;
    let mut wanted = collect(reader, output).await?;
    reader.bar.finish_and_clear();
    let prefix = Prefix {
        client: client.clone(),
        namespace: args.namespace.clone(),
        prefix: reader.target.prefix.clone(),
    };
    for _ in 0..ATTEMPTS {
        let state = patiently(read(&prefix, output), reader, output).await?;
        if reader.is_flat {
            plan::recognize_flat_export(&mut wanted, &state, &prefix.prefix);
        }
        let plan = Plan::new(wanted.clone(), &state);
        show(&plan, args, output)?;
        let check = async {
            Check::start(client, args, reader.unit)
                .await?
                .plan(&plan, reader)
                .await
        };
        patiently(check, reader, output).await?;
        import.unchanged = plan.unchanged.len() as u64;
        if args.dry_run {
            let added = plan.puts.iter().filter(|(_, old)| old.is_none()).count();
            let (changed, deleted, kept) = (
                plan.puts.len() - added,
                plan.deletes.len(),
                import.unchanged,
            );
            let added = counted(added as u64, "key");
            let effect = format!("add {added}, change {changed}, delete {deleted} and keep {kept}");
            output.note(&format!("nothing was written: the import would {effect}"));
        }
        if args.dry_run {
            return Ok(());
        }
        import.create_namespace(reader, invocation).await?;
        if plan.is_empty() {
            return Ok(());
        }
        // An empty file and a forgotten prefix are likely mistakes, so even a script must confirm them.
        let is_doubtful = wanted.is_empty() || prefix.prefix.is_empty() && plan.deletes_strangers();
        if !plan.deletes.is_empty() && (is_doubtful || invocation.prompt.is_interactive()) {
            let keys = counted(plan.deletes.len() as u64, "key");
            invocation
                .prompt
                .confirm(format!("this deletes {keys} that the source lacks"))
                .await?;
        }
        if patiently(apply(&plan, import, args), reader, output).await? {
            let prefix = Prefix {
                client: client.with_timeout(invocation.timeout),
                ..prefix
            };
            verify(&prefix, wanted, import.revision, output).await;
            return Ok(());
        }
        output.note("another client has changed the keys, so they are compared again");
    }
    Err(Failure::new(
        Exit::PRECONDITION,
        ErrorCode::ConditionFailed.as_str(),
        "other clients keep changing the keys",
    )
    .with_hint("try again, or choose a longer --prefix"))
}

async fn collect(reader: &mut Reader, output: &Output) -> Result<Wanted, Failure> {
    const HINT: &str = "use --on-conflict overwrite instead, which deletes no keys";
    let (mut wanted, mut bytes) = (Wanted::new(), 0);
    while let Some(batch) = reader.next(output).await? {
        for item in batch {
            bytes += (size_of::<Item>() + item.key.len() + item.value.len()) as u64;
            if item.is_part() {
                let message = format!(
                    "--replace cannot compare the collection or Bloom filter {}",
                    excerpt(&item.key)
                );
                return Err(Failure::usage(message, HINT));
            } else if bytes > MAX_BYTES {
                let message = format!(
                    "--replace needs more than {} of memory for it",
                    size(MAX_BYTES)
                );
                return Err(Failure::new(Exit::LIMIT, "too_large", message).with_hint(HINT));
            }
            wanted.insert(item.key.clone(), item);
        }
    }
    Ok(wanted)
}

async fn read(prefix: &Prefix, output: &Output) -> Result<State, Failure> {
    match prefix.read(None, output).await {
        Err(Failure::Api(Error::Rejected(Rejection::NamespaceNotFound { .. }))) => {
            Ok(State::default())
        }
        state => state,
    }
}

fn show(plan: &Plan, args: &Args, output: &Output) -> Result<(), Failure> {
    let deletes = plan.deletes.iter().map(|old| (&old.key, None, Some(*old)));
    let puts = plan
        .puts
        .iter()
        .map(|(new, old)| (&new.key, Some(new), *old));
    let records = deletes.chain(puts).map(|(key, new, old)| -> Record {
        // Otherwise, a new type would look like no change.
        let retyped =
            new.filter(|new| new.is_leaf && old.is_some_and(|old| old.value == new.value));
        let shown = retyped.map(|new| match Node::of(&new.value, new.value_type) {
            Node::Text(_) => format!("{} (not a string)", escape(&new.value)),
            _ => quote(&new.value),
        });
        change(key, new, old.is_some())
            .field("before", old.map(|it| &it.value))
            .shown(shown)
            .may_cut()
    });
    if args.dry_run && !plan.is_empty() {
        output.table(records)?;
        output.flush()?;
    } else if !output.is_quiet() && !plan.is_empty() {
        let records = Vec::from_iter(records.take(MAX_SHOWN));
        output.preview(|style| Table::default().part(&records, style));
        if let more @ 1.. = plan.puts.len() + plan.deletes.len() - records.len() {
            output.note(&format!(
                "--dry-run would show {}",
                counted(more as u64, "more change")
            ));
        }
    }
    let mut warnings = Tally::default();
    for (old, reason) in &plan.spared {
        let text = format!("key {} stays: {reason}", excerpt(&old.key));
        output.verbose(&text);
        warnings.add(reason, &text);
    }
    warnings.lines().for_each(|line| warning(&line));
    Ok(())
}

/// Makes the changes. Returns false, without a change, if another client was faster.
async fn apply(plan: &Plan<'_>, import: &mut Import<'_>, args: &Args) -> Result<bool, Failure> {
    let puts = Vec::from_iter(plan.puts.iter().map(|(new, _)| new.clone()));
    let deletes = Vec::from_iter(plan.deletes.iter().map(|old| old.key.clone()));
    let old = plan
        .shared()
        .chain(plan.deletes.iter().copied())
        .map(|old| (&old.key, old.revision));
    let new = plan
        .puts
        .iter()
        .filter(|(_, old)| old.is_none())
        .map(|(new, _)| (&new.key, 0));
    let compare = old.chain(new).map(|(key, revision)| Comparison {
        namespace: args.namespace.clone(),
        key: key.clone(),
        target: Target::Revision(Operator::Equal, revision),
    });
    // The comparisons count towards the size of the transaction, and one change matters more.
    for compare in [compare.collect(), Vec::new()] {
        match import.change(compare, &deletes, &puts).await {
            Err(error) if error.code() == ErrorCode::TooLarge => {}
            changed => return Ok(changed?),
        }
    }
    if puts.len() + deletes.len() > 1 {
        warning("the changes do not fit into one transaction, so watchers may see a part of them");
    }
    // The deletes come last, so that an interrupted import lacks no setting.
    let mut batches = Batches::new(args.batch as usize);
    for item in puts {
        import.write(batches.push(item).unwrap_or_default()).await?;
    }
    import.write(batches.take()).await?;
    for keys in deletes.chunks(DELETE_BATCH) {
        import.change(Vec::new(), keys, &[]).await?;
    }
    Ok(true)
}

/// Warns of a key that another client has written just before the import. No comparison covers a new key.
async fn verify(prefix: &Prefix, wanted: Wanted, written: Option<Revision>, output: &Output) {
    // The import is complete, so an outage no longer fails it.
    let Ok(state) = prefix.read(None, output).await else {
        return;
    };
    let plan = Plan::new(wanted, &state);
    let changed = plan
        .puts
        .iter()
        .filter_map(|(new, old)| old.filter(|old| old.value != new.value));
    if let Some(old) = changed
        .chain(plan.deletes)
        .find(|old| Some(old.revision) < written)
    {
        warning(&format!(
            "another client wrote key {} during the import, so the prefix differs from the source",
            excerpt(&old.key)
        ));
    }
}
