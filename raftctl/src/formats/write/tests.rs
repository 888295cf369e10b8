use std::process::Command;

use saphyr_parser::{Event, Parser};

use super::*;

const TRICKY: &str =
    " it's \"$(echo x)\" `echo y` $HOME \\n \\\n\r\n\t# ü\x1b\u{85}\u{2028}\u{feff} ";

fn pairs<V: AsRef<[u8]>>(pairs: &[(&str, V)]) -> Vec<Pair> {
    let bytes = Bytes::copy_from_slice;
    let pairs = pairs.iter();
    pairs
        .map(|(key, value)| (bytes(key.as_bytes()), bytes(value.as_ref())))
        .collect()
}

fn skipped<T>(written: &Written<T>) -> Vec<&Bytes> {
    written.skipped.iter().map(|it| &it.key).collect()
}

#[test]
fn keys_become_the_names_of_variables() {
    let keys = ["db/host", "2fa.max-age", "a=b", "grün", "path", "ld/audit"];
    let pairs = pairs(&keys.map(|key| (key, "")));
    let written = env::write(&pairs, &[]).unwrap();
    assert_eq!(written.content, "DB_HOST=''\n_2FA_MAX_AGE=''\nA_B=''\n");
    assert_eq!(skipped(&written), ["grün", "path", "ld/audit"]);
    let written = env::write(&pairs, &["LD_*".to_owned()]).unwrap();
    assert_eq!(skipped(&written), ["grün", "path"]);
}

#[test]
fn two_keys_cannot_set_one_variable() {
    let failure = env::write(&pairs(&[("a.b", "1"), ("a/b", "2")]), &[]).unwrap_err();
    let message = r#"the keys "a.b" and "a/b" both set A_B"#;
    assert_eq!(failure.to_string(), message);
}

#[test]
fn a_format_skips_the_values_that_it_cannot_hold() {
    let large = vec![b'x'; 128 * 1024];
    let pairs = pairs(&[("binary", &b"\xff"[..]), ("large", &large), ("zero", b"\0")]);
    let variables = env::variables(&pairs, &[]).unwrap();
    assert_eq!(skipped(&variables), ["large", "zero"]);
    let file = env::write(&pairs, &[]).unwrap();
    assert_eq!(skipped(&file), ["binary", "zero"]);
    assert_eq!(skipped(&json::write(&pairs)), ["binary"]);
    assert_eq!(skipped(&yaml::write(&pairs)), ["binary"]);
    assert_eq!(dir::write(&pairs).content.len(), 3);
}

#[test]
fn a_shell_reads_values_as_text() {
    let file = env::write(&pairs(&[("a", TRICKY)]), &[]).unwrap().content;
    for shell in ["sh", "bash"] {
        let script = format!("{file}printf %s \"$A\"");
        let printed = Command::new(shell).args(["-c", &script]).output();
        assert_eq!(printed.unwrap().stdout, TRICKY.as_bytes());
    }
}

#[test]
fn a_yaml_parser_reads_the_same_strings() {
    let long = "k".repeat(1024);
    let file = yaml::write(&pairs(&[(TRICKY, "no"), (&long, TRICKY)])).content;
    let scalars = Parser::new_from_str(&file).filter_map(|event| match event.unwrap().0 {
        Event::Scalar(text, ..) => Some(text.to_string()),
        _ => None,
    });
    assert_eq!(scalars.collect::<Vec<_>>(), [TRICKY, "no", &long, TRICKY]);
    assert_eq!(yaml::write(&[]).content, "{}\n");
}

#[test]
fn no_key_leaves_the_folder() {
    let long = "k".repeat(256);
    let bad = [
        "../a",
        "a/../../b",
        "/a",
        "a//b",
        "a/",
        ".",
        "a\0",
        &long,
        "db",
    ];
    let good = ["a", "db/host", "..a"];
    let all: Vec<_> = bad.iter().chain(&good).map(|key| (*key, "")).collect();
    let written = dir::write(&pairs(&all));
    assert_eq!(skipped(&written), bad);
    let paths = written.content.iter().map(|(path, _)| path.to_str());
    assert_eq!(paths.collect::<Vec<_>>(), good.map(Some));
}
