//! Lets a worker put a job back into a full namespace or cluster.
//!
//! Some libraries pop a job with one command, and store it with a later one: for a retry, when it is due, or at a
//! shutdown. The job would be lost if that command were refused. So a refused command runs again with the overdraft if
//! it returns a job. The hard part is to tell it from a producer's command, which may look the same:
//!
//! | the command | returns a job |
//! | --- | --- |
//! | is one that only workers send | always, so neither producers nor a restart can cause a loss |
//! | is one that Sidekiq's producers send, too | if the connection has just fetched a job from a sorted set |
//! | adds to a sorted set, or to the end of a list that workers pop | if the connection or the namespace has credit |
//! | changes a collection in another way | if the connection has [`Credit`] |

use common::{
    protocol::{Answer, End, Mutation, Step, StepResult},
    types::{CollectionKind, Element},
};
use raftnoded_state::hub::Credit;

use super::member::service::Service;

/// The sender of a step that may store a job, as far as the step shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sender<'a> {
    Worker,
    /// A producer of Sidekiq, or its scheduler.
    Producer,
    /// It has the namespace, and the end of a list.
    Unknown(&'a str, Option<End>),
}

/// Returns who sends a step, or `None` if the step cannot store a job.
fn sender(step: &Step) -> Option<Sender<'_>> {
    let Step::Mutate(step) = step else {
        return None;
    };
    Some(match (&step.operation, step.kind) {
        // Applications may put a prefix before the names of Sidekiq's keys.
        (Mutation::Add(..), CollectionKind::SortedSet) => {
            match step.key.rsplit(|byte| *byte == b':').next() {
                Some(b"retry" | b"dead") => Sender::Worker,
                Some(b"schedule") => Sender::Producer,
                _ => Sender::Unknown(&step.namespace, None),
            }
        }
        (Mutation::Push { end, values, .. }, _) => {
            match values.first().and_then(|job| sidekiq_fields(job)) {
                Some(fields)
                    if *end == End::Back || rfind(fields, b"\"retry_count\":").is_some() =>
                {
                    Sender::Worker
                }
                Some(_) => Sender::Producer,
                None => Sender::Unknown(&step.namespace, Some(*end)),
            }
        }
        _ => return None,
    })
}

/// Returns the JSON of a Sidekiq job from its id on, or `None` for other data. The user's arguments precede the id.
fn sidekiq_fields(job: &[u8]) -> Option<&[u8]> {
    let json = job.strip_prefix(b"{")?;
    let id = rfind(json, b"\"jid\":")?;
    rfind(json, b"\"class\":").map(|_| &json[id..])
}

fn rfind<const N: usize>(bytes: &[u8], part: &[u8; N]) -> Option<usize> {
    bytes.windows(N).rposition(|window| window == part)
}

/// Returns whether only a worker sends a step.
pub(crate) fn is_from_worker(step: &Step) -> bool {
    sender(step) == Some(Sender::Worker)
}

/// The jobs that a connection has taken, and may put back.
#[derive(Default)]
pub(crate) struct TakenJobs {
    credit: Credit,
}

impl TakenJobs {
    /// Adds to the credit if the result of a command is a job.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few results have a job")]
    pub(crate) fn earn(&mut self, result: &StepResult) {
        let is_of_sidekiq = |job: &[u8]| sidekiq_fields(job).is_some();
        // Sidekiq's workers need no credit, and a job that adds new jobs would fill the overdraft with it. Its
        // scheduler needs credit for the jobs that it has just fetched from a sorted set, and for no others.
        let (jobs, is_sidekiq) = match result {
            StepResult::Mutated(Answer::Numbered(_, jobs)) => {
                let is_sidekiq = jobs.first().is_some_and(|job| is_of_sidekiq(job.name()));
                (usize::from(!is_sidekiq), is_sidekiq)
            }
            StepResult::Found(Answer::Elements(jobs)) => match jobs.first() {
                Some(Element::Scored(job, _)) if is_of_sidekiq(job) => (jobs.len(), true),
                _ => return,
            },
            // Only the leader knows what a script did. One that takes a job returns it as a string.
            StepResult::Scripted(reply) if matches!(reply[..], [b'$', b'0'..=b'9', ..]) => {
                let job = reply.splitn(2, |byte| *byte == b'\n').nth(1);
                (1, job.is_some_and(is_of_sidekiq))
            }
            _ => return,
        };
        if is_sidekiq {
            self.credit = Credit::default();
        }
        if jobs > 0 {
            self.credit.earn(jobs as u64, result.size());
        }
    }

    /// Returns whether it is worth asking to [`redeem`](Self::redeem) steps.
    pub(crate) fn may_return_job(&self, steps: &[Step]) -> bool {
        let has_credit = self.credit != Credit::default();
        let may_return =
            |step: &Step| sender(step).is_some() || (has_credit && matches!(step, Step::Mutate(_)));
        steps.iter().any(may_return)
    }

    /// Returns whether refused steps with a size of `bytes` return a job. It spends the credit that they need.
    pub(crate) fn redeem(&mut self, service: &Service, steps: &[Step], bytes: usize) -> bool {
        let bytes = bytes as u64;
        if !self.may_return_job(steps) {
            return false;
        }
        match steps.iter().find_map(sender) {
            Some(Sender::Worker) => true,
            Some(Sender::Producer) => self.credit.spend(1, bytes),
            Some(Sender::Unknown(namespace, end)) => {
                self.credit.spend(0, bytes)
                    || service
                        .hub()
                        .is_ok_and(|hub| hub.ledger().spend(namespace, end, bytes))
            }
            None => self.credit.spend(0, bytes),
        }
    }
}
