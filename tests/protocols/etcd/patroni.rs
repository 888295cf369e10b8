//! Patroni with PostgreSQL from conda-forge. It uses JSON, and a token as its password.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use hyper::Method;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::{Value, json};
use tokio::process::Child;

use super::{kill_ten_leaders, kubernetes::spawn};
use crate::{
    harness::{
        cluster::{Access, Cluster, Http, free_port, wait_for},
        packages, skip,
    },
    protocols::examples::application,
};

/// How often Patroni renews its lease.
const LOOP_SECONDS: u64 = 2;

struct Patroni {
    api: String,
    folder: PathBuf,
    process: Child,
}

impl Patroni {
    fn start(
        cluster: &Cluster,
        name: &str,
        (token, ca): &(String, String),
        programs: &Path,
    ) -> Self {
        let [api, database] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
        let folder = cluster.directory().join(name);
        let config = json!({
            "scope": "shop",
            "name": name,
            "etcd3": {"hosts": cluster.endpoints(), "protocol": "https", "cacert": ca, "username": "app", "password": token},
            "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {"ttl": 20, "loop_wait": LOOP_SECONDS, "retry_timeout": 5},
                "initdb": ["no-sync", {"locale": "C"}, {"encoding": "UTF8"}],
            },
            "postgresql": {
                "listen": database,
                "connect_address": database,
                "bin_dir": programs,
                "data_dir": folder.join("data"),
                "pgpass": folder.join("pgpass"),
                "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
                "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "parameters": {"unix_socket_directories": "", "fsync": "off", "shared_buffers": "16MB"},
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "copier"}},
            },
        });
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("config.yml"), config.to_string()).unwrap();
        let mut command = Command::new("env");
        if geteuid().is_root() {
            // PostgreSQL refuses to run as root.
            command.args(["unshare", "--map-user=65534", "--map-group=65534"]);
        }
        command
            .args(["python3", "-B", "-m", "patroni"])
            .arg(folder.join("config.yml"));
        command
            .env_clear()
            .env("PATH", env::var_os("PATH").unwrap());
        command.env("PYTHONPATH", packages::python("protocols/etcd"));
        let process = spawn(command, &folder.join("log"));
        Self {
            api,
            folder,
            process,
        }
    }

    /// Returns the role, the timeline, and when Patroni has last reached the cluster.
    async fn state(&self) -> Option<(String, u64, u64)> {
        let response = Http::new(&self.api)
            .send(Method::GET, "/patroni", &[], "")
            .await
            .ok()?;
        let state: Value = serde_json::from_slice(response.body()).ok()?;
        let role = state["role"].as_str()?.to_owned();
        Some((
            role,
            state["timeline"].as_u64()?,
            state["dcs_last_seen"].as_u64()?,
        ))
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).unwrap()
    }
}

impl Drop for Patroni {
    fn drop(&mut self) {
        let _ = self.process.start_kill();
        let file = fs::read_to_string(self.folder.join("data/postmaster.pid")).unwrap_or_default();
        if let Some(postgres) = file
            .lines()
            .next()
            .and_then(|it| Pid::from_raw(it.parse().ok()?))
        {
            let _ = kill_process(postgres, Signal::QUIT);
        }
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

#[tokio::test]
#[ignore = "takes a minute: make test-patroni"]
async fn postgresql_does_not_fail_over_when_our_leaders_die() {
    let Some(programs) = packages::conda("postgresql", &["postgresql"]) else {
        return skip("this machine has no micromamba");
    };
    let mut cluster = Access::Closed.start(3, &[]).await.with_etcd().await;
    let login = application(&cluster, &["write:etcd"]).await;
    let mut servers = Vec::new();
    for role in ["primary", "replica"] {
        let server = Patroni::start(&cluster, role, &login, &programs);
        wait_for(role, async || {
            server.state().await.filter(|it| it.0 == role)
        })
        .await;
        servers.push((role, server));
    }
    kill_ten_leaders(&mut cluster, async |_| {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(LOOP_SECONDS);
        for (role, server) in &servers {
            let has_looped = async || server.state().await.filter(|it| it.2 > now.as_secs());
            let (own, timeline, _) = wait_for("Patroni reaches the cluster", has_looped).await;
            assert_eq!((&*own, timeline), (*role, 1));
        }
    })
    .await;
    assert!(
        servers
            .iter()
            .all(|(_, it)| !it.log().to_lowercase().contains("demot"))
    );
}
