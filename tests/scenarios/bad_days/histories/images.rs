//! Brings machines back from the past: with an old image of their disk, or after their removal.
//!
//! A member with an old image has forgotten its votes, and no protocol is safe if it decides an election. So it returns
//! only to a cluster that is sound without it. What counts is that it does not become a second cluster.

use std::{path::PathBuf, time::Duration};

use common::types::Consistency;
use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom},
};
use tokio::time::Instant;

use super::{
    Checked, History, TICK,
    ledger::{read_at, write_at},
    names,
};
use crate::harness::{
    cluster::copy_directory,
    simulation::{heal, tell},
};

const PROMISE: &str = "only one cluster acknowledges writes";

/// Once the others can reach it, a member with an old image may acknowledge writes on its own for this long.
const GRACE: Duration = Duration::from_secs(10);

/// A copy of the data directory of a machine.
#[derive(Clone)]
pub(super) struct Image {
    pub(super) machine: usize,
    pub(super) path: PathBuf,
    /// The names of the voters at that time.
    pub(super) voters: String,
}

impl History {
    /// Copies the disk of a running voter, if the plan has a use for it.
    pub(super) fn take_image(&mut self) {
        let running = self.running_voters().into_iter();
        if let Some(machine) = running
            .choose(&mut self.rng)
            .filter(|_| self.plan.has_images())
        {
            self.copy_disk(machine);
        }
    }

    /// Copies the disk of a running voter in the middle of a change. It may have a learner, or two sets of voters.
    pub(super) async fn take_image_in_a_change(&mut self) {
        if let Some(machine) = self.running_voters().into_iter().choose(&mut self.rng) {
            self.await_moment(machine).await;
            self.copy_disk(machine);
        }
    }

    /// No other thread runs during the copy, so it is crash-consistent.
    fn copy_disk(&mut self, machine: usize) {
        let member = &self.cluster.members()[machine];
        let extension = format!("image{}", self.images.len());
        let path = member.data().with_extension(extension);
        member.copy_data(&path);
        self.images.push(Image {
            machine,
            path,
            voters: names(&self.voters),
        });
    }

    /// Starts a voter from an old image. It must exit, refuse writes or follow. Unless it follows, it is replaced.
    pub(super) async fn return_from_image(&mut self) -> Checked<bool> {
        let mut images = self.images.clone();
        images.retain(|image| self.voters.contains(&image.machine));
        if self.rng.random_ratio(2, 3) {
            // The oldest images have missed the most.
            images.truncate(2);
        }
        let image = images.choose(&mut self.rng);
        let Some(image) = image.filter(|_| self.voters.len() >= 3) else {
            return Ok(false);
        };
        let (index, voters) = (image.machine, &image.voters);
        tell(format_args!(
            "STEP: n{} returns from an image of when the voters were {voters}",
            index + 1
        ));

        // Each other voter gets all writes, and removed members stop. None of them can then elect with the image.
        self.wake_all().await?;
        for other in self.cluster.running() {
            if other == index || !self.voters.contains(&other) {
                self.crash(other);
            }
        }
        self.await_sound("a majority of the newest voters elects")
            .await?;

        self.wipe(index);
        copy_directory(&image.path, self.cluster.members()[index].data());
        self.suspect = Some(index);
        self.boot(index);

        // Its network may come up later, and clients may write to it before that.
        let mut offspring = Vec::new();
        if self.rng.random_ratio(2, 3) {
            self.isolate(index);
            self.pass_up_to(Duration::from_secs(3)).await?;
            self.write_beside(index).await;
            let is_leading = write_at(self.cluster.address(index), "image/early").await;
            if is_leading.is_ok() && self.rng.random() {
                offspring = self.grow_an_image(index).await?;
            }
            tell("all links work again");
            heal();
        }

        let follows = match offspring.is_empty() {
            true => self.comes_to_follow(index).await?,
            false => self
                .end_a_second_cluster(index, &offspring)
                .await
                .map(|()| false)?,
        };
        self.suspect = None;
        if !follows {
            self.replace_disk(index).await?;
        }
        Ok(true)
    }

    /// Lets nodes join an old image that leads. They get ids that the cluster has given to others. Returns their machines.
    async fn grow_an_image(&mut self, index: usize) -> Checked<Vec<usize>> {
        let [_, peer] = self.place_of(index);
        let mut offspring = Vec::new();
        for _ in 0..self.rng.random_range(1..=3) {
            let new = self.new_machine();
            tell(format_args!("n{} joins the image", new + 1));
            let settings = [&self.plan.settings()[..], &["--join", &peer]].concat();
            self.cluster.member(new).set(&settings);

            self.boot(new);
            self.pass(Duration::from_secs(2)).await?;
            self.never_joined.insert(new);
            offspring.push(new);
        }
        Ok(offspring)
    }

    /// Waits until an image that has grown stops or is reported. The cluster must outlast it. Then it ends the image.
    async fn end_a_second_cluster(&mut self, index: usize, offspring: &[usize]) -> Checked {
        let witnesses = Vec::from_iter(self.voters.iter().copied());
        self.await_one_cluster(&[index], &witnesses).await?;
        self.pass(GRACE).await?;

        for machine in offspring.iter().chain([&index]) {
            self.crash(*machine);
        }
        Ok(())
    }

    /// Returns whether a member with an old image becomes a normal follower. Fails if it remains a separate cluster.
    async fn comes_to_follow(&mut self, index: usize) -> Checked<bool> {
        let (began, address) = (Instant::now(), self.cluster.address(index).to_owned());
        loop {
            self.pass(4 * TICK).await?;
            if !self.runs(index) {
                return Ok(false);
            }

            let is_late = began.elapsed() > GRACE;
            let key = format!("image/{}", simulator::elapsed().as_millis());
            if write_at(&address, &key).await.is_err() {
                if is_late {
                    return Ok(false);
                }
                continue;
            }

            // A follower has passed the write on, and has no key that the cluster lacks. The load adds keys all the
            // time, so the cluster is read last.
            let own = read_at(&address, Consistency::STALE).await;
            let all = self.read_all().await?;
            let fault = match own {
                _ if !all.contains_key(key.as_bytes()) => "acknowledges a write",
                Ok(own) if own.keys().any(|key| !all.contains_key(key)) => "serves a key",
                Ok(own) if own.contains_key(key.as_bytes()) => return Ok(true),
                _ if is_late => return Ok(false),
                _ => continue,
            };

            if is_late {
                let alarms = self.cluster.status(index).await.map(|status| status.alarms);
                let what = format!(
                    "{GRACE:?} after its return, n{} {fault} that its cluster lacks, and raises {:?}",
                    index + 1,
                    alarms.unwrap_or_default()
                );
                return Err(self.explain(PROMISE, &what).await);
            }
        }
    }

    /// Starts a removed member, which may not know of its removal. It runs during the next steps, unless it exits.
    pub(super) async fn return_after_removal(&mut self) -> Checked<bool> {
        let machines = 0..self.cluster.members().len();
        let removed = machines.filter(|index| !self.voters.contains(index) && !self.runs(*index));
        let removed = Vec::from_iter(removed.filter(|index| !self.never_joined.contains(index)));
        let Some(&index) = removed.choose(&mut self.rng) else {
            return Ok(false);
        };

        tell(format_args!("STEP: the removed n{} returns", index + 1));
        self.boot(index);
        self.pass_up_to(Duration::from_secs(3)).await?;

        // It has forgotten nothing, so whatever it acknowledges must be in the cluster.
        let key = format!("removed/{}", simulator::elapsed().as_millis());
        if write_at(self.cluster.address(index), &key).await.is_ok() {
            self.ledger.note(key);
        }
        Ok(true)
    }
}
