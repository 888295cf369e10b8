//! Instructions and allocations per request, counted by Valgrind's callgrind.
//!
//! Unlike a rate, they hardly vary between runs, so they show a gain of one percent. They include neither the kernel
//! nor cache misses. `BENCH_SUBJECTS` ("memory memory,resp") and `BENCH_LOADS` work as for the
//! [throughput](super::throughput). `BENCH_PROFILES` names a folder that gets the profiles, for `callgrind_annotate`.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use super::{
    list,
    throughput::{Load, generators},
};
use crate::harness::cluster::{Cluster, finish, program};

/// Programs run about fifty times slower.
const SETTINGS: [&str; 4] = ["--election-timeout", "3s", "--heartbeat", "500ms"];

const KEYS: u64 = 20_000;

/// The entry points of the allocator.
const ALLOCATORS: [&str; 3] = [
    "mi_malloc_aligned",
    "mi_zalloc_aligned",
    "mi_realloc_aligned",
];

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Counts {
    instructions: f64,
    allocations: f64,
}

impl Counts {
    fn parse(profile: &str) -> Self {
        let (mut counts, mut callee) = (Self::default(), "");
        let number = |text: &str| -> f64 {
            let first = text.split_whitespace().next();
            first.and_then(|it| it.parse().ok()).expect("number")
        };
        for line in profile.lines() {
            if let Some(name) = line.strip_prefix("cfn=") {
                callee = name;
            } else if let Some(calls) = line.strip_prefix("calls=")
                && ALLOCATORS.contains(&callee)
            {
                counts.allocations += number(calls);
            } else if let Some(total) = line.strip_prefix("totals:") {
                counts.instructions = number(total);
            }
        }
        counts
    }

    /// Reads and removes a profile.
    fn take(path: &Path, name: &str) -> Self {
        let profile = fs::read_to_string(path).expect("profile");
        fs::remove_file(path).expect("profile");
        if let Some(folder) = env::var_os("BENCH_PROFILES").filter(|it| !it.is_empty()) {
            let name = name.replace(['/', ' '], "-");
            fs::write(Path::new(&folder).join(name), &profile).expect("BENCH_PROFILES exists");
        }
        Self::parse(&profile)
    }

    /// Formats what was counted after `before`, for one request.
    fn per_request(self, before: Self, requests: f64) -> String {
        let instructions = (self.instructions - before.instructions) / requests;
        let allocations = (self.allocations - before.allocations) / requests;
        format!("{instructions:.0} / {allocations:.1}")
    }
}

/// Returns a script that runs a program under callgrind. Its profiles go into `folder`.
fn under_callgrind(folder: &Path, name: &str, options: &str) -> PathBuf {
    let (script, real) = (folder.join(name), program(name));
    let text = format!(
        "#!/bin/sh\ncd '{}' && exec valgrind -q --tool=callgrind --compress-strings=no {options} '{}' \"$@\"\n",
        folder.display(),
        real.display()
    );
    fs::write(&script, text).expect("script");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("script");
    script
}

/// Sends a command to the callgrind of some processes.
fn control(processes: &[u32], command: &str) {
    for process in processes {
        // The names of its pipes depend on the environment, and members have none.
        let mut vgdb = Command::new("vgdb");
        vgdb.env_clear()
            .envs(env::var("PATH").map(|it| ("PATH", it)));
        vgdb.arg(format!("--pid={process}"));
        let run = finish(vgdb.args(command.split(' ')), None);
        assert_eq!(run.code, 0, "{run:?}");
    }
}

async fn count(subject: &str, loads: &[Load]) {
    let (store, is_resp) = match subject.split_once(',') {
        None => (subject, false),
        Some((store, "resp")) => (store, true),
        Some((_, other)) => panic!("{other} is no option of this benchmark"),
    };
    let folder = tempfile::tempdir().expect("temporary directory");
    let folder = folder.path();
    let options = "--instr-atstart=no --callgrind-out-file=%p";
    let daemon = under_callgrind(folder, "raftnoded", options);
    let client = under_callgrind(folder, "raftctl", "--callgrind-out-file=client");
    let mut cluster = Cluster::prepare(3, &[&["--store", store][..], &SETTINGS].concat());
    for member in cluster.members_mut() {
        member.set_program(&daemon);
    }
    let cluster = cluster.started().await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (address, raftctl) = (cluster.address(leader), cluster.raftctl(leader));
    match is_resp {
        true => generators::fill_redis(address, loads[0]),
        false => generators::fill(&raftctl, loads[0]),
    }
    let raftctl = raftctl.with_program(client);
    let members = [leader, follower].map(|it| cluster.members()[it].process_id());
    control(&members, "instrumentation on");
    for (dump, &load) in (1..).zip(loads) {
        let name = |role: &str| format!("{subject} {load} {role}");
        // Each client completes one more request after the measured time.
        let run = |load: Load| {
            let requests = generators::raftctl(&raftctl, load).requests + load.clients as f64;
            let counts = Counts::take(&folder.join("client"), &name("client"));
            (requests, counts)
        };
        let (requests, client) = if is_resp {
            let requests = (1000 * load.clients).min(30_000) / load.clients * load.clients;
            control(&members, "zero");
            generators::send_to_redis(address, load, requests);
            (requests as f64, String::new())
        } else {
            // A shorter run tells what the start of the program costs.
            let duration = load.duration / 5;
            let (few, start) = run(Load { duration, ..load });
            control(&members, "zero");
            let (requests, all) = run(load);
            (requests, all.per_request(start, requests - few))
        };
        control(&members, "dump");
        let of = |process: u32, role: &str| {
            let counts = Counts::take(&folder.join(format!("{process}.{dump}")), &name(role));
            counts.per_request(Counts::default(), requests)
        };
        let (leader, follower) = (of(members[0], "leader"), of(members[1], "follower"));
        println!("| {load} | {subject} | {leader} | {follower} | {client} |");
    }
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-instructions`"]
async fn per_request() {
    let loads = list("BENCH_LOADS", "put/1/1 put/256/16 get/1/1 get/256/16");
    let load = |text: &String| Load {
        keys: KEYS,
        duration: Duration::from_secs(8),
        ..Load::parse(text)
    };
    let loads: Vec<_> = loads.iter().map(load).collect();
    println!("\nInstructions / allocations per request:\n");
    println!("| clients/connections | server | leader | follower | client |");
    println!("|{}", " --- |".repeat(5));
    for subject in list("BENCH_SUBJECTS", "memory memory,resp") {
        count(&subject, &loads).await;
    }
}
