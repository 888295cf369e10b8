use clap::Parser;

use super::*;
use crate::cli::{tests::parse, usage_failure};

#[test]
fn a_guess_that_only_reads_runs_with_its_options() {
    for (guess, meant) in [
        ("ls", "ns ls"),
        ("ns --consistency stale", "ns ls --consistency stale"),
        ("-e ns members --json", "-e ns members ls --json"),
        ("--local leader -ojson", "--local leader show -o json"),
        ("member --timeout=2s -q list", "members ls -q --timeout 2s"),
        ("backup schedule", "backup schedule ls"),
        ("dashboard --read-only", "tui --read-only"),
        ("describe ns Shop", "ns describe Shop"),
        ("PING", "health"),
    ] {
        let [guessed, meant] = [guess, meant].map(|line| format!("{:?}", parse(line).unwrap()));
        assert_eq!(guessed, meant, "{guess}");
    }
}

#[test]
fn other_guesses_get_a_tip() {
    for (guess, tip) in [
        ("backup save f", "snapshot save FILE"),
        ("restore f", "raftnoded restore"),
        ("-e a:1 snapshot restore f", "raftnoded restore"),
        ("keys *", "ls NS PREFIX"),
        ("ttl ns k", "--meta"),
        ("get ns --prefix", "ls NS PREFIX"),
        ("del app/ --prefix", "del NS --prefix PREFIX"),
        ("watch app/ --prefix", "watch NS PREFIX"),
        ("ls app/ --prefix", "NS --prefix app/"),
        ("export app/ --prefix", "NS --prefix app/"),
        ("get -recurse app/", "ls NS PREFIX"),
        ("put -cas -modify-index=3 app/db/host y", "--if-revision"),
        ("put -modify-index=3 app/db/host y", "--if-revision"),
        ("get -keys app/", "ls NS PREFIX"),
        ("-token=secret status", "--token-file"),
        ("del ns -prefix app/", "two dashes: --prefix"),
        ("export ns -format=json", "two dashes: --format"),
        ("get ns k -quiet", "two dashes: --quiet"),
        ("get k", "get NS KEY"),
        ("incr k", "the namespace comes first"),
        ("ls --keys-only", "the namespace comes first"),
        ("ls -n shop", "first argument"),
        ("GET ns k", "lower case"),
        ("set k v EX 10", "--ttl"),
        ("set ns k v KEEPTTL", "--keep-ttl"),
        ("member remove n1 --yes", "members --help"),
        ("FLUSHALL --yes", "--prefix"),
        ("--token=secret status", "--token-file"),
        ("member list -w json", "-o json"),
        ("cp -r ns a/ b/", "cp NS --prefix P"),
        ("rename ns a/ b/ --prefix", "mv NS --prefix P"),
        ("mv ns a b --force", "--on-conflict overwrite"),
        ("ns rename a b", "mv NS TO_NS"),
        ("diff staging prod", "export OTHER_NS"),
        ("diff staging prod --prefix app/", "export OTHER_NS"),
        ("diff -f a.json", "import NS FILE --replace --dry-run"),
        (
            "diff ns --file a.json",
            "import NS FILE --replace --dry-run",
        ),
        ("diff ns a.json", "import NS FILE --replace --dry-run"),
        ("edit config", "--prefix"),
        ("leader n2", "leader transfer MEMBER"),
        ("endpoint status --cluster -w table", "`raftctl status`"),
        ("endpoint status -w table", "`raftctl status`"),
        ("uncordon n1", "not needed"),
        ("events", "raftctl tui"),
        ("events app", "watch NS PREFIX"),
        ("get events", "raftctl tui"),
        ("lock app deploy ./deploy.sh", "write -- before"),
        ("watch app --key prod -- ./reload.sh", "--exec CMD"),
        ("watch app prod/ -- ./reload.sh", "--exec CMD"),
        ("queue push jobs a", "Redis list"),
        ("session list", "lease ls"),
        ("services deregister -id web", "del NS KEY"),
        ("kv export app/", "export NS --prefix PREFIX"),
        ("kv import @f", "import NS FILE"),
        ("kv delete -recurse app/", "del NS --prefix PREFIX"),
        ("import ns a.yaml --ttl 1h", "--default-ttl"),
        ("cp ns a b --ttl 1h", "touch NS KEY"),
        ("mv ns a b --ttl 1h", "touch NS KEY"),
        ("edit ns a --ttl 1h", "touch NS KEY"),
        ("auth can-i get pods", "`raftctl whoami`"),
        ("auth can-i --list", "`raftctl whoami`"),
        ("user add bob", "user add NAME read:NS"),
        ("user set bob", "user set NAME --add read:NS"),
        ("role set staff --add", "role set NAME --add read:NS"),
        ("ns creat a", "'create'"),
    ] {
        let hint = usage_failure(&parse(guess).unwrap_err())
            .hint()
            .unwrap()
            .to_string();
        assert!(hint.contains(tip), "{guess}: {hint}");
    }
}

#[test]
fn each_synonym_is_a_command_that_only_reads() {
    let reads = "ls describe show status verify tui health clients slow whoami completion";
    for (_, command) in SYNONYMS {
        let error = parse(&format!("{command} --help")).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{command}");
        assert!(
            reads.split(' ').any(|it| command.ends_with(it)),
            "{command}"
        );
    }
}

#[test]
fn each_command_in_a_tip_is_valid() {
    let tips = COMMAND_TIPS.iter().map(|row| row.1);
    let tips = tips.chain(OPTION_TIPS.iter().map(|row| row.2));
    for line in tips
        .flat_map(|tip| tip.split('`'))
        .filter(|it| it.starts_with("raftctl "))
    {
        if let Err(error) = Cli::try_parse_from(line.replace("PORT", "1").split(' ')) {
            assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}: {error}");
        }
    }
}
