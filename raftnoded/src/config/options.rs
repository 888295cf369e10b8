//! The definition of each setting: flag, environment variable, key of the file and default.
//!
//! clap fills [`Options`] from flags and `RAFTNODED_*`, and serde from the file.
//!
//! The flags for the name, the data directory and the addresses may be repeated, and the last one counts. So they can
//! be added to any printed command.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use common::{token::Token, types::ClusterSettings};
use raftnoded_base::{
    limits::{DEFAULT_LOG_SEGMENT, DEFAULT_WATCH_HISTORY},
    process::{
        failure::{Failure, SETTINGS},
        memory,
    },
};
use serde::{Deserialize, Serialize};

use super::{Addresses, Fsync, LogFormat, Names, Origins, Peers, Size, Span, Store, TlsVersion};

/// The type of a setting: with a default, it always has a value.
macro_rules! setting {
    ($kind:ty) => { Option<$kind> };
    ($kind:ty, $default:expr) => { $kind };
}

macro_rules! value {
    ($given:expr) => {
        $given
    };
    ($given:expr, $default:expr) => {
        $given.unwrap_or_else(|| $default)
    };
}

macro_rules! options {
    ($($(#[doc = $doc:literal])+ $(#[arg($($arg:tt)*)])?
        $name:ident / $variable:literal: $kind:ty $(= $default:expr)?),+ $(,)?) => {
        /// The given settings.
        #[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields, rename_all = "kebab-case")]
        pub struct Options {
            $(
                $(#[doc = $doc])+
                #[arg(long, global = true, env = $variable $(, $($arg)*)?)]
                pub $name: Option<$kind>,
            )+
        }

        impl Options {
            /// Takes missing settings from `below`.
            pub fn or(self, below: Self) -> Self {
                Self { $($name: self.$name.or(below.$name),)+ }
            }

            /// Returns the names of the settings that have a value, such as `max-memory`.
            pub(crate) fn names(&self) -> BTreeSet<String> {
                let all = [$((stringify!($name), self.$name.is_some()),)+];
                let given = all.into_iter().filter(|(_, is_given)| *is_given);
                given.map(|(field, _)| name_of(field)).collect()
            }

            /// Keeps the settings whose names pass a test.
            pub(super) fn filter(self, keeps: impl Fn(&str) -> bool) -> Self {
                Self { $($name: self.$name.filter(|_| keeps(&name_of(stringify!($name)))),)+ }
            }

            /// Returns whether a setting has this name.
            pub(super) fn exists(name: &str) -> bool {
                [$(stringify!($name),)+].into_iter().any(|field| name_of(field) == name)
            }
        }

        /// The settings with defaults.
        #[derive(Clone, Debug, PartialEq, Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub struct Settings {
            $(pub $name: setting!($kind $(, $default)?),)+
        }

        impl From<Options> for Settings {
            fn from(given: Options) -> Self {
                Self { $($name: value!(given.$name $(, $default)?),)+ }
            }
        }
    };
}

options! {
    /// Name of this member [default: the name in the data directory, or the host name]
    #[arg(value_name = "NAME", overrides_with = "name")]
    name / "RAFTNODED_NAME": String,
    /// Address for clients. If other machines can reach it, a new cluster is secured: it uses TLS and
    /// requires tokens [default: the addresses of the last start, or 127.0.0.1:7420; with --token or
    /// --insecure, the address that reaches --join]
    #[arg(value_name = "HOST:PORT", overrides_with = "listen")]
    listen / "RAFTNODED_LISTEN": String = "127.0.0.1:7420".to_owned(),
    /// Like --listen, for the command line of the Python package. --peers may then list the --ip of
    /// the others, without names. Members use the port that is 10000 higher
    #[arg(value_name = "HOST:PORT")]
    ip / "RAFTNODED_IP": String,
    /// Address that clients use, if it differs from --listen
    #[arg(value_name = "HOST:PORT", overrides_with = "advertise")]
    advertise / "RAFTNODED_ADVERTISE": String,
    /// Additional address for HTTP only
    #[arg(value_name = "HOST:PORT", overrides_with = "http_listen")]
    http_listen / "RAFTNODED_HTTP_LISTEN": String,
    /// Additional address for /livez, /readyz and /metrics only. It needs neither TLS nor a token
    #[arg(value_name = "HOST:PORT", overrides_with = "health_listen")]
    health_listen / "RAFTNODED_HEALTH_LISTEN": String,
    /// Additional address for the Redis protocol only, for example port 6379
    #[arg(value_name = "HOST:PORT", overrides_with = "redis_listen")]
    redis_listen / "RAFTNODED_REDIS_LISTEN": String,
    /// Namespaces of the Redis databases 0, 1, 2, ... Other numbers select the namespace with that
    /// name. Only for a new cluster; "raftctl settings set" changes it [default: default]
    #[arg(value_name = "NAMES")]
    redis_databases / "RAFTNODED_REDIS_DATABASES": Names,
    /// Websites that may use the HTTP API from a browser, such as `https://app.example`
    #[arg(value_name = "ORIGINS")]
    cors / "RAFTNODED_CORS": Origins,
    /// Address for other members [default: this member's address in --peers, or port 7421 on the host
    /// of --listen]
    #[arg(value_name = "HOST:PORT", overrides_with = "peer_listen")]
    peer_listen / "RAFTNODED_PEER_LISTEN": String = "127.0.0.1:7421".to_owned(),
    /// Address that other members use, if it differs from --peer-listen
    #[arg(value_name = "HOST:PORT", overrides_with = "peer_advertise")]
    peer_advertise / "RAFTNODED_PEER_ADVERTISE": String,
    /// Data directory of this member [default: $STATE_DIRECTORY, or $XDG_STATE_HOME/raftnoded]
    #[arg(value_name = "DIR", visible_alias = "volume", short_alias = 'v', overrides_with = "data_dir")]
    data_dir / "RAFTNODED_DATA_DIR": PathBuf,
    /// Return these settings of earlier starts to their defaults, such as max-memory,cors, or all. Otherwise a
    /// flag stays until you give another value
    #[arg(value_name = "NAMES")]
    forget / "RAFTNODED_FORGET": Names,
    /// Without NAME: --store rocksdb. With NAME: use this folder in --volume (-v) as the data directory
    #[arg(short = 'd', value_name = "NAME", num_args = 0..=1)]
    database / "RAFTNODED_DATABASE": PathBuf,
    /// Where to keep the state. Both stores survive restarts [default: memory]
    #[arg(value_enum)]
    store / "RAFTNODED_STORE": Store,
    /// Create a cluster of these members: n1=HOST:PORT,n2=HOST:PORT,... Use the addresses of
    /// --peer-listen, and the same list on each member. See also --ip
    #[arg(value_name = "LIST")]
    peers / "RAFTNODED_PEERS": Peers,
    /// Join an existing cluster through one of these members: HOST:PORT,... Ignored after joining
    #[arg(value_name = "LIST")]
    join / "RAFTNODED_JOIN": Addresses,
    /// Wait for "raftctl members add HOST:PORT". Ignored after joining
    #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    wait / "RAFTNODED_WAIT": bool = false,
    /// With --join or --wait: stay a learner, which has all data and does not vote
    #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    learner / "RAFTNODED_LEARNER": bool = false,
    /// With --join or --wait: be a spare, a learner that takes the vote of a voter that stays away.
    /// Ignored after joining
    #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    spare / "RAFTNODED_SPARE": bool = false,
    /// With --peers or --join: if the data directory is empty, replace the member that has this
    /// name, unless it is running. If no member has the name, join as a new one
    #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    rejoin / "RAFTNODED_REJOIN": bool = false,
    /// Heartbeat interval of the leader [default: 100ms]
    #[arg(value_name = "TIME")]
    heartbeat / "RAFTNODED_HEARTBEAT": Span = Span(Duration::from_millis(100)),
    /// Shortest time without a leader before a member starts an election. It grows by itself on
    /// slow networks and disks [default: 300ms]
    #[arg(value_name = "TIME")]
    election_timeout / "RAFTNODED_ELECTION_TIMEOUT": Span = Span(Duration::from_millis(300)),
    /// Large append requests in flight to each member. More speed up bulk writes over a WAN [default: 2]
    #[arg(value_name = "N")]
    append_in_flight / "RAFTNODED_APPEND_IN_FLIGHT": u32 = 2,
    /// Worker threads [default: half of the cores]
    #[arg(value_name = "N")]
    threads / "RAFTNODED_THREADS": u32 = default_threads(),
    /// Sync writes to disk on a majority before they are acknowledged. With "never", a power cut
    /// can lose acknowledged writes [default: always]
    #[arg(value_enum)]
    fsync / "RAFTNODED_FSYNC": Fsync = Fsync::Always,
    /// Maximum size of a value, up to 32MiB. Only for a new cluster; "raftctl settings set"
    /// changes it [default: 1MiB]
    #[arg(value_name = "SIZE")]
    max_value_bytes / "RAFTNODED_MAX_VALUE_BYTES": Size,
    /// Maximum number of client connections [default: 10000]
    #[arg(value_name = "N")]
    max_connections / "RAFTNODED_MAX_CONNECTIONS": u32 = 10_000,
    /// Maximum number of concurrent requests per connection. Further requests wait [default: 4096]
    #[arg(value_name = "N")]
    max_in_flight / "RAFTNODED_MAX_IN_FLIGHT": u32 = 4096,
    /// Memory for recent changes, from which watchers can resume [default: 16MiB]
    #[arg(value_name = "SIZE")]
    watch_history / "RAFTNODED_WATCH_HISTORY": Size = Size(DEFAULT_WATCH_HISTORY),
    /// Create a namespace when a key is put into it. Only for a new cluster; "raftctl settings
    /// set" changes it [default: true]
    #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    auto_create_namespaces / "RAFTNODED_AUTO_CREATE_NAMESPACES": bool,
    /// Take a snapshot after this much log [default: 64MiB]
    #[arg(value_name = "SIZE")]
    snapshot_every / "RAFTNODED_SNAPSHOT_EVERY": Size = Size(64 << 20),
    /// Keep this much log after a snapshot, for members that lag [default: 64MiB]
    #[arg(value_name = "SIZE")]
    log_retain / "RAFTNODED_LOG_RETAIN": Size = Size(64 << 20),
    /// Size of a log file, 1MiB to 1GiB [default: 64MiB]
    #[arg(value_name = "SIZE")]
    log_segment / "RAFTNODED_LOG_SEGMENT": Size = Size(DEFAULT_LOG_SEGMENT),
    /// Disk space to keep free, besides the room for snapshots and compactions. Below it, only deletes
    /// are accepted, and below a quarter of it, no writes at all [default: 256MiB, or 5 % of a small disk]
    #[arg(value_name = "SIZE")]
    disk_reserve / "RAFTNODED_DISK_RESERVE": Size,
    /// Memory for data. The member warns at 80 %, and accepts only deletes at the limit [default: 50 to
    /// 75 % of the memory of the container, process or machine]
    #[arg(value_name = "SIZE")]
    max_memory / "RAFTNODED_MAX_MEMORY": Size = Size(memory::default_limit(memory::available())),
    /// Folder for backup schedules with file:// URLs. All members must share it, for example over NFS
    #[arg(value_name = "DIR")]
    backup_dir / "RAFTNODED_BACKUP_DIR": PathBuf,
    /// Format of the log on stderr [default: text on a terminal, else json]
    #[arg(value_enum)]
    log_format / "RAFTNODED_LOG_FORMAT": LogFormat,
    /// Log level, or directives of tracing's EnvFilter [default: info]
    #[arg(value_name = "LEVEL")]
    log_level / "RAFTNODED_LOG_LEVEL": String = "info".to_owned(),
    /// File for the audit lines of a secured cluster, instead of the log. If it cannot be written, this
    /// member rejects changes of users, tokens, members, namespaces and backup schedules
    #[arg(value_name = "FILE")]
    audit_log / "RAFTNODED_AUDIT_LOG": PathBuf,
    /// Log requests that take at least this long. "raftctl slow" shows them, too [default: 1s]
    #[arg(value_name = "TIME")]
    slow_request / "RAFTNODED_SLOW_REQUEST": Span = Span(Duration::from_secs(1)),
    /// With --join, --wait or --peers: the token from "raftctl members invite". Ignored after joining.
    /// Give it in the variable or with --token-file, because every account can read the arguments
    #[arg(value_name = "TOKEN", hide_env_values = true)]
    token / "RAFTNODED_TOKEN": Token,
    /// File with the token
    #[arg(value_name = "FILE")]
    token_file / "RAFTNODED_TOKEN_FILE": PathBuf,
    /// Create a secured cluster with this certificate authority, from "raftnoded ca new" or your own:
    /// key and certificate in PEM. With --peers, give the same file to each member. An open cluster of
    /// one member becomes secured for good, and its clients then need tokens. An open cluster of several
    /// members ignores it and stays open. A secured cluster keeps its CA
    #[arg(value_name = "FILE")]
    ca / "RAFTNODED_CA": PathBuf,
    /// More names and IP addresses by which clients call this member: for its certificate, and for HTTP on a
    /// loopback address. It has those of --listen and --advertise, and the host name
    #[arg(value_name = "LIST")]
    tls_name / "RAFTNODED_TLS_NAME": Names,
    /// Certificate for clients other than raftctl and the Rust crate, such as browsers, with its
    /// intermediate certificates in PEM. A changed file is used without a restart
    #[arg(value_name = "FILE")]
    tls_cert / "RAFTNODED_TLS_CERT": PathBuf,
    /// Private key of --tls-cert
    #[arg(value_name = "FILE")]
    tls_key / "RAFTNODED_TLS_KEY": PathBuf,
    /// Oldest version of TLS for HTTP and Redis clients. Members, raftctl and the Rust crate always use 1.3
    /// [default: 1.3]
    #[arg(value_name = "VERSION")]
    tls_min_version / "RAFTNODED_TLS_MIN_VERSION": TlsVersion = TlsVersion::V13,
    /// Give all rights to everybody who can connect, without TLS or tokens. Otherwise, a member that
    /// other machines can reach is secured, and an open one serves only its own account and root
    #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    insecure / "RAFTNODED_INSECURE": bool = false,
}

/// Returns the name of the setting in a field of [`Options`].
fn name_of(field: &str) -> String {
    field.replace('_', "-")
}

/// Reads a file that a setting names.
pub(super) fn read_text(path: &Path) -> Result<String, Failure> {
    common::text::read_file(path).map_err(|error| {
        let path = path.display();
        Failure::new(SETTINGS, format!("cannot read {path}: {error}"))
    })
}

impl Options {
    /// Returns the settings that belong to the cluster.
    pub(crate) fn shared(&self) -> ClusterSettings {
        ClusterSettings {
            redis_databases: self.redis_databases.clone().map(|names| names.0),
            max_value_bytes: self.max_value_bytes.map(|size| size.0),
            auto_create_namespaces: self.auto_create_namespaces,
            spare_after: None,
        }
    }

    /// Reads a TOML file.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        toml::from_str(&read_text(path)?).map_err(|error| {
            let (path, error) = (path.display(), error.to_string());
            Failure::new(SETTINGS, format!("{path}: {}", error.trim_end()))
        })
    }
}

/// One thread is faster than two on two cores: it wakes once per batch, not once per message.
fn default_threads() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    u32::try_from(cores / 2).unwrap_or(u32::MAX).max(1)
}
