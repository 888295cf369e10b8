//! The requests of the service [`Data`](common::protocol::Data), within the [`budget`](crate::service::budget).
//!
//! Each request first reserves the memory that it takes itself. A write then reserves memory for its reply before it
//! runs, because it cannot run twice. A read learns the size from its reply. If there is no memory for that, it drops
//! the reply, waits, and runs again.

use std::time::{Duration, Instant};

use common::{
    Error,
    protocol::{Command, DataRequest, DataResponse, Outcome, ReadIndex, Witness},
    transport::{AwaitLeader, Welcome},
    types::{Leader, WatchReply, WatchRequest},
};
use futures::TryFutureExt;
use raftnoded_base::limits::{MAX_PARTS, Scale};
use raftnoded_raft::Consensus;
use raftnoded_state::state_machine::cost::estimate;
use tarpc::context::Context;

use super::RpcConnection;
use crate::service::{
    access::need::Need,
    budget::{Account, Purpose, Reserved, size},
    context::call::Call,
    member::service::Service,
    requests::watch::check_watch,
    rules::{self, AnyQuery, Shape},
};

/// The longest time that a greeting waits for a leader.
const MAX_LEADER_WAIT: Duration = Duration::from_secs(1);

/// A request that has its memory.
#[derive(Default)]
struct Admitted {
    _memory: Reserved,
    /// The number of results in the reply to a write.
    results: usize,
    /// The maximum number of values in that reply.
    values: usize,
}

/// Runs a request. Returns the response, and the memory to keep until it is sent.
///
/// Writes and reads are frequent. All other requests are boxed to keep this future small.
#[expect(
    clippy::manual_async_fn,
    reason = "an async function stores its arguments twice, and the future must be small"
)]
pub(super) fn answer(
    connection: &RpcConnection,
    context: Context,
    request: DataRequest,
) -> impl Future<Output = (DataResponse, Reserved)> + Send {
    async move {
        let admitted = match admit(connection, &request) {
            Ok(admitted) => admitted,
            Err(error) => return (request.reject(error), Reserved::default()),
        };

        let service = &*connection.service;
        let mut reply_memory = Reserved::default();
        let response = match &request {
            DataRequest::Write {
                on_behalf_of,
                tag,
                command,
            } => {
                let call = Call {
                    tag: *tag,
                    ..connection.call(*on_behalf_of, &context)
                };
                let result = write(connection, &call, command, &admitted, &mut reply_memory).await;

                service.local().statistics.count_error(&result);
                DataResponse::Write(result)
            }
            DataRequest::Read {
                on_behalf_of,
                consistency,
                query,
            } => {
                let call = connection.call(*on_behalf_of, &context);
                let result = match service.joined() {
                    Some(joined) => {
                        let run = || joined.reads.read(&call, *consistency, query);
                        read(connection, &call, run, size::of_reply, &mut reply_memory).await
                    }
                    None => Err(service.lifecycle().refusal(rules::of_query(query).limits())),
                };

                service.local().statistics.count_error(&result);
                DataResponse::Read(result)
            }
            DataRequest::Watch {
                on_behalf_of,
                request,
            } => {
                let call = connection.call(*on_behalf_of, &context);
                let run = || Box::pin(watch(service, &call, request));
                let result = read(connection, &call, run, size::of_events, &mut reply_memory).await;

                service.local().statistics.count_error(&result);
                DataResponse::Watch(result)
            }
            DataRequest::History {
                on_behalf_of,
                consistency,
                query,
            } => {
                let call = connection.call(*on_behalf_of, &context);
                let result = match service.joined() {
                    Some(joined) => {
                        let run = || Box::pin(joined.reads.read(&call, *consistency, query));
                        read(connection, &call, run, size::of_history, &mut reply_memory).await
                    }
                    None => Err(service.lifecycle().refusal(query.limits())),
                };

                service.local().statistics.count_error(&result);
                DataResponse::History(result)
            }
            DataRequest::ReadIndex { witness } => {
                let call = connection.call(None, &context);
                DataResponse::ReadIndex(Box::pin(read_index(service, &call, *witness)).await)
            }
            DataRequest::Greet { await_leader } => {
                DataResponse::Greet(greet(connection, await_leader.as_ref()).await)
            }
        };

        drop(admitted);
        (response.for_wire(), reply_memory)
    }
}

/// Returns the account that pays for the requests of a connection.
fn payer(connection: &RpcConnection) -> &Account {
    let embedded = &connection.service.local().embedded;
    connection.account.as_ref().unwrap_or(embedded)
}

/// Reserves memory for a request.
fn admit(connection: &RpcConnection, request: &DataRequest) -> Result<Admitted, Error> {
    // Only a write has `results` and `values`, because only a write reserves its reply in advance.
    let (bytes, results, values) = match request {
        DataRequest::Write { command, .. } => {
            let (cost, uses) = rules::cost_of(command);

            // A run may have more parts than other commands. Only a request with many parts pays for asking its shape.
            let is_run = || matches!(rules::of_command(command).shape(), Shape::Run { .. });
            let scale = if cost.parts > MAX_PARTS && is_run() {
                connection.service.bounds().scale
            } else {
                Scale::SMALL
            };

            let bytes = size::of_request(command, cost.parts, scale);
            (bytes, cost.parts, uses.returned)
        }
        DataRequest::Read { query, .. } => {
            let parts = rules::of_query(query).parts();
            (size::of_request(query, parts, Scale::SMALL), 0, 0)
        }
        DataRequest::History { query, .. } => {
            (size::of_request(query, query.parts(), Scale::SMALL), 0, 0)
        }
        DataRequest::Watch { .. } | DataRequest::Greet { .. } | DataRequest::ReadIndex { .. } => {
            return Ok(Admitted::default());
        }
    };

    let memory = bytes.and_then(|bytes| payer(connection).reserve_request(bytes));
    connection.service.local().statistics.count_error(&memory);
    Ok(Admitted {
        _memory: memory?,
        results,
        values,
    })
}

/// Reserves memory for the reply to a write, and then runs the write.
async fn write(
    connection: &RpcConnection,
    call: &Call,
    command: &Command,
    admitted: &Admitted,
    reply_memory: &mut Reserved,
) -> Result<Outcome, Error> {
    let service = &*connection.service;
    let account = payer(connection);

    // An embedded client has no account. It uses a separate pool, so that slow clients cannot delay it.
    let purpose = match connection.account {
        Some(_) => Purpose::Replies,
        None => Purpose::Outcomes,
    };

    // Reserve the largest possible reply if there is memory to spare. That saves looking up the sizes of the values.
    let result_bytes = admitted.results * size::PART_BYTES;
    let largest_values = estimate::largest_reply(admitted.values, service.bounds().max_value_bytes);
    *reply_memory = match account.reserve_spare(purpose, result_bytes + largest_values) {
        Some(spare) => spare,
        None => {
            let reserving = async {
                let bytes = result_bytes + service.value_bytes(command, admitted.values).await;
                account
                    .reserve_until(purpose, bytes, call.reply_deadline().into())
                    .await
            };
            // Boxed to keep the request's future small.
            Box::pin(reserving).await?
        }
    };

    let joined = service.joined_for_write(command)?;
    joined.writes.write(call, command).await
}

/// Runs a read, and reserves memory for its reply. It calls `run` again if it has to wait for that memory.
fn read<T, F: Future<Output = Result<T, Error>>>(
    connection: &RpcConnection,
    call: &Call,
    run: impl Fn() -> F,
    size_of: fn(&T) -> usize,
    reply_memory: &mut Reserved,
) -> impl Future<Output = Result<T, Error>> {
    // An embedded client reserves the memory itself, for the form in which it sends the reply.
    let size_of = if connection.account.is_some() {
        size_of
    } else {
        |_: &T| 0
    };

    let reading = payer(connection).read(call.reply_deadline().into(), run, size_of);
    reading.map_ok(|(reply, memory)| {
        *reply_memory = memory;
        reply
    })
}

async fn watch(
    service: &Service,
    call: &Call,
    request: &WatchRequest,
) -> Result<WatchReply, Error> {
    let joined = service.joined_for(|| check_watch(request))?;
    joined.watcher.watch(call, request.clone()).await
}

async fn read_index(service: &Service, call: &Call, witness: Witness) -> Result<ReadIndex, Error> {
    let joined = service.joined_for_any()?;
    joined.reads.read_index(call, witness).await
}

/// Returns the greeting again. A client that has lost its leader can wait here for the next one.
async fn greet(
    connection: &RpcConnection,
    await_leader: Option<&AwaitLeader>,
) -> Result<Welcome, Error> {
    let service = &connection.service;
    service.permit(connection.sender, Need::Token).await?;

    if let (Some(awaited), Some(joined)) = (await_leader, service.joined()) {
        let waiting = leader_known(&joined.replica.consensus, awaited);
        service
            .lifecycle()
            .stopping()
            .run_until_cancelled(waiting)
            .await;
    }
    Ok(connection.welcome())
}

/// Waits for a leader that the client can connect to, at most for [`MAX_LEADER_WAIT`].
async fn leader_known(consensus: &Consensus, awaited: &AwaitLeader) {
    let until = Instant::now() + awaited.timeout.min(MAX_LEADER_WAIT);
    let is_usable = |leader: &Leader| awaited.other_than.as_ref() != Some(&leader.address);

    loop {
        let leader = consensus.leader();
        let time_left = until.saturating_duration_since(Instant::now());
        if time_left.is_zero() || leader.as_ref().is_some_and(is_usable) {
            return;
        }

        let known_id = leader.map(|leader| leader.id);
        consensus.leader_changed(known_id, time_left).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The future of a request is copied several times until it runs. At 5 KiB, that was a
    /// quarter of the work of a busy member.
    #[test]
    fn the_future_of_a_request_is_small() {
        fn size<F: Future>(_: fn(&'static RpcConnection, Context, DataRequest) -> F) -> usize {
            std::mem::size_of::<F>()
        }
        let size = size(RpcConnection::answer);
        assert!(size <= 2048, "{size}");
    }
}
