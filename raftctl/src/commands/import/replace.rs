//! `raftctl import --replace`: makes a prefix equal to a source.
//!
//! Both are compared in memory. No key is written or deleted if it has changed since it was read. The import plans
//! again until it has read a prefix that equals the source, or fails.

use common::Client;

use super::{
    Args, Invocation,
    apply::apply,
    guard,
    source::Reader,
    write::{Import, patiently},
};
use crate::{
    commands::plans::{ATTEMPTS, MAX_SHOWN, outpaced, preview, read, record},
    formats::{Item, read::excerpt},
    operations::transfer::{
        check::Check,
        plan::{self, Plan, Wanted},
    },
    output::{
        Exit, Failure, Output,
        text::{counted, size},
    },
    waiting::prefix::{MAX_BYTES, Prefix},
};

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

    let (mut attempts, mut is_written) = (0, false);
    loop {
        let state = patiently(read(&prefix, output), reader, output).await?;
        if reader.is_flat {
            plan::recognize_flat_export(&mut wanted, &state, &prefix.prefix);
        }
        if args.unless_changed_since.is_some() {
            guard::keep_lifetimes(&mut wanted, &state)?;
        }
        let plan = Plan::new(wanted.clone(), &state);

        // No comparison covers a key that another client has added, so only this read shows that the import is complete.
        if is_written && !plan.differs_at(import.writer.progress().revision()) {
            return Ok(());
        }
        if attempts == ATTEMPTS {
            return Err(outpaced());
        }
        if attempts > 0 {
            output.note("another client has changed the keys, so they are compared again");
        }
        attempts += 1;

        for (old, reason) in &plan.spared {
            args.allow_sparing(&old.key, reason)?;
        }
        if let Some(since) = args.unless_changed_since {
            let check = guard::check(&plan, [since, state.revision], &prefix, invocation);
            patiently(check, reader, output).await?;
        }

        if args.dry_run {
            output.table(plan.changes().map(record))?;
            output.flush()?;
        } else {
            preview(&plan, MAX_SHOWN, output);
        }

        // Find what the cluster would refuse, before anything is written.
        let check = async {
            let destination = args.destination(reader);
            let options = args.options(&destination, reader.unit);
            let mut check = Check::start(client, options, reader.unit).await?;
            check.plan(&plan).await?;
            check.end(reader.settings.is_some()).await
        };
        patiently(check, reader, output).await?;

        if !import.writer.has_written() {
            import.unchanged = plan.unchanged.len() as u64;
        }
        if args.dry_run {
            let added = plan.puts.iter().filter(|(_, old)| old.is_none()).count();
            let (changed, deleted, kept) = (
                plan.puts.len() - added,
                plan.deletes.len(),
                import.unchanged,
            );
            let added = counted(added as u64, "key");
            let effect = format!("add {added}, change {changed}, delete {deleted} and keep {kept}");
            output.note(format!("nothing was written: the import would {effect}"));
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

        let applied = apply(&plan, &mut import.writer, args.batch as usize, output);
        is_written = patiently(applied, reader, output).await?;
    }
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
