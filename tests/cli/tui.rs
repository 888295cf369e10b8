//! The dashboard on a real terminal, with real members.

use std::{ffi::OsStr, fs, os::unix::fs::PermissionsExt};

use common::types::{Change, Consistency, Operation, Put, Txn};

use crate::harness::{
    cluster::{Cluster, Kind, Screen, wait_for},
    resp,
};

fn open(cluster: &Cluster, arguments: &[&str]) -> Screen {
    Screen::open(&cluster.endpoints(), arguments, &Kind::default())
}

/// Returns whether a dialog or the help is open.
fn is_open(screen: &Screen) -> bool {
    let text = screen.text();
    text.contains("Esc close") || text.contains("Cancel") || text.contains("working")
}

/// Presses keys that end a dialog or the help, and waits until it is closed. A dialog takes all keys until
/// its own reply arrives, and the change may be visible before that.
pub(super) fn answer(screen: &mut Screen, keys: &str) {
    // A frame arrives in parts, and its first lines alone look closed.
    screen.wait("a dialog or the help is open", is_open);
    screen.press(keys);
    screen.wait("nothing is open", |screen| !is_open(screen));
}

/// Quits, and checks that the terminal is restored.
pub(super) fn quit(mut screen: Screen) {
    // A dialog would take the key.
    screen.wait("nothing is open", |screen| !is_open(screen));
    screen.press("q");
    assert_eq!(screen.finish(), 0, "{}", screen.text());
    assert!(!screen.is_taken());
}

/// Closes a dialog or the help. The next key must not follow at once: after an Esc it would be read as
/// that key with Alt.
fn close(screen: &mut Screen) {
    answer(screen, "\x1b");
}

/// Returns the name of a member.
fn name(index: usize) -> String {
    format!("n{}", index + 1)
}

/// Waits until the header names the current leader, and returns that leader.
async fn expect_leader(cluster: &Cluster, screen: &Screen) -> usize {
    wait_for("the header names the leader", async || {
        let leader = cluster.leader_now().await?;
        let text = format!("leader \u{2605} {}", name(leader));
        screen.header().contains(&text).then_some(leader)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_with_a_failover_and_a_transfer() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let put = async |key: &'static str, value: &'static str| {
        let request = Put::new("sessions", key, value);
        client.write(request).await.expect("a put");
    };
    put("user:1", r#"{"uid": 1}"#).await;

    let mut screen = open(&cluster, &[]);
    expect_leader(&cluster, &screen).await;
    screen.expect("3 of 3 up");
    assert!(screen.header().contains("term"), "{}", screen.header());
    for member in ["n1", "n2", "n3"] {
        screen.expect(member);
    }

    // The browser shows what another client writes.
    screen.press("4");
    screen.expect("sessions");
    screen.press(":ns sessions\r");
    screen.expect("user:1");
    screen.expect(r#""uid": 1"#);
    put("user:2", "two").await;
    screen.expect("user:2");
    put("user:1", r#"{"uid": 1, "cart": []}"#).await;
    screen.expect("cart");
    client
        .write(common::types::Delete {
            namespace: "sessions".to_owned(),
            keys: vec!["user:2".into()],
            condition: None,
            previous: false,
        })
        .await
        .expect("a delete");
    screen.wait("the key is gone", |screen| {
        !screen.text().contains("user:2")
    });

    // The leader dies: the header shows it on every screen, the overview names the cause.
    cluster.followers_connected().await;
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    let heir = expect_leader(&cluster, &screen).await;
    screen.expect("2 of 3 up");
    put("user:3", "three").await;
    screen.expect("user:3");
    screen.press("1");
    screen.expect(&format!("{} elected in term", name(heir)));
    screen.expect("process ended");
    screen.expect("down");
    cluster.member(leader).start();
    screen.expect("3 of 3 up");

    // The dialog to transfer leadership: a field, Cancel, Transfer.
    cluster.settled().await;
    screen.press("T");
    answer(&mut screen, "\t\r");
    assert_eq!(cluster.leader().await, heir, "cancelled");
    screen.press("T");
    screen.expect("Cancel");
    screen.press("\t\t\r");
    screen.wait("another leader", |screen| {
        let header = screen.header();
        header.contains("leader \u{2605}") && !header.contains(&format!("\u{2605} {}", name(heir)))
    });
    assert_ne!(cluster.leader().await, heir);
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_is_shown_until_it_ends() {
    let mut cluster = Cluster::start(&[]).await;
    let mut screen = open(&cluster, &[]);
    let leader = expect_leader(&cluster, &screen).await;
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    for index in &others {
        cluster.member(*index).kill();
    }
    screen.expect("1 of 3 up");
    cluster.member(leader).kill();
    screen.expect("no member replies");
    // Keys still work.
    screen.press("?");
    screen.expect("Keys");
    close(&mut screen);
    screen.press("2");
    screen.wait("the age of the data", |screen| {
        screen.header().contains("s old")
    });
    for index in [0, 1] {
        cluster.member(index).start();
    }
    screen.expect("2 of 3 up");
    expect_leader(&cluster, &screen).await;
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edit_that_conflicts_with_another_write_is_rejected() {
    let cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    direct.put("default", "k", "original").await.expect("a put");
    // An editor that waits for a file, so that another client can write first.
    let editor = cluster.directory().join("editor");
    let (opened, go_on) = (
        cluster.directory().join("opened"),
        cluster.directory().join("go-on"),
    );
    let script = format!(
        "#!/bin/sh\ntouch '{}'\nwhile [ ! -e '{}' ]; do sleep 0.02; done\nprintf mine > \"$1\"\n",
        opened.display(),
        go_on.display()
    );
    fs::write(&editor, script).expect("a script");
    fs::set_permissions(&editor, fs::Permissions::from_mode(0o755)).expect("a program");
    let kind = Kind {
        variables: &[("EDITOR", editor.as_os_str())],
        ..Kind::default()
    };
    let mut screen = Screen::open(&cluster.endpoints(), &[], &kind);
    screen.expect("leader");
    screen.press(":ns default\r");
    screen.expect("original");
    screen.press("e");
    wait_for("the editor is open", async || opened.exists().then_some(())).await;
    direct.put("default", "k", "second").await.expect("a put");
    fs::write(&go_on, "").expect("a file");
    screen.expect("Cancel");
    screen.press("\t\r");
    screen.expect("k was changed");
    let value = async || {
        let found = direct.get("default", "k", Consistency::Linearizable).await;
        found.expect("a get").entry.map(|entry| entry.value)
    };
    assert_eq!(value().await, Some("second".into()), "not overwritten");
    close(&mut screen);
    // Without another write, the text is written.
    screen.wait("the dialog is closed", |screen| {
        !screen.text().contains("Cancel")
    });
    screen.press("e");
    screen.expect("Cancel");
    screen.press("\t\r");
    wait_for("the edit is written", async || {
        (value().await == Some("mine".into())).then_some(())
    })
    .await;
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_put_in_a_dialog_unless_read_only() {
    let cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    direct.put("default", "k", "v").await.expect("a put");
    let mut screen = open(&cluster, &[]);
    screen.expect("leader");
    screen.press(":ns default\r");
    screen.expect("k ");
    screen.press("a");
    // Key, value, TTL, Cancel, Put.
    answer(&mut screen, "typed\tby hand\t\t\t\r");
    screen.expect("typed");
    wait_for("the key", async || {
        let found = direct
            .get("default", "typed", Consistency::Linearizable)
            .await;
        found.ok()?.entry.filter(|entry| entry.value == "by hand")
    })
    .await;
    quit(screen);

    let mut screen = open(&cluster, &["--read-only"]);
    screen.expect("leader");
    screen.press(":ns default\r");
    screen.expect("typed");
    for key in ["a", "e", "\x04", "T", "p"] {
        screen.press(key);
    }
    screen.press("?");
    screen.expect("Keys");
    assert!(!screen.text().contains("transfer"), "{}", screen.text());
    assert!(!screen.text().contains("Cancel"), "{}", screen.text());
    close(&mut screen);
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_spares_a_value_that_was_not_shown() {
    // Only a hash with more than 128 fields lists them.
    let fields = Vec::from_iter((0..200).map(|number| format!("f{number} shown")));
    let hash = format!("HSET k {}", fields.join(" "));

    // What to store, how to open the dialog, its text, the newer write, and a read that shows the effect.
    let cases = [
        (
            "SET k shown",
            "\x04",
            "be undone",
            "SET k newer",
            "EXISTS k",
        ),
        (
            "SET k shown",
            "t1h\r",
            "Current TTL",
            "SET k newer",
            "TTL k",
        ),
        // The dialog for a put follows the key, unless the screen is frozen.
        (
            "SET k shown",
            " ak\tmine\t\r",
            "Overwrites",
            "SET k newer",
            "GET k",
        ),
        (
            &hash,
            "\r\x04",
            "Delete an element",
            "HSET k f0 newer",
            "HLEN k",
        ),
    ];

    let cluster = Cluster::single(&[]).await;
    let large_hashes = ["-q", "ns", "set", "default", "--large-hashes", "on"];
    cluster.raftctl(0).run(&large_hashes).prints("");
    let mut redis = resp::Client::connect(cluster.address(0));

    for (store, keys, dialog, write, read) in cases {
        redis.run(&format!("DEL k; {store}"));
        let mut screen = open(&cluster, &["default"]);
        screen.expect("shown");
        screen.press(keys);
        screen.expect(dialog);

        redis.run(write);
        let newer = redis.run(read);
        screen.press("y");
        screen.expect("has changed since it was shown");
        assert_eq!(redis.run(read), newer, "{dialog}");

        answer(&mut screen, "y");
        assert_ne!(redis.run(read), newer, "{dialog}");
        quit(screen);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_list_comes_back() {
    let cluster = Cluster::single(&[]).await;
    let mut redis = resp::Client::connect(cluster.address(0));
    redis.run("RPUSH queue first second; FLUSHDB");
    let mut screen = open(&cluster, &[]);
    screen.expect("leader");
    screen.press(":ns default\rD");
    // The overview has the name of the key, too.
    screen.expect("- (list of 2)");
    screen.press("U");
    screen.expect("+ recreate  queue");
    answer(&mut screen, "\t\r");
    screen.expect("The history has no deleted keys.");
    assert_eq!(redis.run("LLEN queue"), "2");
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_and_a_delete_are_found_in_the_history_and_undone() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    let config = client.namespace("config");
    for value in ["port = 80\ntls = on", "port = 81\ntls = on"] {
        config.put("app", value).await.expect("a put");
    }
    // More keys than a page of the history has.
    let puts = (0..510).map(|number| {
        config
            .put(format!("job:{number:03}"), "queued")
            .into_future()
    });
    for puts in Vec::from_iter(puts).chunks_mut(30) {
        futures::future::try_join_all(puts).await.expect("puts");
    }
    config.delete_prefix("job:").await.expect("a delete");
    let mut screen = open(&cluster, &[]);
    screen.expect("leader");
    screen.press(":ns config\r");
    screen.expect("port = 81");

    screen.press("h");
    screen.expect("- port = 80");
    screen.expect("+ port = 81");
    screen.press("u");
    screen.expect("~ revert    app");
    screen.expect("Cancel");
    screen.press("\t\r");
    screen.expect("restored 1 key");
    screen.expect("+ port = 80");
    let app = config.get("app").await.expect("a get").expect("the key");
    assert_eq!(app.value, "port = 80\ntls = on");
    // The undo is a later change of the key.
    screen.press("ju");
    screen.expect("Cannot undo");
    screen.press("\r");

    screen.press("D");
    screen.expect("1 of 500+");
    screen.expect("- queued");
    screen.press("G");
    screen.expect("500 of 510");
    screen.press("U");
    screen.expect("Restores 510 keys.");
    answer(&mut screen, "\t\r");
    screen.expect("The history has no deleted keys.");
    assert_eq!(config.count("job:").await.expect("a count"), 510);

    let off = config.set_history(Change::Clear, Change::Keep).await;
    assert_eq!(off.expect("a change"), None);
    screen.press("H");
    screen.expect("The namespace keeps no history.");
    screen.press("5");
    screen.expect("port = 80");
    screen.press("\x04");
    screen.expect("This cannot be undone: the namespace");
    close(&mut screen);
    screen.press("4");
    screen.expect(" off ");
    screen.press("acache\r10m");
    screen.expect("it gets no history");
    answer(&mut screen, "\r\r\r\r");
    screen.expect("created namespace cache without a history");
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_goes_back_to_a_moment_and_its_past_is_erased() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    let config = client.namespace("config");
    let color = async || {
        config
            .get("color")
            .await
            .expect("a get")
            .expect("the key")
            .value
    };
    let good = config.put("color", "white").await.expect("a put").revision;
    config.put("color", "green").await.expect("a put");
    let puts =
        ["red", "black", "blue"].map(|value| Operation::Put(Put::new("config", "color", value)));
    let txn = Txn {
        then: puts.into(),
        ..Txn::default()
    };
    client.write(txn).await.expect("a transaction");
    let mut screen = open(&cluster, &[]);
    screen.expect("leader");
    screen.press(":ns config\r");
    screen.expect("blue");
    screen.press("h");
    screen.expect("+ blue");
    screen.press("ju");
    screen.expect("Reverts all 3 changes");
    close(&mut screen);
    screen.press("ku");
    screen.expect("Restores 1 key.");
    answer(&mut screen, "\t\r");
    assert_eq!(color().await, "green");

    screen.press(&format!("d{good}\r\r"));
    screen.expect("- white");
    screen.expect("+ green");
    screen.press("b\r\r");
    screen.expect("Discards 5 changes");
    screen.expect("+ white");
    config.put("later", "v").await.expect("a put");
    screen.press("\t\r");
    screen.expect("changed later after the preview");
    assert_eq!(color().await, "green");
    screen.press("\rU");
    screen.expect("Restores 1 key and deletes 1 key.");
    screen.press("\t\r");
    screen.expect("No key differs from that state.");
    assert_eq!(color().await, "white");

    screen.press("5");
    screen.expect("white");
    screen.press("h");
    screen.expect("- green");
    screen.press("p");
    answer(&mut screen, "\t\r");
    screen.expect("from the files of all members");
    screen.expect("The previous value is not kept");
    screen.press("P");
    answer(&mut screen, "config\r\r");
    screen.expect("The history has no change of this key.");
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_keeps_the_type_of_its_key() {
    let cluster = Cluster::single(&[]).await;
    let import = ["-q", "import", "config", "--format", "yaml"];
    let settings = b"{debug: true}";
    let imported = cluster.raftctl(0).run_with_input(settings, &import);
    imported.prints("");
    let mut screen = open(&cluster, &[]);
    screen.expect("leader");
    screen.press(":ns config\r");
    screen.expect("boolean");
    screen.press("adebug\tfalse\t\t\t\r");
    screen.expect("version 2");
    quit(screen);

    let export = ["export", "config", "--format", "json", "--nested"];
    let exported = cluster.raftctl(0).run(&export).text();
    assert!(exported.contains("\"debug\": false"), "{exported}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_size_and_content_is_shown() {
    let cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    for (key, value) in [
        ("\u{65e5}\u{672c}\u{8a9e}", "\u{1f600}".to_owned()),
        ("esc\u{1b}]0;title\u{7}", "\u{1b}[31mred".to_owned()),
        ("large", "x".repeat(1024 * 1024)),
        ("lines", "\r\n\t".repeat(10_000)),
    ] {
        direct.put("default", key, value).await.expect("a put");
    }
    let mut screen = open(&cluster, &[]);
    screen.expect("leader");
    screen.press(":ns default\r");
    screen.expect("large");
    for _ in 0..4 {
        screen.press("j");
        for _ in 0..3 {
            screen.press("v");
        }
    }
    for (columns, lines) in [(40, 10), (80, 24), (300, 100), (50, 12), (20, 3), (120, 35)] {
        screen.resize(columns, lines);
        // No Esc: it could be read together with the next key.
        for key in ["1", "2", "3", "4", "5", "6", "?", "?", ":", "\x7f"] {
            screen.press(key);
        }
    }
    screen.press("5");
    screen.expect("large");
    assert!(!screen.text().contains('\u{1b}'));
    // The program may see only the last size, which it has already.
    screen.resize(40, 10);
    screen.resize(120, 35);
    screen.expect("large");
    screen.expect("q quit");
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_restores_the_terminal() {
    let cluster = Cluster::single(&[]).await;
    let mut screen = open(&cluster, &[]);
    screen.expect("leader");
    assert!(screen.is_taken());
    let process = rustix::process::Pid::from_raw(screen.process().cast_signed());
    let process = process.expect("a process");
    rustix::process::kill_process(process, rustix::process::Signal::TERM).expect("a signal");
    assert_eq!(screen.finish(), 143);
    assert!(!screen.is_taken());
}

#[tokio::test]
async fn without_a_terminal_it_suggests_another_command() {
    let cluster = Cluster::single(&[]).await;
    let run = cluster.raftctl(0).run(&["tui"]);
    assert_eq!(run.code, 2);
    assert!(run.stderr.contains("status --watch"), "{}", run.stderr);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_needs_no_colour() {
    let cluster = Cluster::start(&[]).await;
    let kind = Kind {
        variables: &[("NO_COLOR", OsStr::new("1"))],
        ..Kind::default()
    };
    let mut screen = Screen::open(&cluster.endpoints(), &[], &kind);
    screen.expect("leader ★ n");
    screen.press("?");
    screen.expect("Esc close");
    assert!(!screen.colored().contains(";5;"), "{}", screen.colored());
    assert!(!screen.colored().contains("8;2;"), "{}", screen.colored());
    close(&mut screen);
    quit(screen);
}
