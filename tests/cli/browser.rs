//! Folders, searches, sorts, elements and undo in the dashboard, with real members.

use std::time::Duration;

use common::types::{CollectionKind, Element, LoadElements, Operation, Put, Score, StreamId, Txn};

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
    screen.expect("text     5432");
    screen.press("\x1b[D");
    screen.expect("▌db/ ");
    for first in ["▌db/host", "▌db/port", "▌mode"] {
        screen.press("s");
        screen.expect(first);
    }
    screen.press("s/host\r");
    screen.expect("1 match ");
    screen.expect("text     primary.internal");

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn u_reverts_the_own_changes_from_the_last_to_the_first() {
    let cluster = Cluster::single(&[]).await;
    let shop = cluster.client().await.namespace("shop");
    for key in ["a", "b", "c", "d"] {
        shop.put(key, format!("old {key}")).await.expect("a put");
    }
    let mut screen = Screen::open(&cluster.endpoints(), &["shop"], &Kind::default());
    screen.expect("old d");
    screen.press("a");
    answer(&mut screen, "c\rnew c\r\ry");
    screen.expect("new c");
    for keys in ["g\x04", "mm\x04"] {
        screen.press(keys);
        answer(&mut screen, "y");
        screen.wait("the row is gone", |it| !it.text().contains("old a"));
    }
    // Two changes of one key: the first undo must not stand in the way of the second.
    for value in ["first", "second"] {
        screen.press("a");
        answer(&mut screen, &format!("d\r{value}\r\ry"));
    }
    shop.put("e", "of another client").await.expect("a put");
    for (title, value) in [
        ("put of d", "+ first"),
        ("put of d", "+ old d"),
        ("delete of 2 keys", "+ new c"),
        ("delete of a", "+ old a"),
        ("put of c", "+ old c"),
    ] {
        screen.press("u");
        screen.expect(title);
        screen.expect(value);
        answer(&mut screen, "y");
    }
    screen.press("u");
    screen.expect("None of your changes is left");
    answer(&mut screen, "n");
    assert_eq!(shop.count("").await.expect("a count"), 5);
    quit(screen);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_element_on_a_late_page_is_found_and_deleted() {
    let cluster = Cluster::single(&[]).await;
    let client = cluster.client().await;
    for kind in ["list", "set", "zset", "hash", "stream"] {
        let element = |number: u32| {
            let job = format!("job-{number}").into();
            match kind {
                "zset" => Element::Scored(job, Score::default()),
                "hash" => Element::Field(number.to_string().into(), job),
                "stream" => Element::Item(StreamId::new(number.into(), 0), vec![("a".into(), job)]),
                _ => Element::Plain(job),
            }
        };
        let known = CollectionKind::from_name(kind).expect("a type");
        let loader = client.load_elements(LoadElements::new(kind, "jobs", known));
        let elements = (1..=1200).map(element).collect();
        loader.finish(elements).await.expect("a load");
        let mut screen = Screen::open(&cluster.endpoints(), &[kind], &Kind::default());
        screen.expect("Enter opens it");
        screen.press("\rfJOB-1111\r");
        screen.expect("1 match ");
        screen.press("\x04");
        answer(&mut screen, "y");
        screen.expect("No element matches.");
        screen.expect("of 1 199");
        quit(screen);
    }
}
