//! `raftctl import`: writes keys from a file, a folder or Redis.

mod apply;
mod guard;
mod lists;
mod preview;
mod replace;
mod settings;
mod source;
mod write;

use std::path::PathBuf;

use bytes::Bytes;
use common::{ErrorCode, types::Revision};

use self::{
    source::{Reader, Source},
    write::Import,
};
use super::{Invocation, undo::offer::Written};
use crate::{
    args::bytes,
    cluster,
    formats::read::{Format, Target, excerpt, leases},
    mistakes::{folder::check_prefix, grant, typo},
    operations::{
        target::TargetInfo,
        transfer::{Destination, OnConflict, check::Options, etcd, place::Unit},
    },
    output::{Exit, Failure, Hint, Record, Value, hint, text::counted},
    system::signals::Signals,
};

const DETAILS: &str = "\
Reads the output of `raftctl export`, .env, Java properties, INI, JSON, YAML, TOML, CSV, TSV, the \
exports of etcd and Consul, a folder of files, or a running Redis. The format is detected. If two \
formats would read the text differently, --format must choose. Nested names are joined \
with /, and values stay as typed. For etcd, pipe in `etcdctl get --prefix / -w json`.

A list is one value: --on-conflict overwrite replaces all its elements, and skip keeps them all.

--replace makes the prefix equal to the source, or fails. It names the keys that differ and writes \
only those, in one transaction if they fit. It shows values only on a terminal and with --dry-run. \
`raftctl export NS FILE --nested` turns the keys into JSON or YAML again.

Someone may change a key while you edit its export. To keep that change, pass the revision that \
`raftctl export` has printed as --unless-changed-since. If the import would revert a later write or \
delete, it writes nothing and exits with 4.

JSON lines, JSON arrays and tables have the fields key and value, and optionally ttl (30s) or \
ttl_ms. In JSON, key_b64 and value_b64 hold any bytes. Without a TTL, keys of an export or of \
Redis never expire, and other keys get the default TTL of the namespace. An etcd namespace cannot \
hold a key with a TTL. A key with a lease of etcd needs --leases.

The import fails if a key cannot arrive whole, unless you pass --skip-unfit. It refuses a Redis \
that is loading or not in sync. If several databases have keys, the URL must name one. \
--dry-run also names the commands that the server has run and raftnode lacks.

--dry-run names all keys that exceed a limit on sizes. An import stops at the first one, unless \
you pass --skip-unfit.

An export that was made with --settings creates the namespace with them. A namespace that exists \
must have them already.

A file or a folder is checked before the first write, so a refused one stores nothing. JSON and \
tables from a pipe are written as they arrive. Then an error names the last line that is stored.

If the cluster stops answering, raftctl retries for 5 minutes, or for --timeout. No batch is \
applied twice.

The command that reverts the import is printed on stderr, also after an error.

Plain output: IMPORTED, SKIPPED, REVISION, and with --replace DELETED, UNCHANGED. With --dry-run: \
ACTION, KEY, VALUE, TTL_MS, and with --replace BEFORE.";

/// The arguments of `raftctl import`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace; created if it does not exist
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// File, folder or redis:// URL; by default, read stdin
    source: Option<PathBuf>,
    /// Format of the source: jsonl, json, env, dotenv, docker, systemd, properties, ini, ini-python, ini-php, ini-mysql, yaml, toml, csv, tsv, etcd, consul or dir
    #[arg(long, value_enum, ignore_case = true, hide_possible_values = true)]
    format: Option<Format>,
    /// Documents of a YAML or properties file, from 1 and in order; a later one overrides an earlier one
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    document: Vec<u32>,
    /// Put this before each key, such as app/
    #[arg(long, value_name = "P", allow_hyphen_values = true, value_parser = bytes())]
    prefix: Option<Bytes>,
    /// Make the keys with the prefix equal to the source; this deletes the others
    #[arg(long)]
    replace: bool,
    /// With --replace: fail instead of reverting a change after this revision, such as that of an export
    #[arg(long, value_name = "N", requires = "replace")]
    unless_changed_since: Option<Revision>,
    /// Store the numbers, booleans and nulls of JSON, YAML and TOML as strings
    #[arg(long)]
    strings: bool,
    /// Store doubtful text as it is typed, such as $HOME in an env file
    #[arg(long)]
    literal: bool,
    /// Output of `etcdctl lease timetolive -w json` for the leases of an etcd export
    #[arg(long, value_name = "FILE", conflicts_with = "replace")]
    leases: Option<PathBuf>,
    /// Show what would be added, changed or refused, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// What to do if a key exists: skip, overwrite or fail
    #[arg(
        long,
        value_enum,
        value_name = "WHAT",
        default_value = "fail",
        hide_possible_values = true
    )]
    on_conflict: OnConflict,
    /// Go on without the keys, fields and settings that cannot be imported, leave the keys that cannot be deleted, and let a cache evict keys
    #[arg(long, visible_alias = "skip-too-large")]
    skip_unfit: bool,
    /// Accept an empty file, pipe, folder or Redis database
    #[arg(long, conflicts_with = "fail_if_empty")]
    allow_empty: bool,
    /// Fail if the source has no keys and no settings, even if it is a valid document
    #[arg(long)]
    fail_if_empty: bool,
    /// Maximum number of keys per transaction; a list stays in one
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: u32,
}

impl Args {
    /// Returns the rule for keys that exist. With `--replace`, `--on-conflict` is only for keys that come twice.
    fn rule(&self) -> OnConflict {
        if self.replace {
            OnConflict::Overwrite
        } else {
            self.on_conflict
        }
    }

    fn destination(&self, reader: &Reader) -> Destination {
        let creates_etcd = reader
            .settings
            .as_ref()
            .is_some_and(|settings| settings.etcd);
        Destination {
            namespace: self.namespace.clone(),
            is_etcd: reader.target.etcd.is_some() || creates_etcd,
            leases: reader.target.leases.clone(),
        }
    }

    /// Returns what the check before the first write must know.
    fn options<'a>(&self, destination: &'a Destination, unit: Unit) -> Options<'a> {
        Options {
            destination,
            on_conflict: self.rule(),
            dry_run: self.dry_run,
            skips_too_large: self.skip_unfit && !self.replace,
            splits_binary: unit == Unit::Key,
            allows_eviction: self.skip_unfit && !self.replace,
        }
    }

    /// Adds the option that skips keys to the error for one that is too large, and narrows an advised grant.
    fn advise(&self, failure: Failure) -> Failure {
        if let (Failure::Api(error), Some(prefix)) = (&failure, &self.prefix)
            && let Some(narrower) = grant::explain_write(error, (&self.namespace, prefix))
        {
            return narrower;
        }
        if failure.code() != ErrorCode::TooLarge.as_str() || self.replace || self.skip_unfit {
            return failure;
        }

        let skip = "--skip-unfit imports the other keys";
        let hint = failure
            .hint()
            .map_or(skip.into(), |first| hint![first, "; ", skip]);
        failure.with_hint(hint)
    }

    /// Fails for a stored key that the source lacks and an import never deletes, unless the user lets it stay.
    fn allow_sparing(&self, key: &[u8], reason: &str) -> Result<(), Failure> {
        if self.skip_unfit {
            return Ok(());
        }
        let message = format!("key {} is not in the source, but {reason}", excerpt(key));
        Err(Failure::new(Exit::PRECONDITION, "exists", message)
            .with_hint("--skip-unfit leaves such keys as they are; or delete them first"))
    }

    fn check(&self) -> Result<(), Failure> {
        self.prefix.as_deref().map_or(Ok(()), check_prefix)?;
        match self.replace && self.on_conflict == OnConflict::Skip {
            true => Err(Failure::usage(
                "--replace cannot skip keys that exist",
                "omit --replace or --on-conflict",
            )),
            false => Ok(()),
        }
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    args.check()?;
    let leases = args.leases.as_deref().map(leases::read).transpose()?;
    let source = Source::open(args)?;
    let name = source.name();
    let client = invocation.connect_for_transfer(args.dry_run).await?;
    // Only the import itself waits long for a cluster that is down.
    let impatient = client.with_timeout(invocation.timeout);
    let target = Target {
        etcd: etcd::created(&args.namespace, &impatient).await?,
        prefix: args.prefix.clone().unwrap_or_default(),
        is_replaced: args.replace,
        // A plain import stores only the keys of its source.
        records_names: args.replace || args.prefix.is_some(),
        wants_strings: args.strings,
        is_literal: args.literal,
        skips_unfit: args.skip_unfit,
        leases: leases.unwrap_or_default().into(),
    };
    let mut reader = source.read(args, target, true, output);
    let mut import = Import::new(&client, args, &reader);
    let pause = import.writer.pause();
    let work = async {
        match (args.replace, args.dry_run) {
            (true, _) => replace::run(&mut import, &mut reader, &client, args, invocation).await,
            (false, true) => preview::run(&mut reader, &client, args, output).await,
            (false, false) => import.run(&mut reader, invocation).await,
        }
        .map_err(|failure| args.advise(failure))?;
        reader.bar.finish_and_clear();
        if let Some(settings) = reader.settings.as_ref().filter(|_| args.dry_run) {
            settings::preview(args, settings, &client, invocation).await?;
        }
        match &mut import.configured {
            Some(created) => created.finish(&client, invocation).await,
            None => Ok(()),
        }
    };
    if args.dry_run {
        let shown = work.await;
        reader.bar.finish_and_clear();
        return shown.map_err(|failure| match failure {
            Failure::Other { .. } => {
                let message = format!("{name}, {failure}");
                failure.with_message(message)
            }
            other => other,
        });
    }
    let mut info = TargetInfo::read(&args.namespace, &impatient).await.ok();
    let mut evictions = None;
    if info.as_ref().is_some_and(TargetInfo::is_cache) {
        evictions = Some(impatient.count_evictions(&args.namespace).await);
    }
    let mut signals = Signals::listen()?;

    let mut ended = tokio::select! {
        ended = work => ended.map(|()| None),
        caught = pause.after(signals.next()) => Ok(Some(caught)),
    };
    reader.bar.finish_and_clear();
    import.skipped += reader.skipped;

    // The report names a draft that stays.
    tokio::select! {
        _ = import.writer.discard_draft(&impatient) => {}
        _ = signals.next() => {}
    }
    let (progress, has_written) = (import.writer.progress(), import.writer.has_written());

    if import.configured.is_some() || progress.created_namespace {
        typo::note_created(&args.namespace, output);
    }

    if let Some(created) = &import.configured
        && !matches!(ended, Ok(None))
    {
        created.abandon(invocation);
    }
    let resume = import.resumption();

    // A cache makes room without an error, and may have dropped keys of this import.
    let evicted = match (&ended, &import.configured, evictions) {
        (Ok(None), Some(created), _) => created.evicted,
        (Ok(None), None, Some(evictions)) if has_written => evictions.count().await,
        _ => None,
    };
    match evicted.map(|count| cluster::evictions(&args.namespace, count)) {
        Some(loss) if args.skip_unfit => output.warn(loss),
        Some(loss) => {
            let failure = Failure::new(Exit::LIMIT, ErrorCode::QuotaExceeded.as_str(), loss);
            ended = Err(failure.with_hint("raise its limits, or accept that with --skip-unfit"));
        }
        None => {}
    }

    // The settings of an export may have turned the history off.
    if let Some((info, created)) = info.as_mut().zip(import.configured.as_ref()) {
        info.description = Some(created.space.clone());
    }
    let way_back = info.map(|info| info.way_back(&args.namespace));
    let written = Written::of(&args.namespace, progress);
    let offer = written.map(|written| written.offer(way_back.as_ref(), invocation.program()));

    match ended {
        Ok(None) => {}
        Ok(Some(caught)) => {
            output.note(format!("interrupted: {}; {resume}", import.stored()));
            if let Some(offer) = offer {
                offer.print(output);
            }
            return Err(caught.into());
        }
        Err(failure) => {
            let cause = match has_written {
                true => failure.cause(),
                false => failure.to_string(),
            };
            let message = format!("{name}, {cause}; {}", import.stored());

            // After its remedy, the same command would stop at the keys that are stored.
            let meets_own_keys = progress.written > 0
                && args.rule() == OnConflict::Fail
                && (failure.code() == "invalid_input" || failure.exit() == Exit::LIMIT);
            let hint = match failure.hint().filter(|_| !progress.is_in_doubt()) {
                Some(hint) if meets_own_keys => hint![hint, "; then ", resume],
                Some(hint) => hint,
                None if has_written => resume.into(),
                None => Hint::default(),
            };
            let way_back = offer.map(|offer| offer.text.into());
            let hint = Hint::lines([hint].into_iter().chain(way_back));
            return Err(progress.retell(&failure, message).with_hint(hint));
        }
    }
    let record = Record::new()
        .json("namespace", &args.namespace)
        .field("imported", Value::Count(progress.written))
        .field("skipped", Value::Count(import.skipped))
        .field("revision", progress.revision().map(Value::Id));
    let record = match args.replace {
        true => record
            .field("deleted", Value::Count(progress.deleted))
            .field("unchanged", Value::Count(import.unchanged)),
        false => record,
    };
    output.done(&record)?;
    output.flush()?;
    if progress.deleted > 0 && !args.replace {
        let keys = counted(progress.deleted, "old key");
        output.note(format!("deleted {keys} in the place of the imported lists"));
    }
    if let Some(offer) = offer {
        offer.print(output);
    }
    Ok(())
}
