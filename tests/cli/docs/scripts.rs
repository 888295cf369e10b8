//! Runs the scripts in `tests/scripts`. They are pages with `console` blocks, like the [examples](super::examples).
//!
//! A script is stricter than an example. The lines below a command are its whole result:
//!
//! ```text
//! $ at=$(revision put default k v)
//! $ raftctl del default k
//! OK  deleted 1  revision $((at + 1))
//! ! note: to revert this: ...
//! $ raftctl get -q default k
//! [exit 3]
//! ```
//!
//! - Stdout comes first. The lines of stderr follow, each after `! `. An exit code other than 0 is last.
//! - ` [no newline]` ends a line that has none.
//! - The shell expands `$` in these lines, after the command has run.
//!
//! The sections of a script share a shell and a new cluster. `functions.sh` has their functions. `$MEMBERS` has the
//! addresses for clients. `$PEER` and `$DATA` are the peer address and the data directory of the first member.

use std::{fs, path::Path};

use super::{
    Page,
    examples::{installed, matches, steps},
    root,
    shell::Shell,
};
use crate::harness::cluster::{Access, Member, credentials};

/// The folder of the scripts, relative to the root.
pub(super) const FOLDER: &str = "tests/scripts";

/// Defines a test for each script. A row has the name, the access, the number of members, and their settings.
macro_rules! scripts {
    ($($name:ident: $access:ident, $count:literal, $settings:expr;)*) => {
        const SCRIPTS: &[(&str, Access, usize, &[&str])] =
            &[$((stringify!($name), Access::$access, $count, &$settings)),*];

        $(
            #[tokio::test]
            async fn $name() {
                run(Path::new(FOLDER), stringify!($name)).await;
            }
        )*
    };
}

scripts! {
    bitmaps: Open, 1, [];
    collections: Open, 1, [];
    copy: Open, 1, [];
    data: Open, 1, [];
    exits: Open, 1, [];
    export: Open, 1, [];
    history: Open, 1, [];
    http: Open, 3, [];
    http_history: Open, 3, [];
    import: Open, 1, [];
    keys: Open, 1, [];
    namespaces: Open, 1, [];
    queues: Open, 1, [];
    redis: Open, 3, ["--redis-databases", "default,sessions"];
    settings: Open, 1, [];
    undo: Open, 1, [];
    users: Closed, 1, [];
}

/// Returns the names of the scripts in a folder.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(root().join(folder)).expect("directory");
    let files = entries.map(|entry| entry.expect("directory entry").file_name());
    files
        .filter_map(|file| Some(file.to_str()?.strip_suffix(".md")?.to_owned()))
        .collect()
}

/// Runs a script, and compares each result.
async fn run(folder: &Path, name: &str) {
    let Some(&(_, access, count, settings)) = SCRIPTS.iter().find(|row| row.0 == name) else {
        panic!("add {name} to `scripts!`");
    };
    let steps = steps(&Page::read(folder.join(format!("{name}.md"))));
    assert!(!steps.is_empty(), "{name}.md has no commands");
    let cluster = access.start(count, settings).await;
    // The followers must know the feature level.
    cluster.settled().await;

    let members = cluster.members();
    let mut setup = format!(
        "source '{}'\nMEMBERS='{}' PEER={} DATA='{}'",
        root().join(folder).join("functions.sh").display(),
        Vec::from_iter(members.iter().map(Member::client)).join(" "),
        members[0].peer(),
        members[0].data().display(),
    );
    if let Some(credentials) = credentials(cluster.address(0)) {
        let token = credentials.token().expect("token").reveal();
        setup += &format!("\nexport RAFTCTL_TOKEN={token}");
    }
    let mut shell = Shell::start(&installed(), cluster.address(0));
    assert_eq!(shell.run(&setup), (Vec::new(), 0));

    for step in &steps {
        let (place, command) = (&step.place, &step.command);
        // The comment names the place if the command never ends.
        let result = shell.transcript(&format!("# {place}\n{command}"));
        let expected = shell.expand(&step.expected);
        assert!(
            matches(&expected, &result),
            "{place}: the result of `{command}` is\n{}\n\ninstead of\n{}",
            result.join("\n"),
            expected.join("\n")
        );
    }
}

#[test]
fn every_script_has_a_test() {
    for name in names(Path::new(FOLDER)) {
        let has_test = SCRIPTS.iter().any(|row| row.0 == name);
        assert!(has_test, "add {name} to `scripts!`");
    }
}

#[test]
fn a_result_has_both_streams_and_the_exit_code() {
    let mut shell = Shell::start(&installed(), "");
    assert_eq!(shell.transcript("name=ada; cat"), [""; 0]);
    assert_eq!(
        shell.transcript(r"printf 'a\n\n' >&2; printf 'b\r\nc'; (exit 3)"),
        ["b\r", "c [no newline]", "! a", "!", "[exit 3]"]
    );
    let lines = [r"`$name` \n".to_owned()];
    assert_eq!(shell.expand(&lines), [r"`ada` \n"]);
}
