//! The calls about the cluster: members, status, alarms, logins and health.

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use common::Error;
use hyper::body::Incoming;
use serde_json::json;
use tokio::time::Instant;

use super::{
    call::Call,
    connection::Connection,
    encoding::{Encoding, Message},
    messages::*,
    requests,
    status::{self, Code, Status},
};
use crate::service::etcd::MemberState;

/// The release of etcd whose API this is. kubeadm refuses much older ones.
const VERSION: &str = "3.5.30";

/// The version of the features that all members have.
const CLUSTER_VERSION: &str = "3.5.0";

/// The longest request of a client that has not logged in.
const MAX_LOGIN_BYTES: usize = 4 << 10;

const ACTIVATE: i32 = 1;
const GET: i32 = 0;
const NO_SPACE: i32 = 1;

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;

pub(super) async fn members(call: Call, body: Incoming) -> Result<Response, Status> {
    let (MemberListRequest { linearizable }, _) = call.receive_plain(body).await?;
    let scheme = match call.connection.peer.caller.is_encrypted() {
        true => "https",
        false => "http",
    };
    let member = |it: common::types::Member| Member {
        ID: it.id,
        name: it.name,
        peerURLs: vec![format!("{scheme}://{}", it.peer_address)],
        clientURLs: vec![format!("{scheme}://{}", it.client_address)],
        isLearner: !it.voter,
    };
    let members = call.service().etcd_members(linearizable).await?;
    Ok(call.reply(&MemberListResponse {
        header: call.latest_header(),
        members: members.into_iter().map(member).collect(),
    }))
}

async fn member_state(call: &Call) -> Result<MemberState, Error> {
    let tenant = (call.sender(), &*call.namespace);
    call.service().etcd_member_state(tenant).await
}

pub(super) async fn member_status(call: Call, body: Incoming) -> Result<Response, Status> {
    let (Empty {}, _) = call.receive_plain(body).await?;
    let state = member_state(&call).await?;
    let header = call.latest_header().unwrap_or_default();
    let errors = [
        state
            .leader
            .is_none()
            .then(|| status::NO_LEADER.message.into()),
        (state.size.is_full).then(|| format!("memberID:{} alarm:NOSPACE ", header.member_id)),
    ];
    // Programs divide by it.
    let size = state.size.bytes.max(1).cast_signed();
    Ok(call.reply(&StatusResponse {
        version: VERSION.to_owned(),
        dbSize: size,
        dbSizeInUse: size,
        leader: state.leader.unwrap_or(0),
        raftIndex: state.committed,
        raftTerm: header.raft_term,
        raftAppliedIndex: state.applied,
        errors: errors.into_iter().flatten().collect(),
        isLearner: state.is_learner,
        header: Some(header),
    }))
}

/// The alarm for a lack of space ends by itself, so there is nothing to disarm.
pub(super) async fn alarm(call: Call, body: Incoming) -> Result<Response, Status> {
    let (AlarmRequest { action, alarm }, _) = call.receive_plain(body).await?;
    if action == ACTIVATE {
        let advice = "an alarm cannot be raised; to stop writes, lower a quota with `raftctl ns set NS --max-bytes SIZE`";
        return Err(Status::own(Code::Unimplemented, advice));
    }
    let state = member_state(&call).await?;
    let header = call.latest_header();
    let is_listed = action == GET && alarm <= NO_SPACE && state.size.is_full;
    let full = header.as_ref().filter(|_| is_listed).map(|it| AlarmMember {
        memberID: it.member_id,
        alarm: NO_SPACE,
    });
    let alarms = Vec::from_iter(full);
    Ok(call.reply(&AlarmResponse { header, alarms }))
}

/// Both stores free their space on their own.
pub(super) async fn defragment(call: Call, body: Incoming) -> Result<Response, Status> {
    let (Empty {}, _) = call.receive_plain(body).await?;
    Ok(call.done(call.service().etcd_revision()))
}

/// A call that needs no login.
pub(super) struct Anonymous<'a> {
    pub(super) connection: &'a Connection,
    pub(super) encoding: Encoding,
}

impl Anonymous<'_> {
    async fn receive<M: Message>(&self, body: Incoming) -> Result<M, Status> {
        self.connection.require_tls()?;
        let form = (self.encoding, MAX_LOGIN_BYTES);
        let (bytes, _) = requests::whole(body, form, self.connection, Instant::now()).await?;
        self.encoding.decode(bytes, MAX_LOGIN_BYTES)
    }

    /// Takes a token as the password, and returns it. The name of the user does not matter.
    pub(super) async fn authenticate(&self, body: Incoming) -> Result<Response, Status> {
        let AuthenticateRequest { password } = self.receive(body).await?;
        let (service, caller) = (self.connection.service(), self.connection.peer.caller);
        if service.keys().is_none() {
            return Err(status::NO_LOGINS);
        }
        match service.authenticate(caller, Some(password.parse())).await {
            Err(Error::Unauthenticated { .. }) => return Err(status::LOGIN_FAILED),
            sender => self.connection.peer.visit.set_sender(Some(sender?)),
        }
        self.connection.peer.pending_login.lock().take();
        Ok(self.encoding.reply(&AuthenticateResponse {
            header: Some(service.etcd_header(service.etcd_revision()).into()),
            token: password.trim().to_owned(),
        }))
    }

    pub(super) async fn auth_status(&self, body: Incoming) -> Result<Response, Status> {
        let Empty {} = self.receive(body).await?;
        Ok(self.encoding.reply(&AuthStatusResponse {
            header: Some(Header::default()),
            enabled: self.connection.service().keys().is_some(),
        }))
    }

    pub(super) async fn check_health(&self, body: Incoming) -> Result<Response, Status> {
        let Empty {} = self.receive(body).await?;
        let ready = self.connection.service().check_ready(false);
        let status = ready.map_or(NOT_SERVING, |()| SERVING);
        Ok(self.encoding.reply(&HealthCheckResponse { status }))
    }

    /// Answers `/version`.
    pub(super) fn version(&self) -> Result<Response, Status> {
        self.connection.require_tls()?;
        Ok(Json(json!({"etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION})).into_response())
    }

    /// Answers `/health` like `/readyz`, but it also fails while writes lack space. It has no token, and so no quota.
    pub(super) async fn health(&self, query: Option<&str>) -> Result<Response, Status> {
        self.connection.require_tls()?;
        let has = |option| query.is_some_and(|it| it.split('&').any(|it| it == option));
        let service = self.connection.service();
        let mut ready = service.check_ready(has("serializable=true"));
        if ready.is_ok() && !has("exclude=NOSPACE") && service.is_full().await? {
            ready = Err("ALARM NOSPACE".to_owned());
        }
        let (status, health, reason) = match ready {
            Ok(()) => (StatusCode::OK, "true", String::new()),
            Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, "false", reason),
        };
        Ok((status, Json(json!({"health": health, "reason": reason}))).into_response())
    }
}
