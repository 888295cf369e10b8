//! `init`, `restore` and `recover` on the volume of a pod.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::Path,
    process::{Command, Stdio},
};

use crate::harness::{
    cluster::{Cluster, Run, finish, program},
    packages, skip,
};

/// The user and group in `kubernetes.yaml`.
const POD: u32 = 65532;

/// Makes the volume `$1` a mount point, and runs `$2` in it as the user of the pod.
const ENTER: &str = r#"
mount --bind "$1" "$1" && cd "$1" &&
exec setpriv --reuid 65532 --regid 65532 --clear-groups env LD_LIBRARY_PATH="$LIBRARIES" sh -c "$2"
"#;

/// Creates a directory like a new ext4 volume with `fsGroup`.
fn create(volume: &Path) {
    fs::create_dir_all(volume.join("lost+found")).expect("directory");
    fs::set_permissions(volume.join("lost+found"), Permissions::from_mode(0o700)).expect("mode");
    chown(volume, Some(0), Some(POD)).expect("owner");
    fs::set_permissions(volume, Permissions::from_mode(0o2775)).expect("mode");
}

/// Copies `raftnoded` and its own libraries, because another user may be unable to reach them.
pub(crate) fn install(directory: &Path) {
    let daemon = program("raftnoded");
    let linked = packages::run(Command::new("ldd").arg(&daemon));
    let libraries = linked.split_whitespace().map(Path::new).filter(|path| {
        path.is_absolute()
            && !["/lib", "/lib64", "/usr"]
                .iter()
                .any(|it| path.starts_with(it))
    });
    for file in libraries.chain([daemon.as_path()]) {
        fs::copy(file, directory.join(file.file_name().unwrap())).expect("copy");
    }
}

/// Runs a shell command in a volume. No other directory is writable.
#[track_caller]
fn in_pod(volume: &Path, script: &str) -> Run {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", ENTER, "-"]);
    command.arg(volume).arg(script).env("TMPDIR", "/nowhere");
    command.env("LIBRARIES", volume.parent().unwrap());
    let run = finish(command.stdin(Stdio::null()), None);
    assert_eq!(run.code, 0, "{script}: {run:?}");
    run
}

async fn a_pod_prepares_its_own_volume(store: &str) {
    let probe = Command::new("unshare")
        .args(["--mount", "setpriv", "--version"])
        .output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        skip("it needs root, unshare and setpriv");
        return;
    }
    let mut cluster = Cluster::single(&["--store", store]).await;
    let root = cluster.directory().to_owned();
    fs::set_permissions(&root, Permissions::from_mode(0o755)).expect("mode");
    install(&root);
    let [new, piped, data, backups] = ["new", "piped", "data ü~%", "backups"].map(|name| {
        create(&root.join(name));
        root.join(name)
    });
    let file = "ü~%/20260101T030000Z-r7-n1.snap";
    fs::create_dir(backups.join("ü~%")).expect("directory");
    let raftctl = cluster.raftctl(0);
    assert_eq!(raftctl.run(&["put", "default", "k", "saved"]).code, 0);
    let saved = raftctl.run(&["snapshot", "save", "-"]);
    fs::write(backups.join(file), &saved.stdout).expect("file");
    fs::write(data.join("monday.snap"), &saved.stdout).expect("file");
    cluster.member(0).kill();

    let settings = format!("--name n1 --store {store} --data-dir");
    in_pod(&new, &format!("../raftnoded init {settings} ."));
    let restore = "../raftnoded restore";
    in_pod(
        &backups,
        &format!("{restore} ../backups --latest {settings} restored"),
    );
    in_pod(
        &piped,
        &format!("cat ../backups/{file} | {restore} /dev/stdin {settings} ."),
    );
    in_pod(&data, &format!("{restore} monday.snap {settings} ."));

    cluster.set_data(0, &data);
    cluster.start_all();
    cluster.leader().await;
    assert_eq!(raftctl.run(&["put", "default", "later", "logged"]).code, 0);
    cluster.member(0).kill();
    // The member ran as root.
    let mut give = Command::new("find");
    give.arg(&data)
        .args(["-mindepth", "1", "!", "-name", "lost+found"]);
    packages::run(give.args(["-exec", "chown", &POD.to_string(), "{}", "+"]));
    let recovered = in_pod(&data, "../raftnoded recover --data-dir . --confirm n1");
    let kept = data.join("before-recovery-1");
    assert!(
        recovered.text().contains(kept.to_str().unwrap()),
        "{recovered:?}"
    );
    assert!(kept.join("wal").is_dir());
    assert_eq!(
        fs::metadata(data.join("lost+found"))
            .expect("directory")
            .uid(),
        0
    );
    cluster.start_all();
    cluster.leader().await;
    let values = cluster.replica(0, "default").await.into_values();
    assert_eq!(values.collect::<Vec<_>>(), ["saved", "logged"]);
}

on_both_stores!(a_pod_prepares_its_own_volume, "test-all: needs root");

#[tokio::test]
#[ignore = "test-all: needs root"]
async fn a_restore_as_root_keeps_the_owner_of_the_directory() {
    let cluster = Cluster::single(&[]).await;
    let (file, data) = (
        cluster.directory().join("a.snap"),
        cluster.directory().join("restored"),
    );
    fs::create_dir(&data).expect("directory");
    if chown(&data, Some(12_345), Some(54_321)).is_err() {
        return skip("only root can change the owner of a file");
    }
    let saved = cluster.raftctl(0).run(&["snapshot", "save", "-"]);
    fs::write(&file, &saved.stdout).expect("file");
    let mut restore = Command::new(program("raftnoded"));
    packages::run(
        restore
            .arg("restore")
            .arg(&file)
            .arg("--data-dir")
            .arg(&data),
    );
    for path in ["", "identity.toml", "snapshot", "snapshot/current.snap"] {
        let found = fs::metadata(data.join(path)).expect("file");
        assert_eq!((found.uid(), found.gid()), (12_345, 54_321), "{path}");
    }
}
