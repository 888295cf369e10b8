//! Runs a target.

use std::{
    collections::HashSet,
    env,
    panic::{self, AssertUnwindSafe},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{Answer, Mutator, TIME_LIMIT, Target, corpus};

/// Maximum number of additional inputs that are kept for mutations.
const MAX_NOVEL: usize = 2000;

/// Number of bytes of a result that are compared.
const TELLING: usize = 160;

/// How long a target runs.
enum Budget {
    Rounds(u64),
    Time(Duration),
}

#[derive(Debug, Default)]
struct Tally {
    inputs: u64,
    accepted: u64,
    novel: usize,
    /// Maximum memory in bytes.
    most: u64,
}

/// An input that violated a limit or an assertion.
struct Failure {
    input: Vec<u8>,
    reason: String,
}

impl Target {
    /// Runs the target. `read` parses one input, and asserts what must be true of the result.
    ///
    /// # Panics
    /// If an input fails. The message contains the name of the saved file.
    pub fn run(self, read: impl Fn(&[u8]) -> Answer + Send + 'static) {
        let (name, directory) = (self.name, self.corpus.clone());
        if env::var_os("FUZZ_SAMPLES").is_some() {
            corpus::write_samples(&directory, &self.samples)
                .unwrap_or_else(|error| panic!("cannot write {}: {error}", directory.display()));
        }
        let budget = match number("FUZZ_SECONDS") {
            Some(seconds) => Budget::Time(Duration::from_secs(seconds)),
            None => Budget::Rounds(self.rounds),
        };
        let seed = number("FUZZ_SEED").unwrap_or_else(|| match budget {
            // The same in every run.
            Budget::Rounds(_) => name.bytes().fold(7, |seed: u64, byte| {
                seed.wrapping_mul(31).wrapping_add(byte.into())
            }),
            Budget::Time(_) => rand::random(),
        });
        println!("{name}: FUZZ_SEED={seed}");
        let began = Instant::now();
        match self.watch(budget, seed, read) {
            Ok(tally) => println!(
                "{name}: {} inputs in {:.1} s, {} accepted, {} kinds of results, at most {} bytes \
                 allocated",
                tally.inputs,
                began.elapsed().as_secs_f64(),
                tally.accepted,
                tally.novel,
                tally.most
            ),
            Err(failure) => {
                let kept = match corpus::keep(&directory, &failure.input) {
                    Ok(path) => format!("saved in {}", path.display()),
                    Err(error) => format!("not saved ({error})"),
                };
                panic!(
                    "{name} (FUZZ_SEED={seed}), an input of {} bytes: {}; {kept}: {}",
                    failure.input.len(),
                    failure.reason,
                    failure.input.escape_ascii()
                );
            }
        }
    }

    /// Runs the parser on another thread, and detects when it hangs.
    fn watch(
        self,
        budget: Budget,
        seed: u64,
        read: impl Fn(&[u8]) -> Answer + Send + 'static,
    ) -> Result<Tally, Failure> {
        let current = Arc::new((AtomicU64::new(0), Mutex::new(Vec::new())));
        let feeding = Arc::clone(&current);
        let (sender, receiver) = mpsc::channel();
        let feeder = thread::spawn(move || {
            // Fails only if the parser has hung.
            let _ = sender.send(self.feed(&budget, seed, &feeding, &read));
        });
        let (round, input) = &*current;
        loop {
            let before = round.load(Ordering::Acquire);
            match receiver.recv_timeout(TIME_LIMIT) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => match feeder.join() {
                    Ok(()) => unreachable!("it sends before it ends"),
                    Err(panicked) => panic::resume_unwind(panicked),
                },
                Err(RecvTimeoutError::Timeout) if round.load(Ordering::Acquire) == before => {
                    return Err(Failure {
                        input: input.lock().clone(),
                        reason: format!("no result within {TIME_LIMIT:?}"),
                    });
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    fn feed(
        &self,
        budget: &Budget,
        seed: u64,
        (round, current): &(AtomicU64, Mutex<Vec<u8>>),
        read: &impl Fn(&[u8]) -> Answer,
    ) -> Result<Tally, Failure> {
        let mut tally = Tally::default();
        let mut kinds = HashSet::new();
        let mut parse = |input: &[u8]| {
            let mut held = current.lock();
            held.clear();
            held.extend_from_slice(input);
            drop(held);
            round.fetch_add(1, Ordering::Release);
            let result = self.try_one(input, read, &mut tally.most)?;
            tally.inputs += 1;
            tally.accepted += u64::from(result.is_ok());
            let new = kinds.insert(kind(&result));
            Ok((result, new))
        };

        let stored = |prefix| {
            corpus::read(&self.corpus, prefix)
                .unwrap_or_else(|error| panic!("cannot read {}: {error}", self.corpus.display()))
        };
        let mut inputs = stored("");
        assert!(
            !inputs.is_empty(),
            "{} has no inputs; run this test with FUZZ_SAMPLES=1 to write some",
            self.corpus.display()
        );
        for input in &inputs {
            drop(parse(input)?);
        }
        for sample in stored(corpus::SAMPLE).iter().chain(&self.samples) {
            if let (Err(reason), _) = parse(sample)? {
                return Err(Failure {
                    input: sample.clone(),
                    reason: format!("an encoded value is rejected: {reason}"),
                });
            }
        }
        inputs.extend_from_slice(&self.samples);
        let most = inputs.len() + MAX_NOVEL;
        let mut mutator = Mutator::new(seed);
        let began = Instant::now();
        let mut rounds = 0;
        while match budget {
            Budget::Rounds(all) => rounds < *all,
            Budget::Time(time) => began.elapsed() < *time,
        } {
            rounds += 1;
            let mut input = mutator.mutate(&inputs);
            if !mutator.one_in(8) {
                (self.repair)(&mut input);
            }
            let (_, new) = parse(&input)?;
            if new && inputs.len() < most {
                inputs.push(input);
            }
        }
        tally.novel = kinds.len();
        Ok(tally)
    }

    fn try_one(
        &self,
        input: &[u8],
        read: &impl Fn(&[u8]) -> Answer,
        most: &mut u64,
    ) -> Result<Answer, Failure> {
        let failure = |reason| Failure {
            input: input.to_vec(),
            reason,
        };
        let mut result = Ok(Ok(String::new()));
        let memory = allocation_counter::measure(|| {
            result = panic::catch_unwind(AssertUnwindSafe(|| read(input)));
        });
        let result = result.map_err(|panicked| {
            let message = panicked
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| panicked.downcast_ref::<&str>().copied());
            failure(format!("panicked: {}", message.unwrap_or("no message")))
        })?;
        *most = memory.bytes_max.max(*most);
        let allowed = self.allowance(input);
        if memory.bytes_max > allowed {
            return Err(failure(format!(
                "the parser allocated {} bytes at a time, {allowed} are allowed",
                memory.bytes_max
            )));
        }
        Ok(result)
    }
}

/// Returns the kind of a result: its text without numbers.
fn kind(result: &Answer) -> (bool, Vec<u8>) {
    let (Ok(words) | Err(words)) = result;
    let mut telling: Vec<u8> = words
        .bytes()
        .take(TELLING)
        .map(|byte| if byte.is_ascii_digit() { b'0' } else { byte })
        .collect();
    telling.dedup_by(|one, other| *one == b'0' && *other == b'0');
    (result.is_ok(), telling)
}

/// Returns a number from the environment.
fn number(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok()?;
    let number = text.trim().parse();
    Some(number.unwrap_or_else(|_| panic!("{variable}={text} is not a whole number")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a parser with a corpus of one input.
    fn outcome(read: impl Fn(&[u8]) -> Answer + Send + 'static) -> Result<Tally, String> {
        outcome_with(b"a 12 b", read)
    }

    fn outcome_with(
        stored: &[u8],
        read: impl Fn(&[u8]) -> Answer + Send + 'static,
    ) -> Result<Tally, String> {
        let directory = env::temp_dir().join(format!("fuzzing-{:016x}", rand::random::<u64>()));
        let crate_directory = directory.to_str().expect("text");
        let target = Target::new("test", crate_directory).samples([b"a 12 b".to_vec()]);
        let target = target.memory(1 << 16, 8);
        corpus::write_samples(&target.corpus, &[stored.to_vec()]).expect("written");
        let result = target.watch(Budget::Rounds(20_000), 5, read);
        std::fs::remove_dir_all(&directory).expect("removed");
        result.map_err(|failure| failure.reason)
    }

    fn answered(input: &[u8]) -> Answer {
        match input.first() {
            Some(b'a') => Ok(format!("{} bytes", input.len())),
            _ => Err("not an a".to_owned()),
        }
    }

    #[test]
    fn a_correct_parser_passes() {
        let tally = outcome(answered).expect("nothing to find");
        assert_eq!(tally.inputs, 20_003);
        assert!((1000..19_000).contains(&tally.accepted), "{tally:?}");
        assert_eq!(tally.novel, 2);
    }

    #[test]
    fn a_panic_behind_two_conditions_is_found() {
        // Reaching the second condition requires a mutation of an input that meets the first one.
        let reason = outcome(|input| {
            let Some(rest) = input.strip_prefix(b"b") else {
                return answered(input).or(Ok("other".to_owned()));
            };
            assert_ne!(rest.first(), Some(&b'c'), "b, then c");
            Ok("begins with b".to_owned())
        })
        .expect_err("it panics");
        assert!(reason.contains("b, then c"), "{reason}");
    }

    #[test]
    fn allocations_for_an_announced_length_are_found() {
        let reason = outcome(|input| {
            let announced = input
                .first_chunk::<4>()
                .map_or(0, |it| u32::from_le_bytes(*it));
            drop(std::hint::black_box(Vec::<u8>::with_capacity(
                announced as usize >> 8,
            )));
            Ok(String::new())
        })
        .expect_err("it allocates");
        assert!(reason.contains("bytes at a time"), "{reason}");
    }

    #[test]
    fn a_rejected_sample_in_the_corpus_is_a_failure() {
        let reason = outcome_with(b"older format", answered).expect_err("it is rejected");
        assert!(reason.contains("rejected: not an a"), "{reason}");
    }

    #[test]
    fn a_rejected_sample_is_a_failure() {
        let reason = outcome(|_| Err("no".to_owned())).expect_err("it refuses everything");
        assert!(
            reason.contains("an encoded value is rejected: no"),
            "{reason}"
        );
    }
}
