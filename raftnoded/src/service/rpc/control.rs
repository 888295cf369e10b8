//! A connection, and its tarpc service [`Control`]. [`data`](super::data) has the other service.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use common::{
    Error,
    protocol::{
        CheckStorage, Compare, Comparison, Control, ControlRequest, ControlResponse, Feature,
        ListTopics, Query, QueryReply, ShipLog, Shipped, StorageCheck,
    },
    token::TokenId,
    transport::Welcome,
    types::{
        Activity, ActivityRequest, AddMemberRequest, BackupFile, CloseBackupRequest, Consistency,
        GetRevision, Leader, Member, MemberStatus, OpenBackupReply, OpenBackupRequest,
        ReadBackupReply, ReadBackupRequest, RemoveMemberRequest, RestorablePeriod,
        SetLogLevelRequest, SetMemberRequest, TransferLeaderRequest, TriggerSnapshotReply,
        VerifyBackupReply, VerifyBackupRequest,
    },
};
use parking_lot::Mutex;
use raftnoded_base::process::logging;
use tarpc::{ServerError, context::Context, server::Serve};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::service::{
    Call, Identity, Service,
    access::{
        Need,
        audit::{Audit, Line},
    },
    backup::{PER_KEY, Pinned, Stream, pin},
    budget::Account,
    internal,
    limits::invalid,
    rules::control::{self, ControlRules},
};

/// A connection of the Rust client. Other protocols have one inside the process.
#[derive(Clone)]
pub(crate) struct RpcConnection {
    pub(crate) service: Arc<Service>,
    /// The account of the connection, unless the client is in this process.
    pub(crate) account: Option<Account>,
    /// The client.
    pub(crate) sender: Identity,
    /// Whether the client follows the leader, and needs no forwarding.
    pub(crate) follow_leader: bool,
    /// The protocol version of the connection.
    pub(crate) protocol: u32,
}

impl RpcConnection {
    /// Returns the greeting for the client.
    pub(crate) fn welcome(&self) -> Welcome {
        Welcome {
            protocol: self.protocol,
            ..self.service.welcome()
        }
    }

    /// Returns the call of a request that a member may have sent for its client.
    pub(crate) fn call(&self, client: Option<TokenId>, context: &Context) -> Call {
        Call {
            sender: self.sender.on_behalf_of(client),
            began: Instant::now(),
            deadline: context.deadline,
            follow_leader: self.follow_leader,
            may_read_here: !self.follow_leader || self.account.is_none(),
            tag: None,
        }
    }

    /// Runs a control request, with its rules.
    pub(crate) async fn answer_control(
        self,
        context: Context,
        request: ControlRequest,
    ) -> Result<ControlResponse, ServerError> {
        let (_admitted, line) = match self.begin(control::rules(&request)).await {
            Ok(begun) => begun,
            Err(error) => return Ok(request.reject(error)),
        };
        let service = Arc::clone(&self.service);
        let response = Control::serve(Allowed(self))
            .serve(context, request)
            .await?;
        service.audit.record_result(line, response.error());
        Ok(response)
    }

    /// Applies the rules of a request. Returns what keeps the member from stopping, and the audit line.
    async fn begin(
        &self,
        rules: ControlRules,
    ) -> Result<(Option<TaskTrackerToken>, Option<Box<Line>>), Error> {
        let service = &self.service;
        let admitted = rules
            .needs_cluster
            .then(|| service.lifecycle.begin_request())
            .transpose()?;
        service
            .permit(self.sender, Need::Grant(rules.grant))
            .await?;
        if rules.needs_cluster {
            service.replica()?;
        }
        rules.limits?;
        let line = match rules.audit {
            Some(audit) => service.audit.begin(self.sender, audit).await?,
            None => None,
        };
        Ok((admitted, line))
    }
}

/// The connection of a control request that has passed its rules.
struct Allowed(RpcConnection);

impl Control for Allowed {
    async fn status(self, _: Context) -> Result<MemberStatus, Error> {
        let mut status = self.0.service.status();
        if !Feature::Levels.in_protocol(self.0.protocol) {
            status.notices.extend(self.0.service.upgrade_notice());
        }
        Ok(status)
    }

    async fn details(self, _: Context) -> Result<String, Error> {
        let (_, details) = self.0.service.report();
        serde_json::to_string(&details).map_err(internal)
    }

    async fn clients(self, _: Context) -> Result<String, Error> {
        serde_json::to_string(&self.0.service.clients(self.0.sender)).map_err(internal)
    }

    async fn topics(self, _: Context, request: ListTopics) -> Result<Vec<(Bytes, u64)>, Error> {
        Ok(self.0.service.hub()?.channels().topics(&request))
    }

    async fn compare(self, _: Context, request: Compare) -> Result<Comparison, Error> {
        let usage = self.0.service.usage.get();
        Ok(Comparison {
            expected_bytes: usage.bytes + usage.keys * PER_KEY,
            ..self.0.service.replica()?.raft.scanner().compare(request)
        })
    }

    async fn add_member(self, _: Context, request: AddMemberRequest) -> Result<Member, Error> {
        let replica = self.0.service.replica()?;
        replica.raft.requests().add_member(&request).await
    }

    async fn set_member(self, _: Context, request: SetMemberRequest) -> Result<Member, Error> {
        let replica = self.0.service.replica()?;
        replica.raft.requests().set_member(&request).await
    }

    async fn remove_member(
        self,
        _: Context,
        RemoveMemberRequest { id, force }: RemoveMemberRequest,
    ) -> Result<Member, Error> {
        let replica = self.0.service.replica()?;
        replica.raft.requests().remove_member(id, force).await
    }

    async fn transfer_leader(
        self,
        context: Context,
        TransferLeaderRequest { to }: TransferLeaderRequest,
    ) -> Result<Leader, Error> {
        let replica = self.0.service.replica()?;
        let reply_deadline = self.0.call(None, &context).reply_deadline();
        let left = reply_deadline.saturating_duration_since(Instant::now());
        let timeout = left.min(replica.consensus.timeouts().handover());
        replica.raft.placement().choose_leader(to, timeout).await
    }

    /// Each member can serve a backup. It first asks the leader for the current revision, and waits until
    /// its own state has it.
    async fn open_backup(
        self,
        context: Context,
        request: OpenBackupRequest,
    ) -> Result<OpenBackupReply, Error> {
        let replica = self.0.service.replica()?;
        let backups = &self.0.service.backups;
        backups.check()?;
        if request.consistency == Consistency::Linearizable {
            // The leader knows the revision, but the backup is taken here.
            let call = Call {
                follow_leader: false,
                ..self.0.call(None, &context)
            };
            let query = Query::from(GetRevision);
            let latest = self.0.service.read(&call, request.consistency, &query);
            let QueryReply::Revision(revision) = latest.await? else {
                return Err(internal("the leader replied to another query"));
            };
            if !replica
                .consensus
                .wait_for_applied(revision, call.reply_deadline())
                .await
            {
                return Err(call.timed_out());
            }
        }
        let audit = Audit::after("read backup", "");
        let line = self.0.service.audit.begin(self.0.sender, audit).await?;
        let pinned = pin(replica, self.0.call(None, &context).reply_deadline()).await;
        self.0
            .service
            .audit
            .record_result(line, pinned.as_ref().err());
        let Pinned {
            writer,
            revision,
            keys,
            estimated_bytes,
            ..
        } = pinned?;
        let stream = Stream::new(writer.for_backup());
        let backup = backups.open(Arc::new(Mutex::new(stream)))?;
        tracing::info!(revision, keys, "backup started");
        Ok(OpenBackupReply {
            backup,
            cluster_id: format!("{:032x}", replica.cluster_id),
            node_id: replica.consensus.node_id(),
            name: self.0.service.node.name.clone(),
            revision,
            keys,
            estimated_bytes,
        })
    }

    async fn read_backup(
        self,
        _: Context,
        request: ReadBackupRequest,
    ) -> Result<ReadBackupReply, Error> {
        let stream = self.0.service.backups.get(request.backup);
        let stream = stream.ok_or(Error::BackupNotFound)?;
        let reading = self
            .0
            .service
            .budget
            .lookups
            .run(|| move || stream.lock().read(request.offset));
        let bytes: Bytes = reading.await??;
        Ok(ReadBackupReply { bytes })
    }

    async fn close_backup(self, _: Context, request: CloseBackupRequest) -> Result<(), Error> {
        self.0.service.backups.remove(request.backup);
        Ok(())
    }

    async fn test_storage(self, _: Context, url: String) -> Result<(), Error> {
        let replica = self.0.service.replica()?;
        self.0.service.test_storage(replica, &url).await
    }

    async fn list_backups(self, _: Context, schedule: String) -> Result<Vec<BackupFile>, Error> {
        let replica = self.0.service.replica()?;
        let storage = self.0.service.folder_of(replica, &schedule).await?;
        Ok(storage.list().await?)
    }

    async fn list_periods(
        self,
        _: Context,
        schedule: String,
    ) -> Result<Vec<RestorablePeriod>, Error> {
        let replica = self.0.service.replica()?;
        self.0.service.restorable_periods(replica, &schedule).await
    }

    async fn check_storage(self, _: Context, request: CheckStorage) -> Result<StorageCheck, Error> {
        let replica = self.0.service.replica()?;
        self.0.service.check_storage(replica, &request).await
    }

    async fn ship_log(self, _: Context, request: ShipLog) -> Result<Shipped, Error> {
        self.0.service.ship_log(request).await
    }

    async fn verify_backup(
        self,
        _: Context,
        request: VerifyBackupRequest,
    ) -> Result<VerifyBackupReply, Error> {
        let replica = self.0.service.replica()?;
        self.0.service.verify_stored(replica, &request).await
    }

    async fn trigger_snapshot(self, context: Context) -> Result<TriggerSnapshotReply, Error> {
        let replica = self.0.service.replica()?;
        let raft = &replica.raft;
        let until = self.0.call(None, &context).reply_deadline();
        let (index, purged) = raft.compactor().trigger_snapshot(until).await?;
        Ok(TriggerSnapshotReply {
            index,
            state_bytes: raft.consensus().state_bytes(),
            purged,
            log_bytes: raft.consensus().log().disk_bytes(),
        })
    }

    async fn activity(self, _: Context, request: ActivityRequest) -> Result<Activity, Error> {
        self.0.service.activity(self.0.sender, &request).await
    }

    async fn set_log_level(self, _: Context, request: SetLogLevelRequest) -> Result<(), Error> {
        logging::set_level(request.level.as_deref(), request.duration).map_err(invalid)
    }
}
