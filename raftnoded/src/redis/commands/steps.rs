//! The steps of commands, and their results.

use std::{
    collections::VecDeque,
    ops::{Index, Range},
};

use bytes::Bytes;
use common::{
    Error, Rejection,
    protocol::{Fault, Payload, Script, Step, StepResult},
    types::{CollectionKind, Entry, Get, Put, PutReply},
};
use raftnoded_base::limits::Scale;

use super::{
    AddSteps, AddTimed, Answer, Calendar, Kind, OpenRun, Plan, Reply, Request, messages, mismatch,
    streams,
};
use crate::redis::reply::{Version, WRONG_TYPE};

/// The size of a step in a request without its names and values.
const STEP_BYTES: usize = 64;

/// A command with more arguments is planned and answered on another thread.
const MANY_ARGUMENTS: usize = 1000;

/// A command inspects values without another thread if they have at most this size ...
const SMALL_VALUES: usize = 4096;

/// ... and its arguments have at most this size.
const SMALL_ARGUMENTS: usize = 1024;

/// A command converts elements without another thread if they have at most this size.
const FEW_ELEMENTS: usize = 128 << 10;

/// The limits that a member sets for steps.
pub(crate) trait Limits {
    /// Checks a step. Returns the size of its keys and values.
    fn check_step(&self, step: &Step) -> Result<usize, Error>;

    /// Returns the maximum size of the steps in one request.
    fn max_request(&self) -> usize;

    fn scale(&self) -> Scale;

    /// Checks that a command of this size fits in a request.
    fn check_size(&self, bytes: usize) -> Result<(), Error> {
        let (limit, setting) = (self.max_request(), Error::MAX_VALUE_SETTING);
        match bytes > limit {
            true => Err(Error::too_large("command", bytes, limit, setting)),
            false => Ok(()),
        }
    }
}

/// Steps that were checked, with their sizes.
#[derive(Default)]
pub(crate) struct Steps {
    steps: Vec<Step>,
    /// The size of the steps up to and including each one.
    sums: Vec<usize>,
    /// Why the first command that exceeded a limit was left out.
    refusal: Option<Box<Error>>,
}

impl Steps {
    pub(crate) fn with_capacity(steps: usize) -> Self {
        Self {
            steps: Vec::with_capacity(steps),
            sums: Vec::with_capacity(steps),
            refusal: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.steps.len()
    }

    /// Returns the size of steps in a request.
    pub(crate) fn size(&self, steps: Range<usize>) -> usize {
        let before = |at: usize| at.checked_sub(1).map_or(0, |last| self.sums[last]);
        before(steps.end) - before(steps.start)
    }

    /// Returns the steps from a position on, if there are any.
    pub(crate) fn since(&self, position: usize) -> &[Step] {
        self.steps.get(position..).unwrap_or_default()
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        self.steps.truncate(len);
        self.sums.truncate(len);
    }

    pub(crate) fn into_vec(self) -> Vec<Step> {
        self.steps
    }

    /// Fails if a command was left out because of a limit. A transaction or a script must not go on without it.
    pub(crate) fn check(&mut self) -> Result<(), Error> {
        self.refusal.take().map_or(Ok(()), |error| Err(*error))
    }

    /// Adds the steps of a command in a namespace, or none if one of them exceeds a limit.
    pub(crate) fn add<T>(
        &mut self,
        namespace: &str,
        limits: &dyn Limits,
        add: impl FnOnce(&mut Vec<Step>) -> Plan<T>,
    ) -> Plan<T> {
        let before = self.len();
        let added = add(&mut self.steps).and_then(|added| {
            let measured = self.measure(before, namespace, limits);
            measured.map(|()| added).map_err(|error| {
                let reply = Reply::from(&error);
                self.refusal.get_or_insert_with(|| Box::new(error));
                reply
            })
        });
        if added.is_err() {
            self.truncate(before);
        }
        added
    }

    fn measure(&mut self, from: usize, namespace: &str, limits: &dyn Limits) -> Result<(), Error> {
        let mut sum = self.size(0..from);
        let mut written = 0;
        for step in &self.steps[from..] {
            let checked = STEP_BYTES + limits.check_step(step)?;
            if !matches!(step, Step::Get(_) | Step::GetType(_)) {
                written += checked;
            }
            sum += checked + namespace.len();
            self.sums.push(sum);
        }
        // Reads can be split. Writes cannot, and a request would be copied before it is rejected.
        limits.check_size(written)
    }
}

impl Index<Range<usize>> for Steps {
    type Output = [Step];

    fn index(&self, steps: Range<usize>) -> &[Step] {
        &self.steps[steps]
    }
}

/// How a command adds its steps.
#[derive(Clone)]
pub(super) enum Add {
    Steps(AddSteps),
    Timed(AddTimed, Calendar),
    /// A message with this many receivers.
    Message(u64),
    /// A script for a client with this protocol.
    Script(Version),
}

impl Add {
    pub(super) fn run(self, request: Request, run: &mut OpenRun) -> Plan<Answer> {
        match self {
            Self::Steps(add) => add(request, run),
            Self::Timed(add, calendar) => add(request, run, &calendar),
            Self::Message(receivers) => messages::publish(request, run, receivers),
            Self::Script(version) => {
                run.push(Step::Script(Script {
                    namespace: run.namespace.to_owned(),
                    request,
                    version: version as u8,
                }));
                Ok(Box::new(|results| {
                    results.of::<Script>().map(Reply::Encoded)
                }))
            }
        }
    }
}

/// A command that has not added its steps yet.
#[derive(Clone)]
pub(crate) struct Draft {
    pub(super) add: Add,
    kind: Kind,
    pub(super) request: Request,
    /// Whether a cache counts its reads as uses.
    touches: bool,
}

impl Draft {
    pub(super) fn new(add: Add, kind: Kind, request: Request) -> Self {
        Self {
            add,
            kind,
            request,
            touches: true,
        }
    }

    /// Returns a command that replies with the last id of a stream.
    pub(crate) fn last_id(key: Bytes) -> Self {
        Self::new(Add::Steps(streams::last_id), Kind::Plain, vec![key])
    }

    /// Keeps caches from counting its reads as uses, unless that is the purpose of the command.
    pub(crate) fn avoid_touching(&mut self) {
        self.touches = self.request[0].eq_ignore_ascii_case(b"touch");
    }

    pub(crate) fn argument(&mut self, position: usize) -> &mut Bytes {
        &mut self.request[position]
    }

    /// Returns whether the command has several steps that must not fail one by one.
    pub(crate) fn is_all_or_none(&self) -> bool {
        self.kind == Kind::StoresPairs && self.request.len() > 3
    }

    pub(crate) fn takes_long(&self) -> bool {
        self.request.len() > MANY_ARGUMENTS
    }

    pub(crate) fn add_to(
        self,
        steps: &mut Steps,
        namespace: &str,
        limits: &dyn Limits,
    ) -> Plan<Call> {
        let inline_bytes = match self.kind {
            _ if self.takes_long() => None,
            Kind::Inspects => {
                let sizes = self.request.iter().map(|part| part.len() + 8);
                (sizes.sum::<usize>() <= SMALL_ARGUMENTS).then_some(SMALL_VALUES)
            }
            Kind::Lists => Some(FEW_ELEMENTS),
            Kind::Plain | Kind::StoresPairs => Some(usize::MAX),
        };
        let before = steps.len();
        let answer = steps.add(namespace, limits, |steps| {
            let answer = self
                .add
                .run(self.request, &mut OpenRun { namespace, steps })?;
            Ok(match self.touches {
                true => answer,
                false => as_inspection(steps, before, answer),
            })
        })?;
        Ok(Call {
            steps: steps.len() - before,
            answer,
            inline_bytes,
        })
    }
}

/// Asks for the type before each read from a position on, because a cache counts such a read as no use. Returns an
/// answer that skips the types.
fn as_inspection(steps: &mut Vec<Step>, from: usize, answer: Answer) -> Answer {
    // A write uses its key anyway.
    if !steps[from..].iter().all(Step::only_reads) {
        return answer;
    }
    let mut is_added = Vec::new();
    for step in steps.split_off(from) {
        let question = match &step {
            Step::Get(it) => Some(Get::new(&it.namespace, it.key.clone())),
            Step::Lookup(it) => Some(Get::new(&it.namespace, it.key.clone())),
            _ => None,
        };
        is_added.extend(question.iter().map(|_| true).chain([false]));
        steps.extend(question.map(Step::GetType).into_iter().chain([step]));
    }
    Box::new(move |results| {
        let all = results.0.drain(..is_added.len().min(results.0.len()));
        let own = all.zip(is_added).filter(|(_, is_added)| !is_added);
        answer(&mut Results(own.map(|(result, _)| result).collect()))
    })
}

/// A command that waits for the results of its steps.
pub(crate) struct Call {
    /// The number of its steps.
    pub steps: usize,
    pub(super) answer: Answer,
    /// The size of the results up to which the answer is quick, if it can be.
    pub(super) inline_bytes: Option<usize>,
}

impl Call {
    /// Returns whether making the reply from the next results could delay heartbeats.
    pub(crate) fn takes_long(&self, results: &Results) -> bool {
        match self.inline_bytes {
            None => true,
            Some(usize::MAX) => false,
            Some(limit) => results_size(results.0.iter().take(self.steps)) > limit,
        }
    }

    /// Makes the reply from the next results.
    pub(crate) fn answer(self, results: &mut Results) -> Reply {
        let left = results.0.len().saturating_sub(self.steps);
        let reply = (self.answer)(results).unwrap_or_else(|error| error);
        // After an error, some results were not read.
        while results.0.len() > left {
            results.0.pop_front();
        }
        reply
    }
}

/// Returns the size of the values in results.
pub(crate) fn results_size<'a>(results: impl IntoIterator<Item = &'a StepResult>) -> usize {
    results
        .into_iter()
        .map(|result| result.size() as usize)
        .sum()
}

/// Returns whether a key is neither a collection nor a Bloom filter.
pub(super) fn has_value(entry: &Entry) -> bool {
    entry.bloom.is_none() && entry.collection().is_none()
}

/// The results of steps, in order.
pub(crate) struct Results(pub VecDeque<StepResult>);

impl Results {
    /// Returns why the next step was rejected, if it was.
    pub(super) fn rejection(&self) -> Option<&Rejection> {
        match self.0.front() {
            Some(StepResult::Rejected(rejection)) => Some(rejection),
            _ => None,
        }
    }

    /// Returns why the next step failed, if it did.
    pub(super) fn fault(&self) -> Option<Fault> {
        match self.0.front() {
            Some(StepResult::Failed(fault)) => Some(*fault),
            _ => None,
        }
    }

    pub(crate) fn next(&mut self) -> Result<StepResult, Reply> {
        match self.0.pop_front() {
            Some(StepResult::Rejected(rejection)) => Err(Reply::from(&rejection)),
            Some(StepResult::Failed(fault)) => Err(fault.into()),
            Some(StepResult::Forgotten) => Err(Reply::forgotten()),
            Some(result) => Ok(result),
            None => Err(mismatch()),
        }
    }

    /// Returns the result of a step with the payload `P`.
    pub(super) fn of<P: Payload<Step>>(&mut self) -> Result<P::Reply, Reply> {
        P::reply(self.next()?).map_err(|_| mismatch())
    }

    pub(super) fn entry(&mut self) -> Result<Option<Entry>, Reply> {
        self.of::<Get>()
    }

    pub(super) fn value(&mut self) -> Result<Option<Bytes>, Reply> {
        // The usual case takes the value where it is, because a result is large to move.
        if let Some(StepResult::Entry(Some(entry))) = self.0.front_mut()
            && has_value(entry)
        {
            let value = std::mem::take(&mut entry.value);
            self.0.pop_front();
            return Ok(Some(value));
        }

        match self.entry()? {
            Some(entry)
                if entry
                    .collection()
                    .is_some_and(|it| it.kind == CollectionKind::Bitmap) =>
            {
                Err(Reply::too_long())
            }
            Some(_) => Err(Reply::Error(WRONG_TYPE.to_owned())),
            None => Ok(None),
        }
    }

    /// Returns the result of a put, or `None` if its condition did not hold.
    pub(super) fn stored(&mut self) -> Result<Option<PutReply>, Reply> {
        if let Some(Rejection::ConditionFailed { .. }) = self.rejection() {
            return Ok(None);
        }
        self.of::<Put>().map(Some)
    }

    /// Returns the result of a step that changes existing keys, or `None` if the namespace is missing.
    pub(super) fn existing<P: Payload<Step>>(&mut self) -> Result<Option<P::Reply>, Reply> {
        match self.rejection() {
            Some(Rejection::NamespaceNotFound { .. }) => Ok(None),
            _ => self.of::<P>().map(Some),
        }
    }
}
