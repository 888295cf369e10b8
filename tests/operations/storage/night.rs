//! All disks are lost. The commands must say what they restore, and each one that they offer must run.

use std::{
    env, fs,
    path::Path,
    process::{Command, Stdio},
    time::SystemTime,
};

use common::json::time;

use super::{
    fill,
    log::{await_stored, keep_log, put, start_with_folder, stop},
    ok, schedule,
};
use crate::harness::{
    cluster::{Cluster, Run, daemon, finish, program, wait_for},
    faults::disks::state,
};

/// Runs a command line in a folder.
fn shell(directory: &Path, line: &str) -> Run {
    let programs = program("raftnoded").with_file_name("");
    let path = format!("{}:{}", programs.display(), env::var("PATH").expect("PATH"));
    let mut shell = Command::new("bash");
    shell.args(["-c", line]).env_clear().env("PATH", path);
    finish(shell.current_dir(directory), None)
}

/// Returns the commands in the messages of a run.
fn offers(run: &Run) -> Vec<&str> {
    let pieces = run.stderr.split(['\n', '`']);
    let commands = pieces.filter_map(|piece| Some(&piece[piece.find("raftnoded ")?..]));
    commands.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_names_its_cluster_and_what_it_leaves() {
    let (mut production, shared, url) = start_with_folder(1, &[]).await;
    let (_, base) = keep_log(&production, &url, &["--keep-log", "3d"]).await;
    let id = production.status(0).await.expect("status").cluster_id;
    let directory = tempfile::tempdir().expect("temporary directory");
    let run = |line: &str| shell(directory.path(), line);

    // Somebody tries a restore, and resumes the schedule.
    let mut trial = Cluster::prepare(1, &["--backup-dir", shared.path().to_str().expect("text")]);
    let data = trial.members()[0].data().display();
    assert_eq!(
        run(&format!(
            "raftnoded restore {url} --latest --name n1 --data-dir {data}"
        ))
        .code,
        0
    );
    trial = trial.started().await;
    ok(
        &trial.raftctl(0),
        &["backup", "schedule", "resume", "nightly"],
    );
    let client = trial.client().await;
    let trial_base = wait_for("the trial has a base", async || {
        Some(schedule(&client).await?.schedule.last?.file).filter(|file| *file != base)
    });
    let next_second = trial_base.await.date + 1100;
    trial.kill_all();

    let client = production.client().await;
    wait_for("a second has passed", async || {
        (now() > next_second).then_some(())
    })
    .await;
    put(&client, "order").await;
    stop(&mut production).await;

    let several = run(&format!(
        "raftnoded extract {url} --latest --namespace default"
    ));
    let described = format!(
        "cluster {id}\n  origin   an original\n  members  n1 ({})",
        production.address(0)
    );
    assert!(several.stderr.contains(&described), "{several:?}");
    assert!(
        several.stderr.contains("that one took later writes"),
        "{several:?}"
    );
    for offer in offers(&several) {
        let extracted = run(offer);
        assert_eq!(
            extracted.text().contains("order"),
            offer.contains(&id),
            "{extracted:?}"
        );
    }

    // The newest backup of the list is only the start of the log.
    let file = format!("{url}/{id}/nightly/{}", base.name);
    let early = run(&format!(
        "raftnoded restore {file} --name n1 --data-dir new"
    ));
    assert!(early.text().contains(&described), "{early:?}");
    assert!(
        early.stderr.contains("the storage has later writes"),
        "{early:?}"
    );
    fs::remove_dir_all(directory.path().join("new")).expect("directory");
    let own = offers(&early).into_iter().find(|offer| offer.contains(&id));
    let latest = run(own.expect("a command"));
    assert!(latest.text().contains("keys     default 1"), "{latest:?}");
}

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("date").as_millis() as u64
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_offer_after_damage_runs() {
    let (mut cluster, shared, url) = start_with_folder(1, &[]).await;
    let (_, base) = keep_log(&cluster, &url, &["--keep-log", "3d"]).await;
    put(&cluster.client().await, "order").await;
    stop(&mut cluster).await;
    let files = state::files(shared.path());
    let base = files
        .iter()
        .find(|it| it.ends_with(&base.name))
        .expect("base");
    state::flip(base, fs::metadata(base).expect("base").len() as usize - 1);

    let run = |line: &str| shell(cluster.directory(), line);
    for source in [
        url.clone(),
        format!("{url} --before 1"),
        format!("{url} --latest"),
        base.display().to_string(),
    ] {
        for command in ["restore --data-dir new", "extract --namespace default"] {
            let failed = run(&format!("raftnoded {command} {source}"));
            assert!(failed.code > 1 && !offers(&failed).is_empty(), "{failed:?}");

            for offer in offers(&failed)
                .into_iter()
                .filter(|it| it.ends_with("--list") || it.ends_with("--salvage"))
            {
                let followed = run(offer);
                assert!(!followed.stdout.is_empty(), "{offer}: {followed:?}");
                let is_whole = offer.contains("--latest");
                assert_eq!(
                    followed.text().contains("order"),
                    is_whole,
                    "{offer}: {followed:?}"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moment_that_has_just_passed_is_waited_for() {
    let (cluster, _shared, url) = start_with_folder(1, &[]).await;
    keep_log(&cluster, &url, &["--keep-log", "3d"]).await;
    let client = cluster.client().await;
    await_stored(&cluster, put(&client, "stored").await).await;

    // The date of the cluster may differ a little from that of this process.
    put(&client, "order").await;
    let moment = now() + 100;
    wait_for("the moment has passed", async || {
        (now() > moment + 100).then_some(())
    })
    .await;
    put(&client, "mistake").await;

    let line = format!(
        "raftnoded extract {url} --before {} --namespace default",
        time::date(moment)
    );
    let extracted = shell(cluster.directory(), &line).text();
    assert!(
        extracted.contains("order") && !extracted.contains("mistake"),
        "{extracted}"
    );
}

#[tokio::test]
async fn no_member_starts_on_a_killed_restore_and_the_same_command_finishes_it() {
    let mut cluster = Cluster::single(&[]).await;
    fill(&cluster.client().await, 3, 10).await;
    let backup = ok(&cluster.raftctl(0), &["snapshot", "save", "-"]).stdout;
    cluster.member(0).kill();
    cluster.member(0).wipe();

    let data = cluster.members()[0].data().to_owned();
    let mut restore = daemon();
    restore.args(["restore", "-", "--name", "n1", "--data-dir"]);
    let mut waiting = restore
        .arg(&data)
        .stdin(Stdio::piped())
        .spawn()
        .expect("raftnoded");
    wait_for("the restore has begun", async || {
        data.join(".draft").exists().then_some(())
    })
    .await;
    waiting.kill().expect("kill");
    waiting.wait().expect("exit");

    let (code, said) = cluster.member(0).refused().await;
    assert!(
        code == Some(3) && said.contains("is not finished"),
        "{said}"
    );
    assert_eq!(finish(&mut restore, Some(&backup)).code, 0);
    assert_eq!(cluster.started().await.replica(0, "default").await.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "test-all: needs RocksDB"]
async fn a_replay_beyond_the_memory_needs_only_the_volume() {
    const VALUES: usize = 130;
    let (mut cluster, _shared, url) = start_with_folder(1, &[]).await;
    keep_log(&cluster, &url, &["--keep-log", "3d"]).await;
    let client = cluster.client().await;
    fill(&client, VALUES, 1_000_000).await;
    await_stored(&cluster, put(&client, "last").await).await;
    cluster.kill_all();

    let pod = |line: &str| {
        let limits = "ulimit -d 262144; export TMPDIR=/missing RAFTNODED_DATA_DIR=volume";
        shell(
            cluster.directory(),
            &format!("{limits}; mkdir -p volume; {line}"),
        )
    };
    let lines = pod(&format!(
        "raftnoded extract {url} --latest --namespace default | wc -l"
    ));
    assert_eq!(lines.text().trim(), (VALUES + 3).to_string(), "{lines:?}");
    let restored = pod(&format!(
        "raftnoded restore {url} --latest --store rocksdb && ls -A volume"
    ));
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(!restored.text().contains("scratch") && !restored.text().contains(".draft"));
}
