//! The command lines of the releases keep working.
//!
//! `fixtures/RELEASE/cli` has the [`facts`] that were observed with the programs of a release. Each must
//! still hold for today's programs. Additions pass.
//!
//! - `syntax.txt` has the commands, flags, variables and settings: see [`syntax`].
//! - Each `*.script` has commands with their exit codes, JSON fields and plain columns: see [`script`].
//! - `NAME.conflicts` lists the facts of `NAME` that a later release contradicts. Only f312b31 has any.
//!
//! To add a release, copy the folder of the last one, add the new commands to its scripts, and run:
//!
//! ```text
//! RECORD_RELEASE=NAME RECORD_PROGRAMS=/folder/of/its/programs \
//!     cargo test --workspace --test tests -- --ignored command_line::record
//! ```

mod facts;
mod script;
mod shape;
mod syntax;

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use crate::harness::cluster::program;
use facts::Section;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compatibility/fixtures");

#[test]
fn commands_flags_variables_and_settings_remain() {
    let programs = built_programs();
    let observed = syntax::observe(&programs);
    let mut report = String::new();
    for release in releases() {
        let file = release.join("syntax.txt");
        let mut lost = facts::read(&file);
        for section in &mut lost {
            syntax::remove_accepted(section, &observed, &programs);
        }
        report += &compare_with_conflicts(&file, &lost);
    }
    assert!(report.is_empty(), "{report}");
}

#[tokio::test]
async fn fields_columns_and_exit_codes_remain() {
    let mut report = String::new();
    for file in releases().iter().flat_map(|release| scripts(release)) {
        let observed = script::run(&file, &built_programs(), false).await;
        let mut lost = facts::read(&file);
        for (step, now) in lost.iter_mut().zip(&observed) {
            step.remove(now);
        }
        report += &compare_with_conflicts(&file, &lost);
    }
    assert!(report.is_empty(), "{report}");
}

#[tokio::test]
#[ignore = "writes fixtures, and needs the programs of a release"]
async fn record() {
    let release = env::var("RECORD_RELEASE").expect("RECORD_RELEASE names the release");
    let programs = env::var("RECORD_PROGRAMS").expect("RECORD_PROGRAMS names a folder");
    let programs = fs::canonicalize(programs).expect("folder of the programs");
    let folder = Path::new(FIXTURES).join(release).join("cli");
    let syntax = facts::text(&syntax::observe(&programs));
    fs::write(folder.join("syntax.txt"), syntax).expect("fixture is written");
    for file in scripts(&folder) {
        let observed = script::run(&file, &programs, true).await;
        fs::write(file, facts::text(&observed)).expect("fixture is written");
    }
}

/// Describes how the lost facts of a file differ from its listed conflicts. Empty if they are equal.
fn compare_with_conflicts(file: &Path, lost: &[Section]) -> String {
    let list = file.with_extension("conflicts");
    let conflicts = match list.exists() {
        true => facts::read(&list),
        false => Vec::new(),
    };
    let mut report = String::new();
    for (problem, sections) in [
        ("no longer true", facts::difference(lost, &conflicts)),
        (
            "wrongly listed as conflicts",
            facts::difference(&conflicts, lost),
        ),
    ] {
        if !sections.is_empty() {
            report += &format!(
                "\n{}: {problem}:\n{}",
                file.display(),
                facts::text(&sections)
            );
        }
    }
    report
}

fn built_programs() -> PathBuf {
    program("raftctl").parent().expect("folder").to_owned()
}

/// Returns the `cli` folder of each release.
fn releases() -> Vec<PathBuf> {
    let releases = find(Path::new(FIXTURES), |path| path.join("cli").is_dir());
    releases.iter().map(|path| path.join("cli")).collect()
}

fn scripts(folder: &Path) -> Vec<PathBuf> {
    find(folder, |path| {
        path.extension().is_some_and(|it| it == "script")
    })
}

fn find(folder: &Path, is_wanted: fn(&PathBuf) -> bool) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("folder of fixtures");
    let paths = entries.map(|entry| entry.expect("entry").path());
    let mut found: Vec<PathBuf> = paths.filter(is_wanted).collect();
    assert!(!found.is_empty(), "no fixtures in {}", folder.display());
    found.sort();
    found
}
