//! The commands put, get, del, ls and count.

use super::{put, revision, single};

#[tokio::test]
async fn put_prints_revision_and_version() {
    let (_cluster, raftctl, direct) = single().await;
    let run = raftctl.run(&["put", "default", "k", "v"]);
    let at = revision(&direct, "k").await;
    run.prints(format!("OK  revision {at}  version 1\n"));
    let run = raftctl.run(&["put", "default", "k", "w", "-o", "plain"]);
    let at = revision(&direct, "k").await;
    run.prints(format!("{at}\t2\n"));
    let run = raftctl.run(&["-o", "json", "put", "default", "k", "x"]);
    let at = revision(&direct, "k").await;
    run.prints(format!(
        "{{\"namespace\":\"default\",\"key\":\"k\",\"revision\":\"{at}\",\"version\":3}}\n"
    ));
    raftctl.run(&["-q", "put", "default", "k", "y"]).prints("");
    raftctl.run(&["get", "default", "k"]).prints("y");
}

#[tokio::test]
async fn values_come_from_arguments_pipes_and_files() {
    let (cluster, raftctl, _) = single().await;
    let quiet = |arguments: &[&str]| {
        raftctl
            .run(&[&["-q", "put", "default"], arguments].concat())
            .prints("");
    };
    quiet(&["empty", ""]);
    raftctl.run(&["get", "default", "empty"]).prints("");
    // Even if it looks like an option.
    for value in ["-5", "-h", "-o"] {
        quiet(&["dash", value]);
        raftctl.run(&["get", "default", "dash"]).prints(value);
    }
    quiet(&["flag", "--", "--yes"]);
    raftctl.run(&["get", "default", "flag"]).prints("--yes");

    // Input from a pipe is stored exactly, including the last newline.
    let every: Vec<u8> = (0..=255).chain(*b"\n").collect();
    for arguments in [&["piped"][..], &["piped", "-"]] {
        let arguments = [&["-q", "put", "default"], arguments].concat();
        raftctl.run_with_input(&every, &arguments).prints("");
        raftctl.run(&["get", "default", "piped"]).prints(&every);
    }
    let empty = raftctl.run_with_input(b"", &["put", "default", "nothing"]);
    let note = "note: standard input is empty, so the value is empty\n";
    assert_eq!((empty.code, empty.stderr.as_str()), (0, note));
    raftctl
        .run(&[
            "ls",
            "default",
            "--prefix",
            "noth",
            "--keys-only",
            "-o",
            "plain",
        ])
        .prints("nothing\n");
    raftctl.run(&["get", "default", "nothing"]).prints("");
    raftctl
        .run_with_input(b"unread", &["-q", "put", "default", "given", "v"])
        .prints("");
    raftctl.run(&["get", "default", "given"]).prints("v");

    let file = cluster.directory().join("value");
    std::fs::write(&file, &every).expect("file");
    let path = file.to_str().expect("path in UTF-8");
    quiet(&["file", "--file", path]);
    raftctl.run(&["get", "default", "file"]).prints(&every);
    raftctl
        .run(&["put", "default", "k", "--file", "/no/such/file"])
        .is(
            1,
            "",
            "error: cannot read /no/such/file: No such file or directory\n",
        );
    // A missing argument is not an empty value.
    raftctl.run(&["put", "default", "k"]).is(
        2,
        "",
        "error: the value is missing\n\
         hint: use `raftctl put NS KEY VALUE` (\"\" is the empty value), --file, or a pipe; NS is a namespace, such as default\n",
    );
}

#[tokio::test]
async fn get_prints_exact_bytes_by_default() {
    let (_cluster, raftctl, direct) = single().await;
    direct
        .put("default", "k", &b"\xffA\n"[..])
        .await
        .expect("put");
    put(&direct, "text", "hello").await;
    raftctl.run(&["get", "default", "k"]).prints(b"\xffA\n");
    raftctl
        .run(&["get", "default", "k", "--hex"])
        .prints("ff410a\n");
    raftctl
        .run(&["get", "default", "k", "--base64"])
        .prints("/0EK\n");
    let at = revision(&direct, "text").await;
    raftctl
        .run(&["get", "default", "text", "-o", "json"])
        .prints(format!(
            "{{\"namespace\":\"default\",\"key\":\"text\",\"value\":\"hello\",\
         \"revision\":\"{at}\",\"version\":1,\"create_revision\":\"{at}\"}}\n"
        ));
    let object = &raftctl
        .run(&["get", "default", "k", "-o", "json"])
        .objects()[0];
    assert_eq!(object["value_b64"], "/0EK");
    assert!(object.get("value").is_none());
    raftctl
        .run(&["get", "default", "text", "--meta"])
        .prints(format!(
            "key              text\n\
         value            hello\n\
         revision         {at}\n\
         version          1\n\
         create revision  {at}\n"
        ));
    raftctl
        .run(&["get", "default", "text", "--meta", "-o", "plain"])
        .prints(format!("text\thello\t{at}\t1\t{at}\t-\t-\n"));
    raftctl
        .run(&["get", "default", "text", "--consistency", "stale"])
        .prints("hello");
}

#[tokio::test]
async fn del_prints_a_count_and_needs_confirmation_for_a_prefix() {
    let (_cluster, raftctl, direct) = single().await;
    for key in ["a/1", "a/2", "b", "c", "d"] {
        put(&direct, key, "v").await;
    }
    // Each write is one log entry.
    let at = revision(&direct, "d").await;
    let deleted = |at| format!("OK  deleted 2  revision {at}\n");
    let offer = |prefix, at| {
        format!("note: to revert this: raftctl undo default{prefix} --revision {at}\n")
    };
    raftctl
        .run(&["del", "default", "b", "none", "c"])
        .is(0, deleted(at + 1), &offer("", at + 1));
    raftctl
        .run(&["del", "default", "b", "-o", "plain"])
        .prints(format!("0\t{}\n", at + 2));
    raftctl
        .run(&["del", "default", "d", "-o", "json"])
        .prints(format!(
            "{{\"namespace\":\"default\",\"deleted\":1,\"revision\":\"{}\"}}\n",
            at + 3
        ));
    let unconfirmed = "error: this deletes 2 keys (every key that begins with \"a/\") in namespace \
         \"default\", which needs confirmation\n\
         hint: add --yes to confirm\n";
    raftctl
        .run(&["del", "default", "--prefix", "a/"])
        .is(10, "", unconfirmed);
    // Input from a pipe does not confirm.
    raftctl
        .run_with_input(b"y\n", &["del", "default", "--prefix", "a/"])
        .is(10, "", unconfirmed);
    raftctl.run(&["count", "default"]).prints("2\n");
    raftctl
        .run(&["del", "default", "--prefix", "a/", "--yes"])
        .is(0, deleted(at + 4), &offer(" --prefix a/", at + 4));
    let none = raftctl.run(&["del", "default", "--prefix", "a/"]);
    assert_eq!((none.code, none.stderr.as_str()), (0, ""));
    assert!(
        none.text().starts_with("OK  deleted 0  "),
        "{}",
        none.text()
    );
}

#[tokio::test]
async fn ls_supports_all_output_formats() {
    let (_cluster, raftctl, direct) = single().await;
    let first = put(&direct, "a\tb", "one\ntwo").await.revision;
    direct.put("default", &b"\xff"[..], "").await.expect("put");
    raftctl.run(&["ls", "default"]).prints(format!(
        "KEY   REVISION  VERSION  VALUE\n\
         a\\tb  {first:>8}        1  one\\ntwo\n\
         \\xff  {:>8}        1\n",
        first + 1
    ));
    raftctl
        .run(&["ls", "default", "-o", "plain"])
        .prints(format!(
            "a\\tb\tone\\ntwo\t{first}\t1\t{first}\t-\t-\n\\xff\t\t{0}\t1\t{0}\t-\t-\n",
            first + 1
        ));
    raftctl
        .run(&["ls", "default", "-o", "json"])
        .prints(format!(
            "{{\"namespace\":\"default\",\"key\":\"a\\tb\",\"value\":\"one\\ntwo\",\
         \"revision\":\"{first}\",\"version\":1,\"create_revision\":\"{first}\"}}\n\
         {{\"namespace\":\"default\",\"key_b64\":\"/w==\",\"value\":\"\",\
         \"revision\":\"{0}\",\"version\":1,\"create_revision\":\"{0}\"}}\n",
            first + 1
        ));
    raftctl
        .run(&["ls", "default", "--keys-only", "-o", "plain"])
        .prints("a\\tb\n\\xff\n");
    raftctl
        .run(&["ls", "default", "--keys-only", "-o", "plain", "--reverse"])
        .prints("\\xff\na\\tb\n");
    raftctl
        .run(&["ls", "default", "no such prefix"])
        .is(0, "", "note: no keys\n");
    raftctl
        .run(&["ls", "default", "no such prefix", "-o", "plain"])
        .prints("");
}

#[tokio::test]
async fn ls_continues_with_a_page_token() {
    let (_cluster, raftctl, direct) = single().await;
    for key in ["a", "b", "c"] {
        put(&direct, key, "v").await;
    }
    let list = |more: &[&str]| {
        let arguments = [
            &[
                "ls",
                "default",
                "--keys-only",
                "--limit",
                "2",
                "-o",
                "plain",
            ],
            more,
        ];
        raftctl.run(&arguments.concat())
    };
    let first = list(&[]);
    assert_eq!((first.code, first.text().as_str()), (0, "a\nb\n"));
    let token = first
        .stderr
        .strip_prefix("next page: --page ")
        .and_then(|rest| rest.strip_suffix('\n'));
    list(&["--page", token.expect("token on stderr")]).prints("c\n");
    // stdout has only keys. Even with --quiet, stderr says that there are more.
    let run = raftctl.run(&["-q", "ls", "default", "--limit", "2", "-o", "json"]);
    let objects = run.objects();
    let keys: Vec<_> = objects.iter().map(|it| &it["key"]).collect();
    assert_eq!(keys, ["a", "b"]);
    let next: serde_json::Value = serde_json::from_str(&run.stderr).expect("JSON object");
    assert_eq!(next, serde_json::json!({ "next_page": token }));
    let wrong = list(&["--page", "%%%"]);
    assert_eq!(wrong.code, 2, "{}", wrong.stderr);
    raftctl
        .run(&[
            "ls",
            "default",
            "--start",
            "b",
            "--end",
            "c",
            "--keys-only",
            "-o",
            "plain",
        ])
        .prints("b\n");
}

#[tokio::test]
async fn count_prints_only_a_number() {
    let (_cluster, raftctl, direct) = single().await;
    for key in ["a/1", "a/2", "b"] {
        put(&direct, key, "v").await;
    }
    raftctl.run(&["count", "default"]).prints("3\n");
    raftctl.run(&["count", "default", "a/"]).prints("2\n");
    raftctl
        .run(&["count", "default", "-o", "plain"])
        .prints("3\n");
    let object = &raftctl.run(&["count", "default", "-o", "json"]).objects()[0];
    assert_eq!(object["count"], 3);
    assert_eq!(object["namespace"], "default");
    assert!(object["revision"].is_string());
}

#[tokio::test]
async fn keys_need_not_be_utf8() {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt};
    let (_cluster, raftctl, _) = single().await;
    let every: Vec<u8> = (1..=255).collect();
    let key = OsStr::from_bytes(&every);
    let word = OsStr::new;
    let put = [word("-q"), word("put"), word("default"), key, word("v")];
    raftctl.run(&put).prints("");
    raftctl
        .run(&[word("get"), word("default"), key])
        .prints("v");
    let object = &raftctl.run(&["ls", "default", "-o", "json"]).objects()[0];
    assert!(object["key_b64"].is_string() && object.get("key").is_none());
    raftctl
        .run(&["-q", "put", "default", "two\nlines", "x"])
        .prints("");
    raftctl.run(&["get", "default", "two\nlines"]).prints("x");
}
