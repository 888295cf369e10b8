//! The time to list values of 4 KiB in pages of 500, for each number in `BENCH_KEYS`.
//!
//! The subjects run one after the other, because each takes gigabytes.

use std::time::Instant;

use super::{SUBJECTS, Subject};
use crate::{
    benchmarks::{await_idle, list, quartiles},
    harness::grpc::messages::{Page, Put, Range, Txn},
};

fn pod(number: usize) -> Put {
    let mut value = vec![0; 4096];
    rand::fill(&mut value[..]);
    Put::new(format!("/registry/pods/default/pod-{number:07}"), value)
}

#[tokio::test]
#[ignore = "a benchmark: run `make bench-etcd`"]
async fn pages() {
    println!("\n| server | keys | seconds, first | median of 5 |\n| --- | --- | --- | --- |");
    for name in list("BENCH_SUBJECTS", SUBJECTS) {
        let (subject, mut stored) = (Subject::start(&name).await, 0);
        let client = subject.client(subject.leader().await);
        for keys in list("BENCH_KEYS", "15000 150000") {
            while stored < keys.parse().expect("number") {
                client
                    .call(Txn::of((stored..stored + 100).map(pod)))
                    .await
                    .expect("puts");
                stored += 100;
            }
            await_idle(&subject.processes()).await;
            let mut seconds = Vec::new();
            for _ in 0..5 {
                // Each list then has its own revision, and its later pages read the past.
                client.call(pod(0)).await.expect("put");
                let (began, mut listed) = (Instant::now(), 0);
                let range = Range {
                    limit: 500,
                    ..Range::prefix("/registry/pods/")
                };
                let count = |page: Page| listed += page.pairs.len();
                let write = async { client.call(pod(1)).await };
                tokio::try_join!(client.pages(range, count), write).expect("list");
                seconds.push(began.elapsed().as_secs_f64());
                assert_eq!(listed, stored);
            }
            // The later lists start from the count of the first one.
            let (first, median) = (seconds[0], quartiles(seconds.into_iter())[1]);
            println!("| {name} | {keys} | {first:.2} | {median:.2} |");
        }
    }
}
