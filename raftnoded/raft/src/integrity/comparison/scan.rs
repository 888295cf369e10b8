//! Compares all records of all members.
//!
//! A member scans after its start, which includes a join. The leader also scans regularly, and for an operator.
//!
//! A scan has parts, and all members read a part at the same revision. Each part gets a new revision, because a view
//! for a whole slow scan would keep every replaced value in memory or on disk, and would delay an erasure.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    protocol::{Compare, Comparison},
    types::{Problem, ProblemCode},
};
use raftnoded_state::state_machine::{self, Digest};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::verdicts::{Members, Verdicts};
use crate::{
    core::{consensus::Consensus, contact::Contact},
    integrity::repair::files::FileCheck,
    peer::protocol::{Answer, Question},
    types::blocking::run_blocking,
};

/// The pause between two regular scans.
const INTERVAL: Duration = Duration::from_secs(600);

/// The first pause before a scan is repeated. It doubles.
const FIRST_RETRY: Duration = Duration::from_secs(2);

/// How often a member checks whether a scan is due.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The pause after a part, as a multiple of its work. A scan that hurries pauses only as long as it works.
const PAUSE: u32 = 50;

/// How long the scan after a start hurries.
const HURRY_FOR: Duration = Duration::from_secs(45);

/// The time by which the revision of a part lies ahead. It grows until the question reaches all members before it.
const MIN_LEAD_TIME: Duration = Duration::from_millis(20);
const MAX_LEAD_TIME: Duration = Duration::from_millis(2560);

/// How often a part is tried, before the members that miss its revision are left out.
const ATTEMPTS: u32 = 8;

/// How long a member waits for the revision, and how long its whole answer may take.
const REVISION_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a damaged member waits for the first scan. It would give up after twice that time.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// This many failed scans in a row raise an alarm.
const FAILURES: u32 = 5;

/// A scan in progress.
struct Scan {
    /// The other members that have compared all parts so far.
    members: Members,
    dispute: BTreeSet<u64>,
    began: Instant,
    hurry_for: Duration,
    lead_time: Duration,
    pause: Duration,
}

/// The result of a part.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Equal,
    /// These members differ from a majority.
    Odd(Vec<u64>),
    Dispute,
}

fn judge<T: PartialEq>(
    results: &BTreeMap<u64, T>,
    is_majority: impl Fn(&[u64]) -> bool,
) -> Verdict {
    for result in results.values() {
        let ids = results.keys().copied();
        let (same, other): (Vec<u64>, Vec<u64>) = ids.partition(|id| results[id] == *result);
        if other.is_empty() {
            return Verdict::Equal;
        }
        if is_majority(&same) {
            return Verdict::Odd(other);
        }
    }
    Verdict::Dispute
}

/// Explains an answer without a digest. The text follows the name of the member.
fn excuse(answer: Answer) -> String {
    match answer {
        Answer::Failed(reason) => reason,
        Answer::Behind => "has not reached the revision in time".to_owned(),
        _ => "has missed the revision".to_owned(),
    }
}

#[derive(Default)]
struct State {
    /// How long the scan that an operator waits for may hurry, until it has begun.
    requested: Option<Duration>,
    latest: Comparison,
    /// Whether a scan has reached its end since the start.
    has_scanned: bool,
    /// Since when a damaged member waits for that.
    awaited: Option<Instant>,
    /// Why the latest scans have failed, if that has happened often.
    obstacle: Option<String>,
}

/// Runs the scans of this member, and answers those of the others.
pub struct Scanner {
    consensus: Arc<Consensus>,
    contact: Arc<Contact>,
    file_check: Arc<FileCheck>,
    verdicts: Arc<Verdicts>,
    started_at: Instant,
    state: watch::Sender<State>,
    /// Held while a digest is computed, so that all scans together take one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Scanner {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        contact: &Arc<Contact>,
        file_check: &Arc<FileCheck>,
        verdicts: &Arc<Verdicts>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            contact: Arc::clone(contact),
            file_check: Arc::clone(file_check),
            verdicts: Arc::clone(verdicts),
            started_at: Instant::now(),
            state: watch::Sender::default(),
            turn: Arc::default(),
        })
    }

    /// Reports scans that keep failing.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let obstacle = self.state.borrow().obstacle.clone()?;
        let message = format!("cannot compare its data with the others: {obstacle}");
        Some(Problem::new(ProblemCode::ComparisonFailed, message))
    }

    /// Returns the progress of the latest scan of this member. A new scan replaces one that runs.
    pub fn compare(&self, request: Compare) -> Comparison {
        let hurry_for = match request {
            Compare::Progress => None,
            Compare::Start => Some(Duration::MAX),
            Compare::StartSlowly => Some(Duration::ZERO),
        };
        if hurry_for.is_some() {
            self.state.send_modify(|it| it.requested = hurry_for);
        }
        let state = self.state.borrow();
        match state.requested {
            Some(_) => running(),
            None => state.latest.clone(),
        }
    }

    /// Returns whether a damaged member must wait for the first scan of this one, and makes that scan hurry. A copy of
    /// a state that differs would outvote a member that is right.
    pub(crate) fn must_compare_first(&self) -> bool {
        // There is no scan without a leader, and the damaged member may be needed to elect one.
        let may_scan = self.consensus.view().leader.is_some()
            || self.started_at.elapsed() < self.consensus.timeouts().failover();
        let mut must_wait = false;
        self.state.send_modify(|state| {
            must_wait = may_scan
                && !state.has_scanned
                && state.awaited.get_or_insert_with(Instant::now).elapsed() < MAX_WAIT;
        });
        must_wait
    }

    pub(crate) async fn scan_regularly(self: Arc<Self>) {
        // The scan after the start is repeated until it has met a majority.
        let mut is_owed = true;
        // When the first scan began. Later scans hurry only for what is left of `HURRY_FOR`.
        let mut first = None;
        let mut due = Instant::now();
        let mut retry = FIRST_RETRY;
        let mut failures = 0;

        loop {
            // Wait until an operator requests a scan, or one is due. A due scan needs a recent state.
            let is_requested = timeout(CHECK_EVERY, self.scan_requested()).await.is_ok();
            let is_current = self
                .contact
                .state_age()
                .is_some_and(|age| age < self.consensus.timeouts().failover());
            let is_due = due <= Instant::now() && is_current && (is_owed || self.consensus.leads());
            if !is_requested && !is_due {
                continue;
            }

            // Run the scan. A new request cancels it, and starts another one.
            let mut hurry_for =
                HURRY_FOR.saturating_sub(first.get_or_insert_with(Instant::now).elapsed());
            self.state.send_modify(|state| {
                hurry_for = state.requested.take().unwrap_or(hurry_for);
                state.latest = running();
            });
            let result = tokio::select! {
                biased;
                () = self.scan_requested() => continue,
                result = self.scan(hurry_for) => result,
            };

            // Publish the result. A failure is reported as a problem only after several in a row.
            is_owed = result != Ok(true);
            let failure = result.err();
            failures = if failure.is_some() { failures + 1 } else { 0 };
            if let Some(reason) = &failure {
                tracing::info!(reason, "data not compared");
            }
            self.state.send_modify(|state| {
                if !is_owed {
                    state.has_scanned = true;
                    state.awaited = None;
                }
                state.obstacle = failure.clone().filter(|_| failures >= FAILURES);
                state.latest.is_running = false;
                state.latest.failure = failure;
            });

            // Repeat an owed scan after a pause that doubles.
            (due, retry) = if is_owed {
                (Instant::now() + retry, INTERVAL.min(retry * 2))
            } else {
                (Instant::now() + INTERVAL, FIRST_RETRY)
            };
        }
    }

    async fn scan_requested(&self) {
        let mut state = self.state.subscribe();
        // The sender is in `self`.
        let _ = state.wait_for(|it| it.requested.is_some()).await;
    }

    /// Compares all parts. Returns whether a majority has taken part, and no dispute is left.
    async fn scan(&self, hurry_for: Duration) -> Result<bool, String> {
        let mut scan = Scan {
            members: self.verdicts.comparable_members(),
            dispute: BTreeSet::new(),
            began: Instant::now(),
            hurry_for,
            lead_time: MIN_LEAD_TIME,
            pause: Duration::ZERO,
        };

        // Each part tells where the next one starts. The first starts at the empty key.
        let mut next = Some(Vec::new());
        while let Some(start) = next {
            let part = self.compare_part(&mut scan, &start).await?;
            self.state.send_modify(|state| {
                state.latest.records += part.records;
                state.latest.bytes += part.bytes;
            });
            next = part.next;
        }

        // `present` has the members that have compared all parts.
        let present = Vec::from_iter(
            scan.members
                .keys()
                .copied()
                .chain([self.consensus.node_id()]),
        );
        let elapsed_ms = scan.began.elapsed().as_millis() as u64;
        tracing::info!(members = present.len(), elapsed_ms, "data compared");

        // A scan without a dispute ends an earlier one only if all members of that dispute have taken part.
        if scan.dispute.is_empty()
            && self
                .verdicts
                .disputing()
                .iter()
                .all(|id| present.contains(id))
        {
            self.verdicts.set_scan_dispute(BTreeSet::new());
        }

        Ok(self.verdicts.are_majority(&present) && self.verdicts.disputing().is_empty())
    }

    /// Compares a part, and acts on a difference. Returns the digest of this member.
    async fn compare_part(&self, scan: &mut Scan, start: &[u8]) -> Result<Digest, String> {
        let is_majority = |ids: &[u64]| self.verdicts.are_majority(ids);
        let mut digests = self.collect_digests(scan, start).await?;
        if judge(&digests, is_majority) != Verdict::Equal {
            // One wrong read must not stop a member.
            digests = self.collect_digests(scan, start).await?;
        }
        match judge(&digests, is_majority) {
            Verdict::Equal => {}
            Verdict::Odd(ids) => {
                tracing::error!(odd = ?ids, "members differ in their records");
                scan.members.retain(|id, _| !ids.contains(id));
                self.verdicts.condemn(ids).await;
            }
            Verdict::Dispute => {
                let ids = BTreeSet::from_iter(digests.keys().copied());
                if scan.dispute.is_empty() {
                    tracing::error!(members = ?ids, "members differ in their records");
                }
                scan.dispute = ids.clone();
                self.verdicts.set_scan_dispute(ids);
            }
        }
        Ok(digests
            .remove(&self.consensus.node_id())
            .unwrap_or_default())
    }

    /// Returns the digests of a part at one revision, with that of this member. Leaves out members that have none.
    async fn collect_digests(
        &self,
        scan: &mut Scan,
        start: &[u8],
    ) -> Result<BTreeMap<u64, Digest>, String> {
        let own_id = self.consensus.node_id();
        let mut answers = BTreeMap::new();
        for _ in 0..ATTEMPTS {
            answers = self.ask_for_digests(scan, start).await;
            if answers.values().any(|it| *it == Answer::Passed) {
                scan.lead_time = MAX_LEAD_TIME.min(scan.lead_time * 2);
            } else if answers.get(&own_id) != Some(&Answer::Behind) {
                scan.lead_time = MIN_LEAD_TIME.max(scan.lead_time * 7 / 8);
                break;
            }
        }
        let mut digests = BTreeMap::new();
        for (id, answer) in answers {
            if let Answer::Digest { digest, .. } = answer {
                digests.insert(id, digest);
            } else if let Some(info) = scan.members.remove(&id) {
                let absent = (info.name, excuse(answer));
                self.state.send_modify(|it| it.latest.absent.push(absent));
            } else {
                return Err(format!("it {}", excuse(answer)));
            }
        }
        Ok(digests)
    }

    /// Pauses, chooses a revision, and asks all members.
    async fn ask_for_digests(&self, scan: &mut Scan, start: &[u8]) -> BTreeMap<u64, Answer> {
        sleep(scan.pause.saturating_sub(scan.lead_time)).await;

        // Choose an index that lies one lead time ahead: the log will probably grow as it has just done. For an idle
        // log, that is its last entry.
        let before = self.consensus.log().last_index();
        sleep(scan.lead_time).await;
        let last = self.consensus.log().last_index();
        let index = last + last.saturating_sub(before);

        let question = Question::Digest {
            index,
            start: start.to_vec(),
        };
        let (mut answers, own) = tokio::join!(
            self.verdicts
                .ask_all(&scan.members, &question, ANSWER_TIMEOUT),
            self.answer_digest(index, start.to_vec()),
        );
        answers.insert(
            self.consensus.node_id(),
            own.unwrap_or_else(Answer::unreadable),
        );

        // The slowest member decides the pause before the next part.
        let work = answers.values().filter_map(|answer| match answer {
            Answer::Digest { took, .. } => Some(*took),
            _ => None,
        });
        let work = work.max().unwrap_or_default().min(ANSWER_TIMEOUT);
        let awaited = self.state.borrow().awaited;
        let is_awaited = awaited.is_some_and(|since| since.elapsed() < MAX_WAIT);
        scan.pause = if is_awaited || scan.began.elapsed() < scan.hurry_for {
            work
        } else {
            work * PAUSE
        };

        answers
    }

    pub(crate) async fn answer_digest(&self, index: u64, start: Vec<u8>) -> io::Result<Answer> {
        if start.is_empty() {
            // A scan reads only the engine.
            self.file_check.check_soon();
        }
        let pinned = self.consensus.progress().pins.add(index);
        self.consensus
            .progress()
            .pins
            .serve(&**self.consensus.engine(), self.consensus.applied());
        let Ok(Ok(view)) = timeout(REVISION_TIMEOUT, pinned).await else {
            return Ok(Answer::Behind);
        };
        // The wait counts as work, so that several scans together are as slow as one.
        let began = Instant::now();
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let read = move || -> io::Result<Answer> {
            let _turn = turn;
            let applied = state_machine::applied(&*view).map_err(io::Error::other)?;
            if applied.map(|it| it.index) != Some(index) {
                return Ok(Answer::Passed);
            }
            let digest = state_machine::digest(&*view, &start).map_err(io::Error::other)?;
            let took = began.elapsed();
            Ok(Answer::Digest { digest, took })
        };
        run_blocking(read).await?
    }
}

fn running() -> Comparison {
    Comparison {
        is_running: true,
        ..Comparison::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_all_voters_decides() {
        // Each letter is the result of a member. The members after the voters are learners.
        for (voters, results, expected) in [
            (3, "aaa", Verdict::Equal),
            (3, "a", Verdict::Equal),
            (3, "baa", Verdict::Odd(vec![1])),
            (3, "ab", Verdict::Dispute),
            (3, "abc", Verdict::Dispute),
            (2, "ab", Verdict::Dispute),
            (2, "abb", Verdict::Dispute),
            (1, "abb", Verdict::Odd(vec![2, 3])),
            (4, "aabb", Verdict::Dispute),
            (5, "aab", Verdict::Dispute),
            (5, "bacaa", Verdict::Odd(vec![1, 3])),
        ] {
            let is_majority =
                |ids: &[u64]| 2 * ids.iter().filter(|id| **id <= voters).count() as u64 > voters;
            let by_member: BTreeMap<u64, char> = (1..).zip(results.chars()).collect();
            let verdict = judge(&by_member, is_majority);
            assert_eq!(verdict, expected, "{voters} voters: {results}");
        }
    }
}
