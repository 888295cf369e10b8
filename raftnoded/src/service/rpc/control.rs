//! The requests of the service [`Control`]: those to a member itself.
//!
//! [`answer`] applies the [rules](control::rules) of a request, and audits its result. Between the two, a method of
//! [`Allowed`] passes the request to the part that runs it. Changes of the members go straight to Raft.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use common::{
    Error,
    protocol::{
        CheckStorage, Compare, Comparison, Control, ControlRequest, ControlResponse, ListTopics,
        ShipLog, Shipped, StorageCheck,
    },
    types::{
        Activity, ActivityRequest, AddMemberRequest, AssignRoleRequest, BackupFile,
        CloseBackupRequest, Leader, Member, MemberStatus, OpenBackupReply, OpenBackupRequest,
        ReadBackupReply, ReadBackupRequest, RemoveMemberRequest, RestorablePeriod,
        SetLogLevelRequest, SetMemberRequest, TransferLeaderRequest, TriggerSnapshotReply,
        VerifyBackupReply, VerifyBackupRequest,
    },
};

use raftnoded_base::process::logging;
use raftnoded_raft::RaftMember;
use tarpc::{ServerError, context::Context, server::Serve};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::RpcConnection;
use crate::service::{
    access::{audit::Line, need::Need},
    backup::state::PER_KEY,
    context::internal,
    limits::invalid,
    member::{
        joined::{BackupParts, Joined},
        local::LocalParts,
    },
    rules::control::{self, ControlRules},
};

/// Runs a control request, with its rules.
pub(super) async fn answer(
    connection: RpcConnection,
    context: Context,
    request: ControlRequest,
) -> Result<ControlResponse, ServerError> {
    let (_admitted, line) = match begin(&connection, control::rules(&request)).await {
        Ok(begun) => begun,
        Err(error) => return Ok(request.reject(error)),
    };

    // The server takes the connection, so keep the service for the audit.
    let service = Arc::clone(&connection.service);
    let server = Control::serve(Allowed(connection));
    let response = server.serve(context, request).await?;

    service.local().audit.record_result(line, response.error());
    Ok(response)
}

/// Applies the rules of a request. Returns what keeps the member from stopping, and the audit line.
async fn begin(
    connection: &RpcConnection,
    rules: ControlRules,
) -> Result<(Option<TaskTrackerToken>, Option<Box<Line>>), Error> {
    let (service, sender) = (&connection.service, connection.sender);

    // A request that needs no cluster, such as the status, also works while the member starts or stops.
    let admitted = if rules.needs_cluster {
        Some(service.lifecycle().begin_request()?)
    } else {
        None
    };

    service.permit(sender, Need::Grant(rules.grant)).await?;
    if rules.needs_cluster {
        service.require_joined()?;
    }
    rules.limits?;

    let line = match rules.audit {
        Some(audit) => service.local().audit.begin(sender, audit).await?,
        None => None,
    };
    Ok((admitted, line))
}

/// The connection of a control request that has passed its rules.
struct Allowed(RpcConnection);

impl Allowed {
    fn local(&self) -> &LocalParts {
        self.0.service.local()
    }

    /// Returns the parts that need a cluster. It cannot fail for a request whose rules need one.
    fn joined(&self) -> Result<&Joined, Error> {
        self.0.service.require_joined()
    }

    fn raft(&self) -> Result<&RaftMember, Error> {
        Ok(&self.joined()?.replica.raft)
    }

    fn backups(&self) -> Result<&BackupParts, Error> {
        Ok(&self.joined()?.backups)
    }
}

impl Control for Allowed {
    async fn status(self, _: Context) -> Result<MemberStatus, Error> {
        Ok(self.local().status.status())
    }

    async fn details(self, _: Context) -> Result<String, Error> {
        let (_, details) = self.local().status.report();
        serde_json::to_string(&details).map_err(internal)
    }

    async fn clients(self, _: Context) -> Result<String, Error> {
        let clients = self.local().clients.list(self.0.sender);
        serde_json::to_string(&clients).map_err(internal)
    }

    async fn topics(self, _: Context, request: ListTopics) -> Result<Vec<(Bytes, u64)>, Error> {
        Ok(self.joined()?.replica.hub.channels().topics(&request))
    }

    async fn compare(self, _: Context, request: Compare) -> Result<Comparison, Error> {
        let usage = self.local().usage.get();
        Ok(Comparison {
            expected_bytes: usage.bytes + usage.keys * PER_KEY,
            ..self.raft()?.scanner().compare(request)
        })
    }

    async fn add_member(self, _: Context, request: AddMemberRequest) -> Result<Member, Error> {
        self.raft()?.requests().add_member(&request).await
    }

    async fn set_member(self, _: Context, request: SetMemberRequest) -> Result<Member, Error> {
        self.raft()?.requests().set_member(&request).await
    }

    async fn assign_role(self, _: Context, request: AssignRoleRequest) -> Result<Member, Error> {
        self.raft()?.requests().assign_role(request).await
    }

    async fn remove_member(
        self,
        _: Context,
        request: RemoveMemberRequest,
    ) -> Result<Member, Error> {
        let RemoveMemberRequest { id, force } = request;
        self.raft()?.requests().remove_member(id, force).await
    }

    async fn transfer_leader(
        self,
        context: Context,
        request: TransferLeaderRequest,
    ) -> Result<Leader, Error> {
        let raft = self.raft()?;

        // Wait as long as a handover may take, but reply before the client gives up.
        let reply_deadline = self.0.call(None, &context).reply_deadline();
        let time_left = reply_deadline.saturating_duration_since(Instant::now());
        let timeout = time_left.min(raft.consensus().timeouts().handover());

        raft.placement().choose_leader(request.to, timeout).await
    }

    async fn open_backup(
        self,
        context: Context,
        request: OpenBackupRequest,
    ) -> Result<OpenBackupReply, Error> {
        let call = self.0.call(None, &context);
        self.backups()?
            .downloads
            .open(&call, request.consistency)
            .await
    }

    async fn read_backup(
        self,
        _: Context,
        request: ReadBackupRequest,
    ) -> Result<ReadBackupReply, Error> {
        let downloads = &self.backups()?.downloads;
        let bytes = downloads.read(request.backup, request.offset).await?;
        Ok(ReadBackupReply { bytes })
    }

    async fn close_backup(self, _: Context, request: CloseBackupRequest) -> Result<(), Error> {
        self.backups()?.downloads.close(request.backup);
        Ok(())
    }

    async fn test_storage(self, _: Context, url: String) -> Result<(), Error> {
        self.backups()?.storages.test_storage(&url).await
    }

    async fn list_backups(self, _: Context, schedule: String) -> Result<Vec<BackupFile>, Error> {
        let storage = self.backups()?.storages.folder_of(&schedule).await?;
        Ok(storage.list().await?)
    }

    async fn list_periods(
        self,
        _: Context,
        schedule: String,
    ) -> Result<Vec<RestorablePeriod>, Error> {
        self.backups()?
            .stocktaker
            .restorable_periods(&schedule)
            .await
    }

    async fn check_storage(self, _: Context, request: CheckStorage) -> Result<StorageCheck, Error> {
        self.backups()?.loss_check.check_storage(&request).await
    }

    async fn ship_log(self, _: Context, request: ShipLog) -> Result<Shipped, Error> {
        self.backups()?.uploader.ship_log(request).await
    }

    async fn verify_backup(
        self,
        _: Context,
        request: VerifyBackupRequest,
    ) -> Result<VerifyBackupReply, Error> {
        self.backups()?.verifier.verify_stored(&request).await
    }

    async fn trigger_snapshot(self, context: Context) -> Result<TriggerSnapshotReply, Error> {
        let raft = self.raft()?;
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
        self.local()
            .activity
            .activity(self.0.sender, &request)
            .await
    }

    async fn set_log_level(self, _: Context, request: SetLogLevelRequest) -> Result<(), Error> {
        logging::set_level(request.level.as_deref(), request.duration).map_err(invalid)
    }
}
