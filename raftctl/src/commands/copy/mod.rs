//! `raftctl cp` and `mv`: the reader of an export feeds the writer of an import.

mod mover;
mod route;
mod shapes;
mod source;
mod survey;
mod undo;

use std::{
    cell::{Cell, OnceCell},
    collections::HashSet,
};

use bytes::Bytes;
use common::{
    Client, ErrorCode,
    types::{Consistency, ListNamespaces, Revision},
};
use indicatif::ProgressBar;

use self::{
    mover::Mover,
    route::Route,
    shapes::Shapes,
    source::{Event, Left},
    survey::Survey,
    undo::Collections,
};
use super::{
    Invocation,
    import::{
        OnConflict, RETRY_TIMEOUT, etcd,
        place::Unit,
        write::{Import, note_silence},
    },
    undo::offer::Offer,
};
use crate::{
    cli::args::bytes,
    cluster,
    connection::typo,
    formats::read::{Target, excerpt},
    output::{
        Exit, Failure, Output, Record, Value,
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

After an error or Ctrl-C, the same command moves the rest. The commands that revert the move are \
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
    /// Returns the start of a command line for the same cluster.
    fn command(self, invocation: &Invocation) -> String {
        let name = match self {
            Self::Copy => "cp",
            Self::Move => "mv",
        };
        format!("{} {name}", invocation.program)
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
    /// See [`Target::etcd`].
    etcd: Option<Revision>,
    /// The keys with a lease that would be overwritten. The survey finds them.
    leased: OnceCell<HashSet<Bytes>>,
    /// Whether the cluster has [`Feature::Moves`](common::protocol::Feature::Moves). It is true until a move shows otherwise.
    has_moves: Cell<bool>,
    bar: ProgressBar,
}

impl Job<'_> {
    fn output(&self) -> &Output {
        &self.invocation.output
    }

    fn command(&self) -> String {
        self.verb.command(self.invocation)
    }

    fn is_move(&self) -> bool {
        self.verb == Verb::Move
    }

    /// Returns whether the cluster gives the keys their new names, so that their contents need not be read.
    fn is_rename(&self) -> bool {
        self.is_move() && (self.route.is_within_namespace() || self.has_moves.get())
    }

    /// Returns a writer for the destination.
    fn import(&self, on_conflict: OnConflict) -> Import<'_> {
        let target = Target {
            etcd: self.etcd,
            ..Target::default()
        };
        let namespace = &self.route.to.namespace;
        Import::with(self.client, namespace, on_conflict, Unit::Key, target)
    }

    async fn patiently<T>(&self, request: impl Future<Output = T>) -> T {
        note_silence(request, self.verb.noun(), &self.bar, self.output()).await
    }
}

/// What was written so far.
#[derive(Default)]
struct Progress {
    keys: u64,
    skipped: u64,
    revision: Option<Revision>,
    /// Whether a further transaction may be stored.
    is_in_doubt: bool,
    created_namespace: bool,
    /// What an unfinished key leaves behind.
    remains: Option<String>,
}

impl Progress {
    fn of(import: &Import) -> Self {
        Self {
            keys: import.imported,
            skipped: import.skipped,
            revision: import.revision,
            is_in_doubt: import.is_in_doubt(),
            created_namespace: import.created_namespace,
            remains: import.remains(),
        }
    }

    /// Returns a clause such as "moved 12 keys, skipped 3".
    fn describe(&self, verb: Verb) -> String {
        let mut text = format!("{} {}", verb.past(), counted(self.keys, "key"));
        if self.skipped > 0 {
            text += &format!(", skipped {}", grouped(self.skipped));
        }
        if self.is_in_doubt {
            text += "; the last transaction may be stored";
        }
        if let Some(remains) = &self.remains {
            text += &format!("; {remains}");
        }
        text
    }
}

pub(crate) async fn run(verb: Verb, args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let (output, command) = (&invocation.output, verb.command(invocation));
    let route = Route::parse(&command, &args.namespace, args.prefix.as_ref(), &args.names)?;
    let client = invocation
        .connect_with(|config| {
            if !invocation.chosen && !args.dry_run {
                config.timeout = RETRY_TIMEOUT;
            }
        })
        .await?;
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
        has_moves: Cell::new(true),
        bar,
    };
    let survey = survey::run(&job).await;
    job.bar.finish_and_clear();
    let survey = survey?;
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
        output.remark(&format!(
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
    let caches = job.impatient.caches(Default::default()).await;
    if caches.is_ok_and(|all| all.iter().any(|it| it.namespace == *to)) {
        output.shortfall(&format!(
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
    let shapes = Shapes::look_out(survey, job).await;
    let left = Left::listed();
    let mut import = job.import(job.args.on_conflict);
    let mut collections = Collections::default();
    let mut mover = Mover::new(job, &left, survey.revision);
    let work = async {
        match job.verb {
            Verb::Copy => copy(&mut import, &mut collections, &left, job).await,
            Verb::Move => mover.run().await,
        }
    };
    let ended = tokio::select! {
        ended = work => ended.map(|()| None),
        caught = signals.next() => Ok(Some(caught)),
    };
    job.bar.finish_and_clear();
    let has_finished = matches!(ended, Ok(None));
    let is_complete = has_finished && left.count() == 0;
    let tidy = async {
        // The progress names a draft that stays.
        let _ = mover.discard_draft(&job.impatient).await;
        if has_finished && job.is_move() {
            warn_of_new_keys(survey, job).await;
        }
    };
    tokio::select! {
        () = tidy => {}
        _ = signals.next() => {}
    }
    let progress = match job.verb {
        Verb::Copy => Progress::of(&import),
        Verb::Move => mover.progress(),
    };
    if progress.created_namespace {
        // A copy is often named after its source, and that is no typo.
        match typo::similar_namespace(namespace, &job.impatient).await {
            Some(similar) if similar != job.route.from.namespace => {
                typo::note_created(namespace, &job.impatient, output).await;
            }
            _ => output.note(&format!("created namespace {namespace:?}")),
        }
    }
    if is_complete {
        confirm(&progress, job)?;
    }
    left.warn(job);
    let is_divided = progress.keys > 0 && (!is_complete || progress.skipped > 0);
    if mover.has_names && is_divided {
        output.shortfall(
            "only a part of the imported settings has moved, so `export --nested` may give them another shape",
        );
    }
    let conclude = async {
        if let Some(revision) = progress.revision.filter(|_| !is_divided) {
            shapes.report(revision, job).await;
        }
        if let Some(count) = evictions.count().await {
            output.shortfall(&cluster::evictions(namespace, count));
        }
        match job.verb {
            // After an error, even a quiet command says how to revert its part.
            _ if output.is_quiet() && is_complete => Vec::new(),
            Verb::Copy => undo::of_copy(&import, &collections, survey, job).await,
            Verb::Move => undo::of_move(&mover, survey, job).await,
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
                let done = progress.describe(job.verb);
                output.note(&format!("interrupted: {done}; {}", resumption(job)));
            }
            offers.iter().for_each(|offer| offer.print(output));
            return caught.map_or(Ok(()), |caught| Err(caught.into()));
        }
    };
    Err(explain(failure, &progress, &offers, job))
}

async fn copy(
    import: &mut Import<'_>,
    collections: &mut Collections,
    left: &Left,
    job: &Job<'_>,
) -> Result<(), Failure> {
    let warn = |text: &str| job.bar.suspend(|| job.output().shortfall(text));
    let take = async |event| {
        match event {
            Event::Batch(batch) => {
                let part = batch.first().filter(|item| item.is_part());
                let (key, before) = (part.map(|item| item.key.clone()), import.imported);
                job.patiently(import.write(batch)).await?;
                if let Some(key) = key.filter(|_| import.imported > before) {
                    collections.add(&key);
                }
            }
            Event::Complete(_) => {}
            Event::Abandoned => {
                import.remains().iter().for_each(|text| warn(text));
                import.abandon_collection();
            }
        }
        job.bar.set_position(import.imported + import.skipped);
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

/// Warns of keys that other clients have created in the source. The move is complete, so nothing here fails.
async fn warn_of_new_keys(survey: &Survey, job: &Job<'_>) {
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
    let job = &Job {
        client: &job.impatient,
        impatient: job.impatient.clone(),
        route: job.route.clone(),
        leased: OnceCell::new(),
        has_moves: job.has_moves.clone(),
        bar: ProgressBar::hidden(),
        ..*job
    };
    let read = source::read(job, &[job.route.source()], true, &Left::default(), take).await;
    if let Some(key) = example {
        job.output().shortfall(&format!(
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

fn confirm(progress: &Progress, job: &Job) -> Result<(), Failure> {
    let record = Record::new()
        .json("namespace", &job.route.from.namespace)
        .json("to_namespace", &job.route.to.namespace)
        .field(job.verb.past(), Value::Count(progress.keys))
        .field("skipped", Value::Count(progress.skipped))
        .field("revision", progress.revision.map(Value::Id));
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
fn explain(failure: Failure, progress: &Progress, offers: &[Offer], job: &Job) -> Failure {
    if progress.keys == 0 && !progress.is_in_doubt && progress.remains.is_none() {
        return failure;
    }
    let (exit, code) = match progress.is_in_doubt {
        true => (Exit::TIMEOUT, ErrorCode::OutcomeUnknown.as_str()),
        false => (failure.exit(), failure.code()),
    };
    let hint = failure.hint().filter(|_| !progress.is_in_doubt);
    let mut lines = vec![hint.unwrap_or_else(|| resumption(job))];
    lines.extend(offers.iter().map(|offer| offer.text().to_owned()));
    let message = format!("{}; {}", failure.cause(), progress.describe(job.verb));
    Failure::new(exit, code, message).with_hint(lines.join("\n"))
}
