//! Tab completes the names that exist.

use std::process::Command;

use crate::harness::cluster::{Access, Cluster, Terminal, finish, wait_for};

fn raftctl(cluster: &Cluster) -> Command {
    let mut command = cluster.raftctl(0).command();
    command.env("HOME", cluster.directory());
    command
}

/// Returns the completions for a line, as the script for bash requests them.
async fn tab(cluster: &Cluster, line: &str) -> Vec<String> {
    let tail = line.rsplit(' ').next().expect("word");
    // On a busy machine, the cluster may not answer in time. Options are then all that is left.
    wait_for(line, async || {
        let mut command = raftctl(cluster);
        command
            .env("RAFTCTL_COMPLETE", "bash-line")
            .args(["--", &format!("raftctl {line}"), tail]);
        let text = finish(&mut command, None).text();
        (!text.is_empty() && !text.contains("--quiet"))
            .then(|| text.lines().map(str::to_owned).collect())
    })
    .await
}

#[tokio::test]
async fn keys_users_tokens_and_contexts_are_completed() {
    let cluster = Access::Closed.start(1, &[]).await;
    let run = |line: &str| {
        let run = finish(raftctl(&cluster).args(line.split(' ')), None);
        assert_eq!(run.code, 0, "{line}: {}", run.stderr);
        run.text()
    };
    let others = ["--yes", "bell\u{7}", "big0", "user:1:name", "user:2"].map(str::to_owned);
    let keys = (0..2000).map(|it| format!("big/{it:04}")).chain(others);
    let lines: Vec<_> = keys
        .map(|key| serde_json::json!({"key": key, "value": "v"}).to_string())
        .collect();
    let import = cluster
        .raftctl(0)
        .run_with_input(lines.join("\n").as_bytes(), &["import", "shop"]);
    assert_eq!(import.code, 0, "{}", import.stderr);
    run("user add web monitor");
    run("role set staff monitor");
    run(&format!("login {} --name production", cluster.address(0)));

    for (line, expected) in [
        ("del shop ", "big/ big0 user:"),
        ("--context production get shop user:", "user:1: user:2"),
        ("history purge shop user:1:", "user:1:name"),
        ("export shop --prefix u", "user:"),
        ("cp shop --prefix u", "user:"),
        ("mv shop big0 sh", "shop"),
        ("cp default a shop u", "user:"),
        ("tui shop u", "user:"),
        ("user rm ", "tests web"),
        ("token new w", "web"),
        ("role rm ", "staff"),
        ("context use ", "production"),
        ("status --context=p", "--context=production"),
        ("user ls --js", "--json"),
        ("help exi", "exit-codes"),
    ] {
        // A search that runs out of time omits names.
        wait_for(line, async || {
            (tab(&cluster, line).await.join(" ") == expected).then_some(())
        })
        .await;
    }
    let many = tab(&cluster, "get shop big/").await;
    assert_eq!(many[99..], ["big/0099", "big/1999"]);
    let tokens = run("token ls -o plain");
    let mut ids: Vec<_> = tokens
        .lines()
        .filter_map(|it| it.split('\t').next())
        .collect();
    ids.sort_unstable();
    assert_eq!(tab(&cluster, "token rm ").await, ids);
}

#[tokio::test]
async fn bash_passes_a_completed_key_as_it_is() {
    let cluster = Cluster::single(&[]).await;
    let mut bash = Terminal::bash(cluster.address(0));
    bash.press("unset HISTFILE; source <(raftctl completion bash)\r");
    let mut attempt = 0;
    for (key, typed) in [
        ("a $(echo b) `echo c`;*!'\"\\", "a\t"),
        ("user:x=1@y/my name", "u\t\t\t"),
        ("quoted $HOME", "'q\t"),
    ] {
        let value = format!("value of {} bytes", key.len());
        cluster
            .raftctl(0)
            .run(&["-q", "put", "my shop", key, &value])
            .prints("");
        // On a busy machine, the cluster may not answer in time.
        wait_for(key, async || {
            attempt += 1;
            // The comment ends a quote that has stayed open.
            bash.press(&format!(
                "raftctl get my\t{typed} #'\recho done $(({attempt})).\r"
            ));
            bash.expect(&format!("done {attempt}."));
            bash.text().contains(&value).then_some(())
        })
        .await;
    }
}
