//! The options for scripts.

use std::process::Stdio;

use super::{exec::done, put, single};
use crate::harness::cluster::{Access, Raftctl, Run, finish};

fn run(raftctl: &Raftctl, line: &str) -> Run {
    raftctl.run_with_input(b"unread\n", &line.split(' ').collect::<Vec<_>>())
}

#[tokio::test]
async fn any_text_can_be_a_value_or_a_default() {
    let (_cluster, raftctl, _) = single().await;
    for text in ["-", "", "-qy", "--", "--help"] {
        let run = |line: &str| run(&raftctl, &line.replace('@', text));
        run("put -q default k --value=@").prints("");
        run("get default k --default other").prints(text);
        run("get default missing --default=@").prints(text);
        run("get -q missing k --default=@").prints(text);
        run("hll add -q default count --value=@").prints("");
        run("bloom add -q default seen --value=@").prints("");
        run("bloom check -q default seen -- @").prints("");
    }
    run(&raftctl, "hll count default count").prints("5\n");
    let json = run(&raftctl, "get default missing --default x -o json").objects();
    assert!(json[0]["value"] == "x" && json[0]["default"] == true);
}

#[tokio::test]
async fn creations_and_removals_can_be_repeated() {
    let cluster = Access::Closed.start(1, &[]).await;
    let raftctl = cluster.raftctl(0);
    for line in [
        "ns create shop",
        "user add ada read:shop",
        "bloom create shop seen --capacity 9",
    ] {
        assert_ne!(done(&raftctl, &format!("{line} --if-not-exists")), "");
        assert_eq!(run(&raftctl, line).code, 4, "{line}");
        run(&raftctl, &format!("{line} --if-not-exists -q")).prints("");
    }
    done(&raftctl, "put shop text x");
    let other = run(
        &raftctl,
        "bloom create shop text --capacity 9 --if-not-exists",
    );
    assert_ne!(other.code, 0);
    for line in [
        "ns delete shop",
        "user rm ada",
        "role rm staff",
        "token rm 0123456789abcdef",
        "lease revoke 999",
        "backup schedule delete daily",
        "members remove n9",
    ] {
        done(&raftctl, &format!("{line} -y --if-exists"));
        assert_eq!(run(&raftctl, &format!("{line} -y")).code, 3, "{line}");
        run(&raftctl, &format!("{line} -yq --if-exists")).prints("");
    }
    // Other failures remain.
    let token = done(&raftctl, "user add bob read:shop")
        .trim()
        .parse()
        .expect("token");
    let bob = raftctl.with_token(Some(&token));
    for line in [
        "user rm ada -y --if-exists",
        "ns create default --if-not-exists",
        "get default k --default x",
    ] {
        assert_eq!(run(&bob, line).code, 8, "{line}");
    }
}

#[tokio::test]
async fn a_history_starts_after_a_moment() {
    let (_cluster, raftctl, direct) = single().await;
    let first = put(&direct, "a", "1").await.revision.to_string();
    put(&direct, "b", "2").await;
    for (since, count) in [(&*first, 1), ("0s", 0), ("1h", 2)] {
        let listed = run(
            &raftctl,
            &format!("history default -o json --since {since}"),
        );
        assert_eq!(
            (listed.code, listed.objects().len()),
            (0, count),
            "{listed:?}"
        );
        assert_eq!(
            listed.stderr.contains("has only"),
            since == "1h",
            "{listed:?}"
        );
    }
}

#[tokio::test]
async fn a_login_reads_its_token_from_stdin() {
    let cluster = Access::Closed.start(1, &[]).await;
    let token = done(&cluster.raftctl(0), "user add ada admin");
    let run = |words: &[&str], input: &str| {
        let mut command = Raftctl::new("").command();
        command.env("HOME", cluster.directory()).args(words);
        finish(command.stdin(Stdio::piped()), Some(input.as_bytes()))
    };
    for (input, code) in [
        ("", 8),
        ("nonsense", 2),
        (&format!("\r\n{}\r\n", token.trim()), 0),
    ] {
        let login = run(&["login", cluster.address(0)], input);
        assert_eq!(login.code, code, "{login:?}");
    }
    assert!(run(&["whoami"], "").text().contains("ada"));
    run(&["context", "rm", "other", "-q", "--if-exists"], "").prints("");
}

#[tokio::test]
async fn a_schedule_for_a_folder_names_the_missing_setting() {
    let (cluster, raftctl, _) = single().await;
    let folder = cluster.directory().display();
    let set = run(
        &raftctl,
        &format!("backup schedule set a file://{folder} --every 1d"),
    );
    assert!(
        set.stderr.contains("hint: each member needs --backup-dir"),
        "{set:?}"
    );
}
