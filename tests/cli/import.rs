//! Imports from files, etcd and Redis, and items from a pipe. The script `import` has the simpler cases.

use std::fs;

use ::redis::cmd;

use super::single;
use crate::harness::{
    cluster::{Access, Raftctl, Terminal},
    etcd::Etcd,
    redis_server::Redis,
    skip,
};

/// Returns the keys and values of a namespace, escaped and joined with `=`.
fn pairs(raftctl: &Raftctl, namespace: &str) -> Vec<String> {
    let listed = raftctl.run(&["ls", namespace, "-o", "plain"]).text();
    let pair = |line: &str| line.split('\t').take(2).collect::<Vec<_>>().join("=");
    listed.lines().map(pair).collect()
}

#[tokio::test]
async fn a_refused_file_stores_nothing_and_a_dry_run_says_why() {
    let cluster =
        Access::Closed.prepare(1, &["--max-value-bytes", "2000", "--max-memory", "16MiB"]);
    let cluster = cluster.started().await;
    let admin = cluster.raftctl(0);
    for line in [
        "ns create shop --max-keys 4",
        "ns create small --max-bytes 20 --max-value 15",
        "put shop a/old 1",
    ] {
        let run = admin.run(&Vec::from_iter(line.split(' ')));
        assert_eq!(run.code, 0, "{run:?}");
    }
    let token = admin.run(&["user", "add", "ada", "write:shop/a/"]).text();
    let ada = cluster
        .raftctl(0)
        .with_token(Some(&token.trim().parse().expect("token")));
    let file = cluster.directory().join("keys.csv");
    let path = file.to_str().expect("path in UTF-8");
    let long = |length| "x".repeat(length);
    for (raftctl, namespace, rows, code, message) in [
        (
            &admin,
            "new",
            "b,\"".to_owned(),
            1,
            "line 4: the closing quote",
        ),
        (
            &admin,
            "new",
            "a/1,3".to_owned(),
            4,
            "line 4: key \"a/1\" is also in line 2",
        ),
        (
            &admin,
            "new",
            format!("{},3", long(5000)),
            9,
            "line 4: key of 5000",
        ),
        (
            &admin,
            "new",
            format!("b,{}", long(2001)),
            9,
            "line 4: value of 2001",
        ),
        (&admin, "shop", "b,3\nc,4".to_owned(), 9, "line 5: "),
        (&admin, "small", format!("b,{}", long(12)), 9, "max-bytes"),
        (&admin, "small", format!("b,{}", long(16)), 9, "max-value"),
        (&ada, "shop", "b,3".to_owned(), 8, "line 4: "),
        (&ada, "shop", "a/old,3".to_owned(), 4, "exist"),
    ] {
        fs::write(&file, format!("key,value\na/1,1\na/2,2\n{rows}\n")).expect("file");
        let import = ["-q", "import", namespace, path, "--batch", "1"];
        let (real, dry) = (
            raftctl.run(&import),
            raftctl.run(&[&import[..], &["--dry-run"]].concat()),
        );
        assert_eq!((real.code, dry.code), (code, code), "{real:?} {dry:?}");
        assert!(
            real.stderr.contains(message) && dry.stderr.contains(message),
            "{real:?} {dry:?}"
        );
        assert_eq!(pairs(&admin, "shop"), ["a/old=1"]);
        assert_eq!(pairs(&admin, "small"), [""; 0]);
        assert_eq!(admin.run(&["ns", "describe", "new"]).code, 3);
    }

    let rows = (0..9000).map(|number| format!("{number},{}\n", long(2000)));
    fs::write(&file, format!("key,value\n{}", String::from_iter(rows))).expect("file");
    let large = admin.run(&["import", "new", path]);
    assert!(large.stderr.contains("memory would be full"), "{large:?}");
    assert_eq!(admin.run(&["ns", "describe", "new"]).code, 3);

    // Keys that exist or come twice fill a quota only once.
    fs::write(&file, "key,value\na/old,2\nb,1\nc,1\nd,1\nb,2\n").expect("file");
    let warning = "warning: line 6: key \"b\" is also in line 3; the last value counts\n";
    admin
        .run(&["-q", "import", "shop", path, "--on-conflict", "overwrite"])
        .is(0, "", warning);
    assert_eq!(pairs(&admin, "shop"), ["a/old=2", "b=2", "c=1", "d=1"]);
}

#[tokio::test]
async fn a_large_replacement_shows_a_concurrent_write_before_it_replaces_it() {
    let (cluster, raftctl, direct) = single().await;
    let file = cluster.directory().join("keys.csv");
    let path = file.to_str().expect("path in UTF-8");
    // The comparisons of 300 such keys exceed a transaction.
    let key = |number: u32| format!("{number:04000}");
    let write = |rows: &str, value: &str| {
        let long = (0..300).map(|number| format!("{},{value}\n", key(number)));
        fs::write(
            &file,
            format!("key,value\n{rows}{}", String::from_iter(long)),
        )
        .expect("file");
    };
    // The namespace, the new value of the long keys, and whether the import is guarded.
    for (namespace, value, is_guarded) in [
        ("few", "old", false),
        ("all", "new", false),
        ("guarded", "old", true),
    ] {
        write("changed,old\ndeleted,old\nother,old\n", "old");
        let first = raftctl.run(&["import", namespace, path, "-o", "plain"]);
        let first = first.text();
        let seen = first.trim().rsplit('\t').next().expect("revision");
        write("changed,new\nother,new\nadded,new\n", value);
        let mut arguments = vec!["import", namespace, path, "--replace"];
        if is_guarded {
            arguments.extend(["--unless-changed-since", seen]);
        }
        let mut terminal = Terminal::raftctl(cluster.address(0), &arguments);
        terminal.expect("Continue?");
        for key in ["added", "changed", "deleted", "extra"] {
            direct.put(namespace, key, "theirs").await.expect("put");
        }
        terminal.press("y");
        if !is_guarded {
            terminal.expect("2 keys that the source lacks. Continue?");
            terminal.press("y");
        }

        let (shown, code) = terminal.finish();
        let stored = pairs(&raftctl, namespace);
        assert!(stored[..300].iter().all(|pair| pair.ends_with(value)));
        if is_guarded {
            assert!(code == 4 && shown.contains("was changed in"), "{shown}");
            let theirs = [
                "added=theirs",
                "changed=theirs",
                "deleted=theirs",
                "extra=theirs",
                "other=old",
            ];
            assert_eq!(stored[300..], theirs);
        } else {
            assert!(code == 0 && shown.contains("theirs"), "{shown}");
            assert_eq!(stored[300..], ["added=new", "changed=new", "other=new"]);
        }
    }
}

#[tokio::test]
async fn a_replacement_deletes_a_key_that_appears_while_it_asks() {
    let (cluster, raftctl, direct) = single().await;
    let file = cluster.directory().join("app.env");
    let path = file.to_str().expect("path in UTF-8");
    fs::write(&file, "A=1\n").expect("file");
    direct.put("default", "early", "1").await.expect("put");

    let mut terminal = Terminal::raftctl(
        cluster.address(0),
        &["import", "default", path, "--replace"],
    );
    terminal.expect("Continue?");
    for key in ["late", "later"] {
        direct.put("default", key, "1").await.expect("put");
    }
    terminal.press("y");
    terminal.expect("2 keys that the source lacks. Continue?");
    terminal.press("y");

    let (shown, code) = terminal.finish();
    assert_eq!(code, 0, "{shown}");
    assert_eq!(pairs(&raftctl, "default"), ["A=1"]);
}

#[tokio::test]
async fn items_from_a_pipe_are_text_unless_they_are_raw() {
    let (_cluster, raftctl, _) = single().await;
    let text = "\u{feff}ada\r\n\r\nbo b\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let add = raftctl.run_with_input(&utf16, &["bloom", "add", "default", "seen"]);
    add.prints("OK  added 2 of 2 items\n");
    let check = ["bloom", "check", "default", "seen", "-o", "plain"];
    let checked = raftctl.run_with_input(text.as_bytes(), &check);
    checked.prints("ada\tmaybe\nbo b\tmaybe\n");
    let spaced = raftctl.run_with_input(b"ada\r\rada \rbo b\t", &check);
    assert_eq!(spaced.text().matches("\tno\n").count(), 2, "{spaced:?}");
    let add = ["-q", "hll", "add", "default", "all", "--raw"];
    raftctl.run_with_input(b"a\r\na\n\n", &add).prints("");
    let count = raftctl.run(&["hll", "count", "default", "all"]);
    count.prints("3\n");
}

#[tokio::test]
#[ignore = "test-clients: needs etcd"]
async fn an_export_of_etcd_arrives_with_equal_keys_and_values() {
    if Etcd::version().is_none() {
        return skip("this machine has no etcd and etcdctl");
    }
    let ((cluster, raftctl, _), etcd) = (single().await, Etcd::start(1).await);
    let etcdctl = |input: &[u8], arguments: &[&str]| {
        let run = etcd.etcdctl(0, input, arguments);
        assert_eq!(run.code, 0, "{run:?}");
        run.text()
    };
    let granted = etcdctl(b"", &["lease", "grant", "3600"]);
    let lease = granted.split(' ').nth(1).expect("lease");
    etcdctl(b"", &["put", "/app/db", "db.local"]);
    etcdctl(b"", &["put", "/app/empty", ""]);
    etcdctl(b"\xff\n", &["put", "/app/raw"]);
    etcdctl(b"", &["put", "/app/up", "007", "--lease", lease]);
    let export = etcdctl(b"", &["get", "--prefix", "/app/", "-w", "json"]);
    let refused = raftctl.run_with_input(export.as_bytes(), &["-q", "import", "default"]);
    assert!(
        refused.code == 1 && refused.stderr.contains("--leases"),
        "{refused:?}"
    );

    let leases = cluster.directory().join("leases.json");
    fs::write(
        &leases,
        etcdctl(b"", &["lease", "timetolive", lease, "-w", "json"]),
    )
    .expect("file");
    let import = [
        "-q",
        "import",
        "default",
        "--leases",
        leases.to_str().expect("path in UTF-8"),
    ];
    raftctl
        .run_with_input(export.as_bytes(), &import)
        .prints("");
    let expected = [
        "/app/db=db.local",
        "/app/empty=",
        r"/app/raw=\xff\n",
        "/app/up=007",
    ];
    assert_eq!(pairs(&raftctl, "default"), expected);
}

#[tokio::test]
#[ignore = "test-all: needs redis-server"]
async fn redis_arrives_with_equal_keys_values_and_ttls() {
    let (cluster, raftctl, _) = single().await;
    let Some((server, mut redis)) = Redis::start(cluster.directory(), &[]).await else {
        return skip("this machine has no redis-server");
    };
    let mut expected = vec![
        r#"cart={"tea":"2"}"#.to_owned(),
        "jobs=-".to_owned(),
        "json={}".to_owned(),
        "token=007".to_owned(),
    ];
    for number in 0..500 {
        let key = format!("user/{number:03}");
        let set = cmd("SET").arg(&key).arg(&b"\xff\n"[..]).exec(&mut redis);
        set.expect("SET");
        expected.push(format!(r"{key}=\xff\n"));
    }
    for line in [
        "SET token 007 EX 3600",
        "HSET cart tea 2",
        "SET json {}",
        "RPUSH jobs a",
        "SELECT 3",
        "SET other 1",
        "CONFIG SET requirepass s3cret",
    ] {
        let (name, arguments) = line.split_once(' ').expect("arguments");
        let arguments: Vec<_> = arguments.split(' ').collect();
        cmd(name).arg(arguments).exec(&mut redis).expect(line);
    }
    let import = |password: &str| {
        let url = format!("redis://:{password}@127.0.0.1:{}/0", server.port);
        raftctl.run(&["-q", "import", "default", &url])
    };
    for (password, code) in [("s3cret-not", 1), ("s3cret/", 2)] {
        let failed = import(password);
        assert_eq!(failed.code, code, "{failed:?}");
        assert!(!failed.stderr.contains("s3cret"), "{failed:?}");
    }
    import("s3cret").is(0, "", "warning: other databases have keys, too: 3\n");
    assert_eq!(pairs(&raftctl, "default"), expected);
    let ttl = |key| {
        let found = raftctl.run(&["get", "default", key, "-o", "json"]);
        found.objects()[0]["ttl_ms"].as_u64()
    };
    assert!(ttl("token").is_some_and(|ttl| (3_400_000..=3_600_000).contains(&ttl)));
    assert_eq!(ttl("cart"), None);
    let types =
        crate::harness::resp::Client::connect(cluster.address(0)).run("TYPE cart; TYPE json");
    assert_eq!(types, "hash; string");
    let jobs = raftctl.run(&["get", "default", "jobs", "-o", "plain"]);
    jobs.prints("a\n");
}
