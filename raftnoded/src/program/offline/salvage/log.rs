//! Applies the readable entries of a log to what is left of a state.

use std::{error::Error, path::Path};

use common::types::Rejection;
use raftnoded_base::engine::{Batch, EngineError, Reader, Writes, remains::Remains};
use raftnoded_raft::{log::damaged::DamagedLog, salvage::for_each_command};
use raftnoded_state::state_machine::{
    self, Action, Applier, Position, Proposal, Refusal, SUPPORTED_LEVEL,
    layout::{keys::Key, record},
};

use super::{Report, describe};
use crate::data_dir::{damage::DamageFiles, identity::Identity};

/// Applies the entries that the state lacks, committed or not.
pub(super) fn replay(
    data_dir: &Path,
    identity: Option<&Identity>,
    remains: &Remains,
    state: &mut Batch<'_>,
    report: &Report,
) -> Result<(), Box<dyn Error>> {
    let applied = state_machine::applied(&*state)?;
    if let Some(loss) = remains.take_losses().first() {
        // A write could happen twice.
        return Err(describe(loss).into());
    }
    substitute_globals(remains, state, report)?;
    if applied.is_none() {
        state_machine::initialize(state)?;
    }
    let files = DamageFiles(data_dir.to_owned());
    let owner = identity.and_then(|own| Some(own.membership.as_ref()?.member_id(own.incarnation)));
    let seal = owner.and_then(|owner| files.seal(owner).read());
    let log = DamagedLog::read(&files.current_log(), applied, seal)?;
    if let Some(identity) = identity {
        check_log(&log, identity, report)?;
    }
    let first_lost = report_lost_entries(&log, applied, report);

    let mut lenient = Lenient::default();
    if first_lost.is_some() && applied.is_none() {
        assume_latest_level(state);
    }
    let visited = for_each_command(&log, |at, command| {
        if first_lost.is_some_and(|lost| lost < at.index) {
            lenient.note_loss();
        }
        lenient.apply(remains, state, at, command);
    });
    lenient.finish(report);
    Ok(visited?)
}

/// Replaces lost records without which a write could reuse an id, or be refused.
pub(super) fn substitute_globals(
    remains: &Remains,
    state: &mut Batch<'_>,
    report: &Report,
) -> Result<(), EngineError> {
    for (key, substitute) in [
        (Key::NextNamespaceId, record::encode(&(u32::MAX / 2))),
        (Key::NextPartsId, record::encode(&(u64::MAX / 2))),
        (Key::Level, record::encode(&SUPPORTED_LEVEL)),
    ] {
        state.get(&key.encode())?;
        if let Some(loss) = remains.take_losses().first() {
            report.add(describe(loss));
            state.put(key.encode(), substitute);
        }
    }
    Ok(())
}

/// Sets the level of a state that starts empty. The entry that has raised it may be lost.
pub(super) fn assume_latest_level(state: &mut Batch<'_>) {
    state.put(Key::Level.encode(), record::encode(&SUPPORTED_LEVEL));
}

/// Applies commands whatever is lost, and counts those whose results are in doubt.
#[derive(Default)]
pub(super) struct Lenient {
    /// Whether something before the next command is lost.
    follows_loss: bool,
    doubtful: u64,
    first_cause: Option<String>,
}

impl Lenient {
    pub(super) fn note_loss(&mut self) {
        self.follows_loss = true;
    }

    /// Applies a command to the `state` that lies over the `remains`.
    pub(super) fn apply(
        &mut self,
        remains: &Remains,
        state: &mut Batch<'_>,
        at: Position,
        command: &[u8],
    ) {
        let mut cause = None;
        match apply(&*state, at, command, self.follows_loss) {
            Ok(writes) => {
                for (key, value) in writes {
                    match value {
                        Some(value) => state.put(key, value),
                        None => state.delete(key),
                    }
                }
            }
            Err(error) => cause = Some(error.to_string()),
        }

        if let Some(cause) = remains.take_losses().first().map(describe).or(cause) {
            self.doubtful += 1;
            self.first_cause.get_or_insert(cause);
        }
    }

    pub(super) fn finish(self, report: &Report) {
        if let Some(cause) = self.first_cause {
            report.add(format!(
                "{} of the latest writes depend on lost records, so their results may be missing or wrong \
                 (first: {cause})",
                self.doubtful
            ));
        }
    }
}

/// Names a range of lost entries.
pub(super) fn describe_lost(first: u64, last: u64) -> String {
    let missing = match first == last {
        true => format!("the write of revision {first} is"),
        false => format!("the writes of the revisions {first} to {last} are"),
    };
    format!("{missing} missing, so later writes may have other results")
}

/// Compares the log with what the identity file says about it.
fn check_log(log: &DamagedLog, identity: &Identity, report: &Report) -> Result<(), &'static str> {
    let Some(member) = identity.membership.as_ref().filter(|it| it.log_begun) else {
        return Ok(());
    };
    let is_empty = !log.knows_vote() && log.knows_end() && log.committed().is_none();
    if log
        .owner()
        .map_or(is_empty, |it| it != member.member_id(identity.incarnation))
    {
        return Err("it is gone, or belongs to another member");
    }
    if member
        .must_hold
        .is_some_and(|it| log.base() < Some(it) && !log.has_reached(it))
    {
        report.add("the latest writes are missing, because the log has lost its end".to_owned());
    }
    Ok(())
}

/// Names the entries that neither the state nor the log has. Returns the index of the first one.
fn report_lost_entries(
    log: &DamagedLog,
    applied: Option<Position>,
    report: &Report,
) -> Option<u64> {
    let next = applied.map_or(0, |it| it.index + 1);
    let purged = log.base().map(|base| (next, base.index));
    let holes = log
        .holes()
        .into_iter()
        .map(|hole| (hole.first.max(next), hole.last));
    let lost = Vec::from_iter(
        purged
            .into_iter()
            .chain(holes)
            .filter(|(first, last)| first <= last),
    );
    for (first, last) in &lost {
        report.add(describe_lost(*first, *last));
    }
    if !log.knows_end() {
        report.add(
            "the latest writes may be missing, because the end of the log is damaged".to_owned(),
        );
    }
    lost.first().map(|(first, _)| *first)
}

/// Applies a command. If it `follows_loss`, a lost entry may have created its user, its namespace or its session.
fn apply(
    state: &dyn Reader,
    at: Position,
    command: &[u8],
    follows_loss: bool,
) -> Result<Writes, Box<dyn Error>> {
    let mut proposal = Proposal::decode(command).map_err(|it| it.to_string())?;
    if follows_loss && let Action::Write { policy, .. } = &mut proposal.action {
        policy.create_namespaces = true;
        proposal.author.access = proposal
            .author
            .access
            .min(state_machine::access_revision(state)?);
    }
    loop {
        let mut applier = Applier::new(state)?;
        applier.limit_events(0);
        let reply = applier.apply(at.index, &proposal)?;
        let lacks_session = matches!(
            reply,
            Err(Refusal::Rejected(Rejection::SessionExpired { .. }))
        );
        match &mut proposal.action {
            Action::Write {
                tag: tag @ Some(_), ..
            } if follows_loss && lacks_session => *tag = None,
            _ => return Ok(applier.finish(Some(at)).writes),
        }
    }
}
