use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use super::*;
use crate::system::attributes::tests::{ACL, DEFAULT_ACL, attribute, grant, label};

fn file(path: &str, content: &'static str) -> [(PathBuf, Bytes); 1] {
    [(path.into(), content.into())]
}

#[test]
fn a_folder_is_replaced_as_a_whole() {
    let parent = tempfile::tempdir().unwrap();
    let target = parent.path().join("out");
    let mode = |path| fs::metadata(target.join(path)).unwrap().mode() & 0o777;
    replace(&target, &file("a/b", "1"), None).unwrap();
    assert_eq!(["", "a", "a/b"].map(mode), [0o700, 0o700, 0o600]);
    replace(&target, &file("a", "2"), Some(0o640)).unwrap();
    assert_eq!(["", "a"].map(mode), [0o750, 0o640]);
    assert_eq!(fs::read(target.join("a")).unwrap(), b"2");
    replace(&target, &[], None).unwrap();
    assert_eq!(fs::read_dir(&target).unwrap().count(), 0);
    // The folder and its record.
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 2);
}

#[test]
fn a_file_that_was_added_or_edited_is_never_lost() {
    for name in ["a", "notes"] {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("out");
        replace(&target, &file("a", "1"), None).unwrap();
        fs::write(target.join(name), "mine").unwrap();
        let failure = replace(&target, &file("a", "2"), None).unwrap_err();
        assert_eq!(failure.code(), "folder_in_use");
        assert_eq!(fs::read(target.join(name)).unwrap(), b"mine");
    }
}

fn files(files: &[(&str, &'static str)]) -> Vec<(PathBuf, Bytes)> {
    let files = files.iter().flat_map(|(path, content)| file(path, content));
    files.collect()
}

/// Runs a test with an empty target that is swapped, and with one that is updated file by file.
fn in_both_ways(test: impl Fn(&Path, &Path)) {
    for has_record in [false, true] {
        let parent = tempfile::tempdir().unwrap();
        let target = parent.path().join("out");
        fs::create_dir(&target).unwrap();
        if has_record {
            fs::write(target.join(RECORD), "").unwrap();
        }
        let before = File::open(&target).unwrap();
        test(parent.path(), &target);
        let is_same = before.metadata().unwrap().ino() == target.metadata().unwrap().ino();
        assert_eq!(is_same, has_record);
    }
}

fn listed(root: &Path) -> Vec<String> {
    let items = record::items(root, true).map(|item| item.unwrap().path);
    let mut paths: Vec<_> = items.map(|path| path.display().to_string()).collect();
    paths.retain(|path| path != RECORD);
    paths.sort();
    paths
}

#[test]
fn files_and_folders_come_and_go() {
    in_both_ways(|_, target| {
        let first = files(&[("a", "1"), ("b/c/d", "2"), ("e/f", "3"), ("e/g", "4")]);
        replace(target, &first, None).unwrap();
        let second = files(&[("a/x/y", "5"), ("b", "6"), ("e/f", "7")]);
        replace(target, &second, None).unwrap();
        assert_eq!(listed(target), ["a", "a/x", "a/x/y", "b", "e", "e/f"]);
        for (path, content) in second {
            assert_eq!(fs::read(target.join(path)).unwrap(), content);
        }
        replace(target, &[], None).unwrap();
        assert!(listed(target).is_empty());
    });
}

#[test]
fn files_and_folders_keep_their_permissions_and_links() {
    in_both_ways(|parent, target| {
        let mode = |path| fs::metadata(target.join(path)).unwrap().mode() & 0o7777;
        let state = |value| files(&[("db/host", value), ("same", "1"), ("shared", value)]);
        replace(target, &state("old"), Some(0o644)).unwrap();
        fs::set_permissions(target.join("db"), fs::Permissions::from_mode(0o2750)).unwrap();
        fs::hard_link(target.join("shared"), parent.join("link")).unwrap();
        let same = File::open(target.join("same")).unwrap();
        let host = File::open(target.join("db/host")).unwrap();
        for value in ["new", "2"] {
            replace(target, &state(value), None).unwrap();
            assert_eq!(fs::read(parent.join("link")).unwrap(), value.as_bytes());
        }
        assert_eq!(["", "db", "db/host"].map(mode), [0o755, 0o2750, 0o644]);
        assert_eq!(same.metadata().unwrap().nlink(), 1);
        assert_eq!(io::read_to_string(host).unwrap(), "old");
        replace(target, &state("2"), Some(0o600)).unwrap();
        let modes = [0o700, 0o2700, 0o600, 0o600];
        assert_eq!(["", "db", "same", "shared"].map(mode), modes);
    });
}

#[test]
fn files_and_folders_keep_their_extended_attributes() {
    in_both_ways(|_, target| {
        replace(target, &file("a/b", "old"), None).unwrap();
        let paths = ["", "a", "a/b"].map(|path| target.join(path));
        let Some(acl) = grant(&paths[1], DEFAULT_ACL, 1234) else {
            return;
        };
        for path in &paths {
            grant(path, ACL, 1234);
            label(path);
        }
        replace(target, &files(&[("a/b", "new"), ("a/c", "")]), None).unwrap();
        for path in &paths {
            assert_eq!(attribute(path, ACL).as_ref(), Some(&acl));
            assert!(attribute(path, "user.label").is_some());
        }
        assert_eq!(attribute(&paths[1], DEFAULT_ACL), Some(acl));
        assert!(attribute(&target.join("a/c"), ACL).is_some());
    });
}

#[test]
fn a_link_to_a_new_folder_stays_a_link() {
    let parent = tempfile::tempdir().unwrap();
    let link = parent.path().join("link");
    symlink("out", &link).unwrap();
    for path in [&link, &link.join("")] {
        replace(path, &file("a", "1"), None).unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read(parent.path().join("out/a")).unwrap(), b"1");
    }
}

#[test]
fn the_remains_of_a_killed_export_are_removed() {
    let parent = tempfile::tempdir().unwrap();
    let names = [
        "out",
        ".out.raftctl-tmp-abcdef123456",
        ".out.raftctl-backup",
    ];
    let [target, left, other] = names.map(|name| parent.path().join(name));
    fs::create_dir(&other).unwrap();
    replace(&target, &file("a", "1"), None).unwrap();
    fs::create_dir(&left).unwrap();
    fs::hard_link(target.join("a"), left.join("a")).unwrap();
    let reader = File::open(target.join("a")).unwrap();
    replace(&target, &file("a", "2"), None).unwrap();
    assert!(!left.exists() && other.exists());
    assert_eq!(io::read_to_string(reader).unwrap(), "1");
}

#[test]
fn a_file_that_is_added_during_an_export_is_kept() {
    let parent = tempfile::tempdir().unwrap();
    let old = parent.path().join("old");
    fs::create_dir(&old).unwrap();
    fs::write(old.join("a"), "1").unwrap();
    let known = [Item::at(&old, Path::new("a")).unwrap()];
    fs::write(old.join("notes"), "mine").unwrap();
    rescue(&old, known.iter(), parent.path()).unwrap();
    let found = listed(parent.path());
    assert!(
        found.len() == 2 && found[1].ends_with("/notes"),
        "{found:?}"
    );
}
