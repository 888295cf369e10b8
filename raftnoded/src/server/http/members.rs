//! `/v1/members`: where a client can go when its member fails.
//!
//! The reply is a part of the greeting that the native protocol sends for any token. So it needs no grant, and no
//! majority.

use std::sync::Arc;

use axum::{Json, extract::State, http::Uri};
use common::json;
use serde::Serialize;
use utoipa::ToSchema;

use super::{
    Gateway,
    error::Problem,
    request::{NoOptions, query},
};

/// The members that one member knows.
#[derive(Serialize, ToSchema)]
pub(super) struct Members {
    /// The id of the cluster; empty until this member belongs to one.
    cluster_id: String,
    /// The members, including those that are down.
    members: Vec<ListedMember>,
}

/// A member and its address.
#[derive(Serialize, ToSchema)]
struct ListedMember {
    /// The id of the member.
    id: json::Id,
    /// The name of the member.
    name: String,
    /// The address for clients, as `HOST:PORT`.
    client_address: String,
    /// Whether it votes. A learner serves clients, too.
    voter: bool,
    /// Whether it is the leader, as far as the answering member knows.
    leader: bool,
}

/// List the members
///
/// Any token may ask. The member answers from its own state, even without a majority.
#[utoipa::path(
    get,
    path = "/v1/members",
    tag = "members",
    responses((status = 200, description = "The members", body = Members))
)]
pub(super) async fn list(
    State(gateway): State<Arc<Gateway>>,
    uri: Uri,
) -> Result<Json<Members>, Problem> {
    let NoOptions {} = query::parse(uri.query())?;
    let welcome = gateway.service.welcome();
    let leader = welcome.leader.map(|leader| leader.id);
    let members = welcome.members.into_iter().map(|member| ListedMember {
        id: member.id.into(),
        name: member.name,
        client_address: member.client_address,
        voter: member.voter,
        leader: leader == Some(member.id),
    });
    Ok(Json(Members {
        cluster_id: welcome.cluster_id,
        members: members.collect(),
    }))
}
