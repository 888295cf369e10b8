//! The limits that many requests share. [`rules`](super::rules) applies them before anything else.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Error,
    types::{
        AccessList, ClusterSettings, Lifetime, MAX_KEY_BYTES, MAX_NAMESPACE_NAME_BYTES, MAX_TTL,
        NamespaceInfo,
    },
};
use raftnoded_base::limits::{
    FIELDS_ALLOWANCE, LARGEST_VALUE, MAX_LIST_BYTES, Scale, max_request, max_run,
};
use raftnoded_state::state_machine::KeyRange;

/// The size of an operation in a transaction in addition to its key and value.
pub(super) const OPERATION_BYTES: usize = 64;

/// The maximum size of a namespace in a list without its name.
const NAMESPACE_BYTES: usize = 100;

/// The shortest TTL of a key.
const MIN_TTL: Duration = Duration::from_millis(1);

/// The maximum size of a user or token in a list without its grants.
const ACCESS_BYTES: usize = 200;

/// The maximum number of Redis databases that a cluster or a user can name.
const MAX_DATABASES: usize = 256;

/// The limits of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The maximum size of a value, which is a setting of the cluster.
    pub max_value_bytes: usize,
    /// The maximum number of client connections: `--max-connections`.
    pub max_connections: usize,
    /// The maximum number of concurrent requests on a connection: `--max-in-flight`.
    pub max_in_flight: usize,
    /// The factor for the limits of transactions and scripts.
    pub scale: Scale,
}

impl Bounds {
    /// Returns limits that refuse no request which the settings of any cluster allow.
    pub(crate) fn widest(self) -> Self {
        Self {
            max_value_bytes: LARGEST_VALUE,
            ..self
        }
    }

    /// Returns the maximum size of a request, unless it is a run.
    pub fn max_request_bytes(&self) -> usize {
        max_request(self.max_value_bytes)
    }

    /// Returns the maximum size of a Redis command or transaction, and thereby that of a frame.
    pub fn max_run_bytes(&self) -> usize {
        max_run(self.max_value_bytes, self.scale)
    }
}

/// Returns the error for a request that no member accepts.
pub(super) fn invalid(message: impl Into<String>) -> Error {
    Error::Invalid {
        message: message.into(),
    }
}

/// Checks a size against a limit that follows from `--max-value-bytes`.
pub(super) fn check_size(what: &str, bytes: usize, limit: usize) -> Result<(), Error> {
    if bytes > limit {
        return Err(Error::too_large(
            what,
            bytes,
            limit,
            Error::MAX_VALUE_SETTING,
        ));
    }
    Ok(())
}

/// Checks a size against a limit that no setting changes.
pub(super) fn check_fixed(what: &str, bytes: usize, limit: usize) -> Result<(), Error> {
    if bytes > limit {
        return Err(Error::too_large(what, bytes, limit, "fixed"));
    }
    Ok(())
}

/// Checks the number of `parts` in a `whole`, such as the keys in a page. `parts` may end with advice.
pub(super) fn check_count(whole: &str, count: usize, max: usize, parts: &str) -> Result<(), Error> {
    if count > max {
        let message = format!("{whole} has at most {max} {parts}");
        return Err(Error::over_limit(message));
    }
    Ok(())
}

/// Returns the size that the fields of a hash or an item count against the limit of a value.
pub(super) fn fields_size<'a>(fields: impl IntoIterator<Item = (&'a Bytes, &'a Bytes)>) -> usize {
    let sizes = fields
        .into_iter()
        .flat_map(|(name, value)| [name.len(), value.len()]);
    let (total, largest) = sizes.fold((0, 0), |(total, largest), it| (total + it, it.max(largest)));
    largest.max(total.saturating_sub(FIELDS_ALLOWANCE))
}

/// Checks the namespaces of Redis databases.
pub(super) fn check_databases(names: &[String]) -> Result<(), Error> {
    check_count("a list", names.len(), MAX_DATABASES, "databases")?;
    names.iter().try_for_each(|name| check_name(name))
}

/// Checks the values of settings of the cluster.
pub(crate) fn check_cluster_settings(settings: &ClusterSettings) -> Result<(), Error> {
    let bytes = settings.max_value_bytes();
    if !(1..=LARGEST_VALUE as u64).contains(&bytes) {
        return Err(invalid(format!(
            "the maximum size of a value must be between 1 and {LARGEST_VALUE} bytes, not {bytes}"
        )));
    }
    if settings.spare_after().as_secs() == 0 {
        return Err(invalid(
            "a spare must wait at least 1s; to keep it from taking over, make it a plain learner",
        ));
    }
    check_databases(&settings.redis_databases())
}

/// Checks the name of a namespace. A name that starts with punctuation or ends with a space would be
/// easy to confuse with another.
pub fn check_name(name: &str) -> Result<(), Error> {
    let is_allowed = |byte: u8| IS_ALLOWED_IN_NAME[usize::from(byte)];
    let is_valid = name.len() <= MAX_NAMESPACE_NAME_BYTES
        && name
            .as_bytes()
            .first()
            .is_some_and(u8::is_ascii_alphanumeric)
        && name.bytes().all(is_allowed)
        && !name.ends_with(' ');
    match is_valid {
        true => Ok(()),
        false => Err(invalid_name(name)),
    }
}

/// Whether a byte may be in the name of a namespace. Each key of a request has that checked, so it is a table.
const IS_ALLOWED_IN_NAME: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        table[byte as usize] =
            byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-' | b' ');
        byte += 1;
    }
    table
};

#[cold]
fn invalid_name(name: &str) -> Error {
    let start: String = name.chars().take(MAX_NAMESPACE_NAME_BYTES + 1).collect();
    invalid(format!(
        "{start:?} is not a valid namespace name: use 1 to {MAX_NAMESPACE_NAME_BYTES} of A-Z a-z 0-9 \
         . _ - and spaces, starting with a letter or digit, and not ending with a space"
    ))
}

pub(super) fn check_key(namespace: &str, key: &[u8]) -> Result<(), Error> {
    check_name(namespace)?;
    check_key_bytes(key)
}

pub(super) fn check_key_bytes(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(invalid("a key has at least one byte"));
    }
    check_length(key)
}

pub(super) fn check_prefix(namespace: &str, prefix: &[u8]) -> Result<(), Error> {
    check_name(namespace)?;
    check_length(prefix)
}

/// Checks the key or the prefix of a range.
pub(super) fn check_range<'k>(namespace: &str, keys: impl Into<KeyRange<'k>>) -> Result<(), Error> {
    let keys = keys.into();
    match keys.as_key() {
        Some(key) => check_key(namespace, key),
        None => check_prefix(namespace, keys.prefix()),
    }
}

fn check_length(key: &[u8]) -> Result<(), Error> {
    check_fixed("key", key.len(), MAX_KEY_BYTES)
}

pub(super) fn check_lifetime(lifetime: Lifetime) -> Result<(), Error> {
    match lifetime {
        Lifetime::Ttl(ttl) | Lifetime::Initial(ttl) => check_key_ttl(ttl),
        Lifetime::Default | Lifetime::Keep | Lifetime::Forever | Lifetime::Lease(_) => Ok(()),
    }
}

pub(super) fn check_key_ttl(ttl: Duration) -> Result<(), Error> {
    check_ttl(ttl, MIN_TTL, MAX_TTL)
}

pub(super) fn check_ttl(ttl: Duration, min: Duration, max: Duration) -> Result<(), Error> {
    if (min..=max).contains(&ttl) {
        return Ok(());
    }
    let days = max.as_secs() / (24 * 3600);
    let message = format!("a TTL of {ttl:?} is not between {min:?} and {days} days");
    Err(invalid(message))
}

/// Rejects a list that would exceed the maximum size of a reply.
pub(super) fn check_access(list: &AccessList) -> Result<(), Error> {
    let grants = list.grantees.iter().flat_map(|one| &one.grants);
    let grants = grants
        .map(|grant| grant.to_string().len() + 2)
        .sum::<usize>();
    let records = list.grantees.len() + list.tokens.len();
    let size = grants + records * ACCESS_BYTES;
    check_fixed("list of users", size, MAX_LIST_BYTES)
}

/// Rejects a list that would exceed the maximum size of a reply.
pub(super) fn check_namespaces(all: &[NamespaceInfo]) -> Result<(), Error> {
    let sizes = all.iter().map(|space| space.name.len() + NAMESPACE_BYTES);
    check_fixed("list of namespaces", sizes.sum(), MAX_LIST_BYTES)
}

#[cfg(test)]
mod tests {
    use common::types::NamespaceSettings;

    use super::*;

    #[test]
    fn names_are_easy_to_tell_apart() {
        let longest = "n".repeat(MAX_NAMESPACE_NAME_BYTES);
        for good in ["a", "0", "My app_1.2-b", &longest] {
            assert_eq!(check_name(good), Ok(()));
        }
        let (long, huge) = (format!("{longest}n"), "\u{1F980}".repeat(1 << 20));
        for bad in ["", "a/b", "a\n", "é", ".a", "-a", " a", "a ", &long, &huge] {
            let Err(Error::Invalid { message }) = check_name(bad) else {
                panic!("{bad:?} is accepted");
            };
            assert!(message.len() < 1024, "{}", message.len());
        }
    }

    #[test]
    fn an_accepted_list_of_namespaces_fits_in_a_reply() {
        let largest = NamespaceInfo {
            name: "n".repeat(MAX_NAMESPACE_NAME_BYTES),
            id: u32::MAX,
            create_revision: u64::MAX,
            keys: u64::MAX,
            bytes: u64::MAX,
            settings: NamespaceSettings {
                max_keys: Some(u64::MAX),
                max_bytes: Some(u64::MAX),
                max_value_bytes: Some(u64::MAX),
                default_ttl: Some(Duration::MAX),
            },
        };
        let mut encoded = bytes::BytesMut::new();
        common::transport::write_postcard(&largest, &mut encoded).expect("it is encoded");
        assert!(encoded.len() <= MAX_NAMESPACE_NAME_BYTES + NAMESPACE_BYTES);
        let most = MAX_LIST_BYTES / (MAX_NAMESPACE_NAME_BYTES + NAMESPACE_BYTES);
        assert_eq!(check_namespaces(&vec![largest.clone(); most]), Ok(()));
        assert!(check_namespaces(&vec![largest; most + 1]).is_err());
    }
}
