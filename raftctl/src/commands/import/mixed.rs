//! Writes a batch with short collections. Redis often has many of those, and a log entry for each would be slow.

use common::{
    Client, Error,
    protocol::{Mutation, OnCollection, Run, Step, StepResult},
    types::{Comparison, Get, Revision, Target},
};

use crate::formats::{CollectionPart, Item};

/// Returns the step that stores a whole collection.
pub(super) fn load(namespace: &str, item: &Item, part: &CollectionPart) -> Step {
    Step::Mutate(Box::new(OnCollection {
        namespace: namespace.to_owned(),
        key: item.key.clone(),
        kind: part.so_far.kind,
        operation: Mutation::Load {
            elements: part.elements.clone(),
            is_first: true,
            last_id: None,
            lifetime: item.lifetime,
        },
    }))
}

/// Takes all steps or none. Returns the revision and whether the namespace is new, or `None` if a key of `absent` exists.
///
/// Only a limit can refuse one of these steps, and that refuses them all.
///
/// # Errors
/// [`Error::UpgradeRequired`] if a quota of the cluster could refuse single steps.
pub(super) async fn store(
    client: &Client,
    namespace: &str,
    absent: &[Item],
    mut steps: Vec<Step>,
) -> Result<Option<(Revision, bool)>, Error> {
    let compare = absent.iter().map(|item| Comparison {
        namespace: namespace.to_owned(),
        key: item.key.clone(),
        target: Target::Exists(false),
    });
    // This read only makes an older cluster refuse the batch. A quota could refuse single steps there.
    let key = steps.iter().find_map(|step| match step {
        Step::Mutate(load) => Some(load.key.clone()),
        _ => None,
    });
    steps.extend(key.map(|key| Step::GetType(Get::new(namespace, key))));
    let run = Run {
        compare: compare.collect(),
        steps,
        all_or_none: true,
    };
    let reply = client.request(run).await?;
    let Some(results) = reply.results else {
        return Ok(None);
    };
    let mut has_created = false;
    for result in results {
        match result {
            StepResult::Put(put) => has_created |= put.namespace_created,
            StepResult::Rejected(rejection) => return Err(rejection.into()),
            StepResult::Failed(fault) => {
                let message = format!("a collection cannot be loaded: {fault}");
                return Err(Error::Invalid { message });
            }
            _ => {}
        }
    }
    Ok(Some((reply.revision, has_created)))
}
