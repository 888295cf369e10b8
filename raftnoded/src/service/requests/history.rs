//! Reads of histories. They run on a thread that may block.
//!
//! They need not hide expired keys, because a past state shows a key until the revision that removed it.

use common::{
    Client, Error,
    protocol::{HistoryQuery, HistoryReply, JobOutcome, Query, QueryReply, Revert},
    types::{Consistency, CountReply, GetReply, UndoPreview},
};
use raftnoded_base::{engine::Reader, limits::PAGE_BYTES};
use raftnoded_state::state_machine::{self, KeyRange, Past, StoreError};

use super::read::{Members, Read, ReadView, Reading, Routed};
use crate::service::{
    access::permit::Permit,
    context::internal,
    rules::{AnyQuery, past_namespace},
};

impl Routed for HistoryQuery {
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
}

impl Read for HistoryQuery {
    type Reply = HistoryReply;

    fn rules(&self) -> &dyn AnyQuery {
        self
    }

    async fn run(&self, reading: &Reading<'_>) -> Result<HistoryReply, Error> {
        if let Self::Scrub(_) = self {
            // Boxed to keep the request's future small.
            let survey = Box::pin(reading.resources.erasure.progress());
            return Ok(HistoryReply::Scrub(survey.await));
        }
        if let Self::At(..) | Self::PreviewUndo(_) | Self::Diff(_) = self {
            reading.check_date()?;
        }
        Ok(reading.on_thread(self, || reading.view()).await?)
    }

    fn reply(
        &self,
        state: &dyn Reader,
        view: &ReadView,
        permit: &Permit,
    ) -> Result<HistoryReply, StoreError> {
        let user = permit.author().user;
        Ok(match self {
            Self::At(moment, query) => {
                let past = Past::new(state, past_namespace(query)?, *moment, view.date.millis())?;
                HistoryReply::At(read_past(&past.seen_by(user), query, view)?)
            }
            Self::Changes(list) => {
                let mut page = state_machine::list_changes(state, list, user, PAGE_BYTES)?;
                page.staleness = view.staleness;
                HistoryReply::Changes(page)
            }
            Self::PlanUndo(undo) => {
                HistoryReply::Plan(preview_undo(state, view, &undo.clone().into(), user)?.effects)
            }
            Self::PreviewUndo(revert) => {
                HistoryReply::UndoPreview(preview_undo(state, view, revert, user)?)
            }
            Self::PreviewDelete(delete) => {
                let (room, shortage) = (view.space.room_for_delete(), view.space.shortage());
                HistoryReply::DeletePreview(state_machine::preview_delete(
                    state,
                    delete,
                    room,
                    shortage,
                    |bytes| view.space.can_keep(0, bytes),
                )?)
            }
            Self::Diff(diff) => {
                let mut page =
                    state_machine::diff(state, diff, user, view.date.millis(), PAGE_BYTES)?;
                page.staleness = view.staleness;
                HistoryReply::Diff(page)
            }
            Self::FindJob(find) => {
                let running = state_machine::large_changes(state)?;
                let keys = KeyRange::with_prefix(&find.prefix);
                let large = running
                    .iter()
                    .find(|large| large.locks(&find.namespace, keys));
                HistoryReply::Job(large.map(state_machine::LargeChange::describe))
            }
            Self::JobOutcome(JobOutcome(revision)) => {
                let reply = state_machine::large_change_outcome(state, *revision, user)?;
                HistoryReply::JobOutcome(
                    reply.map(|outcome| Box::new(outcome.map_err(Error::from))),
                )
            }
            Self::Scrub(_) => return Err(internal("no view has the progress of members").into()),
            Self::Describe(name) => {
                let mut all = state_machine::describe_histories(state, name.as_deref())?;
                all.retain(|history| permit.shows(&history.namespace));

                for history in &mut all {
                    history.reach =
                        state_machine::undo_reach(state, &history.namespace, view.date.millis())?;
                }
                HistoryReply::Histories(all)
            }
        })
    }
}

fn preview_undo(
    state: &dyn Reader,
    view: &ReadView,
    revert: &Revert,
    user: u64,
) -> Result<UndoPreview, Error> {
    let plan = state_machine::preview_undo(
        state,
        revert,
        user,
        view.date.millis(),
        view.space.shortage(),
    )?;
    view.space.admit_undo(&plan.needs)?;
    Ok(plan.preview)
}

/// Runs a query on a past state that was found in `view`.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "`past_namespace` admits no other query"
)]
fn read_past(past: &Past<'_>, query: &Query, view: &ReadView) -> Result<QueryReply, Error> {
    let (revision, now, staleness) = (past.revision(), view.now, view.staleness);
    let list = |list| {
        let mut typed = past.list(list, PAGE_BYTES, now)?;
        typed.page.staleness = staleness;
        Ok::<_, Error>(typed)
    };
    Ok(match query {
        Query::Get(get) => QueryReply::Entry(GetReply {
            entry: past.get(get, now)?,
            revision,
            staleness,
        }),
        Query::List(request) => QueryReply::Entries(list(request)?.page),
        Query::ListTyped(request) => QueryReply::Typed(list(&request.0)?),
        Query::Count(count) => QueryReply::Count(CountReply {
            count: past.count(count)?,
            revision,
            staleness,
        }),
        Query::ReadBlocks(read) => QueryReply::Blocks(past.read_blocks(read, PAGE_BYTES)?),
        Query::Elements(request) => {
            let read = |state: &dyn Reader| state_machine::read_elements(state, request, now);
            QueryReply::Elements(Box::new(past.read_collection(&request.key, read)?))
        }
        Query::Groups(request) => {
            let read = |state: &dyn Reader| state_machine::read_groups(state, request, now);
            QueryReply::Elements(Box::new(past.read_collection(&request.read.key, read)?))
        }
        _ => return Err(internal("the query cannot read a past state")),
    })
}
