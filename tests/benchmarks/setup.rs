//! A cluster with the options that a word in `BENCH_SUBJECTS` names.

use std::{path::PathBuf, time::Duration};

use tempfile::TempDir;

use crate::harness::{
    cluster::{Cluster, FAST_ELECTIONS, Raftctl},
    etcd::{Etcd, Network},
    faults::links::{Delay, Links},
    grpc,
};

/// The namespace of the keys. The first database of Redis clients has the same name.
pub(super) const NAMESPACE: &str = "default";

pub(super) struct Raftnode {
    pub(super) cluster: Cluster,
    pub(super) options: Options,
    _links: Option<Links>,
    _backups: Option<TempDir>,
}

#[derive(Clone, Copy, Default)]
pub(super) enum Protocol {
    #[default]
    Native,
    Redis,
    Http,
    Etcd,
}

#[derive(Default)]
pub(super) struct Options {
    pub(super) protocol: Protocol,
    members: Option<usize>,
    round_trip: Option<Duration>,
    programs: Option<PathBuf>,
    is_closed: bool,
    has_no_history: bool,
    /// The folder in which the backups get one of their own.
    log_folder: Option<PathBuf>,
    pub(super) uses_follower: bool,
}

impl Options {
    fn parse<'a>(words: impl Iterator<Item = &'a str>) -> Self {
        let mut options = Self::default();
        for word in words {
            match word.split_once('=').unwrap_or((word, "")) {
                ("resp", "") => options.protocol = Protocol::Redis,
                ("http", "") => options.protocol = Protocol::Http,
                ("etcd", "") => options.protocol = Protocol::Etcd,
                ("closed", "") => options.is_closed = true,
                ("no-history", "") => options.has_no_history = true,
                ("keep-log", "") => options.log_folder = Some(std::env::temp_dir()),
                ("keep-log", folder) => options.log_folder = Some(folder.into()),
                ("follower", "") => options.uses_follower = true,
                ("members", count) => options.members = Some(count.parse().expect("number")),
                ("round-trip", time) => {
                    options.round_trip = Some(humantime::parse_duration(time).expect("duration"));
                }
                ("programs", directory) => options.programs = Some(directory.into()),
                _ => panic!("{word} is no option of a subject"),
            }
        }
        options
    }
}

/// Returns whether a word in `BENCH_SUBJECTS` names a real etcd.
pub(super) fn is_etcd(setup: &str) -> bool {
    setup.split(',').next() == Some("etcd")
}

/// Starts a real etcd. Of the [options](Raftnode::start), it has `closed`, `members` and `round-trip`.
pub(super) async fn start_etcd(setup: &str) -> Etcd {
    let options = Options::parse(setup.split(',').skip(1));
    let network = Network {
        round_trip: options.round_trip,
        has_tls: options.is_closed,
    };
    Etcd::start_in(network, options.members.unwrap_or(3)).await
}

impl Raftnode {
    /// Starts a cluster with the store `memory` or `rocksdb`.
    ///
    /// Options follow a store, each after a comma. Only `make bench` uses `resp`, `http`, `etcd` and `follower`.
    ///
    /// ```text
    /// resp, http, etcd  the protocol of the clients
    /// closed            TLS and tokens, for the native protocol and that of etcd
    /// no-history        the namespace keeps no history
    /// keep-log          a schedule of backups keeps the log in a temporary folder
    /// keep-log=DIR      the same inside DIR, such as a folder on another disk
    /// follower          the clients connect to a follower, and stay there
    /// members=5         the number of members (3)
    /// round-trip=10ms   a delay between the members
    /// programs=DIR      another build of raftnoded and raftctl
    /// ```
    pub(super) async fn start(setup: &str) -> Self {
        let mut words = setup.split(',');
        let (store, options) = (words.next().unwrap_or_default(), Options::parse(words));
        let count = options.members.unwrap_or(3);
        // The figures are those of the default settings.
        let mut settings = [["--store", store], FAST_ELECTIONS].concat();
        let backups = options.log_folder.as_ref().map(tempfile::tempdir_in);
        let backups = backups.transpose().expect("temporary directory");
        let folder = backups.as_ref().map(|it| it.path().to_str().expect("text"));
        settings.extend(folder.iter().flat_map(|folder| ["--backup-dir", folder]));
        let (mut cluster, links) = match options.round_trip {
            Some(time) => {
                let (cluster, links) = Cluster::prepare_behind_links(count, &settings, 0);
                links.delay(Delay::new(time / 2, Duration::ZERO));
                (cluster, Some(links))
            }
            None => (Cluster::prepare(count, &settings), None),
        };
        if options.is_closed {
            cluster.close();
        }
        if let Some(directory) = &options.programs {
            for member in cluster.members_mut() {
                member.set_program(directory.join("raftnoded"));
            }
        }
        let cluster = cluster.started().await;
        if let Protocol::Etcd = options.protocol {
            cluster.create_etcd_namespace(grpc::NAMESPACE).await;
        }
        if options.has_no_history {
            cluster.turn_off_history(NAMESPACE).await;
        }
        if let Some(folder) = folder {
            let url = format!("file://{folder}");
            let set = ["backup", "schedule", "set", "nightly", &url];
            let rest = ["--cron", "0 0 29 2 *", "--keep-log", "1d"];
            let run = cluster.raftctl(0).run(&[&set[..], &rest].concat());
            assert_eq!(run.code, 0, "{run:?}");
        }
        Self {
            cluster,
            options,
            _links: links,
            _backups: backups,
        }
    }

    pub(super) fn raftctl(&self, address: &str) -> Raftctl {
        let mut members = self.cluster.members().iter();
        let index = members.position(|member| member.client() == address);
        let raftctl = self.cluster.raftctl(index.expect("address of a member"));
        match &self.options.programs {
            Some(directory) => raftctl.with_program(directory.join("raftctl")),
            None => raftctl,
        }
    }
}
