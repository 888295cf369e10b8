//! Histories: past changes and states, undo, purges and limits.

use std::process::{Command, Stdio};

use common::token::Token;
use serde_json::Value;

use super::{put, single};
use crate::{
    harness::cluster::{Cluster, Raftctl, Run, Terminal, finish, program, wait_for},
    security::closed,
};

/// Runs a command whose arguments are separated by spaces.
pub(super) fn run(raftctl: &Raftctl, line: &str) -> Run {
    raftctl.run(&line.split(' ').collect::<Vec<_>>())
}

/// Runs a command that must succeed, and returns its first JSON object.
#[track_caller]
pub(super) fn object(raftctl: &Raftctl, line: &str) -> Value {
    let done = run(raftctl, &format!("-o json {line}"));
    assert_eq!(done.code, 0, "{line}: {}", done.stderr);
    done.objects().remove(0)
}

/// Runs a write, and returns its revision.
#[track_caller]
pub(super) fn write(raftctl: &Raftctl, line: &str) -> u64 {
    let reply = object(raftctl, line);
    let revision = reply["revision"].as_str().expect("revision");
    revision.parse().expect("number")
}

/// Asserts that a command fails in this way, and returns the error.
#[track_caller]
pub(super) fn fails(raftctl: &Raftctl, line: &str, exit: i32, code: &str) -> Value {
    let failed = run(raftctl, &format!("-o json {line}"));
    assert_eq!(failed.code, exit, "{line}: {}", failed.stderr);
    let error: Value = serde_json::from_str(&failed.stderr).expect("JSON object");
    assert_eq!(error["code"], code, "{line}: {error}");
    error
}

/// Returns the kind and the key of each listed change.
fn changes(raftctl: &Raftctl, arguments: &str) -> Vec<String> {
    let listed = run(raftctl, &format!("-o plain history {arguments}"));
    assert_eq!(listed.code, 0, "{}", listed.stderr);
    let change = |line: &str| line.split('\t').collect::<Vec<_>>()[3..5].join(" ");
    listed.text().lines().map(change).collect()
}

/// Confirms the command that another one has offered, in a shell without other settings.
#[track_caller]
fn paste(offering: &Run) -> Run {
    let offer = offering.stderr.strip_prefix("note: to revert this: ");
    let offer = offer.unwrap_or_else(|| panic!("no offer: {}", offering.stderr));
    let script = format!("raftctl() {{ \"$PROGRAM\" --yes \"$@\"; }}\n{offer}");
    let mut shell = Command::new("bash");
    shell.env_clear().env("PROGRAM", program("raftctl"));
    shell.args(["--norc", "-c", &script]).stdin(Stdio::null());
    let pasted = finish(&mut shell, None);
    assert_eq!(pasted.code, 0, "{offer}{}", pasted.stderr);
    pasted
}

#[tokio::test]
async fn changes_are_listed_filtered_and_paged() {
    let (_cluster, raftctl, direct) = single().await;
    put(&direct, "a/1", "one").await;
    let second = put(&direct, "a/1", "\x1b[2J").await.revision;
    put(&direct, "b", "v").await;
    write(&raftctl, "del default b");
    let all = ["delete b", "put b", "put a/1", "put a/1"];
    assert_eq!(changes(&raftctl, "default"), all);
    assert_eq!(changes(&raftctl, "default b"), all[..2]);
    assert_eq!(changes(&raftctl, "default --prefix a/"), all[2..]);
    assert_eq!(changes(&raftctl, "default --deleted"), all[..1]);
    let one = format!("default --revision {second}");
    assert_eq!(changes(&raftctl, &one), all[3..]);

    let first = run(&raftctl, "history default --limit 3");
    assert_eq!(first.text().lines().count(), 4);
    let page = first.stderr.strip_prefix("next page: ").expect("token");
    assert_eq!(
        changes(&raftctl, &format!("default {}", page.trim())),
        all[3..]
    );

    let shown = run(&raftctl, &format!("history {one} --diff")).text();
    assert!(shown.ends_with("  put  a/1\n-one\n+\\x1b[2J\n"), "{shown}");
    let change = object(&raftctl, &format!("history {one} --diff"));
    assert_eq!(change["value"], "\x1b[2J");
    assert_eq!(change["previous"]["value"], "one");
    assert_eq!(
        object(&raftctl, &format!("history {one}")).get("value"),
        None
    );

    let none = run(&raftctl, "history default other");
    assert_eq!((none.code, none.text().as_str()), (0, ""));
    assert!(
        none.stderr.starts_with("note: no such changes since 2"),
        "{}",
        none.stderr
    );
    fails(&raftctl, "history defualt", 3, "namespace_not_found");
}

#[tokio::test]
async fn past_states_are_read_by_revision_and_by_date() {
    let (_cluster, raftctl, direct) = single().await;
    let empty = put(&direct, "other", "v").await.revision;
    // These need more than one page.
    for number in 0..5 {
        let (key, value) = (format!("k{number}"), vec![b'v'; 400_000]);
        direct.put("default", key, value).await.expect("put");
    }
    let full = put(&direct, "k", "old").await.revision;
    let time = object(&raftctl, "history default k")["time"].clone();
    wait_for("the date has changed", async || {
        put(&direct, "tick", "v").await;
        (object(&raftctl, "history default tick")["time"] != time).then_some(())
    })
    .await;
    write(&raftctl, "del default --prefix k --yes");

    let time = time.as_str().expect("time");
    for moment in [format!("--revision {full}"), format!("--at {time}")] {
        run(&raftctl, &format!("get default k {moment}")).prints("old");
        run(&raftctl, &format!("count default k {moment}")).prints("6\n");
        let listed = run(&raftctl, &format!("-o plain ls default k {moment}"));
        assert_eq!(listed.text().lines().count(), 6, "{}", listed.stderr);
        let exported = run(&raftctl, &format!("export default --prefix k {moment}"));
        assert_eq!(exported.objects().last().expect("end")["keys"], "6");
    }
    let first = run(&raftctl, &format!("ls default k --at {time} --limit 2"));
    let page = first
        .stderr
        .strip_prefix("next page: ")
        .expect("token")
        .trim();
    // The token names the state, so the time no longer matters.
    let rest = run(
        &raftctl,
        &format!("-o plain ls default k --at 1s --keys-only {page}"),
    );
    rest.prints("k1\nk2\nk3\nk4\n");
    let missing =
        format!("error: key \"k\" not found in namespace \"default\" at revision {empty}\n");
    run(&raftctl, &format!("get default k --revision {empty}")).is(3, "", &missing);

    let oldest = &object(&raftctl, "ns describe default")["history"]["oldest"];
    let early = fails(&raftctl, "ls default --at 2001-01-01", 4, "compacted");
    let late = fails(
        &raftctl,
        "count default --revision 999999",
        4,
        "future_revision",
    );
    assert_eq!(
        (&early["available"]["oldest"], &late["available"]["oldest"]),
        (oldest, oldest)
    );
}

#[tokio::test]
async fn expired_keys_are_neither_exported_nor_restored() {
    let (_cluster, raftctl, direct) = single().await;
    let lease = object(&raftctl, "lease grant 1h")["id"].clone();
    let lease = lease.as_str().expect("id");
    write(&raftctl, &format!("put default leased v --lease {lease}"));
    let before = put(&direct, "stays", "v").await.revision;
    let deleted = write(&raftctl, "del default leased stays");
    write(&raftctl, &format!("lease revoke {lease}"));

    let exported = run(&raftctl, &format!("export default --revision {before}"));
    assert_eq!(
        exported.stderr,
        "warning: the export omits 1 key whose TTL has passed\n"
    );
    let imported = raftctl.run_with_input(&exported.stdout, &["-q", "import", "copy"]);
    imported.prints("");
    run(&raftctl, "ls copy --keys-only -o plain").prints("stays\n");

    fails(&raftctl, "undo default leased --yes", 4, "not_restorable");
    let skipped = "warning: key \"leased\" is skipped: its previous value would have expired\n";
    run(&raftctl, &format!("undo default --revision {deleted} -qy")).is(0, "", skipped);
    run(&raftctl, "ls default --keys-only -o plain").prints("stays\n");
}

#[tokio::test]
async fn undo_asks_and_never_overwrites_a_later_change() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "k", "good").await;
    let bad = put(&direct, "k", "bad").await.revision;
    fails(&raftctl, "undo default k", 10, "confirmation_required");
    fails(&raftctl, "undo default other --yes", 3, "change_not_found");
    fails(&raftctl, "undo default --yes", 2, "usage");
    fails(&raftctl, "undo default --prefix= --yes", 2, "usage");
    let plan = object(&raftctl, "undo default --dry-run --yes");
    assert_eq!(plan["undone"], bad.to_string());
    assert_eq!(plan["keys"][0]["effect"], "revert");
    run(&raftctl, "get default k").prints("bad");

    let ask = || {
        let terminal = Terminal::raftctl(cluster.address(0), &["undo", "default", "k"]);
        terminal.expect("Continue?");
        terminal
    };
    let mut terminal = ask();
    terminal.expect("-bad\n+good\n");
    let later = put(&direct, "k", "later").await.revision;
    terminal.press("y");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 4, "{shown}");
    assert!(
        shown.contains(&format!("revision {later} changed key \"k\"")),
        "{shown}"
    );
    run(&raftctl, "get default k").prints("later");

    let mut terminal = ask();
    terminal.press("y");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 0, "{shown}");
    run(&raftctl, "get default k").prints("bad");
}

#[tokio::test]
async fn the_offered_command_reverts_a_delete_and_then_its_undo() {
    let (cluster, raftctl, direct) = single().await;
    // Only the option names the cluster.
    let named = |arguments: &[&str]| {
        Raftctl::new("").run(&[&["-e", cluster.address(0), "--yes"], arguments].concat())
    };
    for prefix in ["", "-it's $HOME", "a\n\\\x1b"] {
        for name in ["1", "2"] {
            let key = format!("{prefix}{name}");
            direct.put("my app", key, "v").await.expect("put");
        }
        let deleted = named(&["del", "my app", "--prefix", prefix]);
        let undone = paste(&deleted);
        raftctl.run(&["count", "my app"]).prints("2\n");
        paste(&undone);
        raftctl.run(&["count", "my app"]).prints("0\n");
    }

    put(&direct, "a", "v").await;
    put(&direct, "b", "v").await;
    let txn = cluster.directory().join("txn.json");
    let operations = r#"[{"delete": {"key": "a"}}, {"delete": {"key": "b"}}]"#;
    let document = format!(r#"{{"namespace": "default", "then": {operations}}}"#);
    std::fs::write(&txn, document).expect("file");
    paste(&named(&["txn", "-f", txn.to_str().expect("path")]));
    run(&raftctl, "count default").prints("2\n");
    run(&raftctl, "-q del default a b").prints("");
}

#[tokio::test]
async fn a_restricted_user_is_named_and_can_undo_within_its_prefixes() {
    let cluster = closed::start(1, &[]).await;
    // Earlier writes have no history.
    closed::wait_for_level(&cluster).await;
    let add = ["user", "add", "app", "write:default/a/", "write:default/b/"];
    let added = closed::local(&cluster, 0, &add);
    let token: Token = added.text().trim().parse().expect("token");
    let file = cluster.directory().join("app token");
    std::fs::write(&file, &added.stdout).expect("file");
    let app = Raftctl::new(cluster.address(0)).with_token(Some(&token));
    for key in ["a/1", "a/2", "b/1"] {
        write(&app, &format!("put default {key} v"));
    }
    assert_eq!(object(&app, "history default a/1")["user"], "app");

    let access = [
        "-e",
        cluster.address(0),
        "--token-file",
        file.to_str().expect("path"),
    ];
    let delete = [&access[..], &["del", "default", "a/1", "a/2"]].concat();
    paste(&Raftctl::new("").run(&delete));
    run(&app, "count default a/").prints("2\n");

    let both = run(&app, "del default a/1 b/1").stderr;
    assert!(
        both.contains("for each key: raftctl undo default KEY --revision "),
        "{both}"
    );
    for line in [
        "history default",
        "undo default --dry-run",
        "history purge default a/1 --yes",
    ] {
        fails(&app, line, 8, "forbidden");
    }
}

#[tokio::test]
async fn a_purge_erases_past_values_and_keeps_current_ones() {
    let (_cluster, raftctl, _) = single().await;
    let leaked = write(&raftctl, "put purge k secret");
    let other = write(&raftctl, "put purge other old");
    write(&raftctl, "put purge k current");
    let last = write(&raftctl, "put purge other new");
    let refused = fails(
        &raftctl,
        "history purge purge k",
        10,
        "confirmation_required",
    );
    assert!(refused.to_string().contains("the current value stays"));
    fails(&raftctl, "history purge none k", 3, "namespace_not_found");
    assert_eq!(run(&raftctl, "history purge purge --yes").code, 2);
    let misspelled = run(&raftctl, "history purge purge kk --yes").stderr;
    assert!(misspelled.contains("check its spelling"), "{misspelled}");

    write(&raftctl, "history purge purge k --yes");
    fails(
        &raftctl,
        &format!("get purge k --revision {leaked}"),
        4,
        "compacted",
    );
    let shown = run(&raftctl, "history --diff -- purge k").text();
    assert!(
        shown.contains("+current") && !shown.contains("secret"),
        "{shown}"
    );
    run(&raftctl, &format!("get purge other --revision {other}")).prints("old");

    write(&raftctl, "history purge purge --all --yes");
    assert_eq!(changes(&raftctl, "-- purge"), [""; 0]);
    let gone = fails(
        &raftctl,
        &format!("undo purge --revision {last} -y"),
        4,
        "compacted",
    );
    assert!(
        gone.to_string()
            .contains(&format!("revision {last} are not kept"))
    );
    run(&raftctl, "get purge k").prints("current");
}

#[tokio::test]
async fn a_history_is_turned_off_and_on() {
    let (_cluster, raftctl, _) = single().await;
    let created = object(&raftctl, "ns create quiet --history off");
    assert_eq!(created.get("history"), None);
    assert!(run(&raftctl, "ns ls").text().ends_with("  off\n"));
    write(&raftctl, "put quiet k v");
    let error = fails(&raftctl, "history quiet", 4, "no_history");
    assert!(
        error
            .to_string()
            .contains("raftctl ns set quiet --history 24h")
    );
    let question = run(&raftctl, "del quiet --prefix k").stderr;
    assert!(question.contains("keeps no history"), "{question}");
    let deleted = run(&raftctl, "del quiet --prefix k --yes");
    let warning =
        "warning: deleting 1 key in namespace \"quiet\" cannot be undone: it keeps no history\n";
    assert_eq!((deleted.code, deleted.stderr.as_str()), (0, warning));

    let limits = |line: &str| {
        let namespace = object(&raftctl, line);
        ["max_age_ms", "max_bytes"].map(|name| namespace["history"][name].as_u64())
    };
    let hour = Some(3_600_000);
    assert_eq!(limits("ns set quiet --history 1h"), [hour, None]);
    assert_eq!(
        limits("ns set quiet --history-bytes 1MiB"),
        [hour, Some(1 << 20)]
    );
    assert_eq!(limits("ns set quiet --history-bytes default"), [hour, None]);
    assert_eq!(
        limits("ns create cache --default-ttl 1m --history 1h"),
        [hour, None]
    );
    write(&raftctl, "put quiet k v");
    let off = "ns set quiet --history off";
    fails(&raftctl, off, 10, "confirmation_required");
    assert_eq!(changes(&raftctl, "quiet"), ["put k"]);
    assert_eq!(limits(&format!("{off} --yes")), [None, None]);
    fails(
        &raftctl,
        "ns create odd --history off --history-bytes 1MiB",
        2,
        "usage",
    );
    fails(&raftctl, "ns describe odd", 3, "namespace_not_found");
}

#[tokio::test]
async fn a_delete_warns_if_the_history_has_no_room_for_it() {
    let cluster = Cluster::start_many(1, &["--max-memory", "16MiB"]).await;
    let (raftctl, direct) = (cluster.raftctl(0), cluster.direct(0).await);
    for number in 0..14 {
        let (key, value) = (format!("k{number}"), vec![b'v'; 1_000_000]);
        direct.put("default", key, value).await.expect("put");
    }
    let deleted = run(&raftctl, "del default --prefix k --yes");
    let warning = "warning: deleting 14 keys in namespace \"default\" cannot be undone: memory or \
                   disk space is too low to keep the values, so the history also loses its earlier changes\n";
    assert_eq!((deleted.code, deleted.stderr.as_str()), (0, warning));
}
