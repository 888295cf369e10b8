//! raftctl on a terminal: prompts, escaping and interrupts.

use common::types::Consistency;

use crate::harness::cluster::{Cluster, Direct, Terminal, wait_for};

async fn single() -> (Cluster, Direct) {
    let cluster = Cluster::single(&[]).await;
    let direct = cluster.direct(0).await;
    (cluster, direct)
}

async fn value(direct: &Direct, key: &'static str) -> Option<String> {
    let found = direct.get("default", key, Consistency::Linearizable).await;
    let entry = found.expect("get").entry?;
    Some(String::from_utf8_lossy(&entry.value).into_owned())
}

/// Runs a command without input.
fn run(cluster: &Cluster, arguments: &[&str]) -> (String, u32) {
    Terminal::raftctl(cluster.address(0), arguments).finish()
}

#[tokio::test]
async fn get_adds_a_newline_and_escapes_control_characters() {
    let (cluster, direct) = single().await;
    direct
        .put("default", "k", "a\u{1b}[31mred\u{7}\nb")
        .await
        .expect("put");
    direct.put("default", "empty", "").await.expect("put");
    let shown = run(&cluster, &["get", "default", "k"]);
    assert_eq!(shown, ("a\\x1b[31mred\\x07\nb\n".to_owned(), 0));
    assert_eq!(
        run(&cluster, &["get", "default", "empty"]),
        ("\n".to_owned(), 0)
    );
    let (shown, code) = run(&cluster, &["get", "default", "no\u{1b}key"]);
    assert_eq!(code, 3);
    assert_eq!(
        shown,
        "error: key \"no\\x1bkey\" not found in namespace \"default\"\n"
    );
}

#[tokio::test]
async fn no_format_sends_control_characters() {
    let (cluster, direct) = single().await;
    let value = "a\u{1b}[2J\u{9b}2J";
    direct.put("default", "k", value).await.expect("put");

    let formats = ["env", "dotenv", "docker", "systemd", "csv", "json", "yaml"];
    let mut lines = Vec::from(formats.map(|format| format!("export default --format {format}")));
    lines.extend(["export default", "ls default -o json"].map(str::to_owned));

    for line in lines {
        let (shown, _) = run(&cluster, &Vec::from_iter(line.split(' ')));
        assert!(
            !shown.contains("\u{1b}[2J") && !shown.contains('\u{9b}'),
            "{line}: {shown:?}"
        );
        assert!(shown.contains("2J"), "{line}: {shown:?}");
    }
}

#[tokio::test]
async fn ls_truncates_lines_to_the_terminal_width() {
    let (cluster, direct) = single().await;
    direct
        .put("default", "k", "v".repeat(500))
        .await
        .expect("put");
    let (shown, code) = run(&cluster, &["ls", "default"]);
    assert_eq!(code, 0);
    let lines: Vec<&str> = shown.lines().collect();
    assert_eq!(lines.len(), 2, "{shown}");
    assert_eq!(lines[1].chars().count(), 100);
    assert!(lines[1].ends_with('\u{2026}'), "{shown}");
}

#[tokio::test]
async fn put_prompts_for_a_missing_value() {
    let (cluster, direct) = single().await;
    let mut terminal = Terminal::raftctl(cluster.address(0), &["put", "default", "k"]);
    terminal.expect("Value of \"k\"");
    terminal.press("typed by hand\r");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 0, "{shown}");
    assert!(shown.contains("OK  revision "), "{shown}");
    assert_eq!(value(&direct, "k").await.as_deref(), Some("typed by hand"));
    // Empty input is an empty value.
    let mut terminal = Terminal::raftctl(cluster.address(0), &["put", "default", "empty"]);
    terminal.expect("Value of \"empty\"");
    terminal.press("\r");
    assert_eq!(terminal.finish().1, 0);
    assert_eq!(value(&direct, "empty").await.as_deref(), Some(""));
    // Without prompts, a missing value is an error.
    let (shown, code) = run(&cluster, &["--no-input", "put", "default", "none"]);
    assert_eq!(code, 2);
    assert!(
        shown.starts_with("error: the value is missing\n"),
        "{shown}"
    );
    assert_eq!(value(&direct, "none").await, None);
}

#[tokio::test]
async fn deleting_a_prefix_needs_confirmation() {
    let (cluster, direct) = single().await;
    for key in ["a/1", "a/2"] {
        direct.put("default", key, "v").await.expect("put");
    }
    let arguments = ["del", "default", "--prefix", "a/"];
    let question = "This deletes 2 keys (every key that begins with \"a/\") in namespace \
                    \"default\". Continue? [y/N]";
    for answer in ["n", "\r"] {
        let mut terminal = Terminal::raftctl(cluster.address(0), &arguments);
        terminal.expect(question);
        terminal.press(answer);
        let (shown, code) = terminal.finish();
        assert_eq!(code, 10, "{shown}");
        assert!(
            shown.ends_with("error: not confirmed; nothing was changed\n"),
            "{shown}"
        );
        assert_eq!(value(&direct, "a/1").await.as_deref(), Some("v"));
    }
    let (shown, code) = run(&cluster, &[&["--no-input"], &arguments[..]].concat());
    assert_eq!(code, 10, "{shown}");
    assert!(shown.contains("hint: add --yes"), "{shown}");

    let mut terminal = Terminal::raftctl(cluster.address(0), &arguments);
    terminal.expect(question);
    terminal.press("y");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 0, "{shown}");
    let named = format!("Cluster: {}", cluster.address(0));
    assert!(shown.contains(&named), "{shown}");
    assert!(shown.contains("OK  deleted 2  revision "), "{shown}");
    assert_eq!(value(&direct, "a/1").await, None);
}

#[tokio::test]
async fn deleting_a_namespace_requires_typing_its_name() {
    let (cluster, direct) = single().await;
    direct.put("orders", "k", "v").await.expect("put");
    let arguments = ["ns", "delete", "orders"];
    let question = "This deletes namespace \"orders\" and the 1 key in it (there is no undo). \
                    Type orders to confirm";
    for answer in ["\r", "order\r", "y\r", "orders2\r"] {
        let mut terminal = Terminal::raftctl(cluster.address(0), &arguments);
        terminal.expect("Type orders to confirm");
        terminal.press(answer);
        let (shown, code) = terminal.finish();
        assert_eq!(code, 10, "{answer:?}: {shown}");
        let counted = direct.count("orders", Consistency::Linearizable).await;
        assert_eq!(counted.expect("namespace").count, 1);
    }
    let mut terminal = Terminal::raftctl(cluster.address(0), &arguments);
    terminal.expect("Type orders to confirm");
    let shown = terminal.text().replace('\n', "");
    assert!(shown.contains(question), "{shown}");
    terminal.press("orders\r");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 0, "{shown}");
    assert!(
        shown.contains("OK  deleted orders with 1 key  revision "),
        "{shown}"
    );
    let counted = direct.count("orders", Consistency::Linearizable).await;
    assert_eq!(counted.unwrap_err().code().as_str(), "namespace_not_found");
}

#[tokio::test]
async fn ctrl_c_at_a_prompt_changes_nothing() {
    let (cluster, direct) = single().await;
    direct.put("default", "a/1", "v").await.expect("put");
    let before = cluster.status(0).await.expect("status").last_log;
    for arguments in [
        &["del", "default", "--prefix", "a/"][..],
        &["put", "default", "a/1"],
    ] {
        let mut terminal = Terminal::raftctl(cluster.address(0), arguments);
        terminal.expect(if arguments[0] == "put" {
            "Value of"
        } else {
            "Continue?"
        });
        terminal.press("\u{3}");
        let (shown, code) = terminal.finish();
        assert_eq!(code, 130, "{arguments:?}: {shown}");
    }
    assert_eq!(value(&direct, "a/1").await.as_deref(), Some("v"));
    assert_eq!(cluster.status(0).await.expect("status").last_log, before);
}

/// Drops the notes and blank lines of an output. Notes depend on the machine, such as the speed of its disk.
fn without_notes(text: &str) -> Vec<&str> {
    let is_kept = |line: &&str| !line.is_empty() && !line.starts_with("note: ");
    text.lines().filter(is_kept).collect()
}

#[tokio::test]
async fn status_output_differs_from_a_pipe_only_in_symbols() {
    let (cluster, direct) = single().await;
    direct.put("default", "k", "v").await.expect("put");
    let raftctl = cluster.raftctl(0);
    for arguments in [
        &["health"][..],
        &["members", "ls"],
        &["leader", "show"],
        &["ns", "ls"],
        &["count", "default"],
        &["version"],
    ] {
        let (shown, code) = run(&cluster, arguments);
        assert_eq!(code, 0, "{arguments:?}: {shown}");
        let piped = raftctl.run(arguments).text();
        assert_eq!(
            without_notes(&shown),
            without_notes(&piped),
            "{arguments:?}"
        );
    }
    // The other fields contain times and sizes that change.
    let stable = |text: String| text.split('\t').take(15).collect::<Vec<_>>().join("\t");
    let plain = ["status", "-o", "plain"];
    let (shown, code) = run(&cluster, &plain);
    assert_eq!(code, 0);
    assert_eq!(stable(shown), stable(raftctl.run(&plain).text()));
    let (shown, code) = run(&cluster, &["status"]);
    assert_eq!(code, 0);
    assert!(shown.contains("leader \u{2605} n1"), "{shown}");
    let fits = |line: &str| line.chars().count() <= 100;
    assert!(without_notes(&shown).into_iter().all(fits), "{shown}");
}

#[tokio::test]
async fn a_watched_status_is_redrawn_until_ctrl_c() {
    let (cluster, _direct) = single().await;
    let arguments = ["status", "--watch", "--interval", "100ms"];
    let mut terminal = Terminal::raftctl(cluster.address(0), &arguments);
    terminal.expect("every 100ms, Ctrl-C exits");
    // The second status replaces the first one.
    wait_for("a second picture", async || {
        (terminal.text().matches("quorum 1/1  healthy").count() > 1).then_some(())
    })
    .await;
    terminal.press("\u{3}");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 130, "{shown}");
    assert!(!shown.contains("error:"), "{shown}");
}

#[tokio::test]
async fn bash_completes_namespaces_and_members_that_exist() {
    let (cluster, direct) = single().await;
    direct.put("carts", "k", "v").await.expect("put");
    let mut bash = Terminal::bash(cluster.address(0));
    bash.press("source <(raftctl completion bash)\r");
    for (typed, completed) in [
        ("raftctl count ca", "raftctl count carts "),
        ("raftctl members promote ", "raftctl members promote n1 "),
        ("raftctl ns cre", "raftctl ns create "),
    ] {
        // On a busy machine, the cluster may not answer in time. Bash then rings the bell.
        wait_for(completed, async || {
            let rings = |bash: &Terminal| bash.text().matches('\u{7}').count();
            let before = rings(&bash);
            // Ctrl-U clears the line.
            bash.press(&format!("\u{15}{typed}\t"));
            wait_for("a completion or a bell", async || {
                (bash.text().contains(completed) || rings(&bash) > before).then_some(())
            })
            .await;
            bash.text().contains(completed).then_some(())
        })
        .await;
    }
    bash.press("\u{15}exit\r");
    assert_eq!(bash.finish().1, 0);
}
