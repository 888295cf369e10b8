//! `raftctl edit` on a terminal. The scripts `data` and `import` have the cases without one.

use std::fs;

use super::{put, single};
use crate::harness::cluster::Terminal;

/// An editor that makes a syntax error, then corrects it while a colleague writes, and at last saves what it gets.
const EDITOR: &str = r#"
case $(cat "$1") in
*Yours*) cp "$1" reopened ;;
*[[]*) sed -i '$d' "$1" && raftctl -q put default app/host theirs ;;
*) sed -i 's/db1/mine/; s/small/large/' "$1" && echo 'broken: [' >>"$1" ;;
esac
"#;

#[tokio::test]
async fn the_editor_opens_again_after_a_mistake_and_after_a_conflict() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "app/host", "db1").await;
    put(&direct, "app/size", "small").await;
    let folder = cluster.directory().join("edit");
    fs::create_dir(&folder).expect("folder");
    fs::write(folder.join("editor"), EDITOR).expect("script");

    let mut terminal = Terminal::bash(cluster.address(0));
    terminal.press(&format!(
        "cd '{}' && TMPDIR=. EDITOR='sh editor' raftctl edit default --prefix app/; exit\r",
        folder.display()
    ));
    terminal.expect("Edit the file again?");
    terminal.press("y");
    terminal.expect("conflicts with your edit of key \"app/host\"");
    terminal.expect("with your other changes?");
    terminal.press("y");
    let (shown, code) = terminal.finish();
    assert_eq!(code, 0, "{shown}");

    let reopened = fs::read_to_string(folder.join("reopened")).expect("copy of the file");
    let end = "#   \"host\": \"mine\"\nhost: theirs\nsize: large\n";
    assert!(reopened.ends_with(end), "{reopened}");
    let export = ["export", "default", "--prefix=app/", "--format=docker"];
    raftctl.run(&export).prints("HOST=theirs\nSIZE=large\n");
    assert_eq!(fs::read_dir(folder).expect("folder").count(), 2);
}

#[tokio::test]
async fn the_editor_opens_again_if_json_no_longer_parses() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "ports", "[80]").await;

    // The first run leaves a comma, and the second one completes the list.
    let mut terminal = Terminal::bash(cluster.address(0));
    terminal
        .press("EDITOR='sed -i -e s/,]/,443]/ -e s/80]/80,]/' raftctl edit default ports; exit\r");
    terminal.expect("the text is not valid JSON");
    terminal.expect("Edit the file again?");
    terminal.press("y");
    let (shown, code) = terminal.finish();

    assert_eq!(code, 0, "{shown}");
    raftctl.run(&["get", "default", "ports"]).prints("[80,443]");
}

#[tokio::test]
async fn a_folder_in_the_place_of_a_key_opens_its_keys() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "app/host", "db1").await;

    let mut terminal = Terminal::bash(cluster.address(0));
    terminal.press("EDITOR='sed -i s/db1/db2/' raftctl edit default app/; exit\r");
    terminal.expect("instead of a new key?");
    terminal.press("y");
    let (shown, code) = terminal.finish();

    assert_eq!(code, 0, "{shown}");
    raftctl.run(&["get", "default", "app/host"]).prints("db2");
}
