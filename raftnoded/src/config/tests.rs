use std::time::Duration;

use super::*;

fn options(toml: &str) -> Options {
    toml::from_str(toml).unwrap()
}

#[test]
fn defaults_are_filled_in() {
    let config = Config::new(&Options::default()).unwrap();
    assert_eq!(config.listen, "127.0.0.1:7420".parse().unwrap());
    assert_eq!(config.peer_listen, "127.0.0.1:7421".parse().unwrap());
    assert_eq!(config.shared.max_value_bytes(), 1 << 20);
    assert_eq!(config.election_timeout.0, Duration::from_millis(300));
    assert!(config.shared.auto_create_namespaces());
}

#[test]
fn a_new_host_name_changes_neither_name_nor_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    let given = Options {
        data_dir: Some(directory.path().to_owned()),
        ..Options::default()
    };
    let host = Config::new(&given).unwrap().default_name;
    let data = crate::data_dir::identity::DataDirectory::open(directory.path()).unwrap();
    data.identity(Some("old-name"), &host, None).unwrap();
    assert_eq!(Config::new(&given).unwrap().default_name, "old-name");
    let unnamed = Config::new(&Options::default()).unwrap();
    let named = Config::new(&options("name = 'n1'")).unwrap();
    assert_eq!(unnamed.data_dir, named.data_dir);
}

#[test]
fn only_a_local_member_creates_a_cluster_by_default() {
    for (toml, may) in [
        ("", true),
        ("advertise = 'localhost:1'", true),
        (
            "listen = '0.0.0.0:1'\nadvertise = '127.0.0.1:1'\ninsecure = true",
            false,
        ),
        ("advertise = '192.0.2.1:1'", false),
        ("peer-advertise = '192.0.2.1:1'", false),
        ("advertise = '192.0.2.1:1'\nwait = true", true),
        ("advertise = '192.0.2.1:1'\njoin = 'h:1'", true),
    ] {
        let config = Config::new(&options(toml)).unwrap();
        assert_eq!(config.may_create_cluster(), may, "{toml}");
    }
}

#[test]
fn a_cluster_that_others_can_reach_is_closed() {
    for (toml, closed) in [
        ("", false),
        ("ca = 'cluster.pem'", true),
        ("listen = '192.0.2.1:1'", true),
        ("http-listen = '192.0.2.1:1'", true),
        ("listen = '192.0.2.1:1'\ninsecure = true", false),
    ] {
        let config = Config::new(&options(toml)).unwrap();
        assert_eq!(config.closed, closed, "{toml}");
    }
}

#[test]
fn the_port_for_members_is_beside_that_for_clients() {
    let given = "listen = '0.0.0.0:1'\nadvertise = '192.0.2.1:1'";
    let config = Config::new(&options(given)).unwrap();
    assert_eq!(config.peer_listen, "0.0.0.0:7421".parse().unwrap());
    assert_eq!(config.peer_advertise.as_deref(), Some("192.0.2.1:7421"));
}

#[test]
fn a_member_finds_itself_in_the_list() {
    let given = options("name = 'n2'\npeers = 'n2=127.0.0.1:2, n1=127.0.0.1:1'");
    let config = Config::new(&given).unwrap();
    assert_eq!(config.peer_listen.port(), 2);
    assert_eq!(config.peer_advertise.as_deref(), Some("127.0.0.1:2"));
    assert_eq!(
        config.peers.as_ref().unwrap().to_string(),
        "n1=127.0.0.1:1,n2=127.0.0.1:2"
    );
}

#[test]
fn the_first_setting_given_wins() {
    let flags = options("heartbeat = '50ms'");
    let file = options("heartbeat = '70ms'\nstore = 'rocksdb'");
    let merged = flags.or(file);
    assert_eq!(merged.heartbeat, Some(Span(Duration::from_millis(50))));
    assert_eq!(merged.store, Some(Store::Rocksdb));
}

#[test]
fn invalid_settings_are_named() {
    for (toml, setting, words) in [
        ("name = 'a b'", "name", "not a valid member name"),
        (
            "name = 'n9'\npeers = 'n1=h:1'",
            "peers",
            "n9 is not in the list",
        ),
        (
            "listen = '192.0.2.1:1'\nname = 'n1'\npeers = 'n1=192.0.2.1:2'",
            "ca",
            "raftnoded ca new",
        ),
        (
            "listen = '192.0.2.1:1'\njoin = '192.0.2.2:1'",
            "token",
            "raftctl members invite",
        ),
        ("listen = '192.0.2.1:1'\nwait = true", "token", "--insecure"),
        ("ca = 'f'\ninsecure = true", "insecure", "secured"),
        ("listen = 'nonsense'", "listen", "HOST:PORT"),
        (
            "listen = '0.0.0.0:1'\ninsecure = true",
            "advertise",
            "wildcard address",
        ),
        (
            "heartbeat = '200ms'",
            "election-timeout",
            "twice the heartbeat",
        ),
        (
            "heartbeat = '500000000000y'",
            "election-timeout",
            "twice the heartbeat",
        ),
        ("election-timeout = '2h'", "election-timeout", "at most 1h"),
        ("threads = 0", "threads", "at least 1"),
        (
            "max-value-bytes = '33MiB'",
            "max-value-bytes",
            "not between",
        ),
        ("wait = true\njoin = 'h:1'", "wait", "--join"),
        (
            "name = 'n1'\nwait = true\npeers = 'n1=127.0.0.1:1'",
            "wait",
            "--peers",
        ),
        (
            "name = 'n1'\njoin = 'h:1'\npeers = 'n1=127.0.0.1:1'",
            "join",
            "--peers",
        ),
        ("learner = true", "learner", "--join or --wait"),
        ("spare = true", "spare", "--join or --wait"),
        (
            "wait = true\nlearner = true\nspare = true",
            "spare",
            "--learner",
        ),
        (
            "wait = true\nrejoin = true",
            "rejoin",
            "address of a member",
        ),
        ("forget = 'max-memroy'", "forget", "no setting"),
        ("forget = 'listen'", "forget", "give the new value"),
        (
            "forget = 'max-value-bytes'",
            "forget",
            "raftctl settings set",
        ),
    ] {
        let error = Config::new(&options(toml)).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("--{setting}: ")),
            "{toml}: {error}"
        );
        assert!(error.contains(words), "{toml}: {error}");
    }
    for toml in [
        "no-such-key = 1",
        "join = 'h'",
        "join = 'h:1,'",
        "peers = 'n1=h:1,n1=h:2'",
        "peers = 'n1'",
    ] {
        assert!(toml::from_str::<Options>(toml).is_err(), "{toml}");
    }
    assert!(
        Config::new(&options(
            "listen = '0.0.0.0:1'\ninsecure = true\nadvertise = 'h:1'"
        ))
        .is_ok()
    );
}

#[test]
fn what_is_shown_can_be_read_back() {
    let given = options("name = 'n1'\nheartbeat = '40ms'\nlog-retain = '1MiB'");
    let config = Config::new(&given).unwrap();
    let shown = options(&config.to_toml().unwrap());
    assert_eq!(
        Config::new(&shown).unwrap().settings.heartbeat,
        config.heartbeat
    );
    assert_eq!(Config::new(&shown).unwrap().log_retain, config.log_retain);
}

#[test]
fn a_size_is_shown_to_the_byte() {
    for (bytes, shown) in [
        (0, "0"),
        (1_500_000, "1500000"),
        (3 << 10, "3KiB"),
        (64 << 20, "64MiB"),
        ((1 << 40) + 1, "1099511627777"),
        (u64::MAX, "18446744073709551615"),
        (u64::MAX - 1023, "18446744073709550592"),
    ] {
        assert_eq!(Size(bytes).to_string(), shown);
        assert_eq!(shown.parse(), Ok(Size(bytes)));
    }
    assert_eq!("1.5KiB".parse(), Ok(Size(1536)));
}
