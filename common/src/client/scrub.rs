//! Waits until erased values have left the files of all members.

use std::time::{Duration, Instant};

use super::Namespace;
use crate::{
    error::Error,
    protocol::Scrub,
    types::{Consistency::Linearizable, Revision, ScrubStatus},
};

/// How often a client asks for the progress.
const POLL_EVERY: Duration = Duration::from_millis(200);

impl Namespace {
    /// Removes the values that were erased so far from the log, the snapshots and the store of every member, and waits
    /// for that. Returns the revision up to which erased values are gone.
    ///
    /// It erases nothing itself. Call it after a purge, after turning the history off, or after deleting the namespace.
    /// `progress` regularly gets the members that have not finished.
    ///
    /// It may take longer than the timeout of the client. The members continue if the future is dropped, and another
    /// call waits for the same work.
    ///
    /// ```no_run
    /// # async fn example(vault: raftnode::client::Namespace) -> Result<(), raftnode::Error> {
    /// vault.purge_key_history("db/password").await?;
    /// vault.scrub(|left| println!("{} members are left", left.len())).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NotErased`] if a member is down or fails for as long as the timeout of the client. See
    /// [`Client::write`](super::Client::write), too.
    pub async fn scrub(&self, mut progress: impl FnMut(&[ScrubStatus])) -> Result<Revision, Error> {
        let scrub = Scrub {
            namespace: self.name.clone(),
        };
        let revision = self.client.write(scrub.clone()).await?;
        let mut healthy_at = Instant::now();
        loop {
            let asked = self.client.ask_history(scrub.clone(), Linearizable).await;
            let mut left = asked.map_err(|error| match error.is_retryable() {
                true => Error::NotErased {
                    reason: format!(
                        "the cluster does not report its progress ({})",
                        error.code()
                    ),
                },
                false => error,
            })?;
            left.retain(|member| member.scrubbed < revision);
            progress(&left);
            if left.is_empty() {
                return Ok(revision);
            }
            if left.iter().all(|member| member.problem.is_none()) {
                healthy_at = Instant::now();
            } else if healthy_at.elapsed() >= self.client.timeout {
                return Err(Error::not_erased(&left));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}
