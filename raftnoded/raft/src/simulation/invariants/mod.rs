//! The invariants, checked against the records on the disks, the metrics of the members and the
//! replies to clients.
//!
//! The first five are the properties of Raft (Ongaro and Ousterhout, "In Search of an
//! Understandable Consensus Algorithm", 2014, figure 3). The others are promises of this program.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt,
};

use raftnoded_base::wal::Record;
use raftnoded_state::state_machine::Position;

use super::mirror::{self, Entry, Mirror, Voters};
use crate::{
    storage::log::index::record,
    types::{
        Vote,
        codec::{self, kind},
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Property {
    /// At most one leader is elected in a term, and no member votes for two candidates.
    ElectionSafety,
    /// A leader never overwrites or deletes entries in its log.
    LeaderAppendOnly,
    /// If two logs have an entry with the same index and term, they are equal up to that entry.
    LogMatching,
    /// An entry committed in a term is in the logs of the leaders of all later terms.
    LeaderCompleteness,
    /// Members never apply different entries at the same index.
    StateMachineSafety,
    /// Members that have applied the same index have the same state.
    EqualReplicas,
    /// Only committed entries are applied, and the applied index never decreases.
    AppliedIsCommitted,
    /// Term and vote never go back, not even in a crash.
    HardState,
    /// A committed entry is synced by a majority, and synced entries survive a crash.
    Durability,
    /// An acknowledged write is in the log, at the revision that the client got.
    Acknowledged,
    /// A rejected write is never in the log.
    Refused,
    /// No write is applied after a change of rights that the check of its author did not see.
    Revocation,
    /// A write with a session is applied once, however often it is sent.
    ExactlyOnce,
    /// A linearizable read returns every write that was acknowledged before it began.
    Linearizable,
    /// The timestamps of a leader's commands never decrease.
    Clock,
    /// A key never expires before its TTL has passed.
    NeverEarly,
    /// While the cluster is available, a key expires after its TTL and a bounded delay for each
    /// leader change.
    ExpiresInTime,
    /// A lease that is renewed all the time survives every outage.
    LeaseSurvives,
    /// A member stops only if it was told to.
    Running,
    /// After the faults, there is a leader, writes succeed, and the replicas become equal.
    Heals,
}

/// A violated property.
#[derive(Clone, Debug)]
pub(super) struct Violation {
    pub(super) property: Property,
    pub(super) detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is violated: {}", self.property, self.detail)
    }
}

/// What is known about one member.
#[derive(Default)]
struct Replica {
    /// Its records, synced or not.
    written: Mirror,
    /// The records that are certain to survive a crash.
    durable: Mirror,
    /// The last vote that the member was told is durable.
    claimed: Option<Vote>,
    /// The highest index that it reported as committed since its start.
    committed: Option<u64>,
    applied: Option<u64>,
    /// The term and the timestamp of its last command.
    stamped: (u64, u64),
}

/// What is known about the cluster, and the first violation.
#[derive(Default)]
pub(super) struct Invariants {
    replicas: BTreeMap<u64, Replica>,
    leaders: BTreeMap<u64, u64>,
    votes: HashMap<(u64, u64), u64>,
    /// The digest of each entry and the term of the entry before it, by index and term.
    entries: HashMap<(u64, u64), (u64, Option<u64>)>,
    /// Committed entries, by index.
    committed: BTreeMap<u64, Entry>,
    /// The term in which each entry was committed, by index.
    committed_in: HashMap<u64, u64>,
    /// Committed memberships, by index.
    memberships: BTreeMap<u64, Voters>,
    /// The digest of the state, by applied index.
    states: HashMap<u64, u64>,
    refused: HashSet<u64>,
    commands: HashSet<u64>,
    /// The commands that change rights.
    rights: HashSet<u64>,
    violation: Option<Violation>,
}

fn leads(node: u64, vote: Option<Vote>) -> Option<u64> {
    vote.filter(|vote| vote.committed && vote.leader_id.voted_for == node)
        .map(|vote| vote.leader_id.term)
}

/// Returns whether a vote may replace another: it is the same, it has a later term, or it confirms
/// the elected leader.
fn follows(before: Vote, after: Vote) -> bool {
    let old = before.leader_id;
    let new = after.leader_id;
    before == after
        || new.term > old.term
        || (new.term == old.term && after.committed && !before.committed)
}

impl Invariants {
    pub(super) fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Notes a violation. Only the first one is kept.
    pub(super) fn violated(&mut self, property: Property, detail: impl Into<String>) {
        self.violation.get_or_insert_with(|| Violation {
            property,
            detail: detail.into(),
        });
    }

    fn check(&mut self, holds: bool, property: Property, detail: impl FnOnce() -> String) {
        if !holds {
            self.violated(property, detail());
        }
    }

    pub(super) fn committed(&self) -> usize {
        self.committed.len()
    }

    pub(super) fn last_committed(&self) -> Option<u64> {
        self.committed.last_key_value().map(|(index, _)| *index)
    }

    pub(super) fn elections(&self) -> usize {
        self.leaders.len()
    }

    /// Returns the voters of the last committed membership.
    pub(super) fn voters(&self) -> Voters {
        let last = self.memberships.last_key_value();
        last.map(|(_, voters)| voters.clone()).unwrap_or_default()
    }

    /// Checks a record that a member writes.
    pub(super) fn recorded(&mut self, node: u64, found: &Record) {
        let replica = self.replicas.entry(node).or_default();
        let vote = replica.written.vote;
        let next = replica.written.next();
        let leads = leads(node, vote);
        if mirror::is_entry(found) {
            let index = found.index;
            let before = index.checked_sub(1);
            let before = before.and_then(|before| replica.written.term_at(before));
            let gap = index != next && replica.written.get(next.wrapping_sub(1)).is_some();
            let (term, last) = replica.stamped;
            let stamp = mirror::stamp_of(&found.payload);
            if found.kind == kind::COMMAND && leads == Some(found.term) {
                replica.stamped = (found.term, stamp);
            }
            replica.written.take(found);
            let digest = replica.written.get(index).map_or(0, |entry| entry.digest);
            self.check(!gap, Property::LogMatching, || {
                format!("member {node} writes entry {index} where {next} should follow")
            });
            let back = found.kind == kind::COMMAND && leads == Some(term) && stamp < last;
            self.check(!back, Property::Clock, || {
                format!("leader {node} stamps entry {index} with {stamp} after {last}")
            });
            self.matches(node, index, found.term, digest, before);
            return;
        }
        match found.kind {
            record::VOTE => {
                replica.written.take(found);
                let now = replica.written.vote;
                let back = vote.zip(now).is_some_and(|(old, new)| !follows(old, new));
                self.check(!back, Property::HardState, || {
                    format!("member {node} saves vote {now:?} after {vote:?}")
                });
            }
            record::TRUNCATE => {
                replica.written.take(found);
                let shorter = replica.written.next() < next;
                self.check(
                    !shorter || leads.is_none(),
                    Property::LeaderAppendOnly,
                    || {
                        format!(
                            "leader {node} of term {leads:?} cuts its log behind {}",
                            found.index
                        )
                    },
                );
            }
            record::COMMITTED => self.commits(node, found.index),
            _ => replica.written.take(found),
        }
    }

    fn matches(&mut self, node: u64, index: u64, term: u64, digest: u64, before: Option<u64>) {
        let known = self
            .entries
            .entry((index, term))
            .or_insert((digest, before));
        let differs = known.0 != digest;
        // The term before an entry is unknown if a snapshot precedes it.
        let forks = known.1.zip(before).is_some_and(|(one, other)| one != other);
        known.1 = known.1.or(before);
        self.check(!differs && !forks, Property::LogMatching, || {
            format!("member {node} has another entry {term}-{index}, or another one before it")
        });
    }

    /// Notes that a record is durable.
    pub(super) fn durable(&mut self, node: u64, found: &Record) {
        self.replicas.entry(node).or_default().durable.take(found);
    }

    /// Notes that a member was told that a record is durable. From then on a vote counts. If a
    /// crash removes it earlier, no other member knows it.
    pub(super) fn claimed(&mut self, node: u64, found: &Record) {
        if found.kind != record::VOTE {
            return;
        }
        let vote = codec::decode_vote(&found.payload).ok();
        self.replicas.entry(node).or_default().claimed = vote;
        // A committed vote names the elected leader, not this member's choice.
        if let Some(vote) = vote.filter(|vote| !vote.committed) {
            let id = vote.leader_id;
            self.votes_for(node, id.term, id.voted_for);
        }
    }

    /// Notes that a member grants its vote to a candidate.
    pub(super) fn grants(&mut self, node: u64, vote: Vote) {
        self.has_voted(node, vote.leader_id.term, vote.leader_id.voted_for);
    }

    /// Checks that the vote for a candidate would survive a crash.
    fn has_voted(&mut self, node: u64, term: u64, candidate: u64) {
        let claimed = self.replicas.get(&node).and_then(|replica| replica.claimed);
        let kept = claimed.is_some_and(|vote| {
            let id = vote.leader_id;
            id.term > term || (id.term == term && id.voted_for == candidate)
        });
        self.check(kept, Property::HardState, || {
            format!("the vote of member {node} for {candidate} in term {term} counts, and its disk has {claimed:?}")
        });
    }

    /// Checks the records that a member finds after a crash. `lost` is an entry that the member was
    /// told is durable, and that is missing.
    pub(super) fn recovered<'a>(
        &mut self,
        node: u64,
        records: impl IntoIterator<Item = &'a Record>,
        lost: Option<u64>,
    ) {
        let found = Mirror::replay(records);
        let before = self.replicas.entry(node).or_default().claimed;
        let replica = Replica {
            claimed: found.vote,
            durable: found.clone(),
            written: found,
            ..Replica::default()
        };
        let after = replica.claimed;
        self.replicas.insert(node, replica);
        let kept = before.is_none_or(|old| after.is_some_and(|new| follows(old, new)));
        self.check(kept, Property::HardState, || {
            format!("a crash takes the vote {before:?} from member {node}, which finds {after:?}")
        });
        self.check(lost.is_none(), Property::Durability, || {
            format!("a crash takes entry {lost:?} from member {node}, which was synced")
        });
    }

    /// Checks a member that leads: a majority must have voted for it.
    pub(super) fn leads(&mut self, node: u64, term: u64) {
        let before = self.leaders.insert(term, node);
        self.check(
            before.is_none_or(|before| before == node),
            Property::ElectionSafety,
            || format!("members {before:?} and {node} lead in term {term}"),
        );
        if before.is_some() {
            return;
        }
        self.has_voted(node, term, node);
        let Some(replica) = self.replicas.get(&node) else {
            return;
        };
        let log = &replica.written;
        // A member that was paused may learn of its election after a later leader has committed entries.
        let missing = self
            .committed
            .range(log.first()..)
            .filter(|(index, _)| self.committed_in.get(index) <= Some(&term))
            .find(|(index, entry)| !log.holds(**index, **entry))
            .map(|(index, entry)| (*index, entry.term));
        self.check(missing.is_none(), Property::LeaderCompleteness, || {
            format!("leader {node} of term {term} lacks {missing:?}, which is committed")
        });
    }

    /// Notes a member's vote.
    fn votes_for(&mut self, node: u64, term: u64, candidate: u64) {
        let before = self.votes.insert((node, term), candidate);
        self.check(
            before.is_none_or(|before| before == candidate),
            Property::ElectionSafety,
            || format!("member {node} votes for {before:?} and {candidate} in term {term}"),
        );
    }

    /// Notes that a member considers its log committed up to an index.
    fn commits(&mut self, node: u64, upto: u64) {
        let Some(replica) = self.replicas.get_mut(&node) else {
            return;
        };
        let from = replica.committed.map_or(0, |index| index + 1);
        let from = from.max(replica.written.first());
        replica.committed = replica.committed.max(Some(upto));
        for index in from..=upto {
            let entry = self
                .replicas
                .get(&node)
                .and_then(|replica| replica.written.get(index));
            let Some(entry) = entry else {
                self.violated(
                    Property::AppliedIsCommitted,
                    format!("member {node} commits {upto}, and has no entry {index}"),
                );
                return;
            };
            match self.committed.get(&index) {
                Some(known) => {
                    let same = *known == entry;
                    self.check(same, Property::StateMachineSafety, || {
                        format!("member {node} commits another entry {index}")
                    });
                }
                None => self.commits_first(node, index, entry),
            }
        }
    }

    fn commits_first(&mut self, node: u64, index: u64, entry: Entry) {
        let mut short = None;
        if let Some(replica) = self.replicas.get(&node) {
            let term = replica.written.vote.map(|vote| vote.leader_id.term);
            self.committed_in.extend(term.map(|term| (index, term)));
            if let Some((at, voters)) = replica.written.voters_at(index)
                && *at == index
            {
                self.memberships.insert(index, voters.clone());
            }
            // The other members learn about the commit later.
            let voters = replica
                .written
                .voters_at(u64::MAX)
                .map(|(_, voters)| voters);
            let voters = voters.or_else(|| self.memberships.values().next_back());
            let have = |id: &&u64| {
                let voter = self.replicas.get(id);
                voter.is_some_and(|voter| voter.durable.holds(index, entry))
            };
            if leads(node, replica.written.vote).is_some() {
                let sets = voters.into_iter().flatten();
                short = sets
                    .map(|set| (set.iter().filter(have).count(), set.len()))
                    .find(|(have, all)| have * 2 <= *all);
            }
        }
        self.committed.insert(index, entry);
        if entry.command != 0 {
            self.commands.insert(entry.command);
        }
        self.check(short.is_none(), Property::Durability, || {
            format!("leader {node} commits entry {index}, which {short:?} voters have synced")
        });
        let refused = self.refused.contains(&entry.command);
        self.check(!refused, Property::Refused, || {
            format!("entry {index} is committed, and its client was told that it is not")
        });
    }

    /// Compares the state of a member after an index with that of the others.
    pub(super) fn applied(&mut self, node: u64, at: Position, digest: u64) {
        let replica = self.replicas.entry(node).or_default();
        let before = replica.applied.replace(at.index);
        self.check(
            before.is_none_or(|before| before < at.index),
            Property::AppliedIsCommitted,
            || format!("member {node} applies {} after {before:?}", at.index),
        );
        let committed = self.committed.get(&at.index).map(|entry| entry.term);
        self.check(committed.is_some(), Property::AppliedIsCommitted, || {
            format!("member {node} applies {}, which is not committed", at.index)
        });
        self.check(
            committed.is_none_or(|term| term == at.term),
            Property::StateMachineSafety,
            || format!("member {node} applies {at:?}, and {committed:?} is committed"),
        );
        let known = *self.states.entry(at.index).or_insert(digest);
        self.check(known == digest, Property::EqualReplicas, || {
            format!("the state of member {node} at {} is another one", at.index)
        });
    }

    /// Checks the applied and committed index that a member reports.
    pub(super) fn says(&mut self, node: u64, applied: Option<u64>, committed: Option<u64>) {
        self.check(applied <= committed, Property::AppliedIsCommitted, || {
            format!("member {node} has applied {applied:?} and committed {committed:?}")
        });
    }

    /// Notes that a command changes rights.
    pub(super) fn changes_rights(&mut self, command: u64) {
        self.rights.insert(command);
    }

    /// Notes that a client got a revision for its command. `sent` has the digest of each attempt, and the
    /// access revision of its check.
    pub(super) fn acknowledged(&mut self, sent: &[(u64, u64)], revision: u64) {
        let there = self.committed.get(&revision).copied();
        let applied = sent
            .iter()
            .find(|(command, _)| there.is_some_and(|entry| entry.command == *command));
        let Some((command, access)) = applied else {
            let detail =
                format!("a write was acknowledged at {revision}, where {there:?} is committed");
            return self.violated(Property::Acknowledged, detail);
        };
        if self.rights.contains(command) {
            // The operator changes rights, and needs none.
            return;
        }
        let since = revision.min(access + 1);
        let mut unseen = self.committed.range(since..revision);
        let change = unseen.find(|(_, entry)| self.rights.contains(&entry.command));
        let change = change.map(|(index, _)| *index);
        self.check(change.is_none(), Property::Revocation, || {
            format!("a write is applied at {revision}, its rights are from {access}, and {change:?} changes them")
        });
    }

    /// Notes that a client's command was rejected.
    pub(super) fn refused(&mut self, command: u64) {
        self.refused.insert(command);
        let written = self.commands.contains(&command);
        self.check(!written, Property::Refused, || {
            "a write was refused that is committed".to_owned()
        });
    }
}

mod tests;
