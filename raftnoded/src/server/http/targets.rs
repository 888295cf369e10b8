//! `/metrics/targets`: the members, in the format of the HTTP service discovery of Prometheus.
//!
//! Prometheus keeps the last list of a URL that fails, so lists of different ages can name one address. It scrapes
//! that address once only if its labels are equal. So all that can change at an address is a meta label, which
//! Prometheus drops unless a rule copies it.

use std::sync::Arc;

use axum::{Extension, Json, extract::State};
use serde::Serialize;
use utoipa::ToSchema;

use super::{Gateway, error::Problem};
use crate::service::Identity;

/// A member, as a target of Prometheus.
#[derive(Serialize, ToSchema)]
pub(super) struct Target {
    /// Its address for clients, as `HOST:PORT`.
    targets: Vec<String>,
    #[schema(inline)]
    labels: Labels,
}

/// The labels of a member.
#[derive(Serialize, ToSchema)]
struct Labels {
    /// Its address for clients, which is `address` in the metric `raftnode_member_info`.
    member: String,
    /// Its name.
    #[serde(rename = "__meta_raftnode_name")]
    name: String,
    /// Its id.
    #[serde(rename = "__meta_raftnode_id")]
    id: String,
    /// `voter`, `learner` or `spare`.
    #[serde(rename = "__meta_raftnode_role")]
    role: &'static str,
}

/// List the members, for the service discovery of Prometheus
///
/// The member answers from its own state, even without a majority. The list includes members that are down.
#[utoipa::path(
    get,
    path = "/metrics/targets",
    tag = "members",
    responses((status = 200, description = "A target for each member", body = Vec<Target>))
)]
pub(super) async fn targets(
    State(gateway): State<Arc<Gateway>>,
    Extension(sender): Extension<Identity>,
) -> Result<Json<Vec<Target>>, Problem> {
    let (status, details) = gateway.service.show_status(sender).await?;

    // After an empty list, Prometheus would drop all members. After an error, it keeps them.
    if status.members.is_empty() {
        let reason = "this node does not know the members yet";
        return Err(Problem::unavailable("not_ready", reason));
    }

    let targets = status.members.into_iter().map(|member| Target {
        targets: vec![member.client_address.clone()],
        labels: Labels {
            role: match member.voter {
                true => "voter",
                false if details.spares.contains(&member.id) => "spare",
                false => "learner",
            },
            member: member.client_address,
            name: member.name,
            id: member.id.to_string(),
        },
    });
    Ok(Json(targets.collect()))
}
