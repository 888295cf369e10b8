//! Folders, searches and sorts in the dashboard, with real members.

use std::time::Duration;

use common::types::{Operation, Put, Txn};

use super::tui::{answer, quit};
use crate::harness::cluster::{Cluster, Kind, Screen};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_browsed_searched_and_sorted_through_a_failover() {
    let mut cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    for first in [0, 1000, 2000] {
        let put = |number| {
            Operation::Put(Put::new(
                "shop",
                format!("cart:{number:04}"),
                format!("item {number}"),
            ))
        };
        let then = (first..first + 1000).map(put).collect();
        client
            .write(Txn {
                then,
                ..Txn::default()
            })
            .await
            .expect("puts");
    }
    let shop = client.namespace("shop");
    shop.put("db/host", "primary.internal")
        .await
        .expect("a put");
    shop.put("db/port", "5432")
        .ttl(Duration::from_secs(3600))
        .await
        .expect("a put");
    shop.put("mode", "open").await.expect("a put");

    let mut screen = Screen::open(&cluster.endpoints(), &["shop"], &Kind::default());
    screen.expect("▸ 3 000 keys");
    screen.press("j");
    screen.expect("host  primary.internal");
    screen.press("\r");
    screen.expect("number  5432");
    screen.press("\x1b[D");
    screen.expect("▌db/ ");
    for first in ["▌db/host", "▌db/port", "▌mode"] {
        screen.press("s");
        screen.expect(first);
    }
    screen.press("s/host\r");
    screen.expect("1 match ");
    screen.expect("text    primary.internal");

    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    shop.put("mail/host", "relay").await.expect("a put");
    screen.expect("2 matches");
    screen.press("/\x15\rFITEM 299\r");
    screen.expect("11 matches");
    screen.expect("cart:2999");

    // A value stops matching while the dialog is open.
    screen.press("M\x04");
    screen.expect("11 keys in total");
    shop.put("cart:2999", "paid").await.expect("a put");
    screen.press("\t\r");
    screen.expect("a value has changed");
    assert_eq!(shop.count("cart:").await.expect("a count"), 3000);
    answer(&mut screen, "\x1b");
    screen.expect("10 marked");
    screen.press("\x04");
    screen.expect("10 keys in total");
    answer(&mut screen, "\t\r");
    assert_eq!(shop.count("cart:").await.expect("a count"), 2990);
    quit(screen);
}
