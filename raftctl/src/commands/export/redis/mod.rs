//! `raftctl export NS redis://HOST/DB`: copies keys to Redis.
//!
//! [`keys`] and [`draft`] turn what an export reads into commands, and [`target`] sends them. [`check`] looks for keys that
//! are in the way, and for those that Redis has evicted. So each key arrives whole, or is named.

mod check;
mod draft;
mod keys;
mod target;

use std::time::Instant;

use common::types::WatchTarget;
use indicatif::ProgressBar;

use self::{
    check::Found,
    keys::Keys,
    target::{Target, exists},
};
use super::{Args, Invocation, OnConflict};
use crate::{
    operations::export::{Export, Reading},
    output::{
        Exit, Failure, Record, Value, hint,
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
    let client = args.config.startup.connect(invocation).await?;
    let target = Target::open(server, on_conflict).await?;
    if !target.has_info {
        output.shortfall(
            "Redis refuses INFO to this user, so the export cannot tell whether it is one node of a cluster, and consumer groups lose their lag",
        );
    }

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
    let mut keys = Keys::new(&target, &bar, output);
    let work = async {
        if on_conflict == OnConflict::Fail && target.has_keys {
            let mut refuse = |found: Found| match found.is_in_redis {
                true => Err(exists(&found.key)),
                false => Ok(()),
            };
            check::look_up(&export, &target, &bar, &mut refuse).await?;
            bar.set_position(0);
        }
        bar.set_message("exporting");
        export.read_all(Reading::default(), &mut keys).await?;
        keys.send().await?;

        if target.evictions().await != Some(0) {
            name_missing(&mut keys, &export, &target, &bar).await?;
        }
        Ok::<_, Failure>(())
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

    let (stored, skipped, revision) = (keys.stored, keys.skipped, keys.revision);
    let ended = ended.and(require_whole(keys.lost.len() as u64));
    keys.warn();
    if let Err(interrupted @ Failure::Silent(_)) = ended {
        return Err(interrupted);
    }

    if let Some(evicted @ 1..) = target.evictions().await {
        output.shortfall(format!(
            "Redis has evicted {} during the export, so it may lack some; raise its maxmemory",
            counted(evicted, "key")
        ));
    }
    ended.map_err(|failure| match stored {
        0 => failure,
        _ => {
            let message = format!("{}; exported {}", failure.cause(), counted(stored, "key"));
            let resume = match on_conflict {
                OnConflict::Overwrite => "run the same command again to export the rest",
                OnConflict::Skip | OnConflict::Fail => "export the rest with --on-conflict skip",
            };

            // The cause must go first, unless it is a key in the way.
            let remedy = failure
                .hint()
                .filter(|_| failure.exit() != Exit::PRECONDITION);
            let hint = remedy.map_or(resume.into(), |remedy| hint![remedy, "; then ", resume]);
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

/// Names the exported keys that Redis no longer has.
async fn name_missing(
    keys: &mut Keys<'_>,
    export: &Export<'_>,
    target: &Target,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let exported = keys.revision;
    let mut name = |found: Found| {
        let has_expired = found.end.is_some_and(|end| end <= Instant::now());
        let was_stored = found.create_revision <= exported && !keys.lost.contains(&found.key);
        if was_stored && !has_expired && !found.is_in_redis {
            keys.remark(
                &found.key,
                "was exported, but Redis has evicted or deleted it",
            );
        }
        Ok(())
    };
    check::look_up(export, target, bar, &mut name).await
}

/// Fails if some collections have not arrived.
fn require_whole(lost: u64) -> Result<(), Failure> {
    if lost == 0 {
        return Ok(());
    }
    let message = format!("Redis has no room for {}", counted(lost, "key"));
    Err(Failure::new(Exit::LIMIT, "incomplete", message).with_hint("raise its maxmemory"))
}
