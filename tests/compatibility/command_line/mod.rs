//! The command lines of the releases keep working.
//!
//! `fixtures/RELEASE/cli` has the [`facts`] that were observed with the programs of a release. Each must
//! still hold for today's programs. Additions pass.
//!
//! - `syntax.txt` has the commands, flags, variables and settings: see [`syntax`].
//! - Each `*.script` has commands with their exit codes, JSON fields and plain columns: see [`script`].
//! - `NAME.conflicts` lists the facts of `NAME` that a later release contradicts. Only the prerelease has any.
//!
//! A script with the same steps as one of an earlier release has only the facts that are new. The steps run once,
//! in the folder of the earliest release.
//!
//! To add a release, copy the scripts of the last one unchanged, write a new script for the new commands, and run:
//!
//! ```text
//! RECORD_RELEASE=VERSION RECORD_PROGRAMS=/folder/of/its/programs \
//!     cargo test --workspace --test tests -- --ignored command_line::record
//! ```

mod facts;
mod script;
mod shape;
mod syntax;

use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
};

use fuzzing::released::{self, RELEASES};

use crate::harness::cluster::program;
use facts::Section;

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
    for files in scripts() {
        let observed = script::run(&files[0], &built_programs(), false).await;
        for file in files {
            let mut lost = facts::read(&file);
            remove_facts(&mut lost, &observed);
            report += &compare_with_conflicts(&file, &lost);
        }
    }
    assert!(report.is_empty(), "{report}");
}

#[tokio::test]
#[ignore = "writes fixtures, and needs the programs of a release"]
async fn record() {
    let release = released::recording().expect("RECORD_RELEASE names the release");
    let programs = env::var("RECORD_PROGRAMS").expect("RECORD_PROGRAMS names a folder");
    let programs = fs::canonicalize(programs).expect("folder of the programs");
    let folder = released::path(&release, "cli");
    let syntax = facts::text(&syntax::observe(&programs));
    fs::write(folder.join("syntax.txt"), syntax).expect("fixture is written");
    for files in scripts() {
        let Some(position) = files.iter().position(|file| file.starts_with(&folder)) else {
            continue;
        };
        let mut observed = script::run(&files[0], &programs, position == 0).await;
        for earlier in &files[..position] {
            remove_facts(&mut observed, &facts::read(earlier));
        }
        fs::write(&files[position], facts::text(&observed)).expect("fixture is written");
    }
}

/// Removes from each step of a script the facts that the same step has in `others`.
fn remove_facts(steps: &mut [Section], others: &[Section]) {
    for (step, other) in steps.iter_mut().zip(others) {
        step.remove(other);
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

/// Returns the `cli` folder of each release, oldest first.
fn releases() -> impl Iterator<Item = PathBuf> {
    let names = ["prerelease"].iter().chain(RELEASES);
    names.map(|release| released::path(release, "cli"))
}

/// Returns the scripts of all releases. Those with the same steps are a group, oldest first.
fn scripts() -> Vec<Vec<PathBuf>> {
    let mut groups = BTreeMap::<Vec<String>, Vec<PathBuf>>::new();
    for folder in releases() {
        let entries = fs::read_dir(&folder).expect("folder of fixtures");
        let mut files: Vec<_> = entries.map(|entry| entry.expect("entry").path()).collect();
        files.retain(|file| file.extension().is_some_and(|it| it == "script"));
        assert!(!files.is_empty(), "no scripts in {}", folder.display());
        for file in files {
            let steps = facts::read(&file).into_iter().map(|step| step.heading);
            groups.entry(steps.collect()).or_default().push(file);
        }
    }
    groups.into_values().collect()
}
