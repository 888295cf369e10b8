//! The handling of requests that only clients of earlier releases need.

use common::{
    Error,
    protocol::{
        ChangeKeptLog, Command, Feature, KeptLogChange, ListKeptLogs, Outcome, Query, QueryReply,
    },
    types::{ChangeSchedule, Collection, CollectionKind, Consistency, ScheduleChange},
};
use raftnoded_state::state_machine;

use crate::service::{context::call::Call, limits::invalid, member::service::Service};

/// Makes a client that predates large changes retry until they are complete. Its view could not read their keys.
pub(super) fn check_view(service: &Service, protocol: u32, query: &Query) -> Result<(), Error> {
    if !Feature::Jobs.in_protocol(protocol)
        && matches!(query, Query::OpenView(_))
        && let Some(large) =
            state_machine::large_changes(&*service.require_joined()?.replica.engine)?.first()
    {
        let revision = large.revision;
        return Err(Error::Locked { revision });
    }
    Ok(())
}

/// Stops the export of a client that predates a type of collection. It would save the description as a value.
pub(super) fn check_export(
    protocol: u32,
    query: &Query,
    reply: QueryReply,
) -> Result<QueryReply, Error> {
    let is_unknown = |collection: Collection| {
        collection.kind == CollectionKind::Bitmap || !Feature::Collections.in_protocol(protocol)
    };
    if !Feature::Bitmaps.in_protocol(protocol)
        && let (Query::List(list), QueryReply::Entries(page)) = (query, &reply)
        && list.view.is_some()
        && !list.keys_only
        && page
            .entries
            .iter()
            .any(|entry| entry.collection().is_some_and(is_unknown))
    {
        return Err(invalid(
            "the namespace has collections, which this client cannot export; use a newer one",
        ));
    }
    Ok(reply)
}

/// Changes a schedule for a client that knows no kept logs. New settings would end the log, which that client can
/// neither mean nor notice. So the schedule keeps it.
pub(super) async fn change_schedule(
    service: &Service,
    call: &Call,
    change: &ChangeSchedule,
) -> Result<Outcome, Error> {
    let mut command = Command::ChangeSchedule(change.clone());

    if let ScheduleChange::Set(settings) = &change.change
        && let joined = service.require_joined()?
        && joined.replica.consensus.has(Feature::KeptLogs)
        && let QueryReply::KeptLogs(logs) = joined
            .reads
            .read(
                call,
                Consistency::Linearizable,
                &Query::KeptLogs(ListKeptLogs),
            )
            .await?
        && let Some(log) = logs.iter().find(|log| log.schedule == change.name)
    {
        command = Command::ChangeKeptLog(Box::new(ChangeKeptLog {
            name: change.name.clone(),
            change: KeptLogChange::Set {
                settings: settings.clone(),
                keep: log.keep,
            },
        }));
    }

    let joined = service.joined_for_write(&command)?;
    joined.writes.write(call, &command).await
}
