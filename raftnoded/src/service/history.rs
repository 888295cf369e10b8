//! Reads of histories. They run on a thread that may block.
//!
//! They need not hide expired keys, because a past state shows a key until the revision that removed it.

use common::{
    Client, Error,
    protocol::{HistoryQuery, HistoryReply, Query, QueryReply},
    types::{Consistency, CountReply, GetReply},
};

use super::{
    access::Permit,
    commands::{QueryRules, past_namespace},
    internal,
    read::{Members, Read, ReadView, Reading},
};
use crate::{
    limits::PAGE_BYTES,
    state_machine::{self, Past},
};

impl Read for HistoryQuery {
    type Reply = HistoryReply;

    fn rules(&self) -> &dyn QueryRules {
        self
    }

    fn members(&self) -> Members {
        Members::AnyIfStale
    }

    async fn forward(
        &self,
        leader: Client,
        consistency: Consistency,
    ) -> Result<HistoryReply, Error> {
        leader.run_history(self, consistency).await
    }

    async fn run(&self, reading: &Reading<'_>) -> Result<HistoryReply, Error> {
        reading.on_thread(self, || reading.view()).await
    }

    fn reply(&self, view: &ReadView, permit: &Permit) -> Result<HistoryReply, Error> {
        let state = &*view.state;
        Ok(match self {
            Self::At(moment, query) => {
                let past = Past::new(state, past_namespace(query)?, *moment, view.date.millis())?;
                HistoryReply::At(read_past(&past, query, view)?)
            }
            Self::Changes(list) => {
                let mut page = state_machine::list_changes(state, list, PAGE_BYTES)?;
                page.staleness = view.staleness;
                HistoryReply::Changes(page)
            }
            Self::PlanUndo(undo) => HistoryReply::Plan(state_machine::plan_undo(state, undo)?),
            Self::Describe(name) => {
                let mut all = state_machine::describe_histories(state, name.as_deref())?;
                all.retain(|history| permit.shows(&history.namespace));
                HistoryReply::Histories(all)
            }
        })
    }
}

/// Runs a query on a past state that was found in `view`.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "`past_namespace` admits no other query"
)]
fn read_past(past: &Past<'_>, query: &Query, view: &ReadView) -> Result<QueryReply, Error> {
    let (revision, now, staleness) = (past.revision(), view.now, view.staleness);
    Ok(match query {
        Query::Get(get) => QueryReply::Entry(GetReply {
            entry: past.get(get, now)?,
            revision,
            staleness,
        }),
        Query::List(list) => {
            let mut page = past.list(list, PAGE_BYTES, now)?;
            page.staleness = staleness;
            QueryReply::Entries(page)
        }
        Query::Count(count) => QueryReply::Count(CountReply {
            count: past.count(count)?,
            revision,
            staleness,
        }),
        Query::ReadBlocks(read) => QueryReply::Blocks(past.read_blocks(read, PAGE_BYTES)?),
        Query::Elements(read) => QueryReply::Elements(Box::new(past.read_elements(read, now)?)),
        _ => return Err(internal("the query cannot read a past state")),
    })
}
