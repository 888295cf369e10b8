//! `/v1/members`: where a client can go when its member fails, and which learners are spares.
//!
//! The list is a part of the greeting that the native protocol sends for any token. So it needs no grant, and no
//! majority.

use std::sync::Arc;

use axum::{
    Extension, Json,
    extract::State,
    http::{StatusCode, Uri},
};
use common::json;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::{
    Gateway,
    error::Problem,
    request::{MemberPath, NoBody, NoOptions, query},
};
use crate::service::Identity;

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
    /// Whether it is a learner that takes the vote of a voter that stays away.
    spare: bool,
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
    let spares = gateway.service.spares();
    let members = welcome.members.into_iter().map(|member| ListedMember {
        id: member.id.into(),
        name: member.name,
        client_address: member.client_address,
        voter: member.voter,
        spare: spares.contains(&member.id),
        leader: leader == Some(member.id),
    });
    Ok(Json(Members {
        cluster_id: welcome.cluster_id,
        members: members.collect(),
    }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ChangeOptions {
    /// Whether the learner takes the vote of a voter that stays away.
    spare: bool,
}

/// Make a learner a spare, or a spare a plain learner
///
/// It needs the grant `operate`. A voter is refused.
#[utoipa::path(
    patch,
    path = "/v1/members/{id}",
    tag = "members",
    params(MemberPath, ChangeOptions),
    responses((status = 204, description = "The member has that role"))
)]
pub(super) async fn change(
    State(gateway): State<Arc<Gateway>>,
    Extension(sender): Extension<Identity>,
    MemberPath(id): MemberPath,
    uri: Uri,
    _: NoBody,
) -> Result<StatusCode, Problem> {
    let ChangeOptions { spare } = query::parse(uri.query())?;
    gateway.service.set_spare(sender, id, spare).await?;
    Ok(StatusCode::NO_CONTENT)
}
