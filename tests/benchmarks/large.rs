//! Import speed, memory, restart time, and the costs of a comparison, a copy and a move from Redis, by number of keys.

use std::{
    fs,
    io::{BufWriter, Write},
    ops::Range,
    process::{Child, ChildStdin, Stdio},
    time::{Duration, Instant},
};

use common::types::{Consistency, Get};

use super::{
    await_idle, list, mix, processor_time, quartiles, resident_mib,
    setup::{NAMESPACE, Raftnode},
    written_bytes,
};
use crate::harness::{
    cluster::{Cluster, wait_for},
    redis_server::Redis,
    variable,
};

/// Default clusters. `BENCH_SUBJECTS` overrides them; see [`Raftnode::start`].
const SUBJECTS: &str = "rocksdb";

/// Default numbers of keys. `BENCH_KEYS` overrides them.
const KEYS: &str = "10000 1000000 10000000";

/// Default values: random bytes, or equal bytes that compress well. `BENCH_VALUES` overrides them.
const VALUES: &str = "random:20 equal:256";

/// Number of keys over which the slowest speed is measured.
const INTERVAL: u64 = 100_000;

/// Returns a key, so that keys are imported in random order.
fn random_key(number: u64) -> String {
    format!("{:016x}", mix(number))
}

/// Returns a key, so that keys are imported in ascending order. RocksDB takes them faster.
pub(super) fn ascending_key(number: u64) -> String {
    format!("{number:016x}")
}

/// The type of the values.
pub(super) struct Values {
    random: bool,
    length: usize,
}

impl Values {
    pub(super) fn parse(text: &str) -> Self {
        let parsed = text.split_once(':').and_then(|(kind, length)| {
            let random = match kind {
                "random" => true,
                "equal" => false,
                _ => return None,
            };
            let length = length.parse().ok()?;
            Some(Self { random, length })
        });
        parsed.unwrap_or_else(|| panic!("BENCH_VALUES: {text} is not random:BYTES or equal:BYTES"))
    }

    /// Appends a value.
    fn write(&self, number: u64, out: &mut Vec<u8>) {
        if !self.random {
            out.resize(out.len() + self.length, b'x');
            return;
        }
        let mut state = !number;
        for _ in 0..self.length.div_ceil(10) {
            state = mix(state);
            // Six bits for each character.
            let letters = (0..10).map(|place| b'0' + ((state >> (6 * place)) & 63) as u8);
            out.extend(letters.map(|letter| if letter == b'\\' { b'~' } else { letter }));
        }
        out.truncate(out.len() - self.length.next_multiple_of(10) + self.length);
    }
}

/// A running `raftctl import`.
struct Import {
    child: Child,
    input: BufWriter<ChildStdin>,
}

impl Import {
    fn start(subject: &Raftnode) -> Self {
        let mut child = subject
            .raftctl(subject.cluster.address(0))
            .command()
            .args(["import", NAMESPACE, "-", "-o", "plain"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("raftctl starts");
        let input = BufWriter::with_capacity(1 << 16, child.stdin.take().expect("pipe"));
        Self { child, input }
    }

    /// Sends the keys with these numbers. Returns the seconds until raftctl has read them.
    fn send(&mut self, numbers: Range<u64>, key: fn(u64) -> String, values: &Values) -> f64 {
        let (began, mut line) = (Instant::now(), Vec::new());
        for number in numbers {
            line.clear();
            line.extend_from_slice(b"{\"key\":\"");
            line.extend_from_slice(key(number).as_bytes());
            line.extend_from_slice(b"\",\"value\":\"");
            values.write(number, &mut line);
            line.extend_from_slice(b"\"}\n");
            self.input.write_all(&line).expect("raftctl reads");
        }

        self.input.flush().expect("raftctl reads");
        began.elapsed().as_secs_f64()
    }

    fn finish(mut self) {
        drop(self.input);
        let status = self.child.wait().expect("raftctl ends");
        assert!(status.success(), "{status}");
    }
}

/// Imports keys with `raftctl import`. Returns the average and the slowest speed in keys per second.
pub(super) fn import(
    subject: &Raftnode,
    keys: u64,
    key: fn(u64) -> String,
    values: &Values,
) -> (f64, f64) {
    let (mut import, began) = (Import::start(subject), Instant::now());
    let mut slowest = f64::INFINITY;
    for first in (0..keys).step_by(INTERVAL as usize) {
        let end = keys.min(first + INTERVAL);
        let seconds = import.send(first..end, key, values);
        if end - first == INTERVAL {
            slowest = slowest.min(INTERVAL as f64 / seconds);
        }
    }
    import.finish();

    let speed = keys as f64 / began.elapsed().as_secs_f64();
    (speed, slowest.min(speed))
}

/// Restarts all members after a kill. Returns the seconds until the first linearizable read.
async fn restart(cluster: &mut Cluster) -> f64 {
    cluster.kill_all();
    let began = Instant::now();
    cluster.start_all();
    let client = cluster.client().await;
    let read = wait_for("the first read", async || {
        let request = Get::new(NAMESPACE, random_key(0));
        client.read(request, Consistency::Linearizable).await.ok()
    })
    .await;
    assert!(read.entry.is_some(), "a key is missing");
    began.elapsed().as_secs_f64()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-large`"]
async fn speed_memory_and_restart_by_number_of_keys() {
    println!(
        "\n| values | keys | server | keys/s | slowest | MiB of a member | seconds to the first read after kill -9 of all |"
    );
    println!("|{}", " --- |".repeat(7));
    for values in list("BENCH_VALUES", VALUES) {
        for keys in list("BENCH_KEYS", KEYS) {
            let keys = keys.parse().expect("BENCH_KEYS has numbers");
            for name in list("BENCH_SUBJECTS", SUBJECTS) {
                let mut subject = Raftnode::start(&name).await;
                let (speed, slowest) = import(&subject, keys, random_key, &Values::parse(&values));
                let members = subject.cluster.members().iter();
                let memory = members.map(|member| resident_mib(member.process_id()));
                let memory = memory.fold(0.0, f64::max);
                let restart = restart(&mut subject.cluster).await;
                println!(
                    "| {values} | {keys} | {name} | {speed:.0} | {slowest:.0} | {memory:.0} | {restart:.2} |"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-large BENCH_ONLY=growth`"]
async fn growth_of_one_member() {
    const STEP: u64 = 1_000_000;

    let values = Values::parse(&list("BENCH_VALUES", "random:256")[0]);
    let keys: u64 = variable("BENCH_KEYS", 10 * STEP);
    let names = list("BENCH_SUBJECTS", SUBJECTS);
    let mut subjects = Vec::new();
    for name in &names {
        subjects.push(Raftnode::start(&format!("{name},members=1")).await);
    }

    println!(
        "\n| million | server | seconds | times the first | CPU seconds | bytes written per byte | MiB |"
    );
    println!("|{}", " --- |".repeat(7));

    let mut imports = Vec::from_iter(subjects.iter().map(Import::start));
    let mut first_seconds = vec![None; subjects.len()];
    for step in 0..keys / STEP {
        for (index, subject) in subjects.iter().enumerate() {
            let process = subject.cluster.members()[0].process_id();
            let (time_before, written_before) = (processor_time(process), written_bytes(process));
            let numbers = step * STEP..(step + 1) * STEP;
            let seconds = imports[index].send(numbers, random_key, &values);

            // The other subjects need the cores. A single one gets no pause in which it could catch up.
            if subjects.len() > 1 {
                await_idle(&[process]).await;
            }

            let ratio = seconds / *first_seconds[index].get_or_insert(seconds);
            let time = (processor_time(process) - time_before).as_secs_f64();
            let written = written_bytes(process) - written_before;
            let per_byte = written as f64 / (STEP * values.length as u64) as f64;
            println!(
                "| {} | {} | {seconds:.1} | {ratio:.2} | {time:.1} | {per_byte:.1} | {:.0} |",
                step + 1,
                names[index],
                resident_mib(process),
            );
        }
    }

    imports.into_iter().for_each(Import::finish);
}

/// Waits for processes. Returns the seconds since `began`, and the most MiB that they had together.
async fn finish(mut children: Vec<Child>, began: Instant) -> (f64, f64) {
    let mut peaks = vec![0.0; children.len()];
    loop {
        let mut is_running = false;
        for (child, peak) in children.iter_mut().zip(&mut peaks) {
            match child.try_wait().expect("status") {
                Some(status) => assert!(status.success(), "{status}"),
                None => (is_running, *peak) = (true, peak_mib(child.id()).unwrap_or(*peak)),
            }
        }
        if !is_running {
            return (began.elapsed().as_secs_f64(), peaks.iter().sum());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns the most resident memory that a process has had, unless it has just ended.
fn peak_mib(process: u32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<f64>().ok()? / 1024.0)
}

/// Runs commands as a pipeline in a new cluster with these keys. Returns the keys per second, and the MiB of raftctl.
async fn transfer(name: &str, keys: u64, values: &Values, lines: &[&[&str]]) -> (f64, f64) {
    let subject = Raftnode::start(name).await;
    import(&subject, keys, ascending_key, values);
    let members = subject.cluster.members().iter();
    await_idle(&Vec::from_iter(members.map(|member| member.process_id()))).await;
    let raftctl = subject.raftctl(subject.cluster.address(0));
    let (began, mut children) = (Instant::now(), Vec::<Child>::new());
    for line in lines {
        let input = children.last_mut().and_then(|child| child.stdout.take());
        let mut command = raftctl.command();
        command.arg("-q").args(*line).stdout(Stdio::piped());
        command.stdin(input.map_or(Stdio::null(), Stdio::from));
        children.push(command.spawn().expect("raftctl starts"));
    }
    let (seconds, memory) = finish(children, began).await;
    let count = raftctl.run(&["count", "copy", "-o", "plain"]).text();
    assert_eq!(count.split_whitespace().next(), Some(&*keys.to_string()));
    (keys as f64 / seconds, memory)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-large BENCH_ONLY=copy`"]
async fn copy_by_number_of_keys() {
    let ways: [(&str, &[&[&str]]); 3] = [
        (
            "export \\| import",
            &[&["export", NAMESPACE], &["import", "copy"]],
        ),
        ("cp", &[&["cp", NAMESPACE, "copy"]]),
        ("mv", &[&["mv", NAMESPACE, "copy"]]),
    ];
    println!("\n| values | keys | server | command | keys/s | ratio | most MiB of raftctl |");
    println!("|{}", " --- |".repeat(7));
    for values in list("BENCH_VALUES", VALUES) {
        for keys in list("BENCH_KEYS", "1000000") {
            let keys = keys.parse().expect("BENCH_KEYS has numbers");
            for name in list("BENCH_SUBJECTS", SUBJECTS) {
                let mut piped = None;
                for (way, lines) in ways {
                    let (speed, memory) =
                        transfer(&name, keys, &Values::parse(&values), lines).await;
                    let ratio = speed / *piped.get_or_insert(speed);
                    println!(
                        "| {values} | {keys} | {name} | `{way}` | {speed:.0} | {ratio:.2} | {memory:.0} |"
                    );
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-large BENCH_ONLY=redis`"]
async fn redis_and_back_by_number_of_keys() {
    println!("\n| keys | server | command | keys/s | most MiB of raftctl |");
    println!("|{}", " --- |".repeat(5));
    for keys in list("BENCH_KEYS", "1000000") {
        for name in list("BENCH_SUBJECTS", SUBJECTS) {
            let subject = Raftnode::start(&name).await;
            let started = Redis::start(subject.cluster.directory(), &[]).await;
            let (server, mut redis) = started.expect("this machine has redis-server");
            let count: u64 = keys.parse().expect("BENCH_KEYS has numbers");
            for first in (0..count).step_by(10_000) {
                let mut batch = ::redis::pipe();
                for key in (first..count.min(first + 10_000)).map(random_key) {
                    batch.cmd("SET").arg((key, "v".repeat(100), "EX", 86_400));
                }
                batch.exec(&mut redis).expect("keys");
            }
            let raftctl = subject.raftctl(subject.cluster.address(0));
            for (way, database) in [("import", 0), ("export", 1)] {
                let url = format!("redis://127.0.0.1:{}/{database}", server.port);
                let (began, mut command) = (Instant::now(), raftctl.command());
                let child = command.args(["-q", way, NAMESPACE, &url]).spawn();
                let (seconds, memory) = finish(vec![child.expect("raftctl starts")], began).await;
                println!(
                    "| {keys} | {name} | `{way}` | {:.0} | {memory:.0} |",
                    count as f64 / seconds
                );
            }
            let sizes = ::redis::pipe()
                .cmd("SELECT")
                .arg(1)
                .ignore()
                .cmd("DBSIZE")
                .query(&mut redis);
            assert_eq!(sizes.ok(), Some((count,)));
        }
    }
}

/// Returns the command that stores a small key of a kind in Redis. Each kind has 100 bytes.
fn small_key(kind: &str, key: String) -> ::redis::Cmd {
    let words = ["a", "b", "c", "d"].map(|letter| letter.repeat(25));
    match kind {
        "string" => ::redis::cmd("SET").arg((key, words.concat())).to_owned(),
        "hash" => ::redis::cmd("HSET").arg((key, &words[..])).to_owned(),
        _ => ::redis::cmd("RPUSH").arg((key, &words[..])).to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-large BENCH_ONLY=small`"]
async fn small_collections_beside_strings() {
    println!("\n| keys | server | kind | command | keys/s | share of the rate for strings |");
    println!("|{}", " --- |".repeat(6));

    for keys in list("BENCH_KEYS", "100000") {
        let count: u64 = keys.parse().expect("BENCH_KEYS has numbers");
        for name in list("BENCH_SUBJECTS", SUBJECTS) {
            let mut of_strings = [None; 6];
            for kind in ["string", "hash", "list"] {
                let subject = Raftnode::start(&name).await;
                let started = Redis::start(subject.cluster.directory(), &[]).await;
                let (server, mut redis) = started.expect("this machine has redis-server");
                for first in (0..count).step_by(10_000) {
                    let mut batch = ::redis::pipe();
                    for key in (first..count.min(first + 10_000)).map(random_key) {
                        batch.add_command(small_key(kind, key));
                    }
                    batch.exec(&mut redis).expect("keys");
                }

                let url = |database| format!("redis://127.0.0.1:{}/{database}", server.port);
                let file = subject.cluster.directory().join("export.jsonl");
                let file = file.to_str().expect("path");
                let ways = [
                    ("`import` from Redis", ["import", "first", &url(0)]),
                    ("`export` to Redis", ["export", "first", &url(1)]),
                    ("`export`", ["export", "first", file]),
                    ("`import`", ["import", "second", file]),
                    ("`cp`", ["cp", "first", "third"]),
                    ("`mv`", ["mv", "third", "fourth"]),
                ];

                let raftctl = subject.raftctl(subject.cluster.address(0));
                for ((way, line), of_strings) in ways.into_iter().zip(&mut of_strings) {
                    let (began, mut command) = (Instant::now(), raftctl.command());
                    let child = command.arg("-q").args(line).spawn();
                    let (seconds, _) = finish(vec![child.expect("raftctl starts")], began).await;

                    let rate = count as f64 / seconds;
                    let share = rate / *of_strings.get_or_insert(rate);
                    println!("| {keys} | {name} | {kind} | {way} | {rate:.0} | {share:.2} |");
                }
            }
        }
    }
}

/// Returns the puts per second of many clients.
fn put_rate(subject: &Raftnode) -> f64 {
    let line = "bench put --exactly-once --namespace load --clients 64 --keys 10000 --warmup 1s --duration 10s -o json";
    let raftctl = subject.raftctl(subject.cluster.address(0));
    let run = raftctl.run(&Vec::from_iter(line.split(' ')));
    assert_eq!(run.code, 0, "{run:?}");
    run.objects()[0]["per_second"].as_f64().expect("rate")
}

/// Returns the put rate after a rest, with or without a slow comparison.
async fn rested_put_rate(subject: &Raftnode, is_comparing: bool) -> f64 {
    let raftctl = subject.raftctl(subject.cluster.address(0));
    let members = subject.cluster.members().iter();
    let processes = Vec::from_iter(members.map(|member| member.process_id()));
    // This replaces a slow comparison that still runs, and the next regular one is minutes away.
    let run = raftctl.run(&["members", "compare"]);
    assert_eq!(run.code, 0, "{run:?}");
    await_idle(&processes).await;
    if !is_comparing {
        return put_rate(subject);
    }
    let mut command = raftctl.command();
    let command = command.args(["members", "compare", "--slow"]);
    let mut comparing = command.stdout(Stdio::null()).spawn().expect("raftctl");
    let rate = put_rate(subject);
    let has_ended = comparing.try_wait().expect("status").is_some();
    let _ = comparing.kill();
    comparing.wait().expect("raftctl ends");
    assert!(!has_ended, "the comparison was too short; raise BENCH_KEYS");
    rate
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: run `make bench-large BENCH_ONLY=comparison`"]
async fn comparison_by_number_of_keys() {
    const TURNS: usize = 8;

    println!(
        "\n| keys | server | seconds of `members compare` | most MiB that a member adds | put rate during the regular \
         comparison, in % (quartiles) |"
    );
    println!("|{}", " --- |".repeat(5));
    for keys in list("BENCH_KEYS", "10000000") {
        let keys = keys.parse().expect("BENCH_KEYS has numbers");
        for name in list("BENCH_SUBJECTS", SUBJECTS) {
            let subject = Raftnode::start(&name).await;
            import(&subject, keys, ascending_key, &Values::parse("random:20"));
            let members = subject.cluster.members().iter();
            let processes = Vec::from_iter(members.map(|member| member.process_id()));
            await_idle(&processes).await;
            let before = Vec::from_iter(processes.iter().copied().map(resident_mib));
            let (began, mut added) = (Instant::now(), 0.0_f64);
            let mut command = subject.raftctl(subject.cluster.address(0)).command();
            let command = command.args(["members", "compare"]).stdout(Stdio::null());
            let mut comparing = command.spawn().expect("raftctl");
            while comparing.try_wait().expect("status").is_none() {
                for (process, before) in processes.iter().zip(&before) {
                    added = added.max(resident_mib(*process) - before);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            assert!(comparing.wait().expect("raftctl ends").success());
            let seconds = began.elapsed().as_secs_f64();
            let mut shares = Vec::new();
            // The first puts create their keys, and find an empty history.
            put_rate(&subject);
            for turn in 0..TURNS {
                // The order alternates, because each run leaves work for the next.
                let mut rates = [0.0; 2];
                for is_comparing in [turn % 2 == 0, turn % 2 == 1] {
                    rates[usize::from(is_comparing)] =
                        rested_put_rate(&subject, is_comparing).await;
                }
                eprintln!("puts per second, without and with a comparison: {rates:.0?}");
                shares.push(100.0 * rates[1] / rates[0]);
            }
            let [low, median, high] = quartiles(shares.into_iter());
            println!(
                "| {keys} | {name} | {seconds:.1} | {added:.0} | {median:.1} ({low:.1} to {high:.1}) |"
            );
        }
    }
}
