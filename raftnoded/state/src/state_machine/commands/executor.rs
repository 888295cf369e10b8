//! The loop that runs the operations of a transaction, the steps of a run, and the calls of a script.
//!
//! Its callers differ in what follows. Each difference decides results at released levels, so it must stay.
//!
//! | | transaction | run | call of a script |
//! | --- | --- | --- | --- |
//! | mode | atomic | as the run says | atomic if it has several steps |
//! | a refused operation | fails all | is a result, but a limit fails an atomic run | is a result, but a limit fails the script |
//! | an entry in the reply counts | [`Entry::size`](common::types::Entry::size) | the length of its value | as in a run |
//! | the size of changes is limited | no | if atomic | for the whole script |
//! | steps on one collection are joined | | yes | no |

use raftnoded_base::limits::MAX_REPLY;

use crate::state_machine::context::meter::check_limit;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::refusal::{Refusal, StoreError};
use crate::state_machine::store::{Store, net};

/// The behaviour when operations exceed the limit of the reply size or of the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// All operations are undone. An error undoes them, too, and quotas judge their [net
    /// effect](crate::state_machine::store::net).
    Atomic,
    /// The remaining operations do not run. The first one always does.
    Partial {
        /// The size that earlier operations have added to the same reply.
        replied: u64,
    },
}

impl Mode {
    pub(crate) fn atomic_if(is_atomic: bool, replied: u64) -> Self {
        if is_atomic {
            Self::Atomic
        } else {
            Self::Partial { replied }
        }
    }
}

/// Runs operations in order, and returns their results.
///
/// `take` gets the remaining operations. It runs the first ones, and adds a result for each. The loop ends when it
/// adds none. `size_of` returns what a result counts against [`MAX_REPLY`].
pub(crate) fn execute<O, R>(
    store: &mut Store<'_>,
    operations: &[O],
    mode: Mode,
    size_of: impl Fn(&R) -> u64,
    mut take: impl FnMut(&mut Store<'_>, &[O], &mut Vec<R>) -> Result<(), StoreError>,
) -> Result<Vec<R>, StoreError> {
    let mut in_order = |store: &mut Store<'_>| {
        let mut results = Vec::with_capacity(operations.len());
        let (mut size, start) = (0, store.cost.work());

        while results.len() < operations.len() {
            let done = results.len();
            match take(store, &operations[done..], &mut results) {
                // No result can carry this refusal, and an error would hide the effects of the earlier operations. So
                // end here, and return their results.
                Err(StoreError::Refused(Refusal::Other(_)))
                    if mode != Mode::Atomic && done > 0 && store.has(Feature::Etcd) =>
                {
                    break;
                }
                taken => taken?,
            }
            debug_assert!((done..=operations.len()).contains(&results.len()));

            if results.len() == done {
                break;
            }

            // At a limit, an atomic command fails, and a partial one ends early.
            size += results[done..].iter().map(&size_of).sum::<u64>();
            match mode {
                Mode::Atomic => {
                    check_limit(size, store.cost.max_reply())?;
                    store.check_cost()?;
                }
                Mode::Partial { replied }
                    if replied + size > MAX_REPLY || store.has_run_enough(start) =>
                {
                    break;
                }
                Mode::Partial { .. } => {}
            }
        }

        Ok(results)
    };

    match mode {
        Mode::Atomic => net::as_whole(store, in_order).map(|(results, _)| results),
        Mode::Partial { .. } => in_order(store),
    }
}
