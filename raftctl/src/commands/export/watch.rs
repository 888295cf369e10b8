//! `raftctl export --watch`: keeps a target current, and retries until its program has loaded it.

use std::{pin::pin, time::Duration};

use futures::StreamExt;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::{config::Target, reload::ReloadArgs};
use crate::{
    output::{self, Exit, Failure},
    system::signals::{Signals, has_terminal},
    waiting::prefix::{Prefix, State},
};

/// How often the watch looks for a removed target, and retries a failed write.
const CHECK: Duration = Duration::from_secs(1);

/// The pause before a failed command is retried doubles up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(16);

/// A command after which the target is missing this often in a row has moved it on purpose.
const MOVES: u32 = 2;

/// A command that has failed.
struct Retry {
    at: Instant,
    pause: Duration,
    problem: String,
}

/// Writes a state and all later ones, until a signal arrives or the token is refused.
pub(super) async fn run(
    source: &Prefix,
    mut written: State,
    mut target: Target<'_>,
    reload: &ReloadArgs,
) -> Result<(), Failure> {
    let mut signals = Signals::listen_to(vec![Signal::INT, Signal::TERM])?;
    let (mut hangups, had_terminal) = (Signals::listen_to(vec![Signal::HUP])?, has_terminal());
    let mut states = pin!(source.states(written.revision, target.output));

    // `written` is the last good state. `is_changed` says that the target was just written, so the command must run.
    let mut is_changed = target.update(&written, false).await?;
    // `unwritten` is a newer state that is not written yet, and `retry` says when to repeat a failed command. `moves`
    // counts the runs in a row after which the target was missing.
    let (mut unwritten, mut retry, mut moves) = (None, None::<Retry>, 0);
    // `is_forced` says that SIGHUP has asked for a write. `problem` is the error of the last forced write.
    let (mut is_forced, mut problem) = (false, None);

    loop {
        // Run the command after a write, or when its retry is due. A retry waits until a missing target is back.
        if is_changed
            || retry.as_ref().is_some_and(|it| it.at <= Instant::now()) && !target.is_missing()
        {
            retry = judge(reload.run(true, &mut signals).await, retry, &target)?;
            moves = if target.is_missing() {
                MOVES.min(moves + 1)
            } else {
                0
            };
        }

        // Wait for a signal, a new state, or the next check.
        tokio::select! {
            biased;
            caught = signals.next() => return Err(caught.into()),
            // SIGHUP asks for a write, unless it comes from the loss of the terminal.
            caught = hangups.next() => match had_terminal && !has_terminal() {
                true => return Err(caught.into()),
                false => is_forced = true,
            },
            Some(next) = states.next() => match next {
                Ok(state) => {
                    unwritten = Some(state);
                    // A new state may fix a failing command, so reset the pause between retries.
                    retry = retry.map(|it| Retry { pause: CHECK / 2, ..it });
                }
                Err(failure) if failure.exit() == Exit::NOT_PERMITTED => return Err(failure),
                failed => unwritten = target.selection.tolerate(failed),
            },
            () = sleep(CHECK) => {}
        }

        // Write the newer state. After a failure, it stays in `unwritten` for the next round.
        is_changed = false;
        if let Some(state) = &unwritten {
            let updated = target.update(state, false).await;
            if let Some(differs) = target.selection.tolerate(updated) {
                (is_changed, written) = (differs, unwritten.take().unwrap_or(written));
            }
        }

        // Write again after SIGHUP, or if the target is missing. If the command keeps moving the target away, write it
        // again only for a retry.
        let is_due = retry.as_ref().is_some_and(|it| it.at <= Instant::now());
        // Use the last good state, so that the target is restored even while the latest state cannot be used.
        if !is_changed && (is_forced || (moves < MOVES || is_due) && target.is_missing()) {
            let failed = target
                .update(&written, true)
                .await
                .err()
                .map(|it| it.in_full());
            if let Some(new) = failed.as_ref().filter(|_| failed != problem) {
                output::warning(new);
            }
            (is_changed, problem) = (failed.is_none(), failed);
        }

        // A request from SIGHUP lasts until a write succeeds.
        is_forced &= !is_changed;
    }
}

/// Returns when to run the command again. It warns once while a problem lasts.
fn judge(
    ran: Result<(), Failure>,
    last: Option<Retry>,
    target: &Target,
) -> Result<Option<Retry>, Failure> {
    let problem = match ran {
        Err(ended @ Failure::Silent(_)) => return Err(ended),
        Err(failure) => failure.in_full(),
        Ok(()) => {
            if last.is_some() {
                target.output.note("the command of --exec has succeeded");
            }
            return Ok(None);
        }
    };
    if last.as_ref().is_none_or(|it| it.problem != problem) {
        output::warning(&format!("{problem}; it is retried until it succeeds"));
    }
    let pause = last.map_or(CHECK, |it| LONGEST_PAUSE.min(2 * it.pause));
    Ok(Some(Retry {
        at: Instant::now() + pause,
        pause,
        problem,
    }))
}
