//! The steps of the guide to Kubernetes. Each pod is a process with the arguments of the manifest, on loopback.

use std::{collections::BTreeMap, fs, path::PathBuf, process::Stdio};

use tempfile::TempDir;

use super::{Server, shipped};
use crate::harness::cluster::{Raftctl, Run, daemon, finish, free_port, wait_for};

const PORTS: [u16; 3] = [7420, 7421, 7422];

struct StatefulSet {
    pods: BTreeMap<usize, Server>,
    /// The ports that stand for [`PORTS`] in each pod.
    ports: [[u16; 3]; 5],
    invitation: Option<String>,
    directory: TempDir,
}

impl StatefulSet {
    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn volume(&self, pod: usize) -> PathBuf {
        self.path(&format!("data-raftnode-{pod}")).into()
    }

    fn arguments(&self, pod: usize) -> Vec<String> {
        let mut manifest = fs::read_to_string(shipped("kubernetes.yaml"))
            .expect("file")
            .replace("0.0.0.0", "$(POD).$(DOMAIN)")
            .replace("$(POD)", &format!("raftnode-{pod}"))
            .replace("/etc/raftnode/ca.pem", &self.path("cluster.pem"));
        for (other, ports) in self.ports.iter().enumerate() {
            for (usual, port) in PORTS.iter().zip(ports) {
                manifest = manifest.replace(
                    &format!("raftnode-{other}.$(DOMAIN):{usual}"),
                    &format!("127.0.0.1:{port}"),
                );
            }
        }
        for variable in ["$(DOMAIN)", "$(NAMESPACE)", "$(CLUSTER_DOMAIN)"] {
            manifest = manifest.replace(variable, "test");
        }
        let flags = manifest
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- --"));
        flags.map(|flag| format!("--{flag}")).collect()
    }

    /// Starts the pods that do not run.
    fn scale(&mut self, replicas: usize) {
        self.pods.split_off(&replicas);
        for pod in 0..replicas {
            let mut command = daemon();
            command
                .args(self.arguments(pod))
                .env("RAFTNODED_DATA_DIR", self.volume(pod))
                .env("RAFTNODED_LOG_LEVEL", "error")
                .env("RAFTNODED_BACKUP_DIR", self.directory.path())
                .envs(self.invitation.iter().map(|it| ("RAFTNODED_TOKEN", it)))
                .stdout(Stdio::null());
            self.pods
                .entry(pod)
                .or_insert_with(|| Server(command.spawn().expect("raftnoded starts")));
        }
    }

    /// Repeats a command in the first pod until its output has a text.
    async fn exec(&self, line: &str, text: &str) -> Run {
        wait_for(line, async || {
            let mut command = Raftctl::new("").command();
            command
                .env_remove("RAFTCTL_ENDPOINTS")
                .arg(format!("--local={}", self.volume(0).display()));
            let run = finish(command.args(line.split(' ')), None);
            (run.code == 0 && String::from_utf8_lossy(&run.stdout).contains(text)).then_some(run)
        })
        .await
    }

    async fn invite(&mut self) {
        let command = self.exec("members invite", "rnj_").await.text();
        self.invitation = command
            .split([' ', '='])
            .find(|it| it.starts_with("rnj_"))
            .map(str::to_owned);
    }

    fn lose_volume(&mut self, pod: usize) {
        self.pods.remove(&pod);
        fs::remove_dir_all(self.volume(pod)).expect("volume");
    }
}

#[tokio::test]
async fn one_template_replaces_a_volume_grows_shrinks_and_restores_a_backup() {
    let mut set = StatefulSet {
        pods: BTreeMap::new(),
        ports: [PORTS; 5].map(|it| it.map(|_| free_port())),
        invitation: None,
        directory: tempfile::tempdir().expect("temporary directory"),
    };
    assert_eq!(
        finish(daemon().args(["ca", "new", &set.path("cluster.pem")]), None).code,
        0
    );
    set.scale(3);
    let token = set.exec("user add shop write:shop", "rnt_").await.text();
    set.exec("put shop order paid", "").await;
    set.exec("health", "3 of 3").await;

    set.invite().await;
    set.lose_volume(2);
    set.scale(3);
    set.exec("health", "3 of 3").await;

    set.scale(5);
    set.exec("health", "5 of 5").await;

    // The new members need no invitation to restart.
    set.invitation = None;
    set.scale(0);
    set.scale(5);
    set.exec("health", "5 of 5").await;

    for pod in [4, 3] {
        set.exec(&format!("members remove raftnode-{pod} --yes"), "")
            .await;
        set.lose_volume(pod);
    }
    set.exec("health", "3 of 3").await;

    let backup = set.exec("snapshot save -", "").await.stdout;
    (0..3).for_each(|pod| set.lose_volume(pod));
    let mut restore = daemon();
    restore
        .args(["restore", "-", "--name", "raftnode-0"])
        .env("RAFTNODED_DATA_DIR", set.volume(0));
    assert_eq!(finish(restore.stdin(Stdio::piped()), Some(&backup)).code, 0);
    set.scale(1);
    set.invite().await;
    set.scale(3);
    set.exec("health", "3 of 3").await;
    let shop = Raftctl::new(&format!("127.0.0.1:{}", set.ports[2][0]))
        .with_token(Some(&token.trim().parse().expect("token")));
    shop.run(&["get", "shop", "order"]).prints("paid");

    // The same with a schedule. The pod for the restore can write only to its volume.
    let url = format!("file://{}", set.path("backups"));
    let schedule = format!("backup schedule set nightly {url} --every 366d --keep-log 3d");
    set.exec(&schedule, "").await;
    set.exec("backup schedule ls", "a restore reaches").await;
    set.exec("put shop order shipped", "").await;
    wait_for("the storage has the write", async || {
        let extracted = finish(
            daemon().args(["extract", &url, "--latest", "--namespace", "shop"]),
            None,
        );
        extracted.text().contains("shipped").then_some(())
    })
    .await;

    (0..3).for_each(|pod| set.lose_volume(pod));
    let mut restore = daemon();
    restore
        .args(["restore", &url, "--latest", "--name", "raftnode-0"])
        .env("RAFTNODED_DATA_DIR", set.volume(0))
        .env("TMPDIR", "/missing");
    assert_eq!(finish(&mut restore, None).code, 0);
    set.scale(1);
    set.exec("backup schedule resume nightly", "").await;
    set.exec("backup ls nightly", ".base-").await;
    set.exec("get shop order", "shipped").await;
}
