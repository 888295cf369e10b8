use std::process::Command;

use saphyr_parser::{Event, Parser};

use super::{dialect::Dialect, env::Naming, *};

const TRICKY: &str =
    " it's \"$(echo x)\" `echo y` $HOME \\n \\\n\r\n\t# ü\x1b\u{85}\u{2028}\u{feff} ";

fn pairs<V: AsRef<[u8]>>(pairs: &[(&str, V)]) -> Vec<Pair> {
    let bytes = Bytes::copy_from_slice;
    let pairs = pairs.iter();
    pairs
        .map(|(key, value)| (bytes(key.as_bytes()), bytes(value.as_ref())))
        .collect()
}

fn unfit<T>(written: &Written<T>) -> Vec<&Bytes> {
    written.unfit.iter().map(|problem| &problem.key).collect()
}

fn shell(pairs: &[Pair]) -> Written<String> {
    env::write(pairs, Naming::default(), Dialect::Shell).unwrap()
}

#[test]
fn keys_become_the_names_of_variables() {
    let keys = ["db/host", "2fa.max-age", "a=b", "grün", "path", "ld/audit"];
    let pairs = pairs(&keys.map(|key| (key, "")));
    let written = shell(&pairs);
    assert_eq!(written.content, "DB_HOST=''\n_2FA_MAX_AGE=''\nA_B=''\n");
    assert_eq!(unfit(&written), ["grün", "path", "ld/audit"]);
    let naming = Naming {
        allowed: &["LD_*".to_owned()],
        keeps_case: false,
    };
    let written = env::variables(&pairs, naming).unwrap();
    assert_eq!(unfit(&written), ["grün", "path"]);
}

#[test]
fn a_name_that_keeps_its_case_stays_protected() {
    let keys = [
        "TF_VAR/region",
        "a",
        "A",
        "http_proxy",
        "Path",
        "ENV",
        "env",
    ];
    let pairs = pairs(&keys.map(|key| (key, "")));
    let names = |allowed: &[String]| {
        let keeps_case = true;
        let written = env::variables(
            &pairs,
            Naming {
                allowed,
                keeps_case,
            },
        );
        let names = written.unwrap().content.into_iter().map(|(name, _)| name);
        names.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names(&[]), "TF_VAR_region a A");
    let allowed = ["HTTP_PROXY", "env"].map(str::to_owned);
    assert_eq!(names(&allowed), "TF_VAR_region a A http_proxy env");
}

#[test]
fn each_dialect_has_its_quotes() {
    // The value, and its spelling for a shell, Docker, systemd and dotenv. An empty one is refused.
    let table = [
        [" a#", "' a#'", " a#", r#"" a#""#, "' a#'"],
        ["it's", r#""it's""#, "it's", r#""it's""#, r#""it's""#],
        ["$a`", "'$a`'", "$a`", r#""\$a\`""#, "'$a`'"],
        ["a\nb", "'a\nb'", "", "\"a\nb\"", r#""a\nb""#],
        ["\"\n", "'\"\n'", "", "\"\\\"\n\"", "'\"\n'"],
        [r"\\a", r"'\\a'", r"\\a", r#""\\\\a""#, r"\\a"],
        ["a'$", r"'a'\''$'", "a'$", r#""a'\$""#, ""],
        [r"a\", r"'a\'", r"a\", r#""a\\""#, ""],
        [r"\'a", r"'\'\''a'", r"\'a", r#""\\'a""#, ""],
        ["${a}", "'${a}'", "${a}", r#""\${a}""#, ""],
        ["a\r", "'a\r'", "", "\"a\r\"", ""],
        ["\u{ffff}", "'\u{ffff}'", "\u{ffff}", "", "'\u{ffff}'"],
    ];
    let dialects = [
        Dialect::Shell,
        Dialect::Docker,
        Dialect::Systemd,
        Dialect::Dotenv,
    ];
    for [value, spellings @ ..] in table {
        for (dialect, spelling) in dialects.into_iter().zip(spellings) {
            let line = (!spelling.is_empty()).then(|| format!("A={spelling}\n"));
            assert_eq!(
                dialect.line("A", value.as_bytes()).ok(),
                line,
                "{dialect:?}"
            );
        }
    }
    let fits = |dialect: Dialect, line: usize| dialect.line("A", &vec![b'x'; line - 3]).is_ok();
    assert!(fits(Dialect::Docker, 65536) && !fits(Dialect::Docker, 65537));
    assert!(fits(Dialect::Systemd, 131072) && !fits(Dialect::Systemd, 131073));
}

#[test]
fn no_cell_is_a_formula() {
    let written = csv::write(&pairs(&[("@a", "=1+1"), ("b", "\",=1"), ("c", "x;=1;")]));
    let lines = [
        "key,value,raftnode_csv_1",
        r#""'@a","'=1+1","""#,
        r#""b",""",=1","""#,
        r#""c","x;=1;","""#,
        "",
    ];
    assert_eq!(written.content, lines.join("\r\n"));
}

#[test]
fn two_keys_cannot_set_one_variable() {
    let pairs = pairs(&[("a.b", "1"), ("a/b", "2")]);
    let failure = env::variables(&pairs, Naming::default()).unwrap_err();
    let message = r#"the keys "a.b" and "a/b" both set A_B"#;
    assert_eq!(failure.to_string(), message);
}

#[test]
fn a_format_names_the_values_that_it_cannot_hold() {
    let large = vec![b'x'; 128 * 1024];
    let pairs = pairs(&[("binary", &b"\xff"[..]), ("large", &large), ("zero", b"\0")]);
    let variables = env::variables(&pairs, Naming::default()).unwrap();
    assert_eq!(unfit(&variables), ["large", "zero"]);
    let file = shell(&pairs);
    assert_eq!(unfit(&file), ["binary", "zero"]);
    assert_eq!(unfit(&csv::write(&pairs)), ["binary", "zero"]);
    assert_eq!(unfit(&json::write(&pairs)), ["binary"]);
    assert_eq!(unfit(&yaml::write(&pairs)), ["binary"]);
    assert_eq!(dir::write(&pairs).content.len(), 3);
}

#[test]
fn only_close_numbers_are_a_list_with_a_gap() {
    let gap = |keys: &'static str| tree::list_with_gap(keys.split(' ').map(bytes::Bytes::from));
    assert_eq!(gap("gap/0/a gap/0/b gap/2/a").unwrap(), "gap/");
    for keys in [
        "0 2",
        "late/1",
        "list/0/a list/0/b list/1",
        "ids/0 ids/404",
        "map/0 map/2 map/x",
    ] {
        assert_eq!(gap(keys), None, "{keys}");
    }
}

#[test]
fn json_lacks_some_numbers_and_booleans_of_yaml() {
    let is_inexact = |text: &str| json::is_inexact(&tree::Node::Literal(text.to_owned()));
    assert!(["no", "On", "0644", "-.inf"].into_iter().all(is_inexact));
    let exact = ["False", "~", "0x1F", "-1e-3", "2001-02-03", "12:30"];
    assert!(!exact.into_iter().any(is_inexact));
}

#[test]
fn a_shell_reads_values_as_text() {
    let file = shell(&pairs(&[("a", TRICKY)])).content;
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
        ".raftctl",
        "lost+found/a",
    ];
    let good = ["a", "db/host", "..a", ".raftctlrc"];
    let all: Vec<_> = bad.iter().chain(&good).map(|key| (*key, "")).collect();
    let written = dir::write(&pairs(&all));
    assert_eq!(unfit(&written), bad);
    let paths = written.content.iter().map(|(path, _)| path.to_str());
    assert_eq!(paths.collect::<Vec<_>>(), good.map(Some));
}
