//! Repairs a [damaged log](raftnoded_raft::log::damaged) while the member starts.

use std::{sync::Arc, time::Instant};

use raftnoded_base::{
    process::failure::{DATA, Failure},
    wal,
};
use raftnoded_raft::{
    log::{LogStore, damaged::DamagedLog},
    machine::files::SnapshotFiles,
    repair::{OwnLog, Repaired},
    types::MemberId,
};
use raftnoded_state::state_machine;

use super::record;
use crate::{
    data_dir::{identity::Membership, open},
    node::Node,
};

impl Node {
    /// Writes a sound log, which takes the place of the damaged one when the log is next opened.
    pub(in crate::node) async fn repair_log(
        &mut self,
        damage: &str,
        membership: &Membership,
    ) -> Result<(), Failure> {
        let (marks, began) = (self.damage_files(), Instant::now());
        tracing::error!(damage, "repairing the log: check the disk");
        self.report("log", damage, "reading its files");

        // Read what is left of the log, and check that it can be repaired.
        let own = membership.member_id(self.identity.incarnation);
        let (files, log) = self.read_damaged_log(own).await?;
        check(&log, own, membership, damage)?;
        self.make_room_for(&log)?;

        // Ask other members only if entries may be lost. They send those entries, or a state after which the log
        // begins. `fetched` is `None` unless they have sent a state.
        let fetched = if log.holes().is_empty() && !log.doubts_end() {
            None
        } else {
            self.fetch(
                damage,
                membership,
                &files,
                OwnLog::Damaged(Arc::clone(&log)),
            )
            .await?
        };
        if let Some(fetched) = &fetched {
            log.begin_after(fetched.applied);
        }

        // Write the new log as a draft beside the damaged one.
        self.write_log(log, own, fetched.as_ref().map_or(0, |it| it.term))
            .await?;
        record(&files, Repaired::File)?;

        // Commit the log before the state, because the log has the term of the new state. After a crash between the
        // two, the state is fetched again.
        marks.commit_log()?;
        if let Some(fetched) = fetched {
            marks.begin(damage)?;
            self.replace_state(fetched, &files).await?;
            marks.end()?;
        }

        let elapsed_ms = began.elapsed().as_millis() as u64;
        tracing::warn!(set_aside = %marks.aside().display(), elapsed_ms, "log repaired");
        Ok(())
    }

    async fn read_damaged_log(
        &self,
        own: MemberId,
    ) -> Result<(SnapshotFiles, Arc<DamagedLog>), Failure> {
        let (store, memory) = (self.identity.store, self.config.max_memory.0);
        let marks = self.damage_files();
        self.blocking(move || {
            let files = open::snapshot_files(&marks.0)?;
            let read_position = || -> Result<_, Failure> {
                let engine = open::stored_state(&marks.0, store, memory, own.cluster, &files)?;
                engine.verify()?;
                Ok(state_machine::applied(&*engine)?)
            };
            // A damaged state covers nothing.
            let applied = match marks.pending().map_or_else(read_position, |_| Ok(None)) {
                Err(failure) if failure.is_damage => None,
                applied => applied?,
            };
            let log = DamagedLog::read(&marks.current_log(), applied, marks.seal(own).read())
                .map_err(|error| Failure::new(DATA, error))?;
            Ok((files, Arc::new(log)))
        })
        .await
    }

    /// Fails unless a copy of the log fits. Its writer would wait for space in silence.
    fn make_room_for(&self, log: &DamagedLog) -> Result<(), Failure> {
        let bytes = log.kept_bytes() + u64::from(self.log_options().segment_bytes);
        if self.disk.has_room(bytes) {
            return Ok(());
        }
        // The next attempt may fit without the files of the last repair.
        let marks = self.damage_files();
        marks
            .discard()
            .map_err(Failure::io("remove", &marks.aside()))?;
        Err(Failure::new(DATA, "the disk has no room for a repaired log").for_lack_of_space(true))
    }

    /// Writes the draft of the new log. Its vote has at least this `term`.
    async fn write_log(
        &self,
        damaged: Arc<DamagedLog>,
        own: MemberId,
        term: u64,
    ) -> Result<(), Failure> {
        let options = wal::Options {
            fsync: true,
            ..self.log_options()
        };
        self.make_room_for(&damaged)?;
        let draft = self.damage_files().log_draft();
        let mut log = self
            .blocking(move || LogStore::open(draft, options, Box::new(|_| {})))
            .await?;
        log.set_owner(own).await.map_err(Failure::log)?;
        damaged.copy_to(&mut log).await.map_err(Failure::log)?;
        log.raise_term(term, own.node).await.map_err(Failure::log)?;
        self.blocking(move || log.close().map_err(Failure::log))
            .await
    }
}

/// Fails if no other member can tell what the log has lost.
fn check(
    log: &DamagedLog,
    own: MemberId,
    membership: &Membership,
    damage: &str,
) -> Result<(), Failure> {
    let has_lost_end = membership.must_hold.is_some_and(|it| !log.has_reached(it));
    let reason = if log.owner().is_some_and(|owner| owner != own) {
        "The log belongs to another member"
    } else if !log.knows_vote() || !log.knows_end() || has_lost_end {
        "The member may have lost its vote or its last entries, so it must not come back under its old id"
    } else {
        return Ok(());
    };
    Err(Failure::replace_member(format!(
        "{damage}. {reason}. The files are unchanged:"
    )))
}

#[cfg(test)]
mod tests {
    use raftnoded_raft::types::MemberInfo;
    use raftnoded_state::state_machine::Position;

    use super::*;

    #[tokio::test]
    async fn only_the_own_log_is_repaired_and_only_if_it_has_its_known_end() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("wal");
        let options = wal::Options {
            segment_bytes: 16 << 10,
            fsync: true,
        };
        let own = MemberId {
            cluster: 7,
            node: 1,
            incarnation: 1,
        };
        let at = |index| Position { term: 2, index };

        let log = LogStore::open(path.clone(), options, Box::new(|_| {})).unwrap();
        log.set_owner(own).await.unwrap();
        log.begin_after(at(9), 1, MemberInfo::default())
            .await
            .unwrap();
        log.close().unwrap();

        let log = DamagedLog::read(&path, None, None).unwrap();
        let is_repaired = |member, index| {
            let membership = Membership {
                must_hold: Some(at(index)),
                ..Membership::default()
            };
            check(&log, member, &membership, "damage").is_ok()
        };
        assert!(is_repaired(own, 10));
        assert!(!is_repaired(own, 11));
        assert!(!is_repaired(MemberId { node: 2, ..own }, 10));
    }
}
