//! Large deletes and undos, which run in pieces: shows the progress of an own one, and waits for those of others.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use common::{Error, client::Namespace, types::Revision};
use indicatif::ProgressBar;
use tokio::time::sleep;

use crate::output::{Output, PROGRESS, command, hint};

/// The pause before the next look at locked keys.
const PAUSE: Duration = Duration::from_millis(100);

/// A delete by prefix or an undo.
pub(crate) struct Change<'a> {
    pub(crate) space: Namespace,
    /// Its key or prefix.
    pub(crate) prefix: &'a Bytes,
    pub(crate) is_undo: bool,
    /// The number of its keys, if a preview has counted them.
    pub(crate) keys: Option<u64>,
}

impl Change<'_> {
    /// Awaits the request for this change with a progress bar. If Ctrl-C drops the future, the user learns that the
    /// change continues.
    pub(crate) async fn run<T>(&self, request: impl IntoFuture<Output = T>, output: &Output) -> T {
        let mut running = Running {
            output,
            name: if self.is_undo { "undo" } else { "delete" },
            revision: None,
            has_ended: false,
        };
        let reply = tokio::select! {
            reply = request => reply,
            never = self.show(&mut running) => match never {},
        };
        running.has_ended = true;
        reply
    }

    async fn show(&self, running: &mut Running<'_>) -> Infallible {
        let mut shown: Option<ProgressBar> = None;
        loop {
            sleep(PROGRESS).await;
            let found = self
                .space
                .large_change(self.prefix.clone())
                .await
                .ok()
                .flatten();
            let Some(change) =
                found.filter(|it| it.is_undo == self.is_undo && it.prefix == self.prefix)
            else {
                continue;
            };
            running.revision = Some(change.revision);
            let total = change.total.or(self.keys);
            shown.take_if(|bar| bar.length() != total);
            let bar = shown.get_or_insert_with(|| {
                let template = match total {
                    Some(_) => "{msg} {wide_bar} {human_pos}/{human_len} keys  {elapsed}",
                    None => "{spinner} {msg} {human_pos} keys  {elapsed}",
                };
                let verb = if self.is_undo { "undoing" } else { "deleting" };
                running.output.progress(total, template).with_message(verb)
            });
            bar.set_position(change.done);
        }
    }
}

/// A change that was requested.
struct Running<'a> {
    output: &'a Output,
    name: &'static str,
    /// Its revision, once it is known to have started.
    revision: Option<Revision>,
    has_ended: bool,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let name = self.name;
        self.output.note(match self.revision {
            _ if self.has_ended => return,
            Some(revision) => {
                format!("interrupted, but the cluster finishes the {name} as revision {revision}")
                    .into()
            }
            None => hint![
                format!("interrupted, but the cluster finishes the {name} if it has begun; see "),
                command("history NS")
            ],
        });
    }
}

/// Repeats a request for as long as a large change refuses it.
pub(crate) async fn outlast<T>(
    output: &Output,
    request: impl AsyncFn() -> Result<T, Error>,
) -> Result<T, Error> {
    let mut noted = None;
    loop {
        match request().await {
            Err(Error::Locked { revision }) => {
                if noted.replace(revision) != Some(revision) {
                    output.note(format!(
                        "waiting for the large delete or undo of revision {revision}"
                    ));
                }
                sleep(PAUSE).await;
            }
            reply => return reply,
        }
    }
}

/// Waits until no large change has locked keys with a prefix. A view that is opened earlier cannot read them.
pub(crate) async fn unlocked(
    space: &Namespace,
    prefix: &Bytes,
    output: &Output,
) -> Result<(), Error> {
    let look = async || match space.large_change(prefix.clone()).await {
        Ok(Some(change)) => Err(Error::Locked {
            revision: change.revision,
        }),
        Err(error) if error.is_retryable() => Err(error),
        // The read reports all other errors.
        _ => Ok(()),
    };
    outlast(output, look).await
}
