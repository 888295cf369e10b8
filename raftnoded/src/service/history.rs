//! Reads of histories. They run on a snapshot of the state, on a thread that may block.

use common::{
    Error,
    protocol::{HistoryQuery, HistoryReply, Query, QueryReply},
    types::{Consistency, CountReply, GetReply, Staleness},
};

use super::{
    Call, Replica, Service,
    access::{Need, Permit},
    commands::{QueryRules, past_namespace},
    internal,
    observe::activity::Work,
    read::{self, Age, PAGE_BYTES},
};
use crate::{
    backup,
    engine::Reader,
    state_machine::{self, Past},
};

impl Service {
    /// Runs a query of a history.
    pub(super) async fn history(
        &self,
        call: &Call,
        consistency: Consistency,
        query: &HistoryQuery,
    ) -> Result<HistoryReply, Error> {
        let _admitted = self.admit()?;
        query.limits()?;
        let here = || async {
            let replica = self.replica()?;
            loop {
                let permit = self.permit(call.sender, Need::Read(query)).await?;
                let age = match consistency {
                    Consistency::Stale { max_age } => Some(read::age(replica, max_age)?),
                    Consistency::Linearizable => {
                        read::barrier(replica, call).await.map(|()| None)?
                    }
                };
                let reply = self.scan_history(replica, &permit, query, age).await;
                // An error may name keys, too.
                if permit.is_current(replica).await {
                    return reply;
                }
            }
        };
        if consistency.is_stale() {
            let result = here().await;
            self.count(self.replica()?, call, Work::Read(query));
            return result;
        }
        let there =
            |leader: common::Client| async move { leader.run_history(query, consistency).await };
        self.route(call, Work::Read(query), here, there).await
    }

    async fn scan_history(
        &self,
        replica: &Replica,
        permit: &Permit,
        query: &HistoryQuery,
        age: Option<Age>,
    ) -> Result<HistoryReply, Error> {
        let reading = self.budget.threads_for(query.plan()).run(|| {
            let (view, now) = (replica.engine.snapshot(), replica.consensus.clock());
            let (permit, query) = (permit.clone(), query.clone());
            move || {
                let staleness = read::staleness(read::applied(&*view)?, age);
                reply(&*view, &permit, &query, now, staleness)
            }
        });
        reading.await?
    }
}

fn reply(
    view: &dyn Reader,
    permit: &Permit,
    query: &HistoryQuery,
    now: u64,
    staleness: Option<Staleness>,
) -> Result<HistoryReply, Error> {
    Ok(match query {
        HistoryQuery::At(moment, query) => {
            let past = Past::new(view, past_namespace(query)?, *moment, backup::now())?;
            HistoryReply::At(read_past(&past, query, now, staleness)?)
        }
        HistoryQuery::Changes(list) => {
            let mut page = state_machine::list_changes(view, list, PAGE_BYTES)?;
            page.staleness = staleness;
            HistoryReply::Changes(page)
        }
        HistoryQuery::PlanUndo(undo) => HistoryReply::Plan(state_machine::plan_undo(view, undo)?),
        HistoryQuery::Describe(name) => {
            let mut all = state_machine::describe_histories(view, name.as_deref())?;
            all.retain(|history| permit.shows(&history.namespace));
            HistoryReply::Histories(all)
        }
    })
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "`past_namespace` admits no other query"
)]
fn read_past(
    past: &Past<'_>,
    query: &Query,
    now: u64,
    staleness: Option<Staleness>,
) -> Result<QueryReply, Error> {
    let revision = past.revision();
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
