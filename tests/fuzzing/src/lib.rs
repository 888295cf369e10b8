//! Fuzzing for code that parses external input. It must return a value or an error for any input.
//!
//! A [`Target`] is a test next to the parser, and runs with `cargo test`: first the inputs of its corpus, then
//! a fixed number of mutations, which are the same in every run. `make fuzz` runs the same tests for longer,
//! with random mutations.
//!
//! A target fails, and saves the input in its corpus, if the parser
//!
//! - panics, or violates an assertion of the target, such as `decode(encode(x)) == x`;
//! - rejects a sample, or a file `sample-*` of the corpus;
//! - takes longer than [`TIME_LIMIT`];
//! - allocates more memory than the target permits for an input of that size.
//!
//! | variable | meaning |
//! | --- | --- |
//! | `FUZZ_SECONDS` | run each target for this time instead of a fixed number of rounds |
//! | `FUZZ_SEED` | seed of the mutations, as printed by a failed run |
//! | `FUZZ_SAMPLES` | if set, first write the samples into the corpora |
//!
//! The mutations do not know the format ([`Mutator`]), but a target can repair checksums. There is no
//! instrumentation. Instead, an input is kept and mutated further if the parser returns a new kind of result
//! for it.
//!
//! `bolero` cannot replace this crate: under `cargo test`, it replays a corpus and then generates random bytes,
//! but mutates nothing. The snapshot parser accepted none of 20,000 inputs from bolero 0.13, and 765 of as many
//! mutations.
//!
//! # Limitations
//!
//! - Only allocations on the thread of the parser are counted.
//! - A stack overflow ends the process, and the input is lost. The printed seed reproduces it.

mod corpus;
mod mutator;
pub mod released;
mod run;

use std::{path::PathBuf, time::Duration};

pub use mutator::Mutator;

/// Time limit for one input.
pub const TIME_LIMIT: Duration = Duration::from_secs(60);

/// The result of the parser as text: a description of the value, or the error. Different texts mean different
/// kinds of results. Numbers are ignored.
pub type Answer = Result<String, String>;

/// A parser with its limits.
pub struct Target {
    name: &'static str,
    corpus: PathBuf,
    samples: Vec<Vec<u8>>,
    repair: fn(&mut Vec<u8>),
    rounds: u64,
    base: u64,
    per_byte: u64,
}

impl Target {
    /// Creates a target with the corpus `corpus/NAME`. `crate_directory` is `env!("CARGO_MANIFEST_DIR")`.
    pub fn new(name: &'static str, crate_directory: &str) -> Self {
        Self {
            name,
            corpus: [crate_directory, "corpus", name].iter().collect(),
            samples: Vec::new(),
            repair: |_| {},
            rounds: 1_000,
            base: 2 << 20,
            per_byte: 256,
        }
    }

    /// Adds encoded values, which the parser must accept. They are mutated, too.
    #[must_use]
    pub fn samples(mut self, samples: impl IntoIterator<Item = Vec<u8>>) -> Self {
        self.samples.extend(samples);
        self
    }

    /// Repairs checksums after most mutations, so that the parser reads further.
    #[must_use]
    pub fn repaired(mut self, repair: fn(&mut Vec<u8>)) -> Self {
        self.repair = repair;
        self
    }

    /// Sets the number of mutated inputs. The default is 1,000, which takes seconds without optimization.
    #[must_use]
    pub fn rounds(mut self, rounds: u64) -> Self {
        self.rounds = rounds;
        self
    }

    /// Sets the memory limit: `base` bytes, plus `per_byte` for each byte of the input. The default is 2 MiB
    /// plus 256, because serde may allocate 1 MiB for the announced length of a list.
    #[must_use]
    pub fn memory(mut self, base: u64, per_byte: u64) -> Self {
        (self.base, self.per_byte) = (base, per_byte);
        self
    }

    fn allowance(&self, input: &[u8]) -> u64 {
        self.base + self.per_byte * input.len() as u64
    }
}

/// Returns the inputs of a corpus.
///
/// # Panics
/// If they cannot be read.
pub fn corpus(crate_directory: &str, name: &str) -> Vec<Vec<u8>> {
    let directory: PathBuf = [crate_directory, "corpus", name].iter().collect();
    corpus::read(&directory, "")
        .unwrap_or_else(|error| panic!("cannot read {}: {error}", directory.display()))
}
