//! The one writer of `import`, `cp`, `mv` and `edit`.
//!
//! A command turns its source into [`Change`]s, and prints the [`Report`]. The [`Writer`] does the rest: it forms
//! transactions, splits those that are too large, and loads large collections into drafts. Its [`Progress`] says
//! which keys are stored and which have an unknown outcome, even if the command stops waiting.
//!
//! | file | job |
//! | --- | --- |
//! | [`change`] | What a command wants for a key, and what became of that. |
//! | [`writer`] | Sends changes, and splits them until each has an outcome. |
//! | [`transaction`] | Turns changes into comparisons and steps. |
//! | [`parts`] | The keys that take several writes: large collections, and Bloom filters. |
//! | [`progress`] | What the writer has done so far. |
//! | [`cluster`], [`etcd`] | Send one transaction. |
//! | [`check`], [`misfits`] | Find what the cluster would refuse, before the first write. |
//! | [`lists`] | Finds the stored lists. |
//! | [`types`] | Keeps a string from becoming a hash. |
//! | [`plan`] | The changes that make a prefix equal to a source. |
//! | [`place`] | Names a key or line of the source in an error. |
//!
//! # Invariants
//!
//! - A value or a collection appears under its name whole, or not at all.
//! - One transaction removes a moved key and gives it its new name. So the key is always at exactly one of the two.
//! - A transaction holds only if the guard of each of its keys holds.
//! - Nothing is sent after an error.

mod change;
pub(crate) mod check;
mod cluster;
pub(crate) mod etcd;
pub(crate) mod lists;
mod misfits;
mod parts;
pub(crate) mod place;
pub(crate) mod plan;
mod progress;
#[cfg(test)]
mod tests;
mod transaction;
mod types;
mod writer;

use std::time::Duration;

use indicatif::ProgressBar;
use tokio::time::timeout;

pub(crate) use crate::formats::OnConflict;
use crate::output::Output;
pub(crate) use change::{Action, Change, Guard, Outcome, Report, Rules, lifetime_of};
pub(crate) use cluster::Destination;
pub(crate) use progress::Progress;
pub(crate) use types::keep_strings;
pub(crate) use writer::Writer;

/// How long to retry while the cluster does not respond, unless the user sets a timeout.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// After this long without a reply, the user learns why nothing happens.
const SILENCE: Duration = Duration::from_secs(5);

/// Awaits a request of an activity, such as "import", and tells the user if that takes long.
pub(crate) async fn note_silence<T>(
    request: impl Future<Output = T>,
    activity: &str,
    bar: &ProgressBar,
    output: &Output,
) -> T {
    tokio::pin!(request);
    if let Ok(reply) = timeout(SILENCE, &mut request).await {
        return reply;
    }

    let text = format!("the cluster does not respond; the {activity} retries until Ctrl-C");
    bar.suspend(|| output.note(&text));
    request.await
}
