//! `raftctl export NS redis://HOST/DB`: copies keys to Redis.
//!
//! [`keys`] turns what an export reads into commands, and [`target`] sends them. [`check`] first looks for keys that are
//! in the way.

mod check;
mod keys;
mod target;

use common::types::WatchTarget;

use self::{keys::Keys, target::Target};
use super::{Args, Invocation, OnConflict};
use crate::{
    connection::redis::Server,
    operations::export::{Export, Reading},
    output::{
        Failure, Record, Value,
        text::{counted, grouped},
    },
};

pub(super) async fn run(
    args: &Args,
    server: Server,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let output = &invocation.output;
    let on_conflict = args.on_conflict.unwrap_or(OnConflict::Fail);
    let client = args.config.startup.connect(invocation).await?;
    let target = Target::open(server, on_conflict).await?;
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
    let mut keys = Keys::new(&target, &bar, output, export.moment.is_some());
    let work = async {
        if on_conflict == OnConflict::Fail && target.has_keys {
            bar.set_message("checking");
            check::refuse_existing(&export, &target, &bar).await?;
            bar.set_position(0);
        }
        bar.set_message("exporting");
        export.read_all(Reading::default(), &mut keys).await?;
        keys.send().await
    };
    let ended = work.await;
    bar.finish_and_clear();
    let (stored, skipped, revision) = (keys.stored, keys.skipped, keys.revision);
    keys.warn();
    if let Some(evicted @ 1..) = target.evictions().await {
        output.shortfall(&format!(
            "Redis has evicted {} during the export, so it may lack some; raise its maxmemory",
            counted(evicted, "key")
        ));
    }
    ended.map_err(|failure| match stored {
        0 => failure,
        _ => {
            let message = format!("{}; exported {}", failure.cause(), counted(stored, "key"));
            let hint = match on_conflict {
                OnConflict::Overwrite => "run the same command again to export the rest",
                OnConflict::Skip | OnConflict::Fail => "export the rest with --on-conflict skip",
            };
            failure.retold(message).with_hint(hint)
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
