//! Detects an outage for a user who may not ask the members for their status.
//!
//! Every user may read its own grants. Only a leader with a majority answers a linearizable read, and any
//! member answers a stale one.
//!
//! These reads also detect that another cluster now responds at the same addresses, for example because the members
//! were started again without their data. The client stays with the cluster that it reached first, so a read then fails
//! with [`Error::OtherCluster`], and [`Shared::is_replaced`] returns true.

use std::time::{Duration, Instant};

use common::{
    Client, Error,
    types::{Consistency, Grant, WhoAmI},
};

use super::{Shared, requests::reason};

/// The pause between two reads.
const PAUSE: Duration = Duration::from_secs(1);

/// An election ends within this time, so it is no outage.
const TIMEOUT: Duration = Duration::from_secs(2);

/// An outage, as a client sees it.
pub(crate) enum Symptom {
    NoLeader,
    /// No member replies, for this reason.
    Silence(String),
}

#[derive(Default)]
pub(crate) struct Canary {
    /// The result of the last read.
    pub(crate) symptom: Option<Symptom>,
    /// Whether the client has refused the last read, because another cluster replied.
    is_other_cluster: bool,
    is_reading: bool,
    due: Option<Instant>,
}

impl Shared {
    /// Returns whether another cluster replies in place of the one whose keys the dashboard reads.
    pub(crate) fn is_replaced(&self) -> bool {
        match self.rights.lacks(&Grant::Monitor) {
            true => self.canary.is_other_cluster,
            false => self.monitor.is_replaced(),
        }
    }

    /// Starts the next read, if the user needs it and it is due.
    pub(crate) fn send_canary(&mut self) {
        let canary = &mut self.canary;
        if !self.rights.lacks(&Grant::Monitor) {
            canary.symptom = None;
        } else if !canary.is_reading && canary.due.is_none_or(|due| due <= self.monitor.now) {
            canary.is_reading = true;
            let client = self.requests.client.with_timeout(TIMEOUT);
            self.requests.run(read(client), |dashboard, result| {
                dashboard.shared.on_canary(result);
            });
        }
    }

    /// Records the result of a read.
    pub(super) fn on_canary(&mut self, result: Result<Option<Symptom>, Error>) {
        let result = result.inspect_err(|error| self.rights.on_error(error));
        let is_other_cluster = matches!(result, Err(Error::OtherCluster { .. }));
        self.canary = Canary {
            symptom: result.unwrap_or_default(),
            is_other_cluster,
            is_reading: false,
            due: Some(self.monitor.now + PAUSE),
        };
    }
}

async fn read(client: Client) -> Result<Option<Symptom>, Error> {
    match client.read(WhoAmI, Consistency::Linearizable).await {
        Err(error) if error.is_retryable() => {}
        result => return result.map(|_| None),
    }
    match client.read(WhoAmI, Consistency::STALE).await {
        Ok(_) => Ok(Some(Symptom::NoLeader)),
        // A client that has reached the cluster before reports silent members in this way.
        Err(Error::NoLeader { reason }) => Ok(Some(Symptom::Silence(reason))),
        Err(error) if error.is_retryable() => Ok(Some(Symptom::Silence(reason(&error)))),
        Err(error) => Err(error),
    }
}
