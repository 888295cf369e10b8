//! Converts recorded calls for the checker.

use std::time::Duration;

use checker::{Call, Model, Verdict, revisions::Write};

use super::Checked;
use crate::harness::history::{Outcome, Recorded};

/// Time limit of one search. The run fails if the search does not finish.
const BUDGET: Duration = Duration::from_secs(30);

/// Converts a call. Returns `None` if the call was rejected, or `operation` returns `None` because the
/// call says nothing about the object.
pub(super) fn call<Q, A, O>(
    recorded: &Recorded<Q, A>,
    operation: impl FnOnce(&Q, Option<&A>) -> Option<O>,
) -> Option<Call<O>> {
    let (response, end) = match &recorded.outcome {
        Some(Outcome::Acknowledged(response)) => (Some(response), recorded.end),
        Some(Outcome::Rejected(_)) => return None,
        Some(Outcome::Unknown(_)) | None => (None, None),
    };
    Some(Call {
        client: recorded.client,
        operation: operation(&recorded.action, response)?,
        start: recorded.start,
        end,
    })
}

/// Checks the calls on one object.
pub(super) fn linearizable<M: Model>(
    what: &str,
    model: &M,
    calls: &[Call<M::Operation>],
) -> Checked {
    let verdict = checker::check(model, calls, BUDGET);
    let violations = match verdict {
        Verdict::Linearizable => Vec::new(),
        verdict => vec![format!("{what}: {verdict}")],
    };
    Checked {
        keys: 1,
        calls: calls.len(),
        violations,
        ..Checked::default()
    }
}

/// Returns the acknowledged calls for which `revision` returns a revision. 0 means that the client did not
/// see it.
pub(super) fn writes<Q, A>(
    calls: &[Recorded<Q, A>],
    revision: impl Fn(&A) -> Option<u64>,
) -> Vec<Write<String>>
where
    Q: std::fmt::Debug,
{
    let written = calls.iter().filter_map(|recorded| match &recorded.outcome {
        Some(Outcome::Acknowledged(response)) => Some(Write {
            what: format!("client {}: {:?}", recorded.client, recorded.action),
            start: recorded.start,
            end: recorded.end?,
            revision: revision(response).filter(|revision| *revision > 0)?,
        }),
        _ => None,
    });
    written.collect()
}
