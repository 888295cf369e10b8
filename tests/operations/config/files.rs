//! The files that users write: settings, tokens and certificates.

use std::fs;

use super::{
    printed::{Running, addresses, paste},
    refused,
};

/// Returns a text as editors save it: with CRLF and blank lines, in each encoding.
fn saved(text: &str) -> [Vec<u8>; 4] {
    let text = format!("\r\n{}", text.replace('\n', "\r\n\r\n"));
    let marked = format!("\u{feff}{text}");
    let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
    [
        text.into(),
        marked.clone().into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ]
}

#[test]
fn settings_have_lists_a_home_and_any_encoding() {
    let home = tempfile::tempdir().expect("temporary directory");
    let home = home.path();
    let flags = "raftnoded config show --name n1 --data-dir ~/dü --backup-dir ~/b \
                 --peers n1=127.0.0.1:1,n2=127.0.0.1:2 --tls-name a,b --cors http://a,http://b";
    let expected = paste(home, flags);
    let text = "name = 'n1'\ndata-dir = '~/dü'\nbackup-dir = '~/b'\ntls-name = ['a', 'b']\n\
                peers = [\n'n1=127.0.0.1:1',\n'n2=127.0.0.1:2',\n]\ncors = 'http://a,http://b'\n";
    let show = "raftnoded config show --config=~/settings.toml";
    for bytes in saved(text) {
        fs::write(home.join("settings.toml"), bytes).expect("file");
        assert_eq!(paste(home, show), expected);
    }

    // A release has created this directory.
    fs::create_dir_all(home.join("~/dü")).expect("directory");
    assert!(paste(home, show).contains("data-dir = \"~/dü\""));
}

#[test]
fn an_unusable_file_is_rejected_with_the_cause() {
    let file = tempfile::NamedTempFile::new().expect("temporary file");
    let path = file.path().to_str().expect("path in UTF-8");
    for (bytes, words) in [
        (&b"\nname = '\xfc'"[..], "line 2 is not UTF-8"),
        (b"join = []", "the list is empty"),
        (b"join = 1", "a string or a list of strings"),
        (b"peers = ['a:1', 'n2=b:1']", "either all members or none"),
    ] {
        fs::write(path, bytes).expect("file");
        refused(&["config", "check", "--config", path], "error: ", words);
    }
    let empty = tempfile::tempdir().expect("temporary directory");
    let empty = empty.path().to_str().expect("path in UTF-8");
    for flag in ["--config", "--token-file"] {
        refused(
            &["config", "check", "--data-dir", empty, flag, "/dev/zero"],
            "error: cannot read /dev/zero",
            "larger than 4 MiB",
        );
    }
}

#[tokio::test]
async fn a_ca_and_a_token_have_any_encoding() {
    let home = tempfile::tempdir().expect("temporary directory");
    let home = home.path();
    paste(home, "raftnoded ca new ca.pem");
    let ca = fs::read_to_string(home.join("ca.pem")).expect("file");
    for (index, bytes) in saved(&ca).into_iter().enumerate() {
        fs::write(home.join("ca.pem"), bytes).expect("file");
        let line = format!("raftnoded --data-dir d{index} --ca ca.pem {}", addresses());
        let member = Running::start(home, &line);
        member.suggestion().await;
        let invited = paste(home, &format!("raftctl --local=d{index} members invite"));
        let invited = invited
            .trim()
            .strip_prefix("env RAFTNODED_TOKEN=")
            .expect("token");
        let (token, join) = invited.split_once(' ').expect("command");
        let token = format!("{token}\n");
        fs::write(home.join("token"), &saved(&token)[index]).expect("file");
        let flags = format!("--data-dir j{index} --name n2 {}", addresses());
        let joined = Running::start(home, &format!("{join} --token-file token {flags}"));
        joined.suggestion().await;
    }
}

#[test]
fn config_show_has_the_store_of_the_directory() {
    let home = tempfile::tempdir().expect("temporary directory");
    let show = || paste(home.path(), "raftnoded config show");
    assert!(show().contains("store = \"memory\""));
    paste(home.path(), "raftnoded init --store rocksdb");
    assert!(show().contains("store = \"rocksdb\""));
}
