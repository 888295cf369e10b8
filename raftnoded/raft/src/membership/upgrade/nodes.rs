//! Asks nodes to confirm a feature level, and answers such requests.

use std::{fmt, sync::Arc};

use common::{Error, protocol::BASE_LEVEL, transport::describe_io_error, types::FeatureLevel};
use futures::future::join_all;
use raftnoded_base::{process::failure::Failure, tls::Keys};
use raftnoded_state::state_machine::SUPPORTED_LEVEL;

use crate::{
    peer::protocol::{self, Expected, LevelRequest, Reply, Request, handshake::NodeInfo},
    timing::Timeouts,
    types::{MemberInfo, blocking::run_blocking},
};

/// The feature level that a program must support to open a data directory.
pub trait RequiredLevel: fmt::Debug + Send + Sync {
    fn get(&self) -> FeatureLevel;

    /// Raises the level durably. Blocks.
    fn raise(&self, level: FeatureLevel) -> Result<(), Failure>;
}

/// Raises the required level of this node. The error is the reason.
pub(super) async fn require_here(
    required: &Arc<dyn RequiredLevel>,
    level: FeatureLevel,
) -> Result<(), String> {
    if required.get() >= level {
        return Ok(());
    }
    let required = Arc::clone(required);
    match run_blocking(move || required.raise(level)).await {
        Ok(raised) => raised.map_err(|failure| failure.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// Why a node did not confirm a level.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("{name} runs a release without feature level {level}; upgrade it first")]
    Outdated { name: String, level: FeatureLevel },
    #[error(
        "{name} did not confirm the feature level ({reason}); check that it runs, and try again"
    )]
    Unavailable { name: String, reason: String },
}

impl From<Obstacle> for Error {
    fn from(obstacle: Obstacle) -> Self {
        let reason = obstacle.to_string();
        Self::UpgradeBlocked { reason }
    }
}

/// Checks that all nodes support a level. It changes nothing.
pub(super) async fn probe(
    keys: Option<&Keys>,
    nodes: &[MemberInfo],
    level: FeatureLevel,
) -> Result<(), Obstacle> {
    let asking = nodes.iter().map(|node| ask(keys, node, level, false));
    let obstacles = join_all(asking).await.into_iter().filter_map(Result::err);
    // An operator must start a missing node before stopping an outdated one.
    let first = obstacles.min_by_key(|it| matches!(it, Obstacle::Outdated { .. }));
    first.map_or(Ok(()), Err)
}

/// Makes the data directories of all nodes require a level, if all support it.
pub(crate) async fn require(
    keys: Option<&Keys>,
    nodes: &[MemberInfo],
    level: FeatureLevel,
) -> Result<(), Obstacle> {
    probe(keys, nodes, level).await?;
    let asking = nodes.iter().map(|node| ask(keys, node, level, true));
    join_all(asking).await.into_iter().collect()
}

async fn ask(
    keys: Option<&Keys>,
    node: &MemberInfo,
    level: FeatureLevel,
    require: bool,
) -> Result<(), Obstacle> {
    let request = Request::Level(LevelRequest {
        incarnation: node.incarnation,
        level,
        require,
    });
    let (name, expected) = (node.name.clone(), Expected::member(node));
    let timeout = if require {
        Timeouts::SYNCED_CALL
    } else {
        Timeouts::CALL
    };
    let asked = protocol::ask(keys, &node.peer_address, expected, request, timeout);
    let reason = match asked.await {
        Ok(Reply::Done) => return Ok(()),
        Ok(Reply::Refused { .. }) => return Err(Obstacle::Outdated { name, level }),
        Ok(Reply::Later { message }) => message,
        Ok(_) => "no valid reply".to_owned(),
        Err(error) => describe_io_error(&error),
    };
    Err(Obstacle::Unavailable { name, reason })
}

/// Answers [`Request::Level`].
pub(crate) async fn answer(
    own: &NodeInfo,
    required: &Arc<dyn RequiredLevel>,
    request: LevelRequest,
) -> Reply {
    if request.incarnation != own.incarnation {
        let message = "a node with another data directory answers there".to_owned();
        return Reply::Later { message };
    }
    if request.level > SUPPORTED_LEVEL {
        let message = format!("this node supports feature levels up to {SUPPORTED_LEVEL}");
        return Reply::Refused { message };
    }
    if request.require
        && let Err(message) = require_here(required, request.level).await
    {
        return Reply::Later { message };
    }
    Reply::Done
}

/// Makes the founders of a cluster require the highest level that all of them support. The error says why
/// to try again.
pub(crate) async fn prepare_founders(
    own: &NodeInfo,
    keys: Option<&Keys>,
    required: &Arc<dyn RequiredLevel>,
    founders: &[MemberInfo],
) -> Result<(), String> {
    let mut others = founders.to_vec();
    others.retain(|founder| founder.name != own.name);
    for level in (BASE_LEVEL..=SUPPORTED_LEVEL).rev() {
        match require(keys, &others, level).await {
            Ok(()) => return require_here(required, level).await,
            Err(Obstacle::Outdated { .. }) => {}
            Err(Obstacle::Unavailable { name, reason }) => {
                return Err(format!("{name} ({reason})"));
            }
        }
    }
    Ok(())
}
