//! Completes keys one folder at a time. The cost depends on the number of completions, not of keys.

use std::time::Instant;

use bytes::Bytes;
use common::{Client, Error, types::Consistency};

use crate::{mistakes::folder::is_separator, operations::state::first_keys};

/// The number of keys in a request, and of completions after which the search stops.
const PAGE: u32 = 100;

/// Returns the keys and folders that continue `typed`, in order.
///
/// If there are too many, or the deadline passes, these are the first ones and the last. The shell inserts their
/// common prefix, which is then that of all.
pub(super) async fn folder(
    client: &Client,
    namespace: &str,
    typed: &[u8],
    deadline: Instant,
) -> Result<Vec<Bytes>, Error> {
    let mut list = first_keys(namespace, Bytes::copy_from_slice(typed), PAGE);

    // `fold` cuts a key after the first separator that follows the typed text. So all keys of a folder give one name.
    let fold = |key: &Bytes| match key.iter().skip(typed.len()).position(is_separator) {
        Some(at) => key.slice(..=typed.len() + at),
        None => key.clone(),
    };

    let mut names = Vec::new();
    loop {
        let reply = client.read(list.clone(), Consistency::STALE).await?;
        names.extend(reply.entries.iter().map(|entry| fold(&entry.key)));
        names.dedup();
        if reply.next.is_none() || list.reverse {
            return Ok(names);
        }

        list.page = reply.next;
        if names.len() >= PAGE as usize || Instant::now() >= deadline {
            // Stop the search, and read only the last key.
            (list.page, list.reverse, list.limit) = (None, true, 1);
        } else if let Some(entry) = reply.entries.last()
            && let Some((separator, name)) = fold(&entry.key).split_last()
            && name.len() >= typed.len()
            && is_separator(separator)
        {
            // The page ends within a folder. Skip the rest of it: start at the first key that sorts after the folder.
            list.start = Some([name, &[separator + 1]].concat().into());
            list.page = None;
        }
    }
}
