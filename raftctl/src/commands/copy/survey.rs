//! Refuses what cannot work, before the first write. That takes a look at each key, unless none can be refused.
//! A dry run lists the keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use common::{
    Error, ErrorCode, Rejection,
    protocol::WayBack,
    types::{Entry, GetRevision, Revision},
};

use super::{
    Job,
    route::{Route, Side, forms},
    source::{self, Event},
};
use crate::{
    formats::{Item, read::excerpt, shape::steps},
    mistakes::{folder, grant},
    operations::{
        state::first_keys,
        transfer::{
            OnConflict,
            check::{Check, Options},
            etcd,
            lists::{self, Finder},
            place::{self, Unit},
        },
    },
    output::{
        Exit, Failure, Record, Table, Tone,
        shell::word,
        text::{counted, grouped, quote},
    },
};

/// The source and the destination before the first write.
#[derive(Default)]
pub(super) struct Survey {
    /// Later writes are those of other clients.
    pub(super) revision: Revision,
    pub(super) keys: u64,
    /// The keys whose new name exists, if they were looked up.
    existing: u64,
    /// Whether the destination is known to have no keys.
    is_vacant: bool,
    /// The way back from writes to the destination.
    pub(super) way_back: Option<WayBack>,
}

pub(super) async fn run(job: &mut Job<'_>) -> Result<Survey, Failure> {
    let (client, output) = (job.client, &job.invocation.output);
    check_namespaces(job).await?;
    check_folder(job).await?;
    let mut survey = Survey {
        revision: client.read(GetRevision, Default::default()).await?,
        is_vacant: is_vacant(job).await?,
        ..Survey::default()
    };
    if job.args.on_conflict == OnConflict::Overwrite && !survey.is_vacant {
        let leased = keys_where(&job.route.to, |entry| entry.lease.is_some(), job);
        let leased = job.patiently(leased).await;
        job.leased = match leased {
            Err(error) if is_left_to_check(&error) => BTreeSet::new(),
            leased => leased?,
        };
    }

    job.bar = output.progress(None, "{spinner} checking {human_pos} keys  {elapsed}");
    let job = &*job;
    let route = &job.route;
    let destination = job.destination();
    let options = Options {
        destination: &destination,
        on_conflict: job.args.on_conflict,
        dry_run: job.args.dry_run,
        skips_too_large: job.args.skip_unfit,
        allows_eviction: false,
        splits_binary: false,
    };
    let mut check = Check::start(client, options, Unit::Key).await?;
    survey.way_back = Some(check.way_back.clone());
    if survey.is_vacant {
        check.assume_new_keys();
    }
    if is_safe(&survey, &check, job).await? {
        let space = client.namespace(&route.from.namespace);
        let count = space.count(route.from.name.clone());
        survey.keys = job.patiently(count.into_future()).await?;
        return match survey.keys {
            0 => Err(not_found(job).await),
            _ => Ok(survey),
        };
    }

    let keys_only = (job.is_move() && route.is_within_namespace()) || !check.limits_values();
    let merges = job.args.on_conflict != OnConflict::Fail && !survey.is_vacant;
    let may_mix_lists = route.is_prefix && merges && !job.args.skip_unfit;
    let mut table = Table::default();
    let mut finder = Finder::new(client, &route.to.namespace);
    let take = async |event| {
        let Event::Batch(batch) = event else {
            return Ok(());
        };
        let stored = job.patiently(check.lookup(&batch)).await?;
        let keys = batch.iter().zip(stored.iter().map(Option::is_some));
        let keys = keys.filter(|(item, _)| item.ends_key() && !item.is_block());
        for (item, exists) in keys.clone() {
            survey.add(item, exists, &mut check, job)?;
        }
        job.patiently(check.batch(&batch, &stored)).await?;
        if may_mix_lists {
            job.patiently(check_lists(&batch, &mut finder, job)).await?;
        }
        job.bar.set_position(survey.keys);
        if job.args.dry_run {
            let records = Vec::from_iter(keys.map(|(item, exists)| row(item, exists, job)));
            job.bar.suspend(|| output.list(&mut table, &records))?;
        }
        Ok(())
    };
    let unfit = source::read(job, keys_only, take).await?;
    job.bar.finish_and_clear();
    output.flush()?;

    check_nesting(&survey, job)?;
    if survey.keys + unfit.count() == 0 {
        return Err(not_found(job).await);
    }
    // The transfer finds these keys again, and names them itself if it may go on.
    if job.args.dry_run || !job.args.skip_unfit {
        unfit.excuse(job).map_err(Failure::unchanged)?;
    }
    job.patiently(check.end(false)).await?;

    if job.args.dry_run {
        survey.summarize(job)?;
    }
    Ok(survey)
}

/// Returns whether the keys of a prefix would pass the check, whatever they are.
async fn is_safe(survey: &Survey, check: &Check<'_>, job: &Job<'_>) -> Result<bool, Error> {
    let Route { from, to, .. } = &job.route;
    let is_safe = job.route.is_prefix
        && !job.is_move()
        && !job.is_etcd
        && job.leased.is_empty()
        && !job.args.dry_run
        && !job.route.is_nested()
        && to.name.len() <= from.name.len()
        && (survey.is_vacant || job.args.on_conflict != OnConflict::Fail && job.args.skip_unfit)
        && check.admits_all(&to.name);
    // An etcd namespace may have larger values than others.
    Ok(is_safe && etcd::created(&from.namespace, job.client).await?.is_none())
}

impl Survey {
    /// Counts a key, and checks what an import need not.
    fn add(
        &mut self,
        item: &Item,
        exists: bool,
        check: &mut Check,
        job: &Job,
    ) -> Result<(), Failure> {
        let route = &job.route;
        let key = route.old_key(&item.key);
        if route.lands_in_source(&item.key) {
            let (key, new_key) = (excerpt(&key), excerpt(&item.key));
            let message = format!("key {key} would become {new_key}, which is within the source");
            let hint = "take two steps, through a prefix outside of both";
            return Err(Failure::usage(message, hint));
        }
        if job.is_move()
            && let Err(error) = check.require_write(&route.from.namespace, &key)
        {
            let narrower = grant::explain_write(&error, (&route.from.namespace, &key));
            let failure = narrower.unwrap_or_else(|| error.into());
            let key = excerpt(&key);
            return Err(failure.reworded(|cause| format!("key {key} cannot be deleted: {cause}")));
        }
        if exists && job.args.on_conflict == OnConflict::Fail && !job.args.dry_run {
            return Err(conflict(&item.key, route));
        }
        if let Some(origin) = item
            .origin
            .filter(|_| job.is_move() && route.is_within_namespace())
        {
            check.free(key.len() as u64 + origin.size);
        }
        self.keys += 1;
        self.existing += u64::from(exists);
        Ok(())
    }

    /// Ends a dry run. It fails as the job would.
    fn summarize(&self, job: &Job) -> Result<(), Failure> {
        let (output, rule) = (job.output(), job.args.on_conflict);
        let added = counted(self.keys - self.existing, "key");
        let effect = match rule {
            OnConflict::Skip => "skip",
            OnConflict::Overwrite | OnConflict::Fail => "change",
        };
        output.note(format!(
            "nothing was written: the {} would add {added} and {effect} {}",
            job.verb.noun(),
            grouped(self.existing)
        ));
        if rule == OnConflict::Fail && self.existing > 0 {
            return Err(place::conflict("some keys exist".to_owned()));
        }
        Ok(())
    }
}

/// Returns the error for a new name that is taken.
pub(super) fn conflict(key: &[u8], route: &Route) -> Failure {
    let (key, namespace) = (excerpt(key), &route.to.namespace);
    place::conflict(format!("key {key} exists in namespace {namespace:?}"))
}

/// Describes a key for a dry run.
fn row(item: &Item, exists: bool, job: &Job) -> Record {
    let (action, tone) = match (exists, job.args.on_conflict) {
        (false, _) => ("add", Tone::Good),
        (true, OnConflict::Skip) => ("skip", Tone::Dim),
        (true, OnConflict::Overwrite | OnConflict::Fail) => ("change", Tone::Warning),
    };
    let record = Record::new().field("action", action).tone(tone);
    let record = record.field("key", &job.route.old_key(&item.key));
    record.field("new_key", &item.key).tone(Tone::Accent)
}

/// Returns the first key with a prefix.
async fn first(namespace: &str, prefix: &Bytes, job: &Job<'_>) -> Result<Option<Bytes>, Error> {
    let list = job.client.namespace(namespace).list(prefix.clone());
    let page = list.keys_only().limit(1).unpinned().await?;
    Ok(page.entries.into_iter().next().map(|entry| entry.key))
}

async fn is_vacant(job: &Job<'_>) -> Result<bool, Error> {
    let Side { namespace, name } = &job.route.to;
    match first(namespace, name, job).await {
        Ok(first) => Ok(first.is_none_or(|key| !job.route.is_prefix && key != name)),
        Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(true),
        Err(error) if is_left_to_check(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns the keys of a side that meet a condition.
pub(super) async fn keys_where(
    side: &Side,
    condition: impl Fn(&Entry) -> bool,
    job: &Job<'_>,
) -> Result<BTreeSet<Bytes>, Error> {
    let limit = u32::from(!job.route.is_prefix);
    let mut list = first_keys(&side.namespace, side.name.clone(), limit);
    let mut keys = BTreeSet::new();
    loop {
        let page = job.client.read(list.clone(), Default::default()).await?;
        let found = page.entries.iter().filter(|entry| condition(entry));
        keys.extend(found.map(|entry| Bytes::copy_from_slice(&entry.key)));
        list.page = page.next.filter(|_| job.route.is_prefix);
        if list.page.is_none() {
            return Ok(keys);
        }
    }
}

/// Whether the check of the keys has the better words for an error.
fn is_left_to_check(error: &Error) -> bool {
    matches!(error.code(), ErrorCode::Forbidden | ErrorCode::TooLarge)
}

/// Refuses a destination within the source that has keys, unless the user expects some there. They would be left out.
fn check_nesting(survey: &Survey, job: &Job) -> Result<(), Failure> {
    let is_expected = survey.is_vacant || job.args.on_conflict != OnConflict::Fail;
    if is_expected || !job.route.contains_destination() {
        return Ok(());
    }
    let name = quote(&job.route.to.name);
    let message = format!("the destination {name} is a part of the source, and has keys");
    let hint = "--on-conflict skip goes on without them; to include them, take two steps, through another namespace";
    Err(Failure::new(Exit::PRECONDITION, "exists", message).with_hint(hint))
}

/// Refuses to mix two lists. Only the user knows whether numbered keys are one value, or have ids.
async fn check_lists(
    batch: &[Item],
    finder: &mut Finder<'_>,
    job: &Job<'_>,
) -> Result<(), Failure> {
    let (route, root) = (&job.route, &job.route.to.name);
    let names = batch.iter().flat_map(|item| steps(&item.key));
    let firsts = names.filter(|(stem, name)| name == "0" && stem.len() >= root.len());
    let stems = firsts.map(|(stem, _)| stem).collect();

    for (stem, old) in finder.find(root, stems).await? {
        let source = route.old_key(&stem);
        let Some(new) = lists::read(job.client, &route.from.namespace, &source).await? else {
            continue;
        };

        let mixes = match job.args.on_conflict {
            // An interrupted copy has left a part of the same list, and `skip` completes it.
            OnConflict::Skip => {
                new.keys().any(|key| !old.contains_key(key))
                    && old.iter().any(|(key, value)| new.get(key) != Some(value))
            }
            _ => old.keys().any(|key| !new.contains_key(key)),
        };
        if mixes {
            let (name, verb) = (excerpt(&stem), job.verb.noun());
            let message = format!("the {verb} would mix two lists in {name}");
            let hint = "to get one list, delete the other one first; if the numbers are ids, --skip-unfit merges the keys";
            return Err(Failure::new(Exit::PRECONDITION, "exists", message).with_hint(hint));
        }
    }
    Ok(())
}

/// Catches two words that were meant as two keys, or as a namespace and a key.
async fn check_namespaces(job: &Job<'_>) -> Result<(), Failure> {
    let Route { from, to, .. } = &job.route;
    if job.args.prefix.is_some() || !job.route.is_whole_namespace() {
        return Ok(());
    }
    let is_missing = |found: &Result<_, Error>| matches!(found, Err(error) if error.code() == ErrorCode::NamespaceNotFound);
    let name = Bytes::from(to.namespace.clone());
    let found = first(&from.namespace, &name, job).await;
    let is_key = |key: &Bytes| key.get(name.len()).is_none_or(folder::is_separator);
    match found {
        Err(error) if error.code() == ErrorCode::NamespaceNotFound => {
            Err(Failure::from(error).with_other_hint(forms(&job.command())))
        }
        Ok(Some(key)) if is_key(&key) && is_missing(&first(&to.namespace, &to.name, job).await) => {
            let (name, source) = (&to.namespace, &from.namespace);
            let message = format!("{name:?} is no namespace, but a key or folder of {source:?}");
            let hint = format!(
                "{}, after `{} ns create {}`",
                forms(&job.command()),
                job.invocation.program(),
                word(name)
            );
            Err(Failure::usage(message, hint))
        }
        _ => Ok(()),
    }
}

/// Catches a folder whose separator was forgotten. As a prefix, `app` also matches `apple`, and leaves the `/` of `app/host`.
async fn check_folder(job: &Job<'_>) -> Result<(), Failure> {
    let Route {
        from,
        to,
        is_prefix,
    } = &job.route;
    if !is_prefix || folder::ends_with_separator(&from.name) {
        return Ok(());
    }
    let Some(name) = folder::named_by(&from.namespace, &from.name, job.client).await else {
        return Ok(());
    };

    // Each key of the folder would get two separators.
    if folder::is_named_like(&to.name) {
        let mut meant = job.route.clone();
        meant.from.name = name;
        let message = "the old prefix must end with a separator, as the new one does";
        let hint = format!("use `{}`", meant.command(&job.command()));
        return Err(Failure::usage(message, hint));
    }

    let space = job.client.namespace(&from.namespace);
    let with_prefix = space.count(from.name.clone()).await?;
    let in_folder = space.count(name.clone()).await?;
    let others = with_prefix.saturating_sub(in_folder);
    if others > 0 && !job.args.dry_run {
        let (prefix, keys, name) = (quote(&from.name), counted(others, "key"), quote(&name));
        let effect = format!("the prefix {prefix} also takes {keys} outside the folder {name}");
        job.invocation.prompt.confirm(effect).await?;
    }
    Ok(())
}

/// Returns the error for a source without keys.
async fn not_found(job: &Job<'_>) -> Failure {
    let Side { namespace, name } = &job.route.from;
    let failure = Failure::key_not_found(namespace, name);
    let failure = match job.route.is_prefix {
        false => failure,
        true if job.route.contains_destination() => {
            let name = quote(&job.route.to.name);
            return failure.retold(format!("the source has no keys outside of {name}"));
        }
        true if name.is_empty() => failure.retold(format!("namespace {namespace:?} has no keys")),
        true => failure.retold(format!(
            "no key begins with {} in namespace {namespace:?}",
            quote(name)
        )),
    };
    match as_prefix(job).await {
        Some(meant) => failure.with_hint(format!(
            "for all keys that begin with {}, use `{}`",
            quote(&meant.from.name),
            meant.command(&job.command())
        )),
        None => failure,
    }
}

/// Returns the route that the user means if the source is a folder, or ends with a wildcard.
async fn as_prefix(job: &Job<'_>) -> Option<Route> {
    let mut meant = job.route.clone();
    meant.is_prefix = true;
    for name in [&mut meant.from.name, &mut meant.to.name] {
        name.truncate(name.len() - usize::from(name.ends_with(b"*")));
    }
    let found = first(&meant.from.namespace, &meant.from.name, job).await;
    let key = found.ok()??;
    // The prefix `app` would also select `apple`.
    let next = key.get(meant.from.name.len()).copied();
    if let Some(separator) = next.filter(folder::is_separator) {
        meant.from.name = key.slice(..=meant.from.name.len());
        if !folder::is_named_like(&meant.to.name) {
            meant.to.name = [&meant.to.name[..], &[separator]].concat().into();
        }
    }
    Some(meant)
}
