//! `raftctl export NS redis://HOST/DB`: copies keys to Redis.
//!
//! [`keys`] and [`draft`] turn what an export reads into commands, and [`target`] sends them. [`check`] looks for keys that
//! are in the way, and for those that Redis has evicted. So all keys of one revision arrive whole, or the export fails.

mod check;
mod draft;
mod keys;
mod target;

use common::types::WatchTarget;

use self::{check::Check, keys::Keys, target::Target};
use super::{Args, Invocation, OnConflict};
use crate::{
    operations::export::{Export, Reading, explain_lost_state},
    output::{
        Failure, Record, Value,
        text::{counted, grouped},
    },
    redis_server::Server,
    system::signals::Signals,
};

pub(super) async fn run(
    args: &Args,
    server: Server,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let output = &invocation.output;
    let on_conflict = args.on_conflict.unwrap_or(OnConflict::Fail);
    let client = args.connect(invocation).await?;
    let target = Target::open(server, on_conflict, args.config.inexact).await?;

    let bar = output.progress(None, "{spinner} {msg} {human_pos} keys  {elapsed}");
    let export = Export {
        client: &client,
        namespace: &args.namespace,
        targets: &[WatchTarget::Prefix(args.prefix.clone().unwrap_or_default())],
        moment: args.past.moment(),
        settings: None,
        output,
        progress: &|_| {},
    };
    let check = Check {
        export: &export,
        target: &target,
        bar: &bar,
    };
    let skips_unfit = args.config.select.skip_unfit;
    let mut keys = Keys::new(&target, skips_unfit, &bar, output);

    let work = async {
        check.before(skips_unfit).await?;

        // Writes to Redis cannot be undone. So the export continues from the history if the leader changes.
        let reading = Reading {
            uses_history: true,
            ..Reading::default()
        };
        bar.set_message("exporting");
        bar.set_position(0);
        let read = export.read(&reading, &mut keys).await;
        let revision = read.map_err(explain_lost_state)?.revision;
        keys.send().await?;

        check.after(revision).await?;
        Ok::<_, Failure>(revision)
    };

    let mut signals = Signals::listen()?;
    let ended = tokio::select! {
        ended = work => ended,
        caught = signals.next() => Err(caught.into()),
    };
    tokio::select! {
        () = keys.remove_drafts() => {}
        _ = signals.next() => {}
    }
    bar.finish_and_clear();

    let (stored, skipped) = (keys.stored, keys.skipped);
    keys.warn();
    let revision = ended.map_err(|failure| {
        // Skipping the keys of this run would leave Redis with keys of two revisions.
        let next = match on_conflict {
            OnConflict::Fail => "repeat the export with --on-conflict overwrite",
            OnConflict::Skip | OnConflict::Overwrite => "repeat the export",
        };
        match stored {
            0 => failure,
            _ => failure.after(&format!("exported {}", counted(stored, "key")), next),
        }
    })?;

    let record = Record::new()
        .json("namespace", &args.namespace)
        .field("keys", Value::Count(stored))
        .field("revision", Value::Id(revision))
        .field("skipped", Value::Count(skipped));
    let (stored, skipped) = (counted(stored, "key"), grouped(skipped));
    output.done_as(
        &record,
        format!("exported {stored}  skipped {skipped}  revision {revision}"),
    )
}
