//! Tells the user how to revert a copy or a move.
//!
//! An undo needs the history, and it neither removes a collection nor reverts its rename. If the destination had no
//! keys, the opposite command has none of these limits.

use std::slice;

use bytes::Bytes;
use common::types::Revision;

use super::{
    Job,
    mover::Mover,
    route::{Route, Side, operands},
    survey::Survey,
};
use crate::{
    commands::{
        import::{OnConflict, write::Import},
        undo::offer::{Extent, Offer, Written},
    },
    output::shell::{option, word},
};

pub(super) async fn of_copy(import: &Import<'_>, survey: &Survey, job: &Job<'_>) -> Vec<Offer> {
    let Some(written) = import.written() else {
        return Vec::new();
    };
    let delete = command("del", &job.route.to, "", job);
    let opposite = format!("to delete the copy, and whatever else is there by then: {delete}");
    if survey.is_vacant && import.has_parts {
        return vec![Offer::Command(opposite)];
    }
    let offer = written.offer(&job.impatient, job.invocation).await;
    or_else(offer, survey.is_vacant.then_some(opposite))
}

pub(super) async fn of_move(mover: &Mover<'_>, survey: &Survey, job: &Job<'_>) -> Vec<Offer> {
    let (route, progress) = (&job.route, mover.progress());
    let Some(first) = mover.first_revision else {
        return Vec::new();
    };
    let back = route.reversed().command(&job.command());
    let opposite = survey
        .is_vacant
        .then(|| format!("to move the keys back: {back}"));
    match (&mover.with_parts, &opposite) {
        (Some(_), Some(opposite)) => return vec![Offer::Command(opposite.clone())],
        (Some(key), None) if job.is_rename() || !route.is_prefix => {
            return of_renamed_parts(key, first, job).await;
        }
        _ => {}
    }
    let is_one = !progress.is_in_doubt && progress.revision == Some(first);
    let extent = |changes| match is_one {
        true => Extent::One,
        false => Extent::Several((!progress.is_in_doubt).then_some(changes)),
    };
    // Otherwise the common prefix of both sides may have many other keys, which a rollback would revert, too.
    if route.is_within_namespace() && (is_one || route.is_nested()) {
        let written = Written {
            namespace: &route.from.namespace,
            keys: &[route.from.name.clone(), route.to.name.clone()],
            first,
            extent: extent(2 * progress.keys),
        };
        let offer = written.offer(&job.impatient, job.invocation).await;
        return or_else(offer, opposite);
    }
    let restores = of_side(&route.from, first, extent(progress.keys), job).await;
    let restores = restores.map(|offer| introduced("in the source", offer));
    // Without that undo, the one of the destination would delete the only copy.
    if !matches!(restores, Some(Offer::Command(_))) {
        return or_else(restores, opposite);
    }
    let extent = match mover.has_drafts {
        true => Extent::Several(None),
        false => extent(progress.keys),
    };
    let removes = of_side(&route.to, first, extent, job).await;
    let removes = removes.map(|offer| introduced("then in the destination", offer));
    restores.into_iter().chain(removes).collect()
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
            "then, to revert the rest and any changes of other clients since it began, try: {}",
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
    let (program, namespace) = (&job.invocation.program, word(&side.namespace));
    format!("{program} {name} {namespace}{options}{keys}")
}

async fn of_side(side: &Side, first: Revision, extent: Extent, job: &Job<'_>) -> Option<Offer> {
    let written = Written {
        namespace: &side.namespace,
        keys: slice::from_ref(&side.name),
        first,
        extent,
    };
    written.offer(&job.impatient, job.invocation).await
}

/// Adds the opposite command, unless an undo can be promised.
fn or_else(offer: Option<Offer>, opposite: Option<String>) -> Vec<Offer> {
    let is_promised = matches!(offer, Some(Offer::Command(_)));
    let opposite = opposite.filter(|_| !is_promised).map(Offer::Command);
    offer.into_iter().chain(opposite).collect()
}

/// Says which side of a move an offer is for.
fn introduced(place: &str, offer: Offer) -> Offer {
    let text = format!("{place}, {}", offer.text());
    match offer {
        Offer::Command(_) => Offer::Command(text),
        Offer::Warning(_) | Offer::NoHistory => Offer::Warning(text),
    }
}
