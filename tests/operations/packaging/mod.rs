//! The archive, the Debian package and the Kubernetes manifest.

mod on_request;
mod pods;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
};

use crate::harness::packages::{self, run};

/// Returns a file for packages. See `systemd::unit_file` for the path.
fn shipped(name: &str) -> PathBuf {
    Path::new("../raftnoded/packaging").join(name)
}

/// A process that ends with the test.
pub(crate) struct Server(pub(crate) Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "test-clients: needs Python"]
fn the_kubernetes_manifest_is_valid() {
    run(Command::new("python3")
        .env("PYTHONPATH", packages::python("operations/packaging"))
        .args(["-m", "kubernetes_validate", "--strict"])
        .args(["kubernetes.yaml", "kubernetes-restore.yaml"].map(shipped)));
}

#[test]
fn the_kubernetes_certificate_has_all_names_of_the_services() {
    let manifest = fs::read_to_string(shipped("kubernetes.yaml")).expect("file");
    let mut lines = manifest.lines();
    let names = lines.find_map(|line| line.trim().strip_prefix("- --tls-name="));
    // The certificate always has the name in --advertise.
    let names = format!("{},$(POD).$(DOMAIN)", names.expect("names"))
        .replace("$(DOMAIN)", "raftnode-members.$(NAMESPACE).svc");
    for host in ["raftnode", "raftnode-members", "$(POD).raftnode-members"] {
        let mut name = host.to_owned();
        for label in ["", ".$(NAMESPACE)", ".svc", ".$(CLUSTER_DOMAIN)"] {
            name.push_str(label);
            assert!(names.split(',').any(|it| it == name), "{name}");
        }
    }
}

#[test]
fn kubernetes_starts_all_pods_together_and_restarts_none_by_itself() {
    let manifest = fs::read_to_string(shipped("kubernetes.yaml")).expect("file");
    let lines: Vec<&str> = manifest
        .lines()
        .filter(|line| !line.trim().starts_with('#'))
        .collect();
    assert!(lines.contains(&"  podManagementPolicy: Parallel"));
    let strategy = "\n  updateStrategy:\n    type: OnDelete\n    rollingUpdate: null\n";
    assert!(lines.join("\n").contains(strategy));
}

/// Stands for kubectl. Prints each pod that it deletes, and fails the check with the number `$FAILS`.
const KUBECTL: &str = r#"
checks=0
kubectl() {
  case $1 in
    get) echo 0 1 2 ;;
    delete) printf %s "$2" ;;
    *) checks=$((checks + 1)); [ "$checks" != "$FAILS" ] ;;
  esac
}
"#;

#[test]
fn the_restart_of_kubernetes_pods_ends_at_the_first_failed_check() {
    let guide = fs::read_to_string("../docs/guides/kubernetes.md").expect("file");
    assert!(!guide.contains("rollout status"), "fails with OnDelete");
    let (_, rest) = guide.split_once("restart() {").expect("function");
    let (body, _) = rest.split_once("```").expect("end of the block");
    let script = format!("{KUBECTL}restart() {{{body}restart || printf ' failed'");
    // Each pod has two checks before it, and one check follows the last pod.
    for (fails, expected) in [
        ("none", "012"),
        ("1", " failed"),
        ("2", " failed"),
        ("3", "0 failed"),
        ("6", "01 failed"),
        ("7", "012 failed"),
    ] {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(&script).env("FAILS", fails);
        assert_eq!(run(&mut shell), expected, "check {fails}");
    }
}
