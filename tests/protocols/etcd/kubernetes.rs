//! Kubernetes' API server, from conda-forge.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::json;
use tokio::process::Child;

use super::{kill_ten_leaders, raftctl, urls};
use crate::harness::{
    cluster::{Access, Cluster, Run, finish, free_port, wait_for},
    packages, skip,
};

/// An API server with its own etcd namespace, user and certificate.
struct Server {
    programs: PathBuf,
    folder: PathBuf,
    _process: Child,
}

/// Starts a program that writes to a file, until the result is dropped.
pub(super) fn spawn(command: Command, log: &Path) -> Child {
    let (mut command, log) = (
        tokio::process::Command::from(command),
        File::create(log).unwrap(),
    );
    command.stderr(log.try_clone().unwrap()).stdout(log);
    command.kill_on_drop(true).spawn().unwrap()
}

impl Server {
    fn start(cluster: &Cluster, name: &str, programs: &Path) -> Self {
        let (folder, port) = (cluster.directory().join(name), free_port());
        raftctl(cluster, &["ns", "create", name, "--etcd"]);
        raftctl(cluster, &["user", "add", name, &format!("write:{name}")]);
        raftctl(
            cluster,
            &[
                "token",
                "new",
                name,
                "--etcd",
                name,
                "--certificate",
                folder.to_str().unwrap(),
            ],
        );
        let key = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let config = json!({
            "clusters": [{"name": name, "cluster": {"server": format!("https://127.0.0.1:{port}"), "certificate-authority": "own.pem"}}],
            "users": [{"name": name, "user": {"token": "secret"}}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
            "current-context": name,
        });
        for (file, text) in [
            ("own.pem", key.cert.pem()),
            ("own.key", key.signing_key.serialize_pem()),
            ("tokens", "secret,admin,1,system:masters".to_owned()),
            ("config", config.to_string()),
        ] {
            fs::write(folder.join(file), text).unwrap();
        }
        let flags = format!(
            "--etcd-servers={} --etcd-cafile=ca.pem --etcd-certfile=client.pem --etcd-keyfile=client.key \
             --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={port} --endpoint-reconciler-type=none \
             --service-cluster-ip-range=127.1.0.0/24 --tls-cert-file=own.pem --tls-private-key-file=own.key \
             --token-auth-file=tokens --service-account-issuer=test --service-account-key-file=own.pem \
             --service-account-signing-key-file=own.key --etcd-compaction-interval=5s",
            urls(cluster, "https")
        );
        let mut command = Command::new(programs.join("kube-apiserver"));
        command.args(flags.split(' ')).current_dir(&folder);
        Self {
            _process: spawn(command, &folder.join("log")),
            programs: programs.to_owned(),
            folder,
        }
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(self.programs.join("kubectl"));
        command.args(["--kubeconfig=config", "--cache-dir=cache"]);
        command.args(words.split(' ')).current_dir(&self.folder);
        command
    }

    fn kubectl(&self, words: &str) -> Run {
        finish(&mut self.command(words), None)
    }

    /// Creates an object. A request that a killed member had may have succeeded.
    async fn create(&self, what: &str) {
        wait_for(what, async || {
            let run = self.kubectl(&format!("create {what}"));
            (run.code == 0 || run.stderr.contains("already exists")).then_some(())
        })
        .await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.folder.join("log")).unwrap_or_default();
            log.lines()
                .rev()
                .take(30)
                .for_each(|line| eprintln!("{line:.400}"));
        }
    }
}

#[tokio::test]
#[ignore = "test-clients: needs Kubernetes"]
async fn two_api_servers_share_a_cluster_whose_leaders_die() {
    let Some(programs) = packages::conda(
        "kubernetes",
        &["kubernetes-server=1.34", "kubernetes-client=1.34"],
    ) else {
        return skip("this machine has no micromamba");
    };
    let mut cluster = Access::Closed.start(3, &[]).await;
    let [one, two] = ["one", "two"].map(|name| Server::start(&cluster, name, &programs));
    // A server exits if a member dies during one of its first writes.
    for server in [&one, &two] {
        let is_ready = async || (server.kubectl("get --raw /readyz").code == 0).then_some(());
        wait_for("the server is ready", is_ready).await;
    }
    one.create("deployment web --image none").await;
    two.create("configmap other").await;
    one.create("configmap first").await;

    let events = one.folder.join("events");
    let _watch = spawn(one.command("get configmaps --watch -o name"), &events);
    let mut expected = "configmap/first\n".to_owned();
    let await_events = async |expected: &str| {
        let has_all = async || (fs::read_to_string(&events).unwrap() == expected).then_some(());
        wait_for(expected, has_all).await;
    };
    await_events(&expected).await;
    kill_ten_leaders(&mut cluster, async |round| {
        one.create(&format!("configmap round{round}")).await;
        expected += &format!("configmap/round{round}\n");
        await_events(&expected).await;
    })
    .await;
    wait_for("the other server has only its own objects", async || {
        (two.kubectl("get configmaps,deployments -o name").text() == "configmap/other\n")
            .then_some(())
    })
    .await;

    let uids = || {
        one.kubectl("get deployments -o jsonpath={.items[*].metadata.uid}")
            .text()
    };
    let uid = wait_for("the deployment is listed", async || {
        Some(uids()).filter(|it| !it.is_empty())
    })
    .await;
    assert_eq!(one.kubectl("delete deployment web").code, 0);
    assert_eq!(uids(), "");
    raftctl(
        &cluster,
        &["undo", "one", "/registry/deployments/default/web", "--yes"],
    );
    // The list comes from the cache of the API server, so its watch has got the undo.
    assert_eq!(uids(), uid);
}
