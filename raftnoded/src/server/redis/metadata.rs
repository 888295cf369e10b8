//! Finds the revisions and sizes of keys, for WATCH and for the check of a quota.

use bytes::Bytes;
use common::{
    protocol::{Step, StepResult},
    types::{Get, Revision},
};

use super::{backend::Backend, context::Context, outcome::Outcome};
use crate::redis::commands::Steps;

/// The number of keys to look up at once. They fit in a request of the pipeline.
const LOOKUPS: usize = 60;

/// A key that exists.
#[derive(Clone, Copy)]
pub(super) struct Found {
    pub(super) revision: Revision,
    pub(super) size: u64,
}

/// Reads keys, and keeps no value.
pub(super) async fn look_up(
    context: &mut Context<'_>,
    backend: &Backend,
    namespace: &str,
    keys: &[Bytes],
) -> Outcome<Vec<Option<Found>>> {
    let mut found = Vec::with_capacity(keys.len());
    while found.len() < keys.len() {
        let next = keys[found.len()..].iter().take(LOOKUPS);
        let mut steps = Steps::default();
        steps.add(namespace, &context.session.bounds, |steps| {
            steps.extend(next.map(|key| Step::Get(Get::new(namespace, key.clone()))));
            Ok(())
        })?;

        context.link.room().await?;
        let (bytes, limited_by) = (steps.size(0..steps.len()), context.link.usage.limited_by());
        let results = backend.pipeline.run(steps.into_vec(), bytes, limited_by);
        let results = context.attend(results).await??;

        found.extend(results.into_iter().map(|result| match result {
            StepResult::Entry(Some(entry)) => Some(Found {
                revision: entry.revision,
                size: entry.size,
            }),
            _ => None,
        }));
    }
    Ok(found)
}
