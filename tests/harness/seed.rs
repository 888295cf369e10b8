//! The seed of the random choices in a test.

use super::variable;

/// The environment variable that selects another seed.
pub(crate) const SEED: &str = "RAFTNODE_SEED";

/// Returns the seed. It is the same in every run, unless [`SEED`] is set.
pub(crate) fn seed() -> u64 {
    variable(SEED, 1)
}
