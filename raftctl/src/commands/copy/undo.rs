//! Tells the user how to revert a copy or a move.

use super::{Job, route::Side, survey::Survey};
use crate::{
    commands::{
        selection::Scope,
        undo::offer::{Offer, Written},
    },
    operations::transfer::{OnConflict, Progress},
};

pub(super) async fn offers(progress: &Progress, survey: &Survey, job: &Job<'_>) -> Vec<Offer> {
    // The undo of either side moves keys back. Only that of the destination also restores all that they overwrote.
    let offer = of_side(&job.route.to, progress, job).await;
    if !job.is_move() || !matches!(offer, Some(Offer::NoHistory)) {
        return Vec::from_iter(offer);
    }

    let mut offers = Vec::new();
    if job.args.on_conflict == OnConflict::Overwrite && !survey.is_vacant {
        let loss = "nothing brings back the keys that this has overwritten: the destination keeps no history";
        offers.push(Offer::Warning(loss.to_owned()));
    }
    offers.extend(of_side(&job.route.from, progress, job).await);
    offers
}

async fn of_side(side: &Side, progress: &Progress, job: &Job<'_>) -> Option<Offer> {
    let scope = match job.route.is_prefix {
        true => Scope::new(&side.namespace, None, Some(&side.name)),
        false => Scope::new(&side.namespace, Some(&side.name), None),
    };
    let written = Written::within(scope, progress)?;
    written.offer(&job.impatient, job.invocation).await
}
