//! What to do after each error of the cluster. A suggested command never destroys data.

use common::{Error, Rejection, types::Quota};

use super::{
    Hint, command,
    error::{argument, arguments, history_arguments, history_command},
    hint,
    text::exact,
};

const CHECK_THE_WRITE: &str = "check whether the write was applied before you repeat it";

pub(super) fn of_error(error: &Error) -> Option<Hint> {
    Some(match error {
        Error::Rejected(rejection) => of_rejection(rejection)?,

        // Availability.
        Error::NotLeader { .. } | Error::NoLeader { .. } => hint![
            "a majority of the voters must be up and reach each other; see ",
            command("status")
        ],
        Error::OutcomeUnknown { .. } => CHECK_THE_WRITE.into(),
        Error::Overloaded { retry_after, .. } => {
            format!("try again in {}", exact(*retry_after)).into()
        }
        Error::DeadlineExceeded { .. } => hint![
            command("status"),
            " shows the cluster; --timeout allows more time"
        ],
        Error::ShuttingDown => "try again; another member takes over".into(),
        Error::Compacted { oldest } => format!(
            "--initial starts with the current keys, --from-rev {oldest} with the oldest change that is kept"
        )
        .into(),
        Error::BackupNotFound => "run the command again".into(),
        Error::ViewNotFound => "run the command again, from its first page".into(),
        Error::ReadOnly { .. } => hint![
            "delete keys, or add disk space or memory, and writes resume; ",
            command("status"),
            " shows what is full"
        ],
        Error::TooStale { .. } => {
            "raise --max-age, ask another member with --endpoints, or omit --consistency stale".into()
        }
        Error::TooLarge { setting, .. } if setting == Error::MAX_VALUE_SETTING => {
            hint!["raise the limit with ", command(format!("settings set {setting} SIZE")), ", or use a smaller value"]
        }
        Error::Internal { .. } => "the log of the member has details".into(),

        // Members. Nodes on one machine have the same default name.
        Error::MemberExists { what, name, .. } if what == name => hint![
            "start the new node again with another --name; ",
            command("members ls"),
            " shows the members"
        ],
        Error::MemberNotFound { .. } | Error::MemberExists { .. } => {
            hint![command("members ls"), " shows the members"]
        }
        Error::NodeUnavailable { .. } => hint![
            "start the new node with `raftnoded --wait` and a new data directory, and check that \
             the leader can reach its --peer-listen address; a secured cluster also needs the RAFTNODED_TOKEN of ",
            command("members invite")
        ],
        Error::QuorumAtRisk { .. } => hint![
            "start the missing members first (",
            command("health"),
            " names them), or add new ones"
        ],
        Error::ChangeInProgress { .. } => hint![
            command("members ls"),
            " shows the progress; try again when it is complete"
        ],
        Error::UpgradeRequired { .. } | Error::UpgradeBlocked { .. } => hint![
            command("upgrade status"),
            " shows the versions of the members"
        ],

        // Connections. These commands choose their cluster themselves.
        Error::OtherCluster { address, first, .. } if address == first => format!(
            "check that this is the cluster that you want (`raftctl -e {address} status`), then \
             start the command or the dashboard again"
        )
        .into(),
        Error::OtherCluster { address, first, .. } => format!(
            "find out which cluster has your data (`raftctl -e {first} ns ls`, `raftctl -e \
             {address} ns ls`), then start the command or the dashboard again with only the \
             endpoints of that cluster"
        )
        .into(),
        Error::Unreachable { .. } => {
            "check that raftnoded is running; --endpoints HOST:PORT,... or RAFTCTL_ENDPOINTS names \
             other members"
                .into()
        }
        Error::Unauthenticated { .. } => {
            "for a secured cluster, `raftctl login HOST:PORT` saves your token, and scripts set \
             RAFTCTL_TOKEN; `raftctl --local token new USER` on a machine with a member creates a token"
                .into()
        }

        // Histories.
        Error::NoHistory { namespace } => {
            let name = argument(namespace, "NAME");
            hint![
                command(format!("ns set {name} --history 24h")),
                " keeps the changes from now on"
            ]
        }
        Error::RevisionUnavailable {
            is_future: true, ..
        } => "choose a revision or time within this range".into(),
        Error::RevisionUnavailable { oldest, .. } => {
            format!("--revision {oldest} reads the oldest state; only a backup has older values").into()
        }
        Error::TimeUnknown { namespace, .. } => hint![
            "give a revision instead of the time; ",
            history_command(namespace),
            " lists the changes"
        ],
        Error::ValueNotKept { .. } => hint![
            "read a later revision, or only other keys; ",
            command("ls NS --keys-only"),
            " needs no values"
        ],
        Error::UndoConflict { namespace, key, .. } => {
            let history = history_arguments(namespace, " --diff");
            let key = argument(key, "KEY");
            hint![command(format!("{history} {key}")), " shows the changes"]
        }
        Error::PreviewOutdated { .. } => {
            "stop that writer or narrow the prefix, then preview again".into()
        }
        Error::Locked { .. } => {
            "it locks its keys until it ends, which can take minutes; with --timeout 10m, this command waits for that"
                .into()
        }
        Error::InProgress { revision } => hint![
            "do not repeat it; ",
            command(format!("history NS --revision {revision}")),
            " lists its changes when it is complete"
        ],
        Error::ChangeNotFound { namespace, .. } => {
            hint![history_command(namespace), " lists the changes"]
        }
        _ => return None,
    })
}

fn of_rejection(rejection: &Rejection) -> Option<Hint> {
    let name = |namespace| argument(namespace, "NAME");

    Some(match rejection {
        Rejection::NamespaceNotFound { namespace } => hint![
            command("ns ls"),
            " lists the namespaces, ",
            command(format!("ns create {}", name(namespace))),
            " creates this one"
        ],
        Rejection::NamespaceExists { namespace } => hint![
            command(format!("ns describe {}", name(namespace))),
            " shows its settings, `raftctl ns set --help` how to change them"
        ],
        Rejection::NamespaceNotEmpty { namespace, .. } => hint![
            command(format!("ls {}", name(namespace))),
            " lists the keys"
        ],
        Rejection::ScheduleNotFound { .. } => {
            hint![command("backup schedule ls"), " lists the schedules"]
        }
        Rejection::ConditionFailed {
            namespace,
            key,
            current: Some(_),
        } => hint![
            command(format!("get {} --meta", arguments(namespace, key))),
            " shows the current value"
        ],
        Rejection::QuotaExceeded {
            namespace, quota, ..
        } => {
            let (name, setting) = (name(namespace), quota.setting());
            let unit = if *quota == Quota::Keys { "N" } else { "SIZE" };
            hint![
                command(format!("ns set {name} --{setting} {unit}")),
                " raises the limit"
            ]
        }
        Rejection::NotAnInteger { namespace, key } | Rejection::NoFields { namespace, key } => {
            hint![
                command(format!("get {}", arguments(namespace, key))),
                " shows the value"
            ]
        }
        Rejection::LeaseNotFound { .. } => hint![
            command("lease ls"),
            " lists leases, ",
            command("lease grant TTL"),
            " creates one"
        ],
        Rejection::SessionExpired { .. } => CHECK_THE_WRITE.into(),
        Rejection::TagReused | Rejection::TagOutOfWindow { .. } => {
            "use a raftctl of the same release as the members; if the error remains, report a bug"
                .into()
        }
        _ => return None,
    })
}
