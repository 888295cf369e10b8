//! Requests for changes, to one member after another.
//!
//! Any member can serve a watch. But one that hears from no leader may miss changes, so its empty reply proves nothing.
//! Each reply therefore says whether the member is *in contact*: it hears from a leader, and does not lag. The watch
//! stays with such a member, and otherwise tries the addresses in turn.
//!
//! A client inside a member asks that member directly. It asks others only for changes that this one no longer has.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tarpc::client::RpcError;

use super::super::{
    Client,
    link::Link,
    local::Line,
    route::{Router, successor},
    search::reason,
};
use crate::{
    error::Error,
    protocol::{DataClient, EmbeddedMember},
    transport::context_until,
    types::{Consistency, List, ListReply, Revision, WatchReply, WatchRequest},
};

/// A member that has not replied this long after the end of its wait has failed.
const GRACE: Duration = Duration::from_secs(1);

/// The pause before a member that has failed is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// Chooses the member for each request of a watch.
pub(super) struct Members {
    pub(super) client: Client,
    /// The connection to the current member. No other request uses it.
    link: Option<Link>,
    /// Counts the moves to another member. Modulo the number of addresses, it selects the one to connect to.
    turn: usize,
    /// Whether the last reply came from a member that is not in contact. Until one is, requests do not wait.
    adrift: bool,
    /// The members that no longer have the next changes, each with the oldest revision that it has. A usable reply
    /// clears the list.
    compacted: Vec<(String, Revision)>,
}

impl Members {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            link: None,
            turn: 0,
            adrift: false,
            compacted: Vec::new(),
        }
    }

    /// Reads a page of the current keys.
    pub(super) async fn list(&self, list: List) -> Result<ListReply, Error> {
        self.client.read(list, Consistency::Linearizable).await
    }

    /// Requests changes. Returns the reply of a member that hears from a leader or has changes.
    pub(super) async fn poll(&mut self, request: &WatchRequest) -> Result<WatchReply, Error> {
        let Some(local) = self.router().local.clone() else {
            return self.poll_any(request).await;
        };

        match self.poll_local(&local, request).await {
            // Other members may still have the older changes. Wait there only briefly, so that the watch soon returns
            // to this member.
            Err(Error::Compacted { .. }) => {
                let mut request = request.clone();
                request.max_wait = request.max_wait.min(PAUSE);
                self.poll_any(&request).await
            }
            reply => {
                // This member serves the watch, so drop the connection to any other.
                self.link = None;
                reply
            }
        }
    }

    /// Requests changes from the member in this process. While that is not in contact, as during an election, it asks
    /// again until the client's timeout.
    async fn poll_local(
        &self,
        member: &Arc<dyn EmbeddedMember>,
        request: &WatchRequest,
    ) -> Result<WatchReply, Error> {
        let began = Instant::now();
        let follow_leader = false;
        let data = DataClient::from(Line::local(member, follow_leader));

        loop {
            let until = Instant::now() + request.max_wait + GRACE;
            let (context, sender) = (context_until(until), self.client.on_behalf_of);
            let reply = data.watch(context, sender, request.clone()).await;
            let reply = reply.map_err(|error| Error::Unreachable {
                reason: error.to_string(),
            })??;

            if reply.in_contact || !reply.events.is_empty() {
                return Ok(reply);
            }

            if began.elapsed() >= self.client.timeout {
                return Err(Error::NoLeader {
                    reason: format!("{} hears from no leader, or is behind", member.address()),
                });
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Requests changes from one member after the other, until one is in contact or has changes.
    ///
    /// It first tries all addresses without a pause. From then on, each further failure either ends the request, or is
    /// followed by a pause.
    async fn poll_any(&mut self, request: &WatchRequest) -> Result<WatchReply, Error> {
        let began = Instant::now();
        // The number of failed attempts. `failures` has only the last error of each address.
        let mut failed = 0;
        let mut failures = Failures::default();

        loop {
            // Ask the current member. Changes are valid from any member, but an empty reply only from one in contact.
            let address = self.address()?;
            let error = match self.poll_one(&address, request).await {
                Ok(reply) => {
                    self.adrift = !reply.in_contact;
                    if !self.adrift || !reply.events.is_empty() {
                        self.compacted.clear();

                        // Take the changes, but ask another member next time if this one is not in contact.
                        if self.adrift {
                            self.try_next_member();
                        }
                        return Ok(reply);
                    }
                    Error::NoLeader {
                        reason: format!("{address} hears from no leader, or is behind"),
                    }
                }
                Err(error) => error,
            };

            // Drop the connection after any error. If it was open and has rejected the token, only a new token can
            // help. A token that was rejected in the handshake leaves no connection, and is handled below.
            if let (Error::Unauthenticated { .. }, Some(link)) = (&error, self.link.take()) {
                let deadline = Instant::now() + self.client.timeout;
                match self.router().replace_token(&link, deadline).await {
                    true => continue,
                    false => return Err(error),
                }
            }

            // Go on to the next member, unless every member would refuse the request.
            self.try_next_member();
            failed += 1;
            match &error {
                Error::Invalid { .. } | Error::TooLarge { .. } | Error::Forbidden { .. } => {
                    return Err(error);
                }
                error => tracing::debug!(%address, %error, "the watch continues at another member"),
            }

            failures.note(address, error);
            if failed < self.router().addresses().len() {
                continue;
            }

            // All members have failed. If some replied that they no longer have the changes, those are lost.
            if let Some(oldest) = self.compacted.iter().map(|(_, oldest)| *oldest).min() {
                self.compacted.clear();
                return Err(Error::Compacted { oldest });
            }

            // Decide whether to go on. Each `take` looks for an error of its kind among those of all members.
            let is_restored = |error: &Error| successor(error).is_some();
            let is_rejected = |error: &Error| matches!(error, Error::Unauthenticated { .. });
            if failures.take(is_restored).is_some() {
                // An address leads to a restored cluster. Make any read: its search decides whether the client moves.
                self.client.revision().await?;
                (failed, failures) = (0, Failures::default());
            } else if let Some(error) = failures.take(is_rejected) {
                // A rejected handshake ends the request only now, because that address may belong to another cluster.
                return Err(error);
            } else if began.elapsed() >= self.client.timeout {
                return Err(failures.final_error());
            }

            tokio::time::sleep(PAUSE).await;
        }
    }

    fn router(&self) -> &Arc<Router> {
        &self.client.router
    }

    /// Makes the next request go to the next address.
    fn try_next_member(&mut self) {
        self.link = None;
        self.turn += 1;
    }

    /// Returns the address of the member whose turn it is.
    fn address(&self) -> Result<String, Error> {
        if let Some(link) = &self.link {
            return Ok(link.address().to_owned());
        }

        let mut addresses = self.router().addresses();
        if addresses.is_empty() {
            return Err(Error::Unreachable {
                reason: "no endpoint is configured".to_owned(),
            });
        }
        Ok(addresses.swap_remove(self.turn % addresses.len()))
    }

    /// Requests changes from one member, and connects first if needed. It notes in `compacted` if the member no longer
    /// has them.
    async fn poll_one(
        &mut self,
        address: &str,
        request: &WatchRequest,
    ) -> Result<WatchReply, Error> {
        // Keep the connection, unless it is closed or the client has moved to a restored cluster.
        let link = match &self.link {
            Some(link) if !link.is_closed() && link.restored_at == self.router().restored_at() => {
                link.clone()
            }
            _ => {
                self.link = None;
                let link = self.router().dial_member(address).await?;
                self.link = Some(link.clone());
                link
            }
        };

        // After a member that was not in contact, do not wait for changes, so that one in contact is found soon.
        let mut request = request.clone();
        if self.adrift {
            request.max_wait = Duration::ZERO;
        }

        let until = Instant::now() + request.max_wait + GRACE.min(self.client.timeout);
        let (context, sender) = (context_until(until), self.client.on_behalf_of);
        match link.data.watch(context, sender, request).await {
            Ok(Err(Error::Compacted { oldest })) => {
                self.compacted.push((address.to_owned(), oldest));
                Err(Error::Compacted { oldest })
            }
            Ok(reply) => reply,
            Err(RpcError::DeadlineExceeded) => Err(Error::Unreachable {
                reason: "it does not respond".to_owned(),
            }),
            Err(_) => Err(Error::Unreachable {
                reason: "the connection broke".to_owned(),
            }),
        }
    }
}

/// The last error of each address, with the latest at the end.
#[derive(Default)]
struct Failures {
    last: Vec<(String, Error)>,
}

impl Failures {
    fn note(&mut self, address: String, error: Error) {
        self.last.retain(|(known, _)| *known != address);
        self.last.push((address, error));
    }

    /// Removes the first error of a kind, and returns it.
    fn take(&mut self, is_wanted: impl Fn(&Error) -> bool) -> Option<Error> {
        let index = self.last.iter().position(|(_, error)| is_wanted(error))?;
        Some(self.last.remove(index).1)
    }

    /// Returns the error of a member that replied, or else the reasons of all.
    fn final_error(mut self) -> Error {
        if let Some(error) = self.take(|error| !matches!(error, Error::Unreachable { .. })) {
            return error;
        }

        let describe = |(address, error): &(String, Error)| format!("{address}: {}", reason(error));
        let reasons = Vec::from_iter(self.last.iter().map(describe));
        Error::Unreachable {
            reason: reasons.join("; "),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silent(reason: &str) -> Error {
        Error::Unreachable {
            reason: reason.to_owned(),
        }
    }

    #[test]
    fn all_silent_members_are_named_unless_one_replied() {
        let mut failures = Failures::default();
        failures.note("a:1".to_owned(), silent("it does not respond"));
        failures.note("b:2".to_owned(), silent("it does not respond"));
        failures.note("a:1".to_owned(), silent("refused"));
        assert_eq!(
            failures.final_error(),
            silent("b:2: it does not respond; a:1: refused")
        );

        let adrift = Error::NoLeader {
            reason: "b:2 hears from no leader".to_owned(),
        };
        let mut failures = Failures::default();
        failures.note("a:1".to_owned(), silent("refused"));
        failures.note("b:2".to_owned(), adrift.clone());
        failures.note("c:3".to_owned(), silent("refused"));
        assert_eq!(failures.final_error(), adrift);
    }
}
