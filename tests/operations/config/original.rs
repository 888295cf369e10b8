//! The command line of the original raftnode.

use std::net::TcpListener;

use super::{
    printed::{Running, shell},
    refused, run,
};
use crate::harness::cluster::{Raftctl, finish, free_port};

/// Returns a free address whose port for members is free, too.
fn free_address() -> String {
    let below = std::iter::repeat_with(|| free_port() - 10_000);
    // No other test gets a port in this range.
    let ports = below.filter(|port| (17_501..20_000).contains(port));
    let mut addresses = ports.map(|port| format!("127.0.0.1:{port}"));
    let free = addresses.find(|address| TcpListener::bind(address).is_ok());
    free.expect("free port")
}

/// Forms a cluster of three on one machine, and restarts it. Each member gets `more(index)`.
async fn forms_a_cluster(more: fn(usize) -> String) {
    let home = tempfile::tempdir().expect("temporary directory");
    let addresses = [(); 3].map(|()| free_address());
    let start = |index: usize| {
        let mut others = addresses.to_vec();
        let (own, others) = (others.remove(index), others.join(","));
        let line = format!("raftnoded --ip {own} --peers {others} {}", more(index));
        Running::start(home.path(), &line)
    };
    for is_new in [true, false] {
        let members = [0, 1, 2].map(start);
        for (member, address) in members.iter().zip(&addresses) {
            let put = member.suggestion().await;
            if is_new {
                let put = finish(&mut shell(home.path(), &put), None);
                assert_eq!(put.code, 0, "{put:?}");
            }
            let name = address.replace(':', "-");
            let first = format!("{name} serves clients on {address} ");
            assert!(member.output().starts_with(&first), "{}", member.output());
        }
        let raftctl = Raftctl::new(&addresses[2]);
        let found = raftctl.run(&["get", "default", "greeting"]);
        assert_eq!(found.text().trim(), "hello", "{found:?}");
        let listed = raftctl.run(&["-o", "json", "members", "ls"]);
        assert_eq!(listed.objects().len(), 3, "{listed:?}");
    }
}

#[tokio::test]
async fn addresses_alone_form_a_cluster() {
    forms_a_cluster(|_| String::new()).await;
}

#[tokio::test]
#[ignore = "test-all: needs RocksDB"]
async fn a_database_on_a_volume_is_rocksdb() {
    forms_a_cluster(|index| format!("--store database --volume data{index}")).await;
}

#[test]
fn the_flags_stand_for_settings() {
    let volume = tempfile::tempdir().expect("temporary directory");
    let volume = volume.path().to_str().expect("path in UTF-8");
    let show = |flags: &str| {
        let flags: Vec<&str> = flags.split(' ').collect();
        let shown = run(&[&["config", "show", "--volume", volume], &flags[..]].concat());
        assert_eq!(shown.code, 0, "{shown:?}");
        shown.text()
    };
    let shown = show("--ip 127.0.0.1:5001 --peers 127.0.0.1:5002,[::1]:5000 --store database");
    let named = show(
        "--name 127.0.0.1-5001 --listen 127.0.0.1:5001 --store rocksdb --peers \
         127.0.0.1-5001=127.0.0.1:15001,127.0.0.1-5002=127.0.0.1:15002,__1-5000=[::1]:15000",
    );
    assert_eq!(shown, named);
    for flags in ["-d -t 1", "--database --timeout 0.5"] {
        assert_eq!(show(flags), show("--store rocksdb"));
    }
    let short = run(&["-d", "-v", volume, "config", "show"]);
    assert_eq!(short.text(), show("--store rocksdb"));
    assert_eq!(
        show("--ip 127.0.0.1:1 --peers 127.0.0.1:1,127.0.0.1:2"),
        show("--ip 127.0.0.1:1 --peers 127.0.0.1:2"),
    );
    let shown = show("--ip 0.0.0.0:1 --advertise a:2 --peers b:2 --insecure --database d");
    for line in [
        "peer-listen = \"0.0.0.0:10001\"",
        "peers = \"a-2=a:10002,b-2=b:10002\"",
        &format!("data-dir = \"{volume}/d\""),
    ] {
        assert!(shown.contains(line), "{line} is not in {shown}");
    }
}

#[test]
fn errors_say_what_to_choose() {
    let volume = tempfile::tempdir().expect("temporary directory");
    let volume = volume.path().to_str().expect("path in UTF-8");
    let exposed = "--ip 192.0.2.1:5000 --peers 192.0.2.2:5000";
    for (flags, setting, words) in [
        (exposed, "ca", "For a secured cluster"),
        (exposed, "ca", "For an open cluster, give --insecure"),
        ("--peers a:1", "peers", "with --ip"),
        ("--ip a", "ip", "HOST:PORT"),
        ("--ip a:60000", "ip", "between 1 and 55535"),
        ("--ip a:1 --peers b:60000", "peers", "between 1 and 55535"),
        ("--ip a:1 --listen a:2", "ip", "conflicts"),
        ("--ip a:1 --peers b:1 --name n1", "name", "member a-1"),
        ("--ip 0.0.0.0:1 --peers b:1", "advertise", "wildcard"),
    ] {
        let flags: Vec<&str> = flags.split(' ').collect();
        let arguments = [&["config", "check", "--volume", volume], &flags[..]].concat();
        refused(&arguments, &format!("error: --{setting}: "), words);
    }
}
