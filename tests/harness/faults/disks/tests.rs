//! A power cut loses unsynced data and keeps synced data.

use std::{
    fs::{self, File},
    io::{Read, Seek, SeekFrom, Write},
};

use super::{Volume, place::Place};
use crate::harness::skip;

const SIZE: u64 = 32 << 20;

/// Returns `None` and prints a message if this machine cannot mount file systems.
fn volume() -> Option<(Volume, Place)> {
    let made = Place::new().and_then(|place| Ok((Volume::create(place.path(), "v", SIZE)?, place)));
    made.inspect_err(|why| skip(format!("no file system for power cuts: {why}")))
        .ok()
}

#[test]
#[ignore = "test-all: needs root"]
fn a_power_cut_loses_only_unsynced_data() {
    let Some((volume, _place)) = volume() else {
        return;
    };
    let path = volume.root().join("log");
    let mut file = File::create_new(&path).expect("file");
    file.write_all(&[1; 20_000]).expect("room");
    file.sync_all().expect("synced file");
    File::open(volume.root())
        .and_then(|root| root.sync_all())
        .expect("synced directory");
    // Unsynced: an overwritten range, an appended range, and a new file.
    file.seek(SeekFrom::Start(8192)).expect("place");
    file.write_all(&[2; 4096]).expect("room");
    file.seek(SeekFrom::End(0)).expect("place");
    file.write_all(&[3; 4096]).expect("room");
    fs::write(volume.root().join("other"), "unsynced").expect("file");
    let mut seen = Vec::new();
    File::open(&path)
        .and_then(|mut file| file.read_to_end(&mut seen))
        .expect("file is read");
    assert_eq!((seen.len(), seen[8192]), (24_096, 2), "before the cut");

    volume.cut();
    assert!(file.sync_all().is_err(), "the disk is cut off");
    drop(file);
    assert!(volume.restore(), "unsynced data is lost");
    let found = fs::read(&path).expect("synced file");
    assert!(found == [1; 20_000], "synced data differs");
    assert!(!volume.root().join("other").exists());
    // The file system is usable again.
    fs::write(volume.root().join("other"), "again").expect("file");
}

#[test]
#[ignore = "test-all: needs root"]
fn a_full_file_system_accepts_no_writes() {
    let Some((volume, _place)) = volume() else {
        return;
    };
    let before = volume.free();
    let filler = volume.fill(1 << 20);
    let left = volume.free();
    assert!(left.abs_diff(1 << 20) <= 128 << 10, "{left} bytes are left");
    drop(filler);

    let filler = volume.fill(0);
    assert_eq!(volume.free(), 0);
    let refused = fs::write(volume.root().join("more"), [1; 4096]).expect_err("it is full");
    assert_eq!(refused.kind(), std::io::ErrorKind::StorageFull);
    drop(filler);
    assert!(volume.free().abs_diff(before) <= 128 << 10);
    fs::write(volume.root().join("more"), [1; 4096]).expect("there is room again");
}

#[test]
#[ignore = "test-all: needs root"]
fn file_systems_of_killed_runs_are_removed() {
    // A separate parent directory, because other tests use the default one.
    let root = tempfile::tempdir().expect("directory");
    let place = match Place::below(root.path()) {
        Ok(place) => place,
        Err(why) => panic!("{why}"),
    };
    let volume = match Volume::create(place.path(), "v", SIZE) {
        Ok(volume) => volume,
        Err(why) => {
            skip(format!("no file system to leave behind: {why}"));
            return;
        }
    };
    let mounted = || {
        let mounts = fs::read_to_string("/proc/mounts").expect("list of mounts");
        let root = root.path().to_string_lossy().into_owned();
        mounts.lines().filter(|line| line.contains(&root)).count()
    };
    let running = Place::below(root.path()).expect("second run");
    assert!(
        place.path().exists() && mounted() == 1,
        "the first run holds its lock"
    );

    std::mem::forget(volume);
    let left = place.abandon();
    assert!(left.exists() && mounted() == 1);
    let next = Place::below(root.path()).expect("third run");
    assert!(!left.exists(), "the directory was not removed");
    assert_eq!(mounted(), 0);
    assert!(running.path().exists() && next.path().exists());
}
