//! Tells the user how to revert a copy or a move.
//!
//! An undo needs the history, and it removes no collection that a copy has created. Before feature level 5, it also
//! moves no key back, so both sides of a move need one. If the destination had no keys, the opposite command has none
//! of these limits.

use std::slice;

use bytes::Bytes;
use common::types::{GetRevision, Revision, Txn, WatchTarget};

use super::{
    Job,
    route::{Route, Side, operands},
    survey::Survey,
};
use crate::{
    commands::undo::offer::{Extent, Offer, Undos, Written},
    formats::read::excerpt,
    mistakes::folder,
    operations::transfer::{Collections, OnConflict, Progress},
    output::{
        shell::{option, word},
        text::grouped,
    },
};

/// Names the keys that an undo leaves in the destination.
fn warning_of(collections: &Collections, job: &Job) -> Option<Offer> {
    let mut keys = Vec::from_iter(collections.named.iter().map(excerpt)).join(", ");
    if let more @ 1.. = collections.count - collections.named.len() as u64 {
        keys += &format!(" and {} more", grouped(more));
    }

    let namespace = &job.route.to.namespace;
    if job.args.on_conflict == OnConflict::Overwrite {
        keys += "; delete none that an undo has brought back";
    }
    (collections.count > 0).then(|| {
        Offer::Warning(format!(
            "an undo removes no new collection or Bloom filter, so these stay in namespace {namespace:?} until you delete them: {keys}"
        ))
    })
}

pub(super) async fn of_copy(progress: &Progress, survey: &Survey, job: &Job<'_>) -> Vec<Offer> {
    let Some(written) = Written::of(&job.route.to.namespace, progress) else {
        return Vec::new();
    };
    let collections = &progress.touched.collections;

    let delete = command("del", &job.route.to, "", job);
    let opposite = format!("to delete the copy, and whatever else is there by then: {delete}");
    if survey.is_vacant && collections.count > 0 {
        return vec![Offer::Command(opposite)];
    }
    let last = last_revision(progress, job).await;
    let mut offer = offer_for(&written, &job.route.to, last, job).await;

    // The history has the end of a draft as a move. So the undo of that key gives the copy the name of its draft again.
    if let (Some(Offer::Undo(undos)), Some(draft)) = (&mut offer, &progress.last_draft)
        && !job.route.is_prefix
    {
        let namespace = word(&job.route.to.namespace);
        undos
            .steps
            .push(format!("del {namespace}{}", operands(&[draft])));
    }

    let mut offers = or_else(offer, survey.is_vacant.then_some(opposite));
    offers.extend(warning_of(collections, job).filter(|_| job.route.is_prefix));
    offers
}

pub(super) async fn of_move(progress: &Progress, survey: &Survey, job: &Job<'_>) -> Vec<Offer> {
    let (route, collections) = (&job.route, &progress.touched.collections);
    let Some((first, _)) = progress.revisions else {
        return Vec::new();
    };

    // The opposite move may look like a mistake, which the command would refuse.
    let (back, command) = (route.reversed(), job.command());
    let is_possible = survey.is_vacant && back.check(&command).is_ok();
    let opposite =
        is_possible.then(|| format!("to move the keys back: {}", back.command(&command)));

    let last = last_revision(progress, job).await;
    let is_one = !progress.is_in_doubt() && progress.revision() == Some(first);
    let extent = |changes| match is_one {
        true => Extent::One,
        false => Extent::Several((!progress.is_in_doubt()).then_some(changes)),
    };

    // The undo of either side moves the keys back. Only that of the destination also restores all that they overwrote.
    if is_linked(first, job).await {
        let extent = |changes| match extent(changes) {
            Extent::Several(changes) => Extent::Moves(changes),
            one => one,
        };
        let has_source = route.is_nested() && route.from.name.starts_with(&route.to.name);
        let changes = if has_source {
            2 * progress.written
        } else {
            progress.written
        };
        let offer = of_side(&route.to, (first, last), extent(changes), job).await;
        if !matches!(offer, Some(Offer::NoHistory)) {
            return or_else(offer, opposite);
        }

        let offer = of_side(&route.from, (first, last), extent(progress.written), job).await;
        let mut offers = or_else(offer, opposite);
        if job.args.on_conflict == OnConflict::Overwrite && !survey.is_vacant {
            let loss = "nothing brings back the keys that this has overwritten: the destination keeps no history";
            offers.insert(0, Offer::Warning(loss.to_owned()));
        }
        return offers;
    }

    match (collections.named.first(), &opposite) {
        (Some(_), Some(opposite)) => return vec![Offer::Command(opposite.clone())],
        (Some(key), None) if job.is_rename() || !route.is_prefix => {
            return of_renamed_parts(key, first, job).await;
        }
        _ => {}
    }
    // Otherwise the common prefix of both sides may have many other keys, which a rollback would revert, too.
    if route.is_within_namespace() && (is_one || route.is_nested()) {
        let written = Written {
            namespace: &route.from.namespace,
            keys: slice::from_ref(&route.from.name),
            first,
            extent: extent(2 * progress.written),
            sole: None,
        };
        let both = WatchTarget::Prefix(common_folder(route));
        let offer = written.guarded_offer(both, last, &job.impatient, job.invocation);
        return or_else(offer.await, opposite);
    }
    let restores = of_side(&route.from, (first, last), extent(progress.written), job).await;
    // Without that undo, the one of the destination would delete the only copy.
    let Some(Offer::Undo(
        restores @ Undos {
            is_doubtful: false, ..
        },
    )) = restores
    else {
        let warning = restores.map(|it| Offer::Warning(format!("in the source, {}", it.text())));
        return or_else(warning, opposite);
    };
    let extent = match progress.first_draft.is_some() {
        true => Extent::Several(None),
        false => extent(progress.written),
    };
    let removes = of_side(&route.to, (first, last), extent, job).await;
    let mut offers = chain(restores, removes);
    offers.extend(warning_of(collections, job));
    offers
}

/// Returns whether a history has the first revision of a move as a move.
async fn is_linked(first: Revision, job: &Job<'_>) -> bool {
    let route = &job.route;
    if !route.is_within_namespace() {
        return job.has_moves.get();
    }

    let history = job
        .impatient
        .namespace(&route.to.namespace)
        .history(route.to.name.clone());
    let page = history.revision(first).limit(1).await;
    page.is_ok_and(|page| page.changes.iter().any(|change| change.moved.is_some()))
}

/// Joins the undos of both sides, so that the second runs only if the first has restored the source.
fn chain(mut source: Undos, destination: Option<Offer>) -> Vec<Offer> {
    let Some(Offer::Undo(destination)) = destination else {
        source.purpose = format!("in the source, {}", source.purpose);
        let warning = destination
            .map(|other| Offer::Warning(format!("in the destination, {}", other.text())));
        return [Offer::Undo(source)].into_iter().chain(warning).collect();
    };

    if source.purpose != destination.purpose {
        source.purpose = format!(
            "in the source, {}; in the destination, {}",
            source.purpose, destination.purpose
        );
    }
    source.steps.extend(destination.steps);
    vec![Offer::Undo(source)]
}

/// Returns a prefix that covers both sides within a namespace.
fn common_folder(
    Route {
        from,
        to,
        is_prefix,
    }: &Route,
) -> Bytes {
    let pairs = from.name.iter().zip(&to.name);
    let shared = from.name.slice(..pairs.take_while(|(a, b)| a == b).count());
    if *is_prefix && (shared == from.name || shared == to.name) {
        return shared;
    }
    let end = shared.iter().rposition(folder::is_separator);
    shared.slice(..end.map_or(0, |at| at + 1))
}

/// Returns a revision that is not before the last write of the command.
async fn last_revision(progress: &Progress, job: &Job<'_>) -> Revision {
    // A transaction that is still on its way precedes this empty one.
    if progress.is_in_doubt()
        && let Ok(reply) = job.impatient.write(Txn::default()).await
    {
        return reply.revision;
    }
    let current = job.impatient.read(GetRevision, Default::default()).await;
    current.ok().or(progress.revision()).unwrap_or_default()
}

/// Returns the steps that revert the move of collections into a destination with other keys. `key` is one of them.
async fn of_renamed_parts(key: &Bytes, first: Revision, job: &Job<'_>) -> Vec<Offer> {
    let route = &job.route;
    let mut back = Route {
        is_prefix: false,
        ..route.reversed()
    };
    (back.from.name, back.to.name) = (key.clone(), route.old_key(key));
    let mut offers = vec![Offer::Command(format!(
        "no undo renames a collection or a Bloom filter, so to revert this, first move each one back, as in: {}",
        back.command(&job.command())
    ))];
    // A dry run cannot tell what the rollbacks do once the keys are back.
    let history = job.impatient.namespace(&route.to.namespace);
    let history = history.history(route.to.name.clone());
    let is_kept = matches!(history.revision(first).limit(1).await, Ok(page) if page.oldest < first);
    let sides: &[&Side] = match (route.is_prefix, job.args.on_conflict) {
        (true, _) => &[&route.from, &route.to],
        (false, OnConflict::Overwrite) => &[&route.to],
        (false, _) => return offers,
    };
    let before = format!(" --to {}", first - 1);
    let rollbacks = sides.iter().map(|side| command("undo", side, &before, job));
    offers.push(match is_kept {
        true => Offer::Command(format!(
            "then, to revert the rest and all changes of other clients until then, try: {}",
            Vec::from_iter(rollbacks).join(" && ")
        )),
        false => Offer::Warning("the rest cannot be undone: the history lacks it".to_owned()),
    });
    offers
}

/// Returns a command for the keys of one side. Each option comes after a space.
fn command(name: &str, side: &Side, options: &str, job: &Job) -> String {
    let keys = match job.route.is_prefix {
        true => option("prefix", &side.name),
        false => operands(&[&side.name]),
    };
    let (program, namespace) = (job.invocation.program(), word(&side.namespace));
    format!("{program} {name} {namespace}{options}{keys}")
}

async fn of_side(
    side: &Side,
    (first, last): (Revision, Revision),
    extent: Extent,
    job: &Job<'_>,
) -> Option<Offer> {
    let written = Written {
        namespace: &side.namespace,
        keys: slice::from_ref(&side.name),
        first,
        extent,
        sole: None,
    };
    offer_for(&written, side, last, job).await
}

async fn offer_for(
    written: &Written<'_>,
    side: &Side,
    last: Revision,
    job: &Job<'_>,
) -> Option<Offer> {
    let target = match job.route.is_prefix {
        true => WatchTarget::Prefix(side.name.clone()),
        false => WatchTarget::Key(side.name.clone()),
    };
    written
        .guarded_offer(target, last, &job.impatient, job.invocation)
        .await
}

/// Adds the opposite command, unless an undo can be promised.
fn or_else(offer: Option<Offer>, opposite: Option<String>) -> Vec<Offer> {
    let is_promised = offer.as_ref().is_some_and(Offer::is_promised);
    let opposite = opposite.filter(|_| !is_promised).map(Offer::Command);
    offer.into_iter().chain(opposite).collect()
}
