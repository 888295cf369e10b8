//! The service `Lease`.

use std::{collections::VecDeque, time::Duration};

use axum::response::Response;
use bytes::Bytes;
use common::protocol::etcd::{Action, Answer, LeaseId};
use futures::{FutureExt, future::join_all, stream};
use hyper::body::Incoming;
use raftnoded_base::limits::MAX_ETCD_LEASE_TTL;
use raftnoded_state::state_machine::etcd::LeaseState;

use super::{
    call::{Call, mismatch},
    connection::Charge,
    encoding::Encoding,
    messages::*,
    requests::Requests,
    status::{self, Status},
};

/// A shorter TTL is raised to this one, as in etcd.
const MIN_TTL: Duration = Duration::from_secs(2);

/// The maximum number of keep-alives of a stream that run together.
const MAX_RENEWALS: usize = 256;

/// The memory of an id in a list, until it is sent.
const ID_BYTES: usize = 48;

pub(super) async fn grant(call: Call, body: Incoming) -> Result<Response, Status> {
    let (request, _): (LeaseGrantRequest, _) = call.receive_plain(body).await?;
    let ttl = Duration::from_secs(request.TTL.try_into().unwrap_or(0));
    Ok(call.reply(&granted(&call, request.ID, ttl).await?))
}

/// Grants a lease. With the id 0, the cluster chooses one.
pub(super) async fn granted(
    call: &Call,
    id: LeaseId,
    ttl: Duration,
) -> Result<LeaseResponse, Status> {
    if ttl > MAX_ETCD_LEASE_TTL {
        return Err(status::LEASE_TOO_LONG);
    }
    let ttl = ttl.max(MIN_TTL);
    let response = renewed(call, id, Action::Grant { id, ttl }).await?;
    (response.TTL > 0)
        .then_some(response)
        .ok_or(status::LEASE_EXISTS)
}

/// Runs a grant or a keep-alive. If it fails, the TTL is 0.
async fn renewed(call: &Call, id: LeaseId, action: Action) -> Result<LeaseResponse, Status> {
    let (reply, _) = call.write(action).await?;
    let [Answer::Lease(lease)] = reply.answers[..] else {
        return Err(mismatch());
    };
    let (id, ttl) = lease.unwrap_or((id, Duration::ZERO));
    Ok(LeaseResponse {
        header: call.header(reply.revision),
        ID: id,
        TTL: ttl.as_secs().cast_signed(),
    })
}

pub(super) async fn revoke(call: Call, body: Incoming) -> Result<Response, Status> {
    let (Lease { ID: id }, _) = call.receive_plain(body).await?;
    let (mut reply, _) = call.write(Action::Revoke(id)).await?;
    // A lease with very many keys takes several revisions, and the leader may remove the last ones.
    while reply.answers == [Answer::Revoked(false)] {
        let context = call.context();
        let left = call
            .service()
            .etcd_leases()?
            .describe(&context, &call.namespace, id, false);
        if left.await?.is_none_or(|lease| !lease.remaining.is_zero()) {
            reply.revision = call.service().etcd_revision();
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(call.done(reply.revision))
}

/// A stream of keep-alives.
struct Renewals {
    call: Call,
    requests: Requests,
    responses: VecDeque<Result<LeaseResponse, Status>>,
    _memory: Charge,
}

impl Renewals {
    /// Returns the next response, in the order of the requests. All that have arrived run together.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if self.responses.is_empty() {
            let mut leases: Vec<Lease> = Vec::from_iter(self.requests.next().await?);
            while leases.len() < MAX_RENEWALS
                && let Some(lease) = self.requests.next().now_or_never().transpose()?.flatten()
            {
                leases.push(lease);
            }
            self.call.connection.peer.visit.count(leases.len());
            let renew = |it: &Lease| renewed(&self.call, it.ID, Action::KeepAlive(it.ID));
            self.responses = join_all(leases.iter().map(renew)).await.into();
        }
        let response = self.responses.pop_front().transpose()?;
        Ok(response.map(|it| self.call.encoding.encode(&it, true).into()))
    }
}

pub(super) async fn keep_alive(call: Call, body: Incoming) -> Result<Response, Status> {
    let (waiting, encoding) = (call.waiting.clone(), call.encoding);
    let mut renewals = Renewals {
        _memory: call.charge_stream(0)?,
        requests: call.requests(body),
        responses: VecDeque::new(),
        call,
    };
    // Patroni takes a successful response without a TTL for the end of its lease. So an error needs its own status.
    let first = match encoding {
        Encoding::Json => renewals.next().await?,
        Encoding::Grpc => None,
    };
    let others = stream::try_unfold(renewals, |mut renewals| async {
        Ok(renewals.next().await?.map(|it| (it, renewals)))
    });
    Ok(waiting.stream(encoding, first, others))
}

pub(super) async fn time_to_live(call: Call, body: Incoming) -> Result<Response, Status> {
    let (LeaseTimeToLiveRequest { ID: id, keys }, _) = call.receive_plain(body).await?;
    let (service, namespace) = (call.service(), &call.namespace);
    let read = || async {
        let leases = service.etcd_leases()?;
        leases.describe(&call.context(), namespace, id, keys).await
    };
    let needed = |found: &Option<LeaseState>| {
        let keys = found.iter().flat_map(|it| &it.keys);
        keys.map(|key| size_of::<Bytes>() + key.len())
            .sum::<usize>()
            * call.encoding.growth()
    };
    let (found, memory) = call.account().read(call.deadline(), read, needed).await?;
    let seconds = |time: Duration| time.as_secs().cast_signed();
    let response = LeaseTimeToLiveResponse {
        header: call.latest_header(),
        ID: id,
        TTL: found.as_ref().map_or(-1, |it| seconds(it.remaining)),
        grantedTTL: found.as_ref().map_or(0, |it| seconds(it.ttl)),
        keys: found.map_or_else(Vec::new, |it| it.keys),
    };
    call.send(response, memory).await
}

pub(super) async fn list(call: Call, body: Incoming) -> Result<Response, Status> {
    let (Empty {}, _) = call.receive_plain(body).await?;
    let read = || async {
        let leases = call.service().etcd_leases()?;
        leases.list(&call.context(), &call.namespace).await
    };
    let needed = |ids: &Vec<LeaseId>| ids.len() * ID_BYTES;
    let (ids, memory) = call.account().read(call.deadline(), read, needed).await?;
    let response = LeaseLeasesResponse {
        header: call.latest_header(),
        leases: ids.into_iter().map(|id| Lease { ID: id }).collect(),
    };
    call.send(response, memory).await
}
