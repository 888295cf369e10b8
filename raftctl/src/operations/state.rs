//! Reads that may name a moment.

use common::{
    Client, Error,
    types::{Consistency, Moment, ReadQuery},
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
