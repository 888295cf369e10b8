//! Reads that may name a moment, and listings without values.

use bytes::Bytes;
use common::{
    Client, Error,
    types::{Consistency, List, Moment, ReadQuery},
};

/// Reads a past state, or the current one.
pub(crate) async fn read<Q: ReadQuery>(
    client: &Client,
    query: Q,
    moment: Option<Moment>,
    consistency: Consistency,
) -> Result<Q::Reply, Error> {
    match moment {
        Some(moment) => client.read_at(query, moment, consistency).await,
        None => client.read(query, consistency).await,
    }
}

/// Returns a listing of the first keys with a prefix, without values.
pub(crate) fn first_keys(namespace: &str, prefix: Bytes, limit: u32) -> List {
    List {
        namespace: namespace.to_owned(),
        prefix,
        limit,
        keys_only: true,
        ..List::default()
    }
}
