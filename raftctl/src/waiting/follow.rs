//! Watches that resume after a failover, and tell the user about longer outages.

use common::{
    Client, Error,
    client::{Start, Watch, WatchItem, WatchOptions},
    types::WatchTarget,
};

use crate::output::{Failure, Output};

/// Tells the user once when an outage begins, and once when it ends.
pub(crate) struct Outage<'a> {
    /// The interrupted activity.
    what: &'static str,
    pub(crate) output: &'a Output,
    /// Whether the user has heard of an outage that has not ended yet.
    noted: bool,
}

impl<'a> Outage<'a> {
    pub(crate) fn new(what: &'static str, output: &'a Output) -> Self {
        Self {
            what,
            output,
            noted: false,
        }
    }

    /// Notes the first failed attempt.
    pub(crate) fn note(&mut self, error: &Error) {
        if !self.noted {
            self.noted = true;
            let reason = Failure::from(error.clone()).cause();
            let what = self.what;
            self.output
                .note(format!("{what} is interrupted: {reason}; it will resume"));
        }
    }

    /// Notes the first successful attempt after a failed one.
    pub(crate) fn over(&mut self) {
        if std::mem::take(&mut self.noted) {
            self.output.note(format!("{} has resumed", self.what));
        }
    }
}

/// Returns a watch that only tells when to read. So it needs no values, and goes on after changes were lost.
pub(crate) fn trigger(
    client: &Client,
    namespace: &str,
    target: WatchTarget,
    start: Start,
) -> Watch {
    client.watch(WatchOptions {
        namespace: namespace.to_owned(),
        target,
        start,
        previous: false,
        keys_only: true,
        resync: true,
    })
}

/// A watch that resumes.
pub(crate) struct Follow<'a> {
    pub(crate) watch: Watch,
    outage: Outage<'a>,
}

impl<'a> Follow<'a> {
    pub(crate) fn new(watch: Watch, output: &'a Output) -> Self {
        let outage = Outage::new("the watch", output);
        Self { watch, outage }
    }

    /// Returns the next item. Cancel safe.
    ///
    /// # Errors
    /// If the watch cannot start, or cannot resume.
    pub(crate) async fn next(&mut self) -> Result<WatchItem, Failure> {
        loop {
            // During an outage, wait for any reply instead of the next change. The user then learns at once that it is
            // over.
            let next = match self.outage.noted {
                true => self.watch.reach().await.map(|()| None),
                false => self.watch.next().await.map(Some),
            };

            match next {
                Ok(Some(item)) => return Ok(item),
                Ok(None) => self.outage.over(),
                Err(error @ Error::Locked { .. }) => self.outage.note(&error),
                // A watch that has never had a reply fails instead, because its address may be wrong.
                Err(error) if self.watch.has_begun() && error.is_retryable() => {
                    self.outage.note(&error);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}
