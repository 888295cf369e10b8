//! The time of one `raftctl get` and of one `etcdctl get`, from the start of the process to its end.

use std::time::Instant;

use super::{SUBJECTS, Subject};
use crate::{
    benchmarks::{list, quartiles},
    harness::{
        grpc::{NAMESPACE, messages::Put},
        variable,
    },
};

/// Returns the milliseconds of a get from a member.
fn get(subject: &Subject, member: usize) -> f64 {
    let began = Instant::now();
    let run = match subject {
        Subject::Etcd(etcd) => {
            etcd.etcdctl(member, b"", &["get", "--print-value-only", "greeting"])
        }
        Subject::Raftnode(it) => {
            let raftctl = it.raftctl(it.cluster.address(member));
            raftctl.run(&["get", NAMESPACE, "greeting"])
        }
    };
    let time = began.elapsed();
    assert_eq!(run.text().trim_end(), "hello", "{run:?}");
    time.as_secs_f64() * 1000.0
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn one_get() {
    println!("\n| server | median ms (quartiles) |\n| --- | --- |");
    for options in ["", ",closed"] {
        let mut subjects = Vec::new();
        for name in list("BENCH_SUBJECTS", SUBJECTS) {
            let name = name + options;
            let subject = Subject::start(&name).await;
            let put = Put::new("greeting", "hello");
            subject.client(0).call(put).await.expect("put");
            subjects.push((name, subject, Vec::new()));
        }
        // A script does not know the leader, so each member is asked in turn.
        for round in 0..variable("BENCH_ROUNDS", 99) {
            for (_, subject, times) in &mut subjects {
                times.push(get(subject, round % 3));
            }
        }
        for (name, _, times) in subjects {
            let [low, median, high] = quartiles(times.into_iter());
            println!("| {name} | {median:.1} ({low:.1} to {high:.1}) |");
        }
    }
}
