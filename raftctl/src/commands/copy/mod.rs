//! `raftctl cp` and `mv`: the reader of an export feeds the [writer](crate::operations::transfer).

mod mover;
mod route;
mod source;
mod survey;
mod undo;

use std::{cell::OnceCell, collections::HashSet};

use bytes::Bytes;
use common::{
    Client, ErrorCode,
    types::{Consistency, ListNamespaces, Revision},
};
use indicatif::ProgressBar;

use self::{
    mover::Mover,
    route::Route,
    source::{Event, Left},
    survey::Survey,
};
use super::{Invocation, undo::offer::Offer};
use crate::{
    args::bytes,
    cluster,
    formats::{Item, read::excerpt},
    mistakes::{grant, typo},
    operations::transfer::{
        Change, Destination, OnConflict, Outcome, Rules, Writer, etcd, expiry::Expiries,
        note_silence, place::Unit,
    },
    output::{
        Exit, Failure, Hint, Output, Record, Value,
        text::{counted, grouped},
    },
    system::signals::Signals,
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

All keys are checked before the first write. If a new name exists, nothing is written and the exit \
code is 4, unless --on-conflict says otherwise.

If the cluster stops answering, raftctl retries for 5 minutes, or for --timeout. The command that \
reverts the copy is printed on stderr, also after an error.

Plain output: COPIED, SKIPPED, REVISION. With --dry-run: ACTION (add, change or skip), KEY, NEW_KEY.";

pub(crate) const MOVE_DETAILS: &str = "\
Moves or renames a key, the keys with a prefix, or all keys of a namespace. The keys keep their types, \
TTLs, elements and consumer groups. A missing TO_NS is created with the default settings.

All keys are checked before the first write. If a new name exists, nothing is written and the exit \
code is 4, unless --on-conflict says otherwise.

Each key moves in one transaction, so no write of another client is lost. A key stays if it has a \
lease, if it keeps changing, or if its new name is written during the move. A warning names it, and \
the exit code is 4. Keys that are created during the move stay with a warning, too.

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
    /// The revision that has created the destination, if it is for etcd clients.
    etcd: Option<Revision>,
    /// The keys with a lease that would be overwritten. The survey finds them.
    leased: OnceCell<HashSet<Bytes>>,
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
            is_etcd: self.etcd.is_some(),
            ..Destination::new(&self.route.to.namespace)
        }
    }

    /// Converts a refusal of the survey. The advice covers the source and the destination.
    async fn forbidden(&self, error: common::Error) -> Failure {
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
}

/// The writing of a job.
struct Transfer<'a> {
    writer: Writer<'a>,
    /// The number of keys whose new name exists.
    skipped: u64,
    /// It is `None` if the job needs no note on the TTLs that it overwrites.
    expiries: Option<Expiries<'a>>,
}

impl Transfer<'_> {
    /// Returns a clause such as "moved 12 keys, skipped 3".
    fn describe(&self, verb: Verb) -> String {
        let progress = self.writer.progress();
        let mut text = format!("{} {}", verb.past(), counted(progress.written, "key"));
        if self.skipped > 0 {
            text += &format!(", skipped {}", grouped(self.skipped));
        }
        if progress.is_in_doubt() {
            text += "; the last transaction may be stored";
        }
        if let Some(remains) = self.writer.remains() {
            text += &format!("; {remains}");
        }
        text
    }
}

pub(crate) async fn run(verb: Verb, args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let (output, command) = (&invocation.output, verb.command(args, invocation));
    let route = Route::parse(&command, &args.namespace, args.prefix.as_ref(), &args.names)?;

    let client = invocation.connect_for_transfer(args.dry_run).await?;
    // This client keeps the ordinary timeout, for the requests that need not wait long for a cluster that is down.
    let impatient = client.with_timeout(invocation.timeout);

    let bar = output.progress(None, "{spinner} checking {human_pos} keys  {elapsed}");
    let mut job = Job {
        verb,
        args,
        etcd: etcd::created(&route.to.namespace, &impatient).await?,
        route,
        invocation,
        client: &client,
        impatient,
        leased: OnceCell::new(),
        bar,
    };

    // Check the keys before anything is written. A dry run ends after this step.
    let survey = survey::run(&job).await;
    job.bar.finish_and_clear();
    let survey = match survey {
        Err(Failure::Api(error @ common::Error::Forbidden { .. })) => {
            return Err(job.forbidden(error).await);
        }
        survey => survey?,
    };
    announce(&job, &survey).await?;
    if args.dry_run {
        return Ok(());
    }

    let template = "{msg} {wide_bar} {human_pos}/{human_len} keys  {elapsed}";
    job.bar = output.progress(Some(survey.keys), template);
    job.bar.set_message(verb.ongoing());
    transfer(&job, &survey).await
}

/// Points out what the user may not expect, while there is time to stop.
async fn announce(job: &Job<'_>, survey: &Survey) -> Result<(), Failure> {
    let (route, output) = (&job.route, job.output());
    let other = route.to_namespace_of_that_name();
    if let Some(other) = other.as_ref().filter(|_| !output.is_quiet())
        && let Ok(all) = job.impatient.read(ListNamespaces, Consistency::STALE).await
        && all.iter().any(|it| it.name == other.to.namespace)
    {
        output.remark(format!(
            "the new name is in namespace {:?}; for the namespace {:?}, use `{}`",
            route.to.namespace,
            other.to.namespace,
            other.command(&job.command())
        ));
    }
    if !job.is_move() || route.is_within_namespace() {
        return Ok(());
    }
    let (from, to) = (&route.from.namespace, &route.to.namespace);
    let caches = job.impatient.describe_caches(Default::default()).await;
    if caches.is_ok_and(|all| all.contains_key(to)) {
        output.shortfall(format!(
            "namespace {to:?} is a cache, so it may evict the moved keys"
        ));
    }
    let prompt = job.invocation.prompt;
    if route.is_whole_namespace() && prompt.is_interactive() && !job.args.dry_run {
        let keys = counted(survey.keys, "key");
        let effect = format!("this moves all of namespace {from:?} to {to:?}: {keys}");
        prompt.confirm(effect).await?;
    }
    Ok(())
}

/// Writes the keys, and reports how that has ended.
async fn transfer(job: &Job<'_>, survey: &Survey) -> Result<(), Failure> {
    let (output, namespace) = (job.output(), &job.route.to.namespace);
    let evictions = job.impatient.count_evictions(namespace).await;
    let mut signals = Signals::listen()?;
    let left = Left::listed();
    let may_overwrite = job.args.on_conflict == OnConflict::Overwrite && !survey.is_vacant;
    let notes_expiries = may_overwrite && !output.is_quiet();
    let mut done = Transfer {
        writer: Writer::new(job.client, job.destination()),
        skipped: 0,
        expiries: notes_expiries.then(|| Expiries::new(job.client, namespace)),
    };

    let pause = done.writer.pause();
    let work = async {
        if job.verb == Verb::Copy {
            return copy(&mut done, &left, job).await;
        }
        let mut mover = Mover {
            job,
            writer: &mut done.writer,
            left: &left,
            skipped: &mut done.skipped,
            expiries: &mut done.expiries,
            began: survey.revision,
            changed: Vec::new(),
        };
        mover.run().await
    };
    let ended = tokio::select! {
        ended = work => ended.map(|()| None),
        caught = pause.after(signals.next()) => Ok(Some(caught)),
    };
    job.bar.finish_and_clear();
    let has_finished = matches!(ended, Ok(None));
    let is_complete = has_finished && left.count() == 0;
    let tidy = async {
        // The progress names a draft that stays.
        let _ = done.writer.discard_draft(&job.impatient).await;
        if has_finished && job.is_move() {
            warn_of_new_keys(survey, job).await;
        }
    };
    tokio::select! {
        () = tidy => {}
        _ = signals.next() => {}
    }

    let expiries = done.expiries.take().filter(|_| has_finished);
    let progress = done.writer.progress();
    if progress.created_namespace {
        typo::note_created(namespace, output);
    }
    if is_complete {
        confirm(&done, job)?;
    }
    left.warn(job);
    let is_divided = progress.written > 0 && (!is_complete || done.skipped > 0);
    if job.is_move() && progress.touched.has_names && is_divided {
        output.shortfall(
            "only a part of the imported settings has moved, so `export --nested` may give them another shape",
        );
    }
    let conclude = async {
        if let Some(mut expiries) = expiries
            && let Some(note) = expiries.note().await
        {
            output.remark(note);
        }
        if let Some(count) = evictions.count().await {
            output.shortfall(cluster::evictions(namespace, count));
        }
        // After an error, even a quiet command says how to revert its part.
        match output.is_quiet() && is_complete {
            true => Vec::new(),
            false => undo::offers(progress, survey, job).await,
        }
    };
    let offers = tokio::select! {
        offers = conclude => offers,
        _ = signals.next() => Vec::new(),
    };
    let failure = match ended {
        Err(failure) => failure,
        Ok(None) if left.count() > 0 => {
            let keys = counted(left.count(), "key");
            let message = format!("{keys} could not be {}", job.verb.past());
            let failure = Failure::new(Exit::PRECONDITION, "incomplete", message);
            failure.with_hint("the warnings say why")
        }
        Ok(caught) => {
            if caught.is_some() {
                let done = done.describe(job.verb);
                output.note(format!("interrupted: {done}; {}", resumption(job)));
            }
            offers.iter().for_each(|offer| offer.print(output));
            return caught.map_or(Ok(()), |caught| Err(caught.into()));
        }
    };
    Err(explain(failure, &done, &offers, job))
}

async fn copy(done: &mut Transfer<'_>, left: &Left, job: &Job<'_>) -> Result<(), Failure> {
    let warn = |text: &str| job.bar.suspend(|| job.output().shortfall(text));
    let take = async |event| {
        match event {
            Event::Batch(batch) => job.patiently(copy_batch(batch, done, job)).await?,
            Event::Abandoned => job.patiently(done.writer.abandon_key()).await?,
        }
        job.bar
            .set_position(done.writer.progress().written + done.skipped);
        Ok(())
    };

    let seen = source::read(job, &[job.route.source()], false, left, take).await?;
    job.bar.suspend(|| seen.warn_of_leases(job));
    if seen.is_mixed {
        warn(
            "the leader has changed, and the history lacks the first state, so the later keys were copied from a newer one",
        );
    }
    Ok(())
}

async fn copy_batch(
    batch: Vec<Item>,
    done: &mut Transfer<'_>,
    job: &Job<'_>,
) -> Result<(), Failure> {
    if let Some(expiries) = &mut done.expiries {
        expiries.look_out(&batch).await;
    }

    let on_conflict = job.args.on_conflict;
    let rules = Rules {
        skips_conflicts: on_conflict == OnConflict::Skip,
        ..Rules::default()
    };
    let changes = batch
        .into_iter()
        .map(|item| Change::write(item, on_conflict));
    let report = done.writer.write(changes.collect(), rules).await;

    for (change, outcome) in &report.outcomes {
        match outcome {
            Outcome::Conflict { .. } if rules.skips_conflicts => done.skipped += 1,
            Outcome::Conflict { .. } => return Err(survey::conflict(&change.item.key, &job.route)),
            _ => {}
        }
    }

    report.result(Unit::Key)
}

/// Warns of keys that other clients have created in the source. The move is complete, so nothing here fails.
async fn warn_of_new_keys(survey: &Survey, job: &Job<'_>) {
    // Count the keys that were created after the survey, and keep the first one as an example.
    let (mut count, mut example) = (0, None);
    let take = async |event| {
        let Event::Batch(batch) = event else {
            return Ok(());
        };
        for item in batch {
            if item
                .origin
                .is_some_and(|it| it.create_revision > survey.revision)
            {
                count += 1;
                example.get_or_insert(item.key);
            }
        }
        Ok(())
    };

    // Read the keys of the source again, with the ordinary timeout and without a progress bar.
    let job = &Job {
        client: &job.impatient,
        impatient: job.impatient.clone(),
        route: job.route.clone(),
        leased: OnceCell::new(),
        bar: ProgressBar::hidden(),
        ..*job
    };
    let read = source::read(job, &[job.route.source()], true, &Left::default(), take).await;

    if let Some(key) = example {
        job.output().shortfall(format!(
            "the source still has {} that other clients have created during the move, such as {}",
            counted(count, "key"),
            excerpt(job.route.old_key(&key))
        ));
    } else if let Err(failure) = read {
        let cause = failure.cause();
        let text = format!("new keys in the source may stay unnoticed: {cause}");
        job.output().shortfall(&text);
    }
}

fn confirm(done: &Transfer, job: &Job) -> Result<(), Failure> {
    let progress = done.writer.progress();
    let record = Record::new()
        .json("namespace", &job.route.from.namespace)
        .json("to_namespace", &job.route.to.namespace)
        .field(job.verb.past(), Value::Count(progress.written))
        .field("skipped", Value::Count(done.skipped))
        .field("revision", progress.revision().map(Value::Id));
    job.output().done(&record)?;
    job.output().flush()
}

/// Returns how to continue after an interruption.
fn resumption(job: &Job) -> String {
    match job.is_move() || job.args.on_conflict != OnConflict::Fail {
        true => format!("run the same command again to {} the rest", job.verb.noun()),
        false => "copy the rest with --on-conflict skip".to_owned(),
    }
}

/// Adds to a failure what was written before it, and how to revert that.
fn explain(failure: Failure, done: &Transfer, offers: &[Offer], job: &Job) -> Failure {
    if !done.writer.has_written() {
        return failure;
    }

    let progress = done.writer.progress();
    let (exit, code) = match progress.is_in_doubt() {
        true => (Exit::TIMEOUT, ErrorCode::OutcomeUnknown.as_str()),
        false => (failure.exit(), failure.code()),
    };
    let hint = failure.hint().filter(|_| !progress.is_in_doubt());
    let mut lines = vec![hint.unwrap_or_else(|| resumption(job).into())];
    lines.extend(offers.iter().map(|offer| offer.text().into()));
    let message = format!("{}; {}", failure.cause(), done.describe(job.verb));
    Failure::new(exit, code, message).with_hint(Hint::lines(lines))
}
