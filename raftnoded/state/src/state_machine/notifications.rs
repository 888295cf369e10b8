//! The channels of keyspace notifications.
//!
//! A client names one like `__keyevent@0__:expired`. The number of a database can differ between users, so the
//! hub has the name without it. It has the channel in a space of its own for each namespace, where no
//! client can publish.

/// The start of the channel of a key. Its messages are the names of events.
pub const KEYSPACE: &[u8] = b"__keyspace@";

/// The start of the channel of an event. Its messages are keys.
pub const KEYEVENT: &[u8] = b"__keyevent@";

/// No name of a namespace has a slash.
const SUFFIX: &str = "/notifications";

/// Returns the space with the notifications of a namespace.
pub fn space_of(namespace: &str) -> String {
    [namespace, SUFFIX].concat()
}

/// Reverses [`space_of`].
pub fn namespace_of(space: &str) -> Option<&str> {
    space.strip_suffix(SUFFIX)
}
