//! Tells the user how to revert a copy or a move.
//!
//! An undo needs the history, and it removes no collection that a copy has created. If the destination had
//! no keys, the opposite command has neither of these limits.

use std::slice;

use common::types::{GetRevision, Revision, Txn, WatchTarget};

use super::{
    Job,
    route::{Side, operands},
    survey::Survey,
};
use crate::{
    commands::undo::offer::{Extent, Offer, Written},
    formats::read::excerpt,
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

    let delete = delete_command(&job.route.to, job);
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
    let route = &job.route;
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
        false => Extent::Moves((!progress.is_in_doubt()).then_some(changes)),
    };

    // The undo of either side moves the keys back. Only that of the destination also restores all that they overwrote.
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
    offers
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

/// Returns the command that deletes the keys of one side.
fn delete_command(side: &Side, job: &Job) -> String {
    let keys = match job.route.is_prefix {
        true => option("prefix", &side.name),
        false => operands(&[&side.name]),
    };
    let (program, namespace) = (job.invocation.program(), word(&side.namespace));
    format!("{program} del {namespace}{keys}")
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
