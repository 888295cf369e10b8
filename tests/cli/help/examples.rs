//! Types every example of the help into a terminal, on one closed cluster, in the order of `raftctl help commands`.
//!
//! Addresses, ids and times are replaced by those of the test, and questions are answered with `--yes`. Each example
//! must succeed.

use std::{collections::HashSet, fs, time::SystemTime};

use super::{entries, pages};
use crate::harness::cluster::{Access, Cluster, Terminal, credentials, wait_for};

/// The files and keys that the examples mention.
const SETUP: &str = r#"
set -o pipefail
unset HISTFILE
raftctl() { command raftctl --yes "$@"; }
first() { raftctl -o plain "$@" | cut -f 1; }
export EDITOR=true TOKEN=$RAFTCTL_TOKEN text=-
mkdir -p .config/fish/completions
for name in server deploy.sh backup.sh reload.sh; do
    printf '#!/bin/sh\necho "$0 runs"\n' > $name && chmod +x $name
done
echo picture > logo.png
echo '192.0.2.9 GET /' > access.log
echo 'mode: fast' > settings.yaml
echo '{"namespace": "bank", "then": [{"put": {"key": "checking", "value": "100"}}]}' > transfer.json
raftctl put default sessions/1 open
raftctl put secrets db/password old
raftctl import default <<< '{"key": "orders", "collection": {"type": "stream", "length": 0}}
{"consumer_group": {"group": "mailers", "last_id": "0-0"}}'
raftctl put config app/level debug
revision=$(first put config app/port 8080)
"#;

/// A part of an example, and what must happen before it.
const BEFORE: &[(&str, &str)] = &[
    (" 1150", "lease=$(first lease grant 1h)"),
    ("role rm", "raftctl user set web monitor"),
    (
        "token rm",
        "token=$(raftctl token ls -o plain | grep -w web | grep -v web-2 | cut -f 1 | tail -n 1)",
    ),
    ("logout", "raftctl login $RAFTCTL_ENDPOINTS --name staging"),
];

/// A part of an example that runs until Ctrl-C, and what it prints once it works.
const ENDLESS: &[(&str, &str)] = &[
    ("raftctl watch config\n", "8080"),
    ("watch config app/ -o plain", "8080"),
    ("--initial", "8080"),
    ("dir --watch", "reload.sh runs"),
    ("--follow", "lease"),
    ("scheduler 192.0.2.7:9000\n", "192.0.2.7"),
    ("--observe", r#":"rival""#),
    ("status --watch", "n3"),
    ("raftctl tui", "Overview"),
];

/// A part of an example, and its replacement.
const PLACEHOLDERS: &[(&str, &str)] = &[
    (" 1150", " $lease"),
    // These show the holder, so they run while there is one.
    (
        "raftctl lock default deploy --show",
        "raftctl lock default deploy -- raftctl lock default deploy --show",
    ),
    (
        "raftctl elect default scheduler --observe",
        "raftctl elect default scheduler rival -- raftctl elect default scheduler --observe",
    ),
    // A login refuses another token than that of RAFTCTL_TOKEN, which would override it.
    (
        "--name production --token-file web.token",
        "--name production",
    ),
    (" 1207", " $revision"),
    ("5f3a9c1e7b20d846", "$token"),
    ("'2026-11-24 17:32'", "$past"),
    ("--at 10m", "--at $past"),
    ("--from 10m", "--from $past"),
    ("--to 10m", "--to $past"),
    ("/mnt/backups", "$HOME/backups"),
    ("--interval 5s", "--interval 10ms"),
    ("--duration 30s", "--duration 100ms --warmup 0s --keys 10"),
];

/// A user at a terminal.
struct Reader {
    bash: Terminal,
    cluster: Cluster,
}

impl Reader {
    /// Runs commands, and returns their output if they fail. Presses Ctrl-C once they have printed `sign`.
    async fn run(&mut self, commands: &str, sign: Option<&str>) -> Result<(), String> {
        let file = self.cluster.directory().join("example");
        fs::write(file, commands).expect("file is written");
        self.bash.clear();
        self.bash.press(". ./example\r");
        let mut is_interrupted = false;
        wait_for(commands, async || {
            let output = self.bash.text();
            if let Some((_, prompt)) = output.split_once("[exit ") {
                let (code, _) = prompt.split_once(']')?;
                let works = code == "0" || (code == "130" && is_interrupted);
                return Some(works.then_some(()).ok_or(format!("{commands}{output}")));
            }
            if !is_interrupted && output.contains(sign?) {
                self.bash.press("\u{3}");
                is_interrupted = true;
            } else if commands.starts_with("raftctl watch") {
                self.cluster
                    .raftctl(0)
                    .run(&["put", "config", "app/port", "8080"]);
            }
            None
        })
        .await
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let text = self.bash.text();
            eprintln!("{}", text.rsplit("[exit ").next().unwrap_or_default());
        }
    }
}

/// Starts the members n1 to n3, and the nodes n4 to n6, which wait to be added.
async fn start() -> Cluster {
    let mut cluster = Access::Closed.prepare(3, &[]);
    let backups = cluster.directory().join("backups").display().to_string();
    fs::create_dir(&backups).expect("directory");
    for member in cluster.members_mut() {
        member.set(&["--backup-dir", &backups]);
    }
    let mut cluster = cluster.started().await;
    for _ in 0..3 {
        cluster.add(&["--wait", "--backup-dir", &backups]);
    }
    cluster.start_all();
    cluster
}

#[tokio::test]
async fn every_example_works() {
    let (cluster, redis) = tokio::join!(start(), Cluster::single(&[]));
    redis
        .raftctl(0)
        .run(&["-q", "put", "default", "k", "v"])
        .prints("");
    let mut addresses = vec![("10.0.0.9:6379".to_owned(), redis.address(0).to_owned())];
    addresses.extend((0..6).map(|it| {
        (
            format!("10.0.0.{}:7420", it + 1),
            cluster.address(it).to_owned(),
        )
    }));
    let token = credentials(cluster.address(0))
        .and_then(|it| Some(it.token()?.reveal()))
        .expect("token");
    let mut bash = Terminal::bash(cluster.address(0));
    let home = cluster.directory().display();
    bash.press(&format!(
        "export HOME='{home}' RAFTCTL_TOKEN={token}; cd; PS1='[exit $?]'\r"
    ));
    bash.expect("[exit 0]");
    let mut reader = Reader { bash, cluster };
    reader.run(SETUP, None).await.expect("setup");
    let past = format!(
        "past={}",
        humantime::format_rfc3339_millis(SystemTime::now())
    );
    reader.run(&past, None).await.expect("setup");

    let (mut seen, mut failures) = (HashSet::new(), Vec::new());
    let examples = pages("")
        .into_iter()
        .flat_map(|(_, page)| entries(&page, "Examples"));
    // The page of a group repeats examples of its subcommands.
    for example in examples.filter(|it| seen.insert(it.clone())) {
        let example = example + "\n";
        let find = |table: &[(&str, &'static str)]| {
            table
                .iter()
                .find(|row| example.contains(row.0))
                .map(|row| row.1)
        };
        if let Some(commands) = find(BEFORE) {
            failures.extend(reader.run(commands, None).await.err());
        }
        let addresses = addresses
            .iter()
            .map(|(from, to)| (from.as_str(), to.as_str()));
        let replacements = addresses.chain(PLACEHOLDERS.iter().copied());
        let typed = replacements.fold(example.clone(), |text, (from, to)| text.replace(from, to));
        let mut urls = typed.split("://").skip(1);
        let is_local = urls.all(|it| it.starts_with("127.0.0.1:") || it.starts_with("$HOME"));
        assert!(
            is_local && !typed.contains("10.0.0."),
            "an example must stay on this machine: {typed}"
        );
        failures.extend(reader.run(&typed, find(ENDLESS)).await.err());
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
