//! The history of a member in a few bytes, and how two histories are related.
//!
//! Raft assumes that a term has one leader, so that a term and an index name one entry and all before it. Disks that are
//! put back to an earlier time break that: their members use the numbers of terms again, for other writes. So a term has
//! random bits below its number, and no two leaders ever share one:
//!
//! ```text
//! unique term   number: 32 bits   random: 32 bits
//! plain term    0: 32 bits        number: 32 bits
//! ```
//!
//! A [`Lineage`] lists the unique terms of a history, each with its first index. It is a part of the state, so it outlasts
//! the log and travels with snapshots. Members and clients [relate](Lineage::relate) two of them before they trust each
//! other. The timelines of PostgreSQL have the same purpose.
//!
//! # Caveats
//!
//! Terms are plain until a cluster has feature level 6. All plain terms count as one, so a lineage shows a fork only after
//! one side has committed an entry in a unique term.

use serde::{Deserialize, Serialize};

use super::Descent;

/// The number of random bits in a unique term.
const RANDOM_BITS: u32 = u32::BITS;

/// The most terms that a lineage remembers. All of them must fit into the greeting of a member.
const MAX_TERMS: usize = 2048;

/// Returns the number of a term, which counts the elections. Users see only this.
pub fn term_number(term: u64) -> u64 {
    match term >> RANDOM_BITS {
        0 => term,
        number => number,
    }
}

/// Returns a unique term with the number after that of `term`.
pub fn unique_term_after(term: u64, random: u32) -> u64 {
    let number = u32::try_from(term_number(term) + 1).expect("fewer than 2^32 elections");
    u64::from(number) << RANDOM_BITS | u64::from(random)
}

/// Returns whether a term has random bits.
pub fn is_unique_term(term: u64) -> bool {
    term_number(term) != term
}

/// The entries from the index `first` up to the next span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    first: u64,
    /// Their term if it is unique, and otherwise 0.
    term: u64,
}

impl Span {
    fn new(term: u64, first: u64) -> Self {
        let term = if is_unique_term(term) { term } else { 0 };
        Self { first, term }
    }
}

/// The latest terms of a history, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms(Vec<Span>);

impl Default for Terms {
    /// Returns the terms of a history that has only plain ones.
    fn default() -> Self {
        Self(vec![Span::new(0, 0)])
    }
}

impl Terms {
    /// Notes the term of the next entry. Returns whether that entry begins a unique term.
    pub fn note(&mut self, term: u64, index: u64) -> bool {
        let span = Span::new(term, index);
        if self.0.last().is_some_and(|last| last.term >= span.term) {
            return false;
        }

        self.0.push(span);
        self.keep_last(MAX_TERMS);
        true
    }

    fn keep_last(&mut self, count: usize) {
        self.0.drain(..self.0.len().saturating_sub(count));
    }

    /// Returns the term of an entry, unless it is forgotten.
    fn at(&self, index: u64) -> Option<u64> {
        let span = self.0.iter().rfind(|span| span.first <= index)?;
        Some(span.term)
    }
}

/// How one history is related to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Both have the same entries.
    Same,
    /// The other one continues it.
    Behind,
    /// It continues the other one.
    Ahead,
    /// Each has committed entries that the other lacks.
    Forked {
        /// The first index at which they are known to differ.
        index: u64,
    },
    /// The shorter one ends before the oldest term that the longer one remembers.
    Unknown,
    /// The other one is a later restore or recovery of the same original cluster.
    Superseded,
    /// The other one belongs to any other cluster.
    Foreign,
}

/// A history of committed entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    cluster: u128,
    terms: Terms,
    /// The index of the last entry, or 0 if there is none.
    last: u64,
}

impl Lineage {
    /// Describes the history of a cluster up to the index `last`.
    pub fn new(cluster: u128, mut terms: Terms, last: u64) -> Self {
        terms.0.retain(|span| span.first <= last);
        Self {
            cluster,
            terms,
            last,
        }
    }

    /// Describes a history of which only the last entry is known.
    pub fn of_entry(cluster: u128, term: u64, index: u64) -> Self {
        Self::new(cluster, Terms(vec![Span::new(term, index)]), index)
    }

    /// Returns the id of its cluster.
    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// Returns the index of its last entry.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Forgets all but the latest `count` terms, for a short greeting.
    #[must_use]
    pub fn recent(mut self, count: usize) -> Self {
        self.terms.keep_last(count);
        self
    }

    /// Returns how this history is related to another one.
    pub fn relate(&self, other: &Self) -> Relation {
        if self.cluster != other.cluster {
            return match Descent::from(other.cluster).succeeds(Descent::from(self.cluster)) {
                true => Relation::Superseded,
                false => Relation::Foreign,
            };
        }

        let (shorter, longer, relation) = match self.last.cmp(&other.last) {
            std::cmp::Ordering::Equal => (self, other, Relation::Same),
            std::cmp::Ordering::Less => (self, other, Relation::Behind),
            std::cmp::Ordering::Greater => (other, self, Relation::Ahead),
        };

        // A unique term stands for all entries before it. So the end of the shorter history decides.
        let end = shorter.last;
        match (shorter.terms.at(end), longer.terms.at(end)) {
            _ if end == 0 => relation,
            (Some(own), Some(theirs)) if own == theirs => relation,
            (Some(_), Some(_)) => Relation::Forked {
                index: first_difference(&shorter.terms, &longer.terms).unwrap_or(end),
            },

            // Terms never fall. So the forgotten term is below the oldest one that is remembered.
            (Some(own), None)
                if longer
                    .terms
                    .0
                    .first()
                    .is_some_and(|oldest| own > oldest.term) =>
            {
                Relation::Forked { index: end }
            }
            _ => Relation::Unknown,
        }
    }
}

/// Returns the first index for which two histories remember different terms.
fn first_difference(one: &Terms, other: &Terms) -> Option<u64> {
    let differs = |index: &u64| {
        one.at(*index)
            .zip(other.at(*index))
            .is_some_and(|(a, b)| a != b)
    };
    let first_of = |terms: &Terms| terms.0.iter().map(|span| span.first).find(differs);
    first_of(one).into_iter().chain(first_of(other)).min()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

    use super::*;

    /// A whole history: the term of each entry.
    #[derive(Clone, Debug)]
    struct History {
        cluster: u128,
        /// The revision of its last restore or recovery. The unrelated cluster has none.
        restored_at: Option<u64>,
        entries: Vec<u64>,
    }

    impl History {
        fn lineage(&self) -> Lineage {
            let mut terms = Terms::default();
            for (index, term) in (0..).zip(&self.entries) {
                terms.note(*term, index);
            }
            Lineage::new(self.cluster, terms, self.entries.len() as u64 - 1)
        }

        /// Returns the relation that a comparison of all entries gives.
        fn relate(&self, other: &Self) -> Relation {
            if self.cluster != other.cluster {
                return match self.restored_at.zip(other.restored_at) {
                    Some((own, theirs)) if theirs > own => Relation::Superseded,
                    _ => Relation::Foreign,
                };
            }

            let mut pairs = self.entries.iter().zip(&other.entries);
            match pairs.position(|(own, theirs)| own != theirs) {
                Some(index) => Relation::Forked {
                    index: index as u64,
                },
                None if self.entries.len() < other.entries.len() => Relation::Behind,
                None if self.entries.len() > other.entries.len() => Relation::Ahead,
                None => Relation::Same,
            }
        }
    }

    /// Returns histories of which each continues some earlier point of another one.
    fn histories(rng: &mut StdRng) -> Vec<History> {
        let original = |cluster, restored_at| History {
            cluster,
            restored_at,
            entries: vec![0, 1, 1, 2, 2],
        };
        let mut all = vec![original(7, Some(0)), original(8, None)];

        for _ in 0..20 {
            // Put the disks back, and perhaps restore or recover from them.
            let mut history = all.choose(rng).unwrap().clone();
            history
                .entries
                .truncate(rng.random_range(1..=2 * history.entries.len()));
            if history.restored_at.is_some() && rng.random_ratio(1, 8) {
                let revision = all.len() as u64;
                history.cluster = Descent::descendant(history.cluster, revision);
                history.restored_at = Some(revision);
            }

            for _ in 0..rng.random_range(0..6) {
                let term = unique_term_after(*history.entries.last().unwrap(), rng.random());
                history.entries.extend(vec![term; rng.random_range(1..4)]);
            }
            all.push(history);
        }
        all
    }

    #[test]
    fn lineages_are_related_like_their_entries() {
        let mut forks = 0;
        for seed in 0..50 {
            let all = histories(&mut StdRng::seed_from_u64(seed));
            for (one, other) in all
                .iter()
                .flat_map(|one| all.iter().map(move |other| (one, other)))
            {
                let expected = one.relate(other);
                assert_eq!(
                    one.lineage().relate(&other.lineage()),
                    expected,
                    "{one:?} {other:?}"
                );
                forks += usize::from(matches!(expected, Relation::Forked { .. }));

                // A lineage that has forgotten terms may not know the relation, but it never gives a wrong one.
                match (
                    one.lineage().recent(2).relate(&other.lineage().recent(2)),
                    expected,
                ) {
                    (Relation::Forked { index }, Relation::Forked { index: first }) => {
                        assert!(index >= first)
                    }
                    (Relation::Unknown, _) => {}
                    (found, _) => assert_eq!(found, expected, "{one:?} {other:?}"),
                }
            }
        }
        assert!(forks > 1000, "{forks}");
    }

    #[test]
    fn a_full_lineage_fits_into_a_greeting_and_still_accepts_a_newcomer() {
        let (mut terms, mut term, start) = (Terms::default(), 1 << 30, 1 << 50);
        for index in start..start + 2 * MAX_TERMS as u64 {
            term = unique_term_after(term, u32::MAX);
            terms.note(term, index);
        }

        let full = Lineage::new(7, terms, u64::MAX);
        let bytes = postcard::experimental::serialized_size(&full).unwrap();
        assert!(
            bytes < crate::transport::MAX_HANDSHAKE_BYTES * 2 / 3,
            "{bytes}"
        );
        assert_eq!(
            Lineage::new(7, Terms::default(), 0).relate(&full),
            Relation::Behind
        );
        assert_eq!(Lineage::of_entry(7, 1, 5).relate(&full), Relation::Unknown);
    }

    #[test]
    fn users_see_terms_that_step_by_one() {
        let first = unique_term_after(41, u32::MAX);
        let second = unique_term_after(first, 0);
        assert!(41 < first && first < second);
        assert_eq!([41, first, second].map(term_number), [41, 42, 43]);
    }
}
