//! Redis's own tests, from Debian's source package. `suite.txt` lists those that do not apply.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Mutex,
};

use crate::harness::{
    SEED,
    cluster::{Cluster, program},
    packages::{directory, run},
    seed, skip,
};

/// The version in Debian 12, which any release of Debian can download.
const ARCHIVE: &str = "redis_7.0.15.orig.tar.gz";
const SHA256: &str = "4b1dc4ee6d622a09fff9c6777191209750fb5e5a725ef78ea012d6eef4c22982";

/// Tests that need a Redis process, its replicas or files, or much time.
const TAGS: &str = "-needs:debug -needs:pfdebug -needs:repl -needs:save -slow";

/// Returns the Debian mirror that this machine uses.
fn mirror() -> Option<String> {
    let output = Command::new("apt-get")
        .args(["update", "--print-uris"])
        .output();
    let urls = String::from_utf8(output.ok()?.stdout).ok()?;
    let (host, _) = urls
        .lines()
        .find_map(|line| line.split_once("/debian/dists/"))?;
    Some(format!("{}/debian", host.trim_start_matches('\'')))
}

/// Downloads the source next to the test programs, unless an earlier run did so. Returns the archive.
fn download(mirror: &str) -> PathBuf {
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock();
    let target = program("raftnoded").with_file_name("redis-suite");
    let archive = target.join(ARCHIVE);
    if archive.exists() {
        return archive;
    }
    let _ = fs::remove_dir_all(&target);
    fs::create_dir_all(target.join("lists/partial")).expect("directory");
    let source = format!("deb-src [trusted=yes] {mirror} bookworm main\n");
    fs::write(target.join("sources.list"), source).expect("file");
    let apt = || {
        let mut apt = Command::new("apt-get");
        for (option, path) in [
            ("Dir::Etc::SourceList", target.join("sources.list")),
            ("Dir::Etc::SourceParts", "/dev/null".into()),
            ("Dir::State::Lists", target.join("lists")),
            ("Dir::Cache", target.clone()),
        ] {
            apt.arg("-o").arg(format!("{option}={}", path.display()));
        }
        apt.arg("-qq").current_dir(&target);
        apt
    };
    run(apt().arg("update"));
    run(apt().args(["source", "--download-only", "redis"]));
    archive
}

/// Unpacks and adapts the tests. Returns their directory.
fn unpack(archive: &Path, target: &Path) -> PathBuf {
    let script = format!(
        r#"echo {SHA256} "$1" | sha256sum --check
        tar -xf "$1" redis-7.0.15/tests
        cd redis-7.0.15/tests
        sh "$2""#
    );
    run(Command::new("sh")
        .args(["-ec", &script, "sh"])
        .args([archive, &directory("protocols/redis").join("suite.sh")])
        .current_dir(target));
    target.join("redis-7.0.15")
}

#[tokio::test]
#[ignore = "test-clients: needs Tcl and the source of Redis"]
async fn the_tests_of_redis_pass() {
    let values = ["type/string", "type/incr", "type/hash", "hyperloglog"];
    let others = [
        "expire",
        "scan",
        "keyspace",
        "multi",
        "protocol",
        "scripting",
        "pubsub",
    ];
    pass(&[&values[..], &others].concat(), 350, "21111").await;
}

#[tokio::test]
#[ignore = "test-clients: needs Tcl and the source of Redis"]
async fn the_tests_of_redis_for_collections_pass() {
    pass(
        &[
            "type/list",
            "type/list-3",
            "type/set",
            "type/zset",
            "type/stream",
        ],
        600,
        "21211",
    )
    .await;
}

#[tokio::test]
#[ignore = "test-clients: needs Tcl and the source of Redis"]
async fn the_tests_of_redis_for_groups_bits_and_sorting_pass() {
    pass(
        &["type/stream-cgroups", "bitops", "bitfield", "sort"],
        135,
        "21311",
    )
    .await;
}

/// Runs files of unit tests, and expects at least this many to pass.
///
/// The runner listens just below `base_port`. Two with the same one would race for a port.
async fn pass(files: &[&str], least: usize, base_port: &str) {
    let Some(mirror) = mirror() else {
        return skip("this machine has no Debian mirror with the tests of Redis");
    };
    let archive = download(&mirror);
    // There are tens of thousands of writes, one after the other.
    let settings = ["--max-value-bytes", "8MiB", "--fsync", "never"];
    let cluster = Cluster::single(&settings).await;
    let source = unpack(&archive, cluster.directory());
    let (host, port) = cluster.address(0).rsplit_once(':').expect("address");

    let reasons = fs::read_to_string(directory("protocols/redis").join("suite.txt")).expect("file");
    let skipped = reasons.lines().map(|line| {
        let (_reason, test) = line.split_once(": ").expect("reason and test");
        test
    });
    let skipped = skipped.collect::<Vec<_>>().join("\n");
    let file = cluster.directory().join("skipped");
    fs::write(&file, skipped).expect("file");

    let mut suite = Command::new("tclsh");
    suite
        .args(["tests/test_helper.tcl", "--durable", "--ignore-encoding"])
        .args(["--baseport", base_port])
        .args(["--host", host, "--port", port, "--tags", TAGS, "--skipfile"])
        .arg(file)
        .args(
            files
                .iter()
                .flat_map(|file| ["--single".to_owned(), format!("unit/{file}")]),
        )
        .env(SEED, seed().to_string())
        .current_dir(source);
    let output = tokio::task::spawn_blocking(move || suite.output());
    let output = output.await.expect("suite").expect("tclsh is installed");
    let printed = String::from_utf8_lossy(&output.stdout);
    let (passed, others): (Vec<_>, Vec<_>) = printed
        .lines()
        .filter(|line| !line.contains("skip\u{1b}[0m]: ") && !line.contains("ignore\u{1b}[0m]: "))
        .partition(|line| line.contains("ok\u{1b}[0m]: "));
    assert!(
        output.status.success() && passed.len() >= least,
        "{}, {} tests passed\n{}\n{}",
        output.status,
        passed.len(),
        others.join("\n"),
        String::from_utf8_lossy(&output.stderr)
    );
}
