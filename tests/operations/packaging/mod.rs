//! The Debian package and the Kubernetes manifest.

mod pods;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use crate::{
    harness::{
        cluster::{Raftctl, free_port, program, wait_for},
        packages::{self, run},
        skip,
    },
    operations::systemd,
};

/// Returns a file for packages. See `systemd::unit_file` for the path.
fn shipped(name: &str) -> PathBuf {
    Path::new("../raftnoded/packaging").join(name)
}

/// Returns a command in another system.
fn inside(system: &Path, command: &str) -> Command {
    let mut chroot = Command::new("chroot");
    chroot
        .arg(system)
        .args(command.split_whitespace())
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .stdin(Stdio::null());
    chroot
}

/// Returns a Debian system without further packages. Downloads it once.
fn debian() -> PathBuf {
    let system = program("raftnoded").with_file_name("debian");
    let complete = system.join("complete");
    if !complete.exists() {
        let _ = fs::remove_dir_all(&system);
        run(Command::new("debootstrap")
            .args(["--variant=minbase", "trixie"])
            .arg(&system));
        fs::write(complete, "").expect("file");
    }
    system
}

/// A process that ends with the test.
pub(crate) struct Server(pub(crate) Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
#[ignore = "downloads a Debian system: make test-deb"]
async fn the_debian_package_installs_into_a_clean_system_and_starts() {
    if !rustix::process::geteuid().is_root() {
        return skip("only root can install a package into another system");
    }
    for tool in ["debootstrap", "dpkg-shlibdeps", "lintian"] {
        if Command::new(tool).arg("--version").output().is_err() {
            return skip(format!("{tool} is not installed"));
        }
    }
    let directory = tempfile::tempdir().expect("directory");
    let programs = program("raftnoded");
    let programs = programs.parent().expect("directory");
    run(Command::new(shipped("deb.sh"))
        .arg(programs)
        .arg(directory.path())
        .args(["-Zgzip", "-z1"]));
    let mut files = fs::read_dir(directory.path()).expect("directory");
    let package = files.next().expect("package").expect("package").path();
    run(Command::new("lintian")
        .args(["--allow-root", "--fail-on", "error"])
        .arg(&package));

    let system = debian();
    fs::copy(&package, system.join("raftnode.deb")).expect("copy");
    run(&mut inside(&system, "dpkg --purge raftnode"));
    run(&mut inside(&system, "dpkg --install /raftnode.deb"));

    let address = format!("127.0.0.1:{}", free_port());
    let data = tempfile::tempdir_in(system.join("var/lib")).expect("directory");
    let state = Path::new("/").join(data.path().strip_prefix(&system).expect("below the system"));
    let server = inside(&system, &systemd::values("ExecStart")[0])
        .env("STATE_DIRECTORY", state)
        .env("RAFTNODED_LISTEN", &address)
        .env(
            "RAFTNODED_PEER_LISTEN",
            format!("127.0.0.1:{}", free_port()),
        )
        .stdout(Stdio::null())
        .spawn();
    let _server = Server(server.expect("raftnoded starts"));
    wait_for("a write", async || {
        let mut put = inside(&system, "raftctl put default greeting hello");
        let put = put.env("RAFTCTL_ENDPOINTS", &address).output();
        put.expect("raftctl runs").status.success().then_some(())
    })
    .await;
    Raftctl::new(&address)
        .run(&["get", "default", "greeting"])
        .prints("hello");
}

#[test]
#[ignore = "test-all: needs Python"]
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
