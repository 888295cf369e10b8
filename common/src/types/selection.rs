//! Selects changes in a history, for a listing, a diff or an undo.

use std::ops::RangeInclusive;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{MAX_KEY_BYTES, Revision, WatchTarget};
use crate::{glob, protocol::Since};

/// Some changes of a namespace. A change must meet all conditions.
///
/// ```
/// use raftnode::types::ChangeSelection;
///
/// let of_shop = ChangeSelection::matching(["/registry/*/shop/*", "/registry/namespaces/shop"]);
/// let by_deploy = of_shop.by("deploy");
/// assert!(by_deploy.has_key(b"/registry/pods/shop/web"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
#[non_exhaustive]
pub struct ChangeSelection {
    /// The key, or a prefix of all keys.
    pub keys: WatchTarget,
    /// Patterns as in Redis, of which a key must match one. An empty list is no condition.
    pub globs: Vec<Bytes>,
    /// The author, as [`PastChange::user`](super::PastChange::user) names it.
    pub user: Option<String>,
    /// The revisions, in ascending order. An empty list is no condition.
    pub revisions: Vec<RangeInclusive<Revision>>,
}

impl ChangeSelection {
    /// Selects the changes of the keys that match one of some patterns, or of all keys if there is none.
    ///
    /// `*` stands for any bytes, including `/`. `?` stands for one byte, and `[a-z]` for one of a set.
    ///
    /// A final `/*` after another `*` stands for one name. So `/registry/*/shop/*` has only the keys whose last folder
    /// is `shop`. A final `/**` also has those further down.
    pub fn matching<G: Into<Bytes>>(globs: impl IntoIterator<Item = G>) -> Self {
        let globs: Vec<Bytes> = globs.into_iter().map(Into::into).collect();
        let starts = globs.iter().map(|pattern| glob::prefix(pattern));
        let shared = starts.reduce(|shared, start| {
            let pairs = shared.iter().zip(start);
            &shared[..pairs.take_while(|(one, other)| one == other).count()]
        });

        let keys = WatchTarget::Prefix(Bytes::copy_from_slice(shared.unwrap_or_default()));
        Self {
            globs,
            ..keys.into()
        }
    }

    /// Selects only the changes of a user.
    #[must_use]
    pub fn by(mut self, user: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self
    }

    /// Selects only the changes of some revisions. They may be in any order, and may overlap.
    #[must_use]
    pub fn of_revisions(
        mut self,
        revisions: impl IntoIterator<Item = RangeInclusive<Revision>>,
    ) -> Self {
        self.revisions = revisions.into_iter().collect();
        self.revisions.sort_by_key(|range| *range.start());
        self.revisions.dedup_by(|later, earlier| {
            let touches = *later.start() <= earlier.end().saturating_add(1);
            if touches {
                *earlier = *earlier.start()..=*earlier.end().max(later.end());
            }
            touches
        });
        self
    }

    /// Returns whether the changes of a key may be selected.
    pub fn has_key(&self, key: &[u8]) -> bool {
        let matches = |pattern: &Bytes| {
            let (pattern, key) = match pattern.strip_suffix(b"/*") {
                Some(start) if start.contains(&b'*') => {
                    let folder = key
                        .iter()
                        .rposition(|byte| *byte == b'/')
                        .map_or(0, |at| at + 1);
                    (&pattern[..=start.len()], &key[..folder])
                }
                _ => (&pattern[..], key),
            };
            let mut unlimited = usize::MAX;
            glob::matches(pattern, key, &mut unlimited) == Some(true)
        };
        self.keys.includes(key) && (self.globs.is_empty() || self.globs.iter().any(matches))
    }

    /// Returns prefixes that cover all keys. A user needs a grant for each.
    pub fn prefixes(&self) -> impl Iterator<Item = &[u8]> {
        let own = self.globs.is_empty().then(|| &self.keys.prefix()[..]);
        let of_globs = self.globs.iter().map(|pattern| glob::prefix(pattern));
        of_globs.chain(own)
    }

    /// Returns whether it selects all changes of its keys.
    pub fn has_all_changes(&self) -> bool {
        self.user.is_none() && self.revisions.is_empty()
    }

    pub(crate) fn since(&self) -> Since {
        match self.globs.is_empty() && self.has_all_changes() {
            true => Since::BASE,
            false => Since::RELEASE_7,
        }
    }
}

impl From<WatchTarget> for ChangeSelection {
    fn from(keys: WatchTarget) -> Self {
        Self {
            keys,
            globs: Vec::new(),
            user: None,
            revisions: Vec::new(),
        }
    }
}

/// Parses a revision, or a range of them such as `1207-1210`.
///
/// # Errors
/// A message for people.
#[doc(hidden)]
pub fn parse_revisions(text: &str) -> Result<RangeInclusive<Revision>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("expected a revision above 0, or a range such as 1207-1210".to_owned()),
    }
}

/// The form in messages and in the log. Its first variants are those of a [`WatchTarget`], which stored logs have.
#[derive(Serialize, Deserialize)]
enum Encoded {
    Key(Bytes),
    Prefix(Bytes),
    Whole(
        WatchTarget,
        Vec<Bytes>,
        Option<String>,
        Vec<RangeInclusive<Revision>>,
    ),
}

impl From<ChangeSelection> for Encoded {
    fn from(selection: ChangeSelection) -> Self {
        match (selection.since() == Since::BASE, selection.keys) {
            (true, WatchTarget::Key(key)) => Self::Key(key),
            (true, WatchTarget::Prefix(prefix)) => Self::Prefix(prefix),
            (false, keys) => {
                Self::Whole(keys, selection.globs, selection.user, selection.revisions)
            }
        }
    }
}

impl From<Encoded> for ChangeSelection {
    fn from(encoded: Encoded) -> Self {
        match encoded {
            Encoded::Key(key) => WatchTarget::Key(key).into(),
            Encoded::Prefix(prefix) => WatchTarget::Prefix(prefix).into(),
            Encoded::Whole(keys, globs, user, revisions) => Self {
                keys,
                globs,
                user,
                revisions,
            },
        }
    }
}

/// The name of a draft ends with this, and then with a number of [`DRAFT_DIGITS`] hexadecimal digits.
const DRAFT_MARK: &str = ":loading:";

const DRAFT_DIGITS: usize = 16;

/// Returns the name under which an import loads a large collection, before it gives that its real name.
///
/// The name begins like the key, so that the same grants cover it.
#[doc(hidden)]
pub fn draft_of(key: &[u8], number: u64) -> Bytes {
    let suffix = format!("{DRAFT_MARK}{number:0DRAFT_DIGITS$x}");
    let kept = key.len().min(MAX_KEY_BYTES - suffix.len());
    [&key[..kept], suffix.as_bytes()].concat().into()
}

/// Returns whether a name is reserved for [drafts](draft_of). No listing of changes, diff or undo covers those.
#[doc(hidden)]
pub fn is_draft(key: &[u8]) -> bool {
    key.split_last_chunk::<DRAFT_DIGITS>()
        .is_some_and(|(start, digits)| {
            start.ends_with(DRAFT_MARK.as_bytes()) && digits.iter().all(u8::is_ascii_hexdigit)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_share_a_prefix_and_need_their_own_grants() {
        let selection = ChangeSelection::matching(["app/a/*", "app/b?"]);
        assert_eq!(selection.keys, WatchTarget::Prefix("app/".into()));
        assert!(selection.prefixes().eq([&b"app/a/"[..], b"app/b"]));
        assert!(selection.has_key(b"app/a/x/y") && selection.has_key(b"app/b1"));
        assert!(!selection.has_key(b"app/b12") && !selection.has_key(b"app/c"));
    }

    #[test]
    fn a_folder_at_any_depth_is_the_last_one_of_a_key() {
        let selection = ChangeSelection::matching(["/registry/*/shop/*"]);
        assert!(selection.has_key(b"/registry/services/specs/shop/web"));
        assert!(selection.has_key(b"/registry/example.com/shop/shop/web"));
        assert!(!selection.has_key(b"/registry/example.com/shop/other/web"));
        assert!(ChangeSelection::matching(["*/shop/**"]).has_key(b"a/shop/other/web"));
    }

    #[test]
    fn revisions_are_sorted_and_joined() {
        let all = ChangeSelection::from(WatchTarget::Prefix("".into()));
        let selection = all.of_revisions([9..=9, 3..=6, 4..=5, 7..=7]);
        assert_eq!(selection.revisions, [3..=7, 9..=9]);
    }

    #[test]
    fn only_a_key_or_a_prefix_has_the_released_bytes() {
        let target = WatchTarget::Key("a".into());
        let plain = ChangeSelection::from(target.clone());
        assert_eq!(postcard::to_stdvec(&plain), postcard::to_stdvec(&target));

        let whole = plain.by("ada").of_revisions([1..=2]);
        let encoded = postcard::to_stdvec(&whole).unwrap();
        assert_eq!(postcard::from_bytes(&encoded), Ok(whole));
    }

    #[test]
    fn a_draft_is_recognized_at_any_length() {
        assert!(is_draft(&draft_of(b"jobs", 7)) && !is_draft(b"jobs:loading:7"));
        let longest = draft_of(&[b'k'; MAX_KEY_BYTES], u64::MAX);
        assert!(is_draft(&longest) && longest.len() == MAX_KEY_BYTES);
    }
}
