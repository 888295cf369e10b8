//! Marks the tokens of a backup as dead, when the restored cluster creates its own CA.
//!
//! A token names its CA, but the state has only its hash. So only the first start knows which tokens are dead. The
//! mark is part of the label, which clients of all releases show. It has no effect on access.

use std::time::{Duration, Instant};

use common::types::{ChangeAccess, CreateToken};
use futures::{StreamExt, stream};

use crate::{
    engine::{EngineError, Reader},
    raft::Consensus,
    state_machine::{
        self, Author, Policy,
        layout::{
            keys::Key,
            record::{self, TokenRecord},
        },
    },
};

const MARK: &str = "(dead since a restore)";

/// How long the marks may delay the start.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The pause until the member checks again whether it leads.
const PAUSE: Duration = Duration::from_millis(10);

/// The number of marks that may share a sync of the log.
const IN_FLIGHT: usize = 256;

/// Returns the log entries that mark all tokens.
pub(super) fn marks(state: &dyn Reader) -> Result<Vec<Vec<u8>>, EngineError> {
    let mut entries = Vec::new();
    for info in state_machine::access_list(state, state_machine::clock(state)?)?.tokens {
        let key = Key::Token(info.id.0);
        if !info.label.starts_with(MARK)
            && let Some(stored) = state.get(&key.encode())?
        {
            let replace = ChangeAccess::CreateToken(CreateToken {
                hash: record::decode::<TokenRecord>(key, &stored)?.hash,
                user: info.user,
                label: format!("{MARK} {}", info.label).trim_end().to_owned(),
                ttl: info.remaining,
            });
            entries.push(state_machine::encode(
                &replace.into(),
                None,
                Policy::default(),
                Author::default(),
            ));
        }
    }
    Ok(entries)
}

/// Writes the marks. Clients must not be served yet, or a mark could bring back a revoked token.
pub(super) async fn write(marks: Vec<Vec<u8>>, consensus: &Consensus) {
    let until = Instant::now() + TIMEOUT;
    while !marks.is_empty() && !consensus.leads() && Instant::now() < until {
        tokio::time::sleep(PAUSE).await;
    }
    let proposals = stream::iter(marks).map(|entry| consensus.propose(entry, until));
    let mut replies = proposals.buffer_unordered(IN_FLIGHT);
    while let Some(reply) = replies.next().await {
        if !matches!(reply, Ok(Ok(_))) {
            tracing::warn!("the tokens of the backup no longer work, but not all are marked");
            return;
        }
    }
}
