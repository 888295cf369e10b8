//! The rules of the service [`Control`](common::protocol::Control): requests to a member itself.

use common::{Error, protocol::ControlRequest, types::Grant};

use super::Audit;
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
    match request {
        ControlRequest::Status {}
        | ControlRequest::Details {}
        | ControlRequest::Clients {}
        | ControlRequest::Activity { .. } => ControlRules {
            grant: Grant::Monitor,
            needs_cluster: false,
            limits: Ok(()),
            audit: None,
        },
        // Members ask each other, after they have checked the rights of their client.
        ControlRequest::Topics { .. } => ControlRules {
            grant: Grant::Admin,
            needs_cluster: true,
            limits: Ok(()),
            audit: None,
        },
        ControlRequest::SetLogLevel { request } => {
            let level = request.level.as_deref().unwrap_or("default");
            ControlRules {
                grant: Grant::Operate,
                needs_cluster: false,
                limits: Ok(()),
                audit: Some(Audit::after("set log level", level)),
            }
        }
        ControlRequest::AddMember { request } => ControlRules {
            grant: Grant::Operate,
            needs_cluster: true,
            limits: check_address(&request.address).map_err(invalid),
            audit: Some(Audit::before("add member", &request.address)),
        },
        ControlRequest::SetMember { request } => {
            let mut addresses = request.client_address.iter().chain(&request.peer_address);
            ControlRules {
                grant: Grant::Operate,
                needs_cluster: true,
                limits: addresses.try_for_each(|it| check_address(it).map_err(invalid)),
                audit: Some(Audit::before("change member", request.id)),
            }
        }
        ControlRequest::RemoveMember { request } => ControlRules {
            grant: Grant::Operate,
            needs_cluster: true,
            limits: Ok(()),
            audit: Some(Audit::before("remove member", request.id)),
        },
        ControlRequest::TransferLeader { request } => ControlRules {
            grant: Grant::Operate,
            needs_cluster: true,
            limits: Ok(()),
            audit: Some(match request.to {
                Some(to) => Audit::before("transfer leadership", to),
                None => Audit::before("transfer leadership", "any member"),
            }),
        },
        ControlRequest::TriggerSnapshot {} | ControlRequest::Compare { .. } => ControlRules {
            grant: Grant::Operate,
            needs_cluster: true,
            limits: Ok(()),
            audit: None,
        },
        // Opening a backup writes its own audit line, and only when it gets to read the state.
        ControlRequest::OpenBackup { .. }
        | ControlRequest::ReadBackup { .. }
        | ControlRequest::CloseBackup { .. }
        | ControlRequest::TestStorage { .. }
        | ControlRequest::ListBackups { .. }
        | ControlRequest::VerifyBackup { .. } => ControlRules {
            grant: Grant::Backup,
            needs_cluster: true,
            limits: Ok(()),
            audit: None,
        },
    }
}
