//! `raftctl cp` and `mv`: the reader of an export feeds the [writer](crate::operations::transfer).
//!
//! The [`survey`] refuses what cannot work, and the [`transfer`] then writes the keys. The move of one key needs
//! neither, unless the cluster refuses it.

mod route;
mod source;
mod survey;
mod transfer;

use std::collections::BTreeSet;

use bytes::Bytes;
use common::{
    Client, Error,
    protocol::{MoveKey, Run, Step, StepResult},
    types::{Comparison, KeyName, Target},
};
use indicatif::ProgressBar;

use self::route::Route;
use super::Invocation;
use crate::{
    args::bytes,
    mistakes::{grant, typo},
    operations::transfer::{Destination, OnConflict, Progress, etcd, note_silence},
    output::{Failure, Output, Record, Value, text::counted},
};

pub(crate) const COPY_USAGE: &str = "\
raftctl cp [OPTIONS] NS KEY [TO_NS] NEW_KEY
       raftctl cp [OPTIONS] NS --prefix P [TO_NS] NEW_P
       raftctl cp [OPTIONS] NS TO_NS";

pub(crate) const MOVE_USAGE: &str = "\
raftctl mv [OPTIONS] NS KEY [TO_NS] NEW_KEY
       raftctl mv [OPTIONS] NS --prefix P [TO_NS] NEW_P
       raftctl mv [OPTIONS] NS TO_NS";

pub(crate) const COPY_DETAILS: &str = "\
Copies a key, the keys with a prefix, or all keys of a namespace, as they were at one revision. The \
copies keep their types, TTLs, elements and consumer groups, but no lease. A missing TO_NS is created \
with the default settings.

All keys are checked before the first write. Nothing is written if a new name exists (exit code 4), or \
if the destination cannot hold a key. --on-conflict and --skip-unfit change that.

If the cluster stops answering, raftctl retries for 5 minutes, or for --timeout. The command that \
reverts the copy is printed on stderr, also after an error.

Plain output: COPIED, SKIPPED, REVISION. With --dry-run: ACTION (add, change or skip), KEY, NEW_KEY.";

pub(crate) const MOVE_DETAILS: &str = "\
Moves or renames a key, the keys with a prefix, or all keys of a namespace. The keys keep their types, \
TTLs, elements and consumer groups. A missing TO_NS is created with the default settings.

All keys are checked before the first write. Nothing is written if a new name exists or a key has a \
lease (exit code 4), or if the destination cannot hold a key. --on-conflict and --skip-unfit change that.

Each key moves in one transaction, so no write of another client is lost. A key stays if another \
client creates it or writes its new name during the move. The error names it, and the exit code is 4.

After an error or Ctrl-C, the same command moves the rest. The command that reverts the move is \
printed on stderr.

Plain output: MOVED, SKIPPED, REVISION. With --dry-run: ACTION (add, change or skip), KEY, NEW_KEY.";

/// The arguments of `raftctl cp` and `raftctl mv`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Namespace of the source
    #[arg(value_name = "NS")]
    namespace: String,
    /// The key, the namespace of the destination and the new name, as the usage shows
    #[arg(value_name = "NAME", value_parser = bytes())]
    names: Vec<Bytes>,
    /// Take all keys with this prefix, and replace it with NEW_P
    #[arg(long, value_name = "P", allow_hyphen_values = true, value_parser = bytes())]
    prefix: Option<Bytes>,
    /// Show the old and the new names, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// What to do if a new name exists: skip, overwrite or fail
    #[arg(
        long,
        value_enum,
        value_name = "WHAT",
        default_value = "fail",
        hide_possible_values = true
    )]
    on_conflict: OnConflict,
    /// Go on without the keys that a lease protects, or that the destination cannot hold; merge numbered keys
    #[arg(long)]
    skip_unfit: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Copy,
    Move,
}

impl Verb {
    /// Returns the start of a command line for the same cluster. The correction of a dry run is a dry run, too.
    fn command(self, args: &Args, invocation: &Invocation) -> String {
        let name = match self {
            Self::Copy => "cp",
            Self::Move => "mv",
        };
        let dry_run = if args.dry_run { " --dry-run" } else { "" };
        format!("{} {name}{dry_run}", invocation.program())
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Move => "move",
        }
    }

    fn ongoing(self) -> &'static str {
        match self {
            Self::Copy => "copying",
            Self::Move => "moving",
        }
    }

    fn past(self) -> &'static str {
        match self {
            Self::Copy => "copied",
            Self::Move => "moved",
        }
    }
}

/// One run of `cp` or `mv`.
struct Job<'a> {
    verb: Verb,
    args: &'a Args,
    route: Route,
    invocation: &'a Invocation,
    client: &'a Client,
    /// Only the keys themselves wait long for a cluster that is down.
    impatient: Client,
    /// Whether the destination is for etcd clients.
    is_etcd: bool,
    /// The keys with a lease that would be overwritten.
    leased: BTreeSet<Bytes>,
    bar: ProgressBar,
}

impl Job<'_> {
    fn output(&self) -> &Output {
        &self.invocation.output
    }

    fn command(&self) -> String {
        self.verb.command(self.args, self.invocation)
    }

    fn is_move(&self) -> bool {
        self.verb == Verb::Move
    }

    fn destination(&self) -> Destination {
        Destination {
            is_etcd: self.is_etcd,
            ..Destination::new(&self.route.to.namespace)
        }
    }

    /// Converts a lack of grants. The advice covers the source and the destination.
    async fn forbidden(&self, error: Error) -> Failure {
        let Route { from, to, .. } = &self.route;
        let source = match self.is_move() {
            true => grant::Need::write(&from.namespace, &from.name),
            false => grant::Need::read(&from.namespace, &from.name),
        };
        let needs = [source, grant::Need::write(&to.namespace, &to.name)];

        let advice = grant::explain(&error, &needs, &self.impatient).await;
        advice.unwrap_or_else(|| error.into())
    }

    async fn patiently<T>(&self, request: impl Future<Output = T>) -> T {
        note_silence(request, self.verb.noun(), &self.bar, self.output()).await
    }

    /// Prints the result of a job that is complete.
    fn confirm(&self, progress: &Progress, skipped: u64) -> Result<(), Failure> {
        let (output, Route { from, to, .. }) = (self.output(), &self.route);
        if progress.created_namespace {
            typo::note_created(&to.namespace, output);
        }

        let record = Record::new()
            .json("namespace", &from.namespace)
            .json("to_namespace", &to.namespace)
            .field(self.verb.past(), Value::Count(progress.written))
            .field("skipped", Value::Count(skipped))
            .field("revision", progress.revision().map(Value::Id));
        output.done(&record)?;
        output.flush()
    }
}

pub(crate) async fn run(verb: Verb, args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let (output, command) = (&invocation.output, verb.command(args, invocation));
    let route = Route::parse(&command, &args.namespace, args.prefix.as_ref(), &args.names)?;

    let client = invocation.connect_for_transfer(args.dry_run).await?;
    let mut job = Job {
        verb,
        args,
        route,
        invocation,
        client: &client,
        impatient: client.with_timeout(invocation.timeout),
        is_etcd: false,
        leased: BTreeSet::new(),
        bar: ProgressBar::hidden(),
    };

    let is_single_move = job.is_move() && !job.route.is_prefix && !args.dry_run;
    if is_single_move && let Some(progress) = move_at_once(&job).await? {
        job.confirm(&progress, 0)?;

        // Nothing was overwritten, so the way back needs no history.
        std::mem::swap(&mut job.route.from, &mut job.route.to);
        output.note(format!("to revert this: {}", job.route.command(&command)));
        return Ok(());
    }

    // Check the keys before anything is written. A dry run ends after this step.
    let etcd = etcd::created(&job.route.to.namespace, &job.impatient).await?;
    job.is_etcd = etcd.is_some();
    let survey = survey::run(&mut job).await;
    job.bar.finish_and_clear();
    let survey = match survey {
        Err(Failure::Api(error @ Error::Forbidden { .. })) => {
            return Err(job.forbidden(error).await);
        }
        survey => survey?,
    };
    if args.dry_run {
        return Ok(());
    }

    if job.is_move() && job.route.is_whole_namespace() && invocation.prompt.is_interactive() {
        let (from, to) = (&job.route.from.namespace, &job.route.to.namespace);
        let keys = counted(survey.keys, "key");
        let effect = format!("this moves all of namespace {from:?} to {to:?}: {keys}");
        invocation.prompt.confirm(effect).await?;
    }

    let template = "{msg} {wide_bar} {human_pos}/{human_len} keys  {elapsed}";
    job.bar = output.progress(Some(survey.keys), template);
    job.bar.set_message(verb.ongoing());
    transfer::run(&job, &survey).await
}

/// Moves one key to a free name, with one request.
///
/// Returns `None` if the name is taken, or the key cannot move. Nothing has changed then, and the survey decides.
async fn move_at_once(job: &Job<'_>) -> Result<Option<Progress>, Failure> {
    let Route { from, to, .. } = &job.route;
    let is_free = Comparison {
        namespace: to.namespace.clone(),
        key: to.name.clone(),
        target: Target::Exists(false),
    };
    let [from, to] = [from, to].map(|side| KeyName::new(&side.namespace, side.name.clone()));
    let run = Run {
        compare: vec![is_free],
        steps: vec![Step::Move(Box::new(MoveKey { from, to }))],
        all_or_none: true,
    };

    let results = match job.patiently(job.client.write(run)).await {
        Ok(reply) => reply.results,
        Err(Error::Invalid { .. } | Error::Rejected(_) | Error::TooLarge { .. }) => None,
        Err(error @ Error::Forbidden { .. }) => return Err(job.forbidden(error).await),
        Err(error) => return Err(error.into()),
    };
    let Some([StepResult::Put(moved)]) = results.as_deref() else {
        return Ok(None);
    };
    Ok(Some(Progress {
        written: 1,
        revisions: vec![moved.revision..=moved.revision],
        created_namespace: moved.namespace_created,
        ..Progress::default()
    }))
}
