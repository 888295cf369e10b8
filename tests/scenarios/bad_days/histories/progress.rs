//! Finds the leader of a history, and waits until its members serve.

use common::types::{MemberStatus, Role};
use futures::future::join_all;
use tokio::time::Instant;

use super::{Checked, History, PATIENCE, TICK, ledger::write_at, names};

impl History {
    /// Returns the running members that respond, each with its status.
    pub(super) async fn statuses(&self) -> Vec<(usize, MemberStatus)> {
        let ask = async |index| Some((index, self.cluster.status(index).await?));
        let replies = join_all(self.running_members().into_iter().map(ask)).await;
        replies.into_iter().flatten().collect()
    }

    /// Returns the machine that leads in the latest term, and its status.
    pub(super) async fn leader(&self) -> Option<(usize, MemberStatus)> {
        let statuses = self.statuses().await.into_iter();
        let leaders = statuses.filter(|(_, status)| status.role == Role::Leader);
        leaders.max_by_key(|(_, status)| status.term)
    }

    /// Waits for a leader, and returns its status.
    pub(super) async fn await_leader(&mut self) -> Checked<MemberStatus> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            if let Some((_, leader)) = self.leader().await {
                return Ok(leader);
            }
            self.pass(TICK).await?;
        }

        let promise = "a majority of the newest voters elects";
        Err(self.explain(promise, "there is no leader").await)
    }

    /// Waits until the running voters acknowledge a write, and returns its revision. Otherwise `promise` is broken.
    pub(super) async fn await_write(&mut self, promise: &str) -> Checked<u64> {
        let (began, mut last_error) = (Instant::now(), String::new());
        while began.elapsed() < PATIENCE {
            self.tend()?;
            for address in self.addresses(self.running_voters()) {
                let key = format!("probe/{}", simulator::elapsed().as_millis());
                match write_at(&address, &key).await {
                    Ok(revision) => {
                        self.ledger.note(key);
                        return Ok(revision);
                    }
                    Err(error) => last_error = error,
                }
            }
            self.pass(TICK).await?;
        }

        let what = format!("no write for {PATIENCE:?} ({last_error})");
        Err(self.explain(promise, &what).await)
    }

    /// Waits until each running voter has applied a new write. Otherwise `promise` is broken.
    pub(super) async fn await_sound(&mut self, promise: &str) -> Checked {
        let revision = self.await_write(promise).await?;

        let began = Instant::now();
        for index in self.running_voters() {
            loop {
                let status = self.cluster.status(index).await;
                if status.is_some_and(|status| status.applied >= revision) {
                    break;
                }
                if began.elapsed() > PATIENCE {
                    let what = format!("n{} does not catch up", index + 1);
                    return Err(self.explain(promise, &what).await);
                }
                self.pass(TICK / 4).await?;
            }
        }
        Ok(())
    }

    /// Returns a broken promise, with what each running member says about itself.
    pub(super) async fn explain(&self, promise: &str, what: &str) -> String {
        let (running, voters) = (names(&self.running_members()), names(&self.voters));
        let mut text = format!("{promise}: {what}; {running} run, and the voters were {voters}");

        for (_, status) in self.statuses().await {
            let members = status.members.iter().map(|member| {
                let kind = if member.voter { "" } else { " without a vote" };
                format!("{} as {}{kind}", member.name, member.id)
            });
            text += &format!(
                "\n    {} is {:?} in term {}, has applied {} of {}, knows {}, and raises {:?}",
                status.name,
                status.role,
                status.term,
                status.applied,
                status.last_log,
                Vec::from_iter(members).join(", "),
                status.alarms,
            );
        }
        text
    }
}
