//! The rules of the service [`Control`](common::protocol::Control): requests to a member itself.

use common::{
    Error,
    protocol::ControlRequest,
    types::{AssignedRole, Grant},
};

use super::{
    Audit,
    schedule::{check_name, check_url},
};
use crate::{config::check_address, service::limits::invalid};

/// The rules of a control request.
pub(crate) struct ControlRules {
    /// The grant that the sender needs.
    pub(crate) grant: Grant,
    /// Whether the member must belong to a cluster, and must not be stopping.
    pub(crate) needs_cluster: bool,
    /// The result of checking the arguments.
    pub(crate) limits: Result<(), Error>,
    pub(crate) audit: Option<Audit>,
}

/// Returns the rules of a control request.
pub(crate) fn rules(request: &ControlRequest) -> ControlRules {
    let needing = |grant| ControlRules {
        grant,
        needs_cluster: true,
        limits: Ok(()),
        audit: None,
    };
    let audited_operation = |audit| ControlRules {
        audit: Some(audit),
        ..needing(Grant::Operate)
    };

    match request {
        ControlRequest::Status {}
        | ControlRequest::Details {}
        | ControlRequest::Clients {}
        | ControlRequest::Activity { .. } => ControlRules {
            needs_cluster: false,
            ..needing(Grant::Monitor)
        },
        // Only members send this, after they have checked the rights of their client. So it needs the highest grant.
        ControlRequest::Topics { .. } => needing(Grant::Admin),
        // Only the leader sends this request.
        ControlRequest::ShipLog { request } => ControlRules {
            limits: check_name(&request.schedule).and_then(|()| check_url(&request.url)),
            ..needing(Grant::Admin)
        },
        ControlRequest::CheckStorage { request } => ControlRules {
            limits: check_name(&request.schedule),
            audit: request
                .accept_loss
                .then(|| Audit::before("accept loss of backups", &request.schedule)),
            ..needing(Grant::Backup)
        },
        ControlRequest::SetLogLevel { request } => {
            let level = request.level.as_deref().unwrap_or("default");
            ControlRules {
                needs_cluster: false,
                ..audited_operation(Audit::after("set log level", level))
            }
        }
        ControlRequest::AddMember { request } => ControlRules {
            limits: check_address(&request.address).map_err(invalid),
            ..audited_operation(Audit::before("add member", &request.address))
        },
        ControlRequest::SetMember { request } => {
            let mut addresses = request.client_address.iter().chain(&request.peer_address);
            ControlRules {
                limits: addresses.try_for_each(|it| check_address(it).map_err(invalid)),
                ..audited_operation(Audit::before("change member", request.id))
            }
        }
        ControlRequest::AssignRole { request } => audited_operation(match request.role {
            AssignedRole::Learner => Audit::before("make learner", request.id),
            AssignedRole::Spare => Audit::before("make spare", request.id),
            AssignedRole::Replacement { of } => {
                Audit::before("replace member", format!("{of} by {}", request.id))
            }
        }),
        ControlRequest::RemoveMember { request } => {
            audited_operation(Audit::before("remove member", request.id))
        }
        ControlRequest::TransferLeader { request } => audited_operation(match request.to {
            Some(to) => Audit::before("transfer leadership", to),
            None => Audit::before("transfer leadership", "any member"),
        }),
        ControlRequest::TriggerSnapshot {} | ControlRequest::Compare { .. } => {
            needing(Grant::Operate)
        }
        // These have no audit line here. Opening a backup writes its own, and only when it gets to read the state.
        ControlRequest::OpenBackup { .. }
        | ControlRequest::ReadBackup { .. }
        | ControlRequest::CloseBackup { .. }
        | ControlRequest::TestStorage { .. }
        | ControlRequest::ListBackups { .. }
        | ControlRequest::ListPeriods { .. }
        | ControlRequest::VerifyBackup { .. } => needing(Grant::Backup),
    }
}
