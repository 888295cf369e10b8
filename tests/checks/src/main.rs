//! `checks FOLDER` makes a copy of the checkout in which each check has a [`probe`], and lists the checks in it.
//!
//! The [`scope`] names the code that keeps the guarantees, and [`find`] finds its conditions. So a new check joins the
//! list by itself. The simulation reads that list: see `tests/scenarios/bad_days/checks`.

mod find;
#[expect(dead_code, reason = "only the copy calls it")]
mod probe;
mod scope;

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use scope::{Excuse, Scope};
use walkdir::WalkDir;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The list in the copy. A line has the id, area, place, function, condition and test of a check, between tabs.
const LIST: &str = "checks.tsv";

/// The files of the checkout or of its copy, by their path from the root.
type Files = BTreeMap<String, Vec<u8>>;

fn main() -> ExitCode {
    let Some(folder) = env::args_os().nth(1).map(PathBuf::from) else {
        eprintln!("usage: checks FOLDER");
        return ExitCode::from(2);
    };

    let copied = read_checkout()
        .and_then(with_probes)
        .and_then(|files| write_copy(&files, &folder));
    if let Err(error) = &copied {
        eprintln!("error: {error}");
    }
    ExitCode::from(u8::from(copied.is_err()))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Reads all files that git does not ignore.
fn read_checkout() -> Result<Files> {
    let arguments = [
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
    ];
    let listed = Command::new("git")
        .current_dir(root())
        .args(arguments)
        .output()?;
    if !listed.status.success() {
        return Err("git cannot list the files; run this in a git checkout".into());
    }

    let mut files = Files::new();
    for path in str::from_utf8(&listed.stdout)?.split_terminator('\0') {
        // Git also lists the files whose deletion is not staged.
        if root().join(path).is_file() {
            files.insert(path.to_owned(), fs::read(root().join(path))?);
        }
    }
    Ok(files)
}

/// Adds the probes and the list of checks.
fn with_probes(mut files: Files) -> Result<Files> {
    let mut scope = Scope::parse(&files)?;
    let mut list = String::new();

    for (path, content) in &mut files {
        if let Some(area) = scope.area_of(path) {
            let source = str::from_utf8(content)?;
            *content = probe_file(path, &area, source, &mut scope, &mut list)?.into();
        }
    }
    scope.check_use()?;

    let library = files.entry("common/src/lib.rs".to_owned()).or_default();
    library.extend(b"\nextern crate self as common;\n#[doc(hidden)]\npub mod probe;\n");
    let probe = include_bytes!("probe.rs").to_vec();
    files.insert("common/src/probe.rs".to_owned(), probe);

    // Each probe has parentheses, whether its place needs them or not.
    let manifest = files.entry("Cargo.toml".to_owned()).or_default();
    manifest.extend(b"\n[workspace.lints.rust.unused_parens]\nlevel = \"allow\"\n");

    files.insert(LIST.to_owned(), list.into());
    Ok(files)
}

/// Returns a source with its probes, and lists its checks. The lines keep their numbers.
///
/// A condition that is no check gets a probe, too. So a change of the excuses needs no new build.
fn probe_file(
    path: &str,
    area: &str,
    source: &str,
    scope: &mut Scope,
    list: &mut String,
) -> Result<String> {
    let conditions = find::conditions(source).map_err(|error| format!("{path}: {error}"))?;
    let (mut insertions, mut names) = (Vec::new(), BTreeSet::new());

    for find::Condition {
        function,
        line,
        bytes,
    } in conditions
    {
        let words = Vec::from_iter(source[bytes.clone()].split_whitespace());
        let text = words.join(" ").replace(" .", ".");

        // The id has no line, so it survives changes of other code.
        let mut name = format!("{path} {function} {text}");
        while !names.insert(name.clone()) {
            name.push('\'');
        }
        let id = format!("{:08x}", crc32c::crc32c(name.as_bytes()));
        insertions.push((bytes.start, format!("(common::probe!({id:?}, ")));
        insertions.push((bytes.end, "))".to_owned()));

        let test = match scope.excuse(path, &function, &text) {
            Some(Excuse::NoCheck) => continue,
            Some(Excuse::Tested(test)) => test,
            None => String::new(),
        };
        *list += &format!("{id}\t{area}\t{path}:{line}\t{function}\t{text}\t{test}\n");
    }

    // From the end, so that each offset is still right.
    insertions.sort_by_key(|(offset, _)| *offset);
    let mut probed = source.to_owned();
    for (offset, text) in insertions.into_iter().rev() {
        probed.insert_str(offset, &text);
    }
    Ok(probed)
}

/// Writes only the files that differ, so that Cargo rebuilds little.
fn write_copy(files: &Files, folder: &Path) -> Result<()> {
    if folder.exists() && !folder.join(LIST).exists() {
        return Err(format!("{} is no earlier copy; name a new folder", folder.display()).into());
    }

    for entry in WalkDir::new(folder).into_iter().flatten() {
        let path = entry.path().strip_prefix(folder)?.to_string_lossy();
        if entry.file_type().is_file() && !files.contains_key(&*path) {
            fs::remove_file(entry.path())?;
        }
    }

    for (path, content) in files {
        let target = folder.join(path);
        if fs::read(&target).is_ok_and(|old| old == *content) {
            continue;
        }

        fs::create_dir_all(target.parent().unwrap_or(folder))?;
        fs::write(&target, content)?;
        if let Ok(original) = fs::metadata(root().join(path)) {
            fs::set_permissions(&target, original.permissions())?;
        }
    }
    Ok(())
}

#[test]
fn each_area_and_excuse_fits_the_code() {
    let files = read_checkout().and_then(with_probes);
    let files = files.unwrap_or_else(|error| panic!("{error}"));

    let reads = str::from_utf8(&files["raftnoded/raft/src/core/term_proof/mod.rs"]).unwrap();
    assert!(reads.contains(", voter_term <= term))"), "{reads}");
    syn::parse_file(reads).unwrap();
}
