//! Installs the archive and the Debian package into a bare Debian system, and stores a key there.
//!
//! `make test-deb` runs these tests one at a time, because they share that system.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use super::{Server, shipped};
use crate::{
    harness::{
        cluster::{Raftctl, free_port, program, wait_for},
        packages::run,
        skip,
    },
    operations::systemd,
};

/// Returns why the tests cannot run on this machine, if they cannot.
fn obstacle() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("only root can install programs into another system".to_owned());
    }

    let is_missing = |tool: &&str| Command::new(tool).arg("--version").output().is_err();
    let tools = ["debootstrap", "dpkg-shlibdeps", "lintian"];
    let missing = tools.into_iter().find(is_missing)?;
    Some(format!("{missing} is not installed"))
}

/// Returns the folder with the release build that the packages get.
fn programs() -> PathBuf {
    let folder = env::var_os("RAFTNODE_PROGRAMS");
    PathBuf::from(folder.expect("RAFTNODE_PROGRAMS is a folder of programs"))
}

/// Returns a command in another system.
fn inside(system: &Path, command: &str) -> Command {
    let mut chroot = Command::new("chroot");
    chroot
        .arg(system)
        .args(command.split_whitespace())
        .env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
        .stdin(Stdio::null());
    chroot
}

/// Returns a Debian system without raftnode or further packages. Downloads it once.
fn bare_debian() -> PathBuf {
    let system = program("raftnoded").with_file_name("debian");
    let complete = system.join("complete");
    if !complete.exists() {
        let _ = fs::remove_dir_all(&system);
        run(Command::new("debootstrap")
            .args(["--variant=minbase", "trixie"])
            .arg(&system));
        fs::write(complete, "").expect("file");
    }

    // Remove what an earlier test has installed.
    run(&mut inside(&system, "dpkg --purge raftnode"));
    let local = system.join("usr/local");
    fs::remove_dir_all(&local).expect("folder");
    fs::create_dir(&local).expect("folder");

    system
}

/// Starts a member in another system, stores a key with that system's `raftctl`, and reads it from outside.
async fn store_a_key(system: &Path, start_command: &str) {
    let address = format!("127.0.0.1:{}", free_port());
    let peer_address = format!("127.0.0.1:{}", free_port());
    let data = tempfile::tempdir_in(system.join("var/lib")).expect("directory");
    let data_inside = Path::new("/").join(data.path().strip_prefix(system).expect("inside"));

    let server = inside(system, start_command)
        .env("STATE_DIRECTORY", data_inside)
        .env("RAFTNODED_LISTEN", &address)
        .env("RAFTNODED_PEER_LISTEN", peer_address)
        .stdout(Stdio::null())
        .spawn();
    let _server = Server(server.expect("raftnoded starts"));

    wait_for("a write", async || {
        let mut put = inside(system, "raftctl put default greeting hello");
        let put = put.env("RAFTCTL_ENDPOINTS", &address).output();
        put.expect("raftctl runs").status.success().then_some(())
    })
    .await;

    Raftctl::new(&address)
        .run(&["get", "default", "greeting"])
        .prints("hello");
}

#[tokio::test]
#[ignore = "downloads a Debian system: make test-deb"]
async fn the_debian_package_installs_into_a_bare_system_and_starts() {
    if let Some(obstacle) = obstacle() {
        return skip(obstacle);
    }

    let output = tempfile::tempdir().expect("directory");
    run(Command::new(shipped("deb.sh"))
        .arg(programs())
        .arg(output.path())
        .args(["-Zgzip", "-z1"]));
    let mut files = fs::read_dir(output.path()).expect("directory");
    let package = files.next().expect("package").expect("package").path();

    run(Command::new("lintian")
        .args(["--allow-root", "--fail-on", "error"])
        .arg(&package));

    let system = bare_debian();
    fs::copy(&package, system.join("raftnode.deb")).expect("copy");
    run(&mut inside(&system, "dpkg --install /raftnode.deb"));

    store_a_key(&system, &systemd::values("ExecStart")[0]).await;
}

#[tokio::test]
#[ignore = "downloads a Debian system: make test-deb"]
async fn the_archive_unpacks_into_a_bare_system_and_starts() {
    if let Some(obstacle) = obstacle() {
        return skip(obstacle);
    }

    let system = bare_debian();
    run(Command::new(shipped("dist.sh"))
        .arg(programs())
        .arg(&system));

    // These are the commands of the guide to deployment. `chroot` runs them in the root, where the archive is.
    let version = env!("CARGO_PKG_VERSION");
    let archive = format!("raftnode-{version}-{}-linux.tar.gz", env::consts::ARCH);
    let check = format!("sha256sum --check {archive}.sha256");
    let unpack = format!("tar -xf {archive} -C /usr/local --strip-components=1 --no-overwrite-dir");
    run(&mut inside(&system, &check));
    run(&mut inside(&system, &unpack));

    let share = system.join("usr/local/share");
    for file in [
        "bash-completion/completions/raftctl",
        "doc/raftnode/LICENSE-APACHE",
        "doc/raftnode/LICENSE-MIT",
        "fish/vendor_completions.d/raftctl.fish",
        "man/man1/raftctl.1.gz",
        "man/man1/raftnoded.1.gz",
        "zsh/site-functions/_raftctl",
    ] {
        let size = fs::metadata(share.join(file)).expect(file).len();
        assert!(size > 0, "{file} is empty");
    }

    let licenses = fs::read_to_string(share.join("doc/raftnode/THIRD-PARTY-LICENSES"));
    let licenses = licenses.expect("licenses of the libraries");
    assert!(licenses.contains("-- rocksdb/LICENSE.leveldb"));

    store_a_key(&system, "raftnoded").await;
}
