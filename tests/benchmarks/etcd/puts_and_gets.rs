//! The rates of puts and gets: in an open cluster, in a secured one, and with large values.

use super::SUBJECTS;
use crate::{
    benchmarks::{
        list,
        setup::is_etcd,
        throughput::{Load, take_turns},
    },
    harness::variable,
};

const LOADS: &str = "put/1/1 put/64/64 put/256/16 get/1/1 get/64/64 get/256/16";

/// Returns the subjects with further options.
fn subjects(options: &str) -> impl Iterator<Item = String> {
    let names = list("BENCH_SUBJECTS", SUBJECTS).into_iter();
    names.map(move |name| match is_etcd(&name) {
        true => name + options,
        false => name + ",etcd" + options,
    })
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn open() {
    take_turns(subjects(""), Load::all(LOADS)).await;
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn secured() {
    take_turns(subjects(",closed"), Load::all(LOADS)).await;
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn large_values() {
    let mut loads = Load::all("put/1/1 put/16/16 get/1/1 get/16/16");
    for load in &mut loads {
        load.keys = variable("BENCH_LIVE_KEYS", 2000);
        load.value_bytes = variable("BENCH_VALUE_BYTES", 64 << 10);
    }
    take_turns(subjects(""), loads).await;
}
