//! The requests of the service [`Data`](common::protocol::Data), within the [`budget`](super::budget).
//!
//! A write reserves memory for its reply before it runs. A read learns the size from its reply. If there is no
//! memory for that, it drops the reply, waits, and runs again.

use common::{
    Error,
    protocol::{Command, DataRequest, DataResponse, Feature, Outcome, Query, QueryReply},
    transport::{AwaitLeader, Welcome},
    types::{Collection, CollectionKind},
};
use futures::TryFutureExt;
use raftnoded_base::limits::{MAX_PARTS, Scale};
use raftnoded_state::state_machine::{self, cost::estimate};
use tarpc::context::Context;

use crate::service::{
    Call, RpcConnection, Service,
    access::Need,
    budget::{Account, Purpose, Reserved, size},
    limits::invalid,
    rules::{self, AnyQuery, Shape},
};

/// The maximum number of values whose size is looked up on the runtime.
const FEW_VALUES: usize = 16;

/// A request that has its memory.
#[derive(Default)]
struct Admitted {
    _memory: Reserved,
    /// The number of results in the reply to a write.
    results: usize,
    /// The maximum number of values in that reply.
    values: usize,
}

impl Service {
    /// Reserves memory for the values that a command would return now. A protocol with concurrent requests keeps it
    /// until the reply has its own, so that no outcomes pile up for a slow client.
    pub(crate) async fn reserve_results(
        &self,
        account: &Account,
        command: &Command,
        deadline: tokio::time::Instant,
    ) -> Result<Reserved, Error> {
        let values = rules::cost_of(command).1.returned;
        if values == 0 {
            return Ok(Reserved::default());
        }
        let reserving = async {
            let most = estimate::largest_reply(values, self.bounds().max_value_bytes);
            let bytes = self.value_bytes(command, values).await.unwrap_or(most);
            account
                .reserve_until(Purpose::Results, bytes, deadline)
                .await
        };
        // Boxed to keep the request's future small.
        Box::pin(reserving).await
    }

    /// Returns the size of the `values` that a command would return now.
    async fn value_bytes(&self, command: &Command, values: usize) -> Result<usize, Error> {
        let (budget, engine) = (&self.budget, &self.replica()?.engine);
        if values <= FEW_VALUES {
            budget.take_turn().await;
            let bytes = estimate::reply_bytes(&**engine, &rules::uses_of(command))?;
            budget.spend(bytes);
            return Ok(bytes);
        }
        let estimating = budget.lookups.run(|| {
            let (view, command) = (engine.snapshot(), command.clone());
            move || estimate::reply_bytes(&*view, &rules::uses_of(&command))
        });
        Ok(estimating.await??)
    }
}

impl RpcConnection {
    /// Runs a request. Returns the response, and the memory to keep until it is sent.
    #[expect(
        clippy::manual_async_fn,
        reason = "an async function stores its arguments twice, and the future must be small"
    )]
    pub(crate) fn answer(
        &self,
        context: Context,
        request: DataRequest,
    ) -> impl Future<Output = (DataResponse, Reserved)> + Send {
        async move {
            let admitted = match self.admit(&request) {
                Ok(admitted) => admitted,
                Err(error) => {
                    let response = request.reject(error).downgrade(self.protocol);
                    return (response, Reserved::default());
                }
            };
            let service = &self.service;
            let mut reserved = Reserved::default();
            let response = match &request {
                DataRequest::Write {
                    on_behalf_of,
                    tag,
                    command,
                } => {
                    let call = Call {
                        tag: *tag,
                        ..self.call(*on_behalf_of, &context)
                    };
                    let result = self.write(&call, command, &admitted, &mut reserved).await;
                    service.count_error(&result);
                    DataResponse::Write(result)
                }
                DataRequest::Read {
                    on_behalf_of,
                    consistency,
                    query,
                } => {
                    let call = self.call(*on_behalf_of, &context);
                    let read = || service.read(&call, *consistency, query);
                    if let Err(error) = self.check_view(query) {
                        return (request.reject(error).downgrade(self.protocol), reserved);
                    }
                    let result = self.read(&call, read, size::of_reply, &mut reserved).await;
                    let result = result.and_then(|reply| self.check_export(query, reply));
                    service.count_error(&result);
                    DataResponse::Read(result)
                }
                DataRequest::Watch {
                    on_behalf_of,
                    request,
                } => {
                    let call = self.call(*on_behalf_of, &context);
                    // Boxed to keep the request's future small.
                    let watch = || Box::pin(service.watch(&call, request.clone()));
                    let result = self
                        .read(&call, watch, size::of_events, &mut reserved)
                        .await;
                    service.count_error(&result);
                    DataResponse::Watch(result)
                }
                DataRequest::History {
                    on_behalf_of,
                    consistency,
                    query,
                } => {
                    let call = self.call(*on_behalf_of, &context);
                    // Boxed to keep the request's future small.
                    let read = || Box::pin(service.read(&call, *consistency, query));
                    let result = self
                        .read(&call, read, size::of_history, &mut reserved)
                        .await;
                    service.count_error(&result);
                    DataResponse::History(result)
                }
                DataRequest::ReadIndex { witness } => {
                    let call = self.call(None, &context);
                    // Boxed to keep the request's future small.
                    DataResponse::ReadIndex(Box::pin(service.read_index(&call, *witness)).await)
                }
                DataRequest::Greet { await_leader } => {
                    DataResponse::Greet(self.greet(await_leader.as_ref()).await)
                }
            };
            drop(admitted);
            (response.for_protocol(self.protocol), reserved)
        }
    }

    /// Makes a client that predates large changes retry until they are complete. Its view could not read their keys.
    fn check_view(&self, query: &Query) -> Result<(), Error> {
        if !Feature::Jobs.in_protocol(self.protocol)
            && matches!(query, Query::OpenView(_))
            && let Some(large) =
                state_machine::large_changes(&*self.service.replica()?.engine)?.first()
        {
            let revision = large.revision;
            return Err(Error::Locked { revision });
        }
        Ok(())
    }

    /// Stops the export of a client that predates a type of collection. It would save the description as a value.
    fn check_export(&self, query: &Query, reply: QueryReply) -> Result<QueryReply, Error> {
        let is_unknown = |it: Collection| {
            it.kind == CollectionKind::Bitmap || !Feature::Collections.in_protocol(self.protocol)
        };
        if !Feature::Bitmaps.in_protocol(self.protocol)
            && let (Query::List(list), QueryReply::Entries(page)) = (query, &reply)
            && list.view.is_some()
            && !list.keys_only
            && page
                .entries
                .iter()
                .any(|it| it.collection().is_some_and(is_unknown))
        {
            return Err(invalid(
                "the namespace has collections, which this client cannot export; use a newer one",
            ));
        }
        Ok(reply)
    }

    /// Returns the account that pays for the requests.
    fn payer(&self) -> &Account {
        self.account.as_ref().unwrap_or(&self.service.embedded)
    }

    /// Reserves memory for a request.
    fn admit(&self, request: &DataRequest) -> Result<Admitted, Error> {
        let (bytes, results, values) = match request {
            DataRequest::Write { command, .. } => {
                let (cost, uses) = rules::cost_of(command);
                // Only a request with many parts pays for asking its shape.
                let is_run = || matches!(rules::of_command(command).shape(), Shape::Run { .. });
                let scale = if cost.parts > MAX_PARTS && is_run() {
                    self.service.bounds().scale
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
            DataRequest::Watch { .. }
            | DataRequest::Greet { .. }
            | DataRequest::ReadIndex { .. } => return Ok(Admitted::default()),
        };
        let memory = bytes.and_then(|bytes| self.payer().reserve_request(bytes));
        self.service.count_error(&memory);
        Ok(Admitted {
            _memory: memory?,
            results,
            values,
        })
    }

    async fn write(
        &self,
        call: &Call,
        command: &Command,
        admitted: &Admitted,
        reserved: &mut Reserved,
    ) -> Result<Outcome, Error> {
        let service = &self.service;
        let results = admitted.results * size::PART_BYTES;
        let values = admitted.values;
        let most = estimate::largest_reply(values, service.bounds().max_value_bytes);
        let purpose = match self.account {
            Some(_) => Purpose::Replies,
            None => Purpose::Outcomes,
        };
        let account = self.payer();
        *reserved = match account.reserve_spare(purpose, results + most) {
            Some(spare) => spare,
            None => {
                let reserving = async {
                    // A follower that cannot read its state can still forward the write.
                    let bytes = service.value_bytes(command, values).await.unwrap_or(most);
                    let deadline = call.reply_deadline().into();
                    account
                        .reserve_until(purpose, results + bytes, deadline)
                        .await
                };
                // Boxed to keep the request's future small.
                Box::pin(reserving).await?
            }
        };
        if !Feature::KeptLogs.in_protocol(self.protocol)
            && let Command::ChangeSchedule(change) = command
        {
            // Boxed to keep the request's future small.
            return Box::pin(service.change_schedule_for_old_client(call, change)).await;
        }
        service.write(call, command).await
    }

    /// Runs a read, and reserves memory for its reply.
    fn read<T, F: Future<Output = Result<T, Error>>>(
        &self,
        call: &Call,
        read: impl Fn() -> F,
        size_of: fn(&T) -> usize,
        reserved: &mut Reserved,
    ) -> impl Future<Output = Result<T, Error>> {
        // An embedded client reserves the memory itself, for the form in which it sends the reply.
        let size_of = if self.account.is_some() {
            size_of
        } else {
            |_: &T| 0
        };
        let reading = self
            .payer()
            .read(call.reply_deadline().into(), read, size_of);
        reading.map_ok(|(reply, memory)| {
            *reserved = memory;
            reply
        })
    }

    async fn greet(&self, await_leader: Option<&AwaitLeader>) -> Result<Welcome, Error> {
        self.service.permit(self.sender, Need::Token).await?;
        if let Some(awaited) = await_leader {
            let known = self.service.leader_known(awaited);
            self.service
                .lifecycle
                .stopping()
                .run_until_cancelled(known)
                .await;
        }
        Ok(self.welcome())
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
