//! The programs that send requests: `raftctl bench`, `redis-benchmark` and `wrk`.

use std::{collections::BTreeMap, process::Command};

use parking_lot::Mutex;

use super::{Load, Sent};
use crate::{
    benchmarks::setup::NAMESPACE,
    harness::cluster::{Raftctl, Run, finish},
};

/// Returns the output of a program that must succeed.
fn output(run: &Run) -> String {
    assert_eq!(run.code, 0, "{run:?}");
    run.text()
}

fn bench(raftctl: &Raftctl, load: Load, arguments: &str) -> Sent {
    let Load {
        clients,
        connections,
        keys,
        value_bytes,
        ..
    } = load;
    let line = format!(
        "bench {arguments} --namespace {NAMESPACE} --clients {clients} --connections {connections} \
         --keys {keys} --value-size {value_bytes} --warmup 0s --duration {}ms -o json",
        load.duration.as_millis()
    );
    let run = raftctl.run(&Vec::from_iter(line.split(' ')));
    output(&run);
    let result = &run.objects()[0];
    assert_eq!(result["errors"], serde_json::json!({}), "{result}");
    assert_eq!(result["missing"], 0, "{result}");
    Sent {
        requests: result["operations"].as_f64().expect("count"),
        per_second: result["per_second"].as_f64().expect("rate"),
    }
}

pub(in crate::benchmarks) fn fill(raftctl: &Raftctl, load: Load) {
    let load = Load {
        clients: 16,
        connections: 16,
        ..load
    };
    bench(raftctl, load, "get --fill always");
}

/// Writes apply once, as they do for every client with default settings.
pub(in crate::benchmarks) fn raftctl(raftctl: &Raftctl, load: Load) -> Sent {
    match load.is_put {
        true => bench(raftctl, load, "put --exactly-once"),
        false => bench(raftctl, load, "get --fill never"),
    }
}

pub(in crate::benchmarks) fn fill_redis(address: &str, load: Load) {
    let client = redis::Client::open(format!("redis://{address}")).expect("URL");
    let mut connection = client.get_connection().expect("connection");
    let mut value = vec![0; load.value_bytes];
    for first in (0..load.keys).step_by(1000) {
        let mut pipeline = redis::pipe();
        for number in first..load.keys.min(first + 1000) {
            rand::fill(&mut value[..]);
            pipeline.set(format!("key:{number:012}"), &value[..]);
        }
        pipeline.exec(&mut connection).expect("SET");
    }
}

/// Clients that share a connection become a pipeline.
pub(super) fn redis_benchmark(address: &str, load: Load) -> Sent {
    /// The program takes a number of requests, not a duration. So each turn learns from the one before.
    static RATES: Mutex<BTreeMap<String, f64>> = Mutex::new(BTreeMap::new());

    let mut rates = RATES.lock();
    let rate = rates.entry(format!("{address} {load}"));
    let rate = rate.or_insert(1000.0 * load.clients as f64);
    let requests = (*rate * load.duration.as_secs_f64()).round();
    *rate = send_to_redis(address, load, requests as usize);
    Sent {
        requests,
        per_second: *rate,
    }
}

/// Sends a number of requests with `redis-benchmark`, and returns their rate.
pub(in crate::benchmarks) fn send_to_redis(address: &str, load: Load, requests: usize) -> f64 {
    let Load {
        clients,
        connections,
        keys,
        value_bytes,
        ..
    } = load;
    let (host, port) = address.split_once(':').expect("port");
    let command = if load.is_put { "set" } else { "get" };
    let line = format!(
        "-h {host} -p {port} -t {command} -d {value_bytes} -r {keys} -c {connections} -P {} -n {requests} --csv",
        clients / connections
    );
    let mut program = Command::new("redis-benchmark");
    let text = output(&finish(program.args(line.split(' ')), None));
    let field = text.lines().last().and_then(|line| line.split('"').nth(3));
    field.and_then(|it| it.parse().ok()).expect("rate")
}

/// Each client has a connection, because HTTP/1.1 cannot share one.
pub(super) fn wrk(address: &str, load: Load) -> Sent {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/benchmarks/throughput/wrk.lua");
    let mut program = Command::new("wrk");
    program
        .args(["--threads=1", "--script", script])
        .arg(format!("--connections={}", load.clients))
        .arg(format!("--duration={}", load.duration.as_secs().max(1)))
        .arg(format!("http://{address}/v1/kv/{NAMESPACE}/"))
        .args([
            load.operation(),
            &load.keys.to_string(),
            &load.value_bytes.to_string(),
        ]);
    let text = output(&finish(&mut program, None));
    assert!(!text.contains("Non-2xx"), "{text}");
    let number = |name: &str, index: usize| {
        let line = text.lines().find(|line| line.contains(name))?;
        line.split_whitespace().nth(index)?.parse().ok()
    };
    Sent {
        requests: number("requests in", 0).expect("count"),
        per_second: number("Requests/sec", 1).expect("rate"),
    }
}
