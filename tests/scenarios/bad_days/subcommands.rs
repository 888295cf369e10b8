//! A subcommand of `raftctl` that is refused changes nothing, or says what it has done.

use std::collections::BTreeSet;

use common::{
    Client, Error,
    types::{Consistency, List, ListAccess, ListLeases, ListSchedules},
};

use crate::harness::cluster::{Access, Cluster, Raftctl, Run};

/// The subcommands that change nothing in the cluster.
const READS: &str = "get, ls, count, hll count, bloom check, bloom info, watch, export, exec, lease ls, lease show, \
    ns ls, ns describe, status, health, members ls, user ls, role ls, token ls, ca show, login, logout, context ls, \
    context use, context rm, whoami, leader show, upgrade status, snapshot save, snapshot verify, \
    backup schedule ls, backup ls, backup verify, slow, clients, debug bundle, completion, version, diff, \
    groups, members compare, settings show";

/// The subcommands with one change, after which no request can be refused. So is each action of `tui`.
const ONE_CHANGE: &str = "put, touch, incr, hll add, hll merge, bloom create, edit, history purge, txn, lease grant, \
    lease keepalive, lease revoke, ns delete, tui, members add, members invite, members remove, members promote, \
    members demote, members replace, members update, user rm, role rm, token new, token rm, leader transfer, \
    upgrade finish, backup accept-loss, settings set";

/// The subcommands that print a result for each member.
const EACH_MEMBER: &str = "log-level, snapshot trigger";

/// The other subcommands, with arguments, and what an error must say after a change. `@` is a directory with
/// [`write_files`], and `<` precedes the input.
const SEVERAL_REQUESTS: &[(&str, &str, Option<&str>)] = &[
    ("import", "shop @/keys --batch 1", None),
    ("import", "shop --batch 1 < @/keys", Some("imported 1 key")),
    ("import", "shop @/filter --on-conflict overwrite", None),
    (
        "bloom add",
        "shop a:small < @/items",
        Some("the filter has the first"),
    ),
    ("import", "shop < @/list", Some("a part of key \"a:list\"")),
    ("lock", "shop b:lock -- true", None),
    // It would not end if it won. The value exceeds a limit after the lease was granted.
    ("elect", "tiny a:leader too-long", None),
    ("register", "tiny a:service too-long -- true", None),
    ("del", "shop --prefix a:gone", None),
    ("undo", "shop --prefix a:gone", None),
    ("cp", "shop --prefix a: load a:", Some("copied")),
    ("mv", "shop a:small tiny a:small", Some("moved")),
    ("bench put", BENCH, Some("keys of the benchmark")),
    ("bench get", BENCH, Some("keys of the benchmark")),
    ("bench mixed", BENCH, Some("keys of the benchmark")),
    ("bench txn", BENCH, Some("keys of the benchmark")),
    (
        "ns create",
        "new --history 1h --large-hashes on --evict",
        None,
    ),
    (
        "ns set",
        "shop --history off --large-hashes on --max-keys 9 --evict off",
        None,
    ),
    (
        "backup schedule set",
        "daily file://@/backups --every 1d",
        Some("was set"),
    ),
    ("backup run", "daily", Some("was requested")),
    ("backup schedule pause", "daily", Some("was paused")),
    ("backup schedule resume", "daily", Some("was resumed")),
    ("backup schedule delete", "daily", Some("was deleted")),
    ("user add", "bob read:shop", Some("was created")),
    ("role set", "staff read:shop", Some("has the new grants")),
    // The user gives up the right to see the result.
    ("user set", "ada read:shop", Some("has the new grants")),
];

const BENCH: &str = "--namespace load --keys 5 --clients 1 --warmup 0s --duration 100ms";

/// Returns the subcommands below `path` that have no subcommands.
fn leaves(path: &[&str]) -> Vec<String> {
    let line = match path {
        [] => vec!["help", "commands"],
        _ => [path, &["-h"]].concat(),
    };
    let help = Raftctl::new("").run(&line).text();
    let Some((_, listed)) = help.split_once("\nCommands:\n") else {
        return vec![path.join(" ")];
    };
    let lines = listed.lines().map_while(|it| it.strip_prefix("  "));
    let names = lines.filter_map(|it| it.split(' ').next());
    let names = names.filter(|it| !matches!(*it, "" | "help"));
    names
        .flat_map(|it| leaves(&[path, &[it]].concat()))
        .collect()
}

#[test]
fn each_subcommand_is_in_a_table() {
    let simple = [READS, ONE_CHANGE, EACH_MEMBER]
        .into_iter()
        .flat_map(|it| it.split(", "));
    let known = simple.chain(SEVERAL_REQUESTS.iter().map(|it| it.0));
    let known: BTreeSet<_> = known.map(str::to_owned).collect();
    let all = BTreeSet::from_iter(leaves(&[]));
    let different = Vec::from_iter(known.symmetric_difference(&all));
    assert!(different.is_empty(), "{different:?}");
}

/// A closed cluster of one with a few keys.
struct Shop {
    cluster: Cluster,
    client: Client,
}

impl Shop {
    async fn open() -> Self {
        let mut cluster = Access::Closed.prepare(1, &["--max-memory", "16MiB"]);
        let directory = cluster.directory().display().to_string();
        std::fs::create_dir(cluster.directory().join("backups")).expect("directory");
        cluster
            .member(0)
            .set(&["--backup-dir", &format!("{directory}/backups")]);
        let cluster = cluster.started().await;
        let client = cluster.client().await;
        let shop = Self { cluster, client };
        shop.admin("put shop a:old value");
        shop.admin("put shop a:gone value");
        shop.admin("bloom create shop a:small --capacity 12000 --fixed");
        shop.admin("ns create tiny --max-value 1");
        write_files(&shop);
        shop
    }

    fn run(&self, raftctl: &Raftctl, line: &str) -> Run {
        let directory = self.cluster.directory().display().to_string();
        let (line, input) = line.split_once(" < ").unwrap_or((line, "/dev/null"));
        let input = std::fs::read(input.replace('@', &directory)).expect("input");
        let words = ["--yes"].into_iter().chain(line.split(' '));
        let words: Vec<_> = words.map(|it| it.replace('@', &directory)).collect();
        raftctl.run_with_input(&input, &words)
    }

    fn admin(&self, line: &str) -> String {
        let run = self.run(&self.cluster.raftctl(0), line);
        assert_eq!(run.code, 0, "{line}: {}", run.stderr);
        run.text()
    }

    /// Describes all that a subcommand can change. The leader may trim a history at any time.
    async fn digest(&self) -> Result<Vec<String>, Error> {
        let (client, latest) = (&self.client, Consistency::Linearizable);
        let mut lines = Vec::new();
        for info in client.namespaces().await? {
            let history = client.namespace(&info.name).describe_history().await?;
            let history = history.map(|it| (it.max_age, it.max_bytes));
            let is_large = client.has_large_hashes(&info.name).await?;
            lines.push(format!("{info:?} {history:?} {is_large}"));
            let list = List {
                namespace: info.name,
                keys_only: true,
                ..Default::default()
            };
            let entries = client.read(list, latest).await?.entries;
            lines.extend(
                entries
                    .iter()
                    .map(|it| format!("{:?} {}", it.key, it.revision)),
            );
        }
        let access = client.read(ListAccess, latest).await?;
        lines.push(format!("{:?} {}", access.grantees, access.tokens.len()));
        let leases = client
            .read(ListLeases { after: None }, latest)
            .await?
            .leases;
        lines.extend(leases.iter().map(|it| format!("lease {}", it.id)));
        let schedules = client.read(ListSchedules, latest).await?;
        lines.extend(schedules.iter().map(|it| format!("{:?}", it.schedule)));
        Ok(lines)
    }

    /// Runs the table as a user with these grants. Returns the subcommands that were refused after a change.
    async fn check(&self, grants: &str) -> Vec<&'static str> {
        let token = self.admin(&format!("user add ada {grants}"));
        let token = token.trim().parse().expect("token");
        let raftctl = self.cluster.raftctl(0).with_token(Some(&token));
        let mut partial = Vec::new();
        for (name, arguments, done) in SEVERAL_REQUESTS {
            let before = self.digest().await.expect("digest");
            let line = format!("{name} {arguments}");
            let Run { code, stderr, .. } = self.run(&raftctl, &line);
            eprintln!("{line}: {code} {stderr}");
            assert_ne!(code, 2, "the arguments are invalid");
            let after = self.digest().await.expect("digest");
            if code != 0 && before != after {
                let says_so = done.is_some_and(|it| stderr.contains(it));
                assert!(
                    says_so && !stderr.contains("nothing was"),
                    "{before:#?} {after:#?}"
                );
                partial.push(*name);
            }
        }
        partial
    }
}

/// Writes inputs that take several requests.
fn write_files(shop: &Shop) {
    let large = "x".repeat(900_000);
    let pair = |key, value| format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}\n");
    let head = "{\"key\":\"a:list\",\"collection\":{\"type\":\"list\",\"length\":24}}\n";
    let element = format!("{{\"element\":{{\"value\":\"{}\"}}}}\n", &large[..100_000]);
    shop.admin("bloom create source a:old --capacity 2000000");
    shop.admin("bloom add source a:old item");
    for (name, text) in [
        ("keys", pair("a:first", "1") + &pair("b:second", &large)),
        ("filter", shop.admin("export source")),
        ("list", head.to_owned() + &element.repeat(24)),
        ("items", (0..15_000).map(|it| format!("{it}\n")).collect()),
    ] {
        std::fs::write(shop.cluster.directory().join(name), text).expect("file");
    }
}

#[tokio::test]
async fn with_full_memory() {
    let shop = Shop::open().await;
    let ballast = shop.client.namespace("ballast");
    for number in 0_u32.. {
        match ballast.put(number.to_string(), vec![0; 1_000_000]).await {
            Err(Error::ReadOnly { .. }) => break,
            put => drop(put.expect("put")),
        }
    }
    let preview = shop.run(&shop.cluster.raftctl(0), "import shop @/keys --dry-run");
    assert!(
        preview.stderr.contains("memory is full"),
        "{}",
        preview.stderr
    );
    shop.check("admin").await;
    let old = shop.client.namespace("shop").get("a:old").await;
    assert_eq!(old.expect("get").expect("old value").value, "value");
}

#[tokio::test]
async fn at_a_quota() {
    let shop = Shop::open().await;
    shop.admin("ns set shop --max-bytes 1500KB --max-value 500KB");
    shop.admin("ns create load --max-keys 2");
    let partial = shop.check("admin").await;

    // The import of a list that does not fit leaves nothing, because it deletes its draft.
    assert!(partial.starts_with(&["import", "bloom add"]), "{partial:?}");
    assert!(!partial[2..].contains(&"import"), "{partial:?}");
}

#[tokio::test]
async fn with_a_restricted_token() {
    let shop = Shop::open().await;
    let partial = shop.check("write:shop/a: manage:load manage:new").await;
    assert!(partial.contains(&"import"), "{partial:?}");
    // The token may overwrite this key.
    assert_eq!(
        shop.admin("-o plain bloom check shop a:old item"),
        shop.admin("-o plain bloom check source a:old item")
    );
}
