//! The memory limits that a container or a service manager sets.
//!
//! A container sees only its own cgroup, but the limit may be on a parent. Version 1 of cgroups reports that limit in
//! `memory.stat`, and LXC reports it in `/proc/meminfo`. Otherwise, version 2 hides it.

use std::{
    fs,
    path::{Path, PathBuf},
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// A place where a hierarchy with the memory controller is visible.
struct Mount<'a> {
    version: Version,
    /// The group whose files are at `point`.
    group: &'a str,
    point: &'a str,
}

/// The usual places. They count even if the list of mounts cannot be read.
const USUAL: [Mount<'static>; 2] = [
    Mount {
        version: Version::One,
        group: "/",
        point: "/sys/fs/cgroup/memory",
    },
    Mount {
        version: Version::Two,
        group: "/",
        point: "/sys/fs/cgroup",
    },
];

/// Returns the lowest limit of this process in bytes. `root` is the root of the file system.
pub(super) fn memory_limit(root: &Path) -> Option<u64> {
    let groups = read(root.join("proc/self/cgroup"));
    let mounts = read(root.join("proc/self/mountinfo"));
    let mounts = Vec::from_iter(mounts.lines().filter_map(parse_mount).chain(USUAL));
    let mut limits = Vec::new();
    for (version, group) in groups.lines().filter_map(parse_group) {
        for mount in mounts.iter().filter(|it| it.version == version) {
            let Ok(below) = Path::new(group).strip_prefix(mount.group) else {
                continue;
            };
            let point = root.join(mount.point.trim_start_matches('/'));
            for parent in below.ancestors() {
                limits.extend(limits_of(&point.join(parent), version));
            }
        }
    }
    let total = field(&read(root.join("proc/meminfo")), "MemTotal:");
    limits.push(total.map(|kib| kib.saturating_mul(1024)));
    // LXC may report 0 if the host has no memory controller.
    limits.into_iter().flatten().filter(|it| *it > 0).min()
}

fn limits_of(group: &Path, version: Version) -> [Option<u64>; 2] {
    let number = |name| read(group.join(name)).trim().parse().ok();
    match version {
        Version::One => {
            let figures = read(group.join("memory.stat"));
            let inherited = field(&figures, "hierarchical_memory_limit");
            [number("memory.limit_in_bytes"), inherited]
        }
        // Above `memory.high`, the kernel nearly stops the process.
        Version::Two => [number("memory.max"), number("memory.high")],
    }
}

/// Parses a line of `/proc/self/cgroup`.
fn parse_group(line: &str) -> Option<(Version, &str)> {
    let mut parts = line.splitn(3, ':').skip(1);
    match (parts.next()?, parts.next()?) {
        ("", group) => Some((Version::Two, group)),
        (controllers, group) => has_memory(controllers).then_some((Version::One, group)),
    }
}

/// Parses a line of `/proc/self/mountinfo`. See proc_pid_mountinfo(5).
fn parse_mount(line: &str) -> Option<Mount<'_>> {
    let (place, kind) = line.split_once(" - ")?;
    let (mut place, mut kind) = (place.split(' ').skip(3), kind.split(' '));
    let version = match (kind.next()?, kind.nth(1)?) {
        ("cgroup2", _) => Version::Two,
        ("cgroup", options) if has_memory(options) => Version::One,
        _ => return None,
    };
    Some(Mount {
        version,
        group: place.next()?,
        point: place.next()?,
    })
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|name| name == "memory")
}

/// Returns the number after the first word of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| (words.next() == Some(name)).then(|| words.next()?.parse().ok())?)
}

fn read(file: PathBuf) -> String {
    fs::read_to_string(file).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in files.iter().chain(&[("proc/self/cgroup", groups)]) {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        memory_limit(root.path())
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_parents_counts() {
        let files = [
            ("sys/fs/cgroup/a/memory.max", "900\n"),
            ("sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("sys/fs/cgroup/a/c/memory.high", "700\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "500\n"),
        ];
        for (groups, expected) in [
            ("0::/a/b\n", Some(900)),
            ("0::/a/c\n", Some(700)),
            ("0::/\n", None),
            ("3:cpu:/a\n4:memory:/docker/1f\n0::/\n", Some(500)),
            ("nonsense", None),
        ] {
            assert_eq!(limit(groups, &files), expected, "{groups}");
        }
    }

    #[test]
    fn the_limit_of_a_hidden_parent_counts() {
        let figures = "hierarchical_memsw_limit 100\nhierarchical_memory_limit 600\n";
        let files = [
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9000\n"),
            ("sys/fs/cgroup/memory/memory.stat", figures),
        ];
        assert_eq!(limit("4:memory:/\n", &files), Some(600));
        for (text, expected) in [
            ("MemTotal:     2 kB\nMemFree:   1 kB\n", 2048),
            ("MemTotal:     0 kB\n", 9000),
            ("", 9000),
        ] {
            let files = [("sys/fs/cgroup/memory.max", "9000"), ("proc/meminfo", text)];
            assert_eq!(limit("0::/\n", &files), Some(expected), "{text}");
        }
    }

    #[test]
    fn groups_are_found_wherever_they_are_mounted() {
        let mounts = "1 0 0:1 / /proc rw - proc proc rw\n\
            2 0 0:2 /box /sys/fs/cgroup rw shared:9 - cgroup2 cgroup2 rw\n\
            3 0 0:3 / /groups/both rw - cgroup cgroup rw,cpu,memory\n";
        let files = [
            ("proc/self/mountinfo", mounts),
            ("sys/fs/cgroup/unit/memory.max", "800\n"),
            ("groups/both/unit/memory.limit_in_bytes", "400\n"),
        ];
        assert_eq!(limit("0::/box/unit\n", &files), Some(800));
        assert_eq!(limit("0::/other/unit\n", &files), None);
        assert_eq!(limit("2:cpu,memory:/unit\n", &files), Some(400));
    }
}
