//! The table views.

use common::{
    token::TokenId,
    types::{
        AccessList, BackupFile, ConnectedClient, FailedBackup, FinishedBackup, Grantee,
        GranteeInfo, LeaseInfo, Retention, Schedule, ScheduleInfo, ScheduleSettings, SlowRequest,
        Timing, TokenInfo,
    },
};

use super::*;
use crate::tui::screens::tables::{
    Listing, backup_files, backups, clients, contexts, leases, locks, slow, tokens, users,
};

const HOUR: u64 = 3_600_000;

impl Tester {
    /// Presses keys that open a view, and replies to its load.
    fn open(&mut self, keys: &str, listing: impl Fn() -> Listing) {
        self.press(keys);
        self.reply(|it, id| it.tables.on_load(id, Ok(listing()), it.shared.monitor.now));
    }

    /// Returns the frame at 80x24. No other size may panic.
    fn standard_frame(&mut self) -> String {
        for size in [(200, 50), (40, 10), (12, 4)] {
            self.frame(size);
        }
        self.text((80, 24)) + "\n"
    }
}

fn leases() -> Listing {
    let lease = |(id, ttl, left, keys)| LeaseInfo {
        id,
        ttl: Duration::from_secs(ttl),
        remaining: Duration::from_secs(left),
        keys,
    };
    let all = [(4711, 10, 8, 1), (4802, 3600, 1260, 1200), (5120, 30, 9, 0)];
    all.map(lease).iter().map(leases::item).collect()
}

fn locks() -> Listing {
    let lock = |(name, value, waiters): (&str, &'static str, u64)| {
        let holder = Entry {
            value: value.into(),
            ttl: Some(Duration::from_secs(8)),
            lease: Some(4711),
            ..entry(1039, 800)
        };
        locks::item("jobs", name.as_bytes(), &holder, waiters)
    };
    let all = [("deploy", "web-1 pid 4242", 2), ("odd\x1b[2J", "", 0)];
    all.into_iter().filter_map(lock).collect()
}

fn access() -> AccessList {
    let user = |name: &str, grants: &[&str]| GranteeInfo {
        grantee: Grantee::User(name.to_owned()),
        id: 1,
        grants: grants.iter().map(|grant| grant.parse().unwrap()).collect(),
    };
    let token = |id, user: Option<&str>, label: &str| TokenInfo {
        id: TokenId(id),
        user: user.map(str::to_owned),
        label: label.to_owned(),
        ttl: None,
        remaining: user.is_none().then_some(Duration::from_secs(900)),
    };
    AccessList {
        grantees: vec![
            user("ops", &["admin"]),
            user("shop", &["write:shop", "read:config"]),
        ],
        tokens: vec![
            token(0x1f3a_77c0_9b21_e4d8, None, ""),
            token(0x8c02_5d1e_aa40_37b9, Some("shop"), "web-1"),
        ],
    }
}

fn file() -> BackupFile {
    BackupFile {
        name: "nightly-20261123T030000Z.snap".to_owned(),
        date: CLOCK - 34 * HOUR,
        revision: 1_280_000,
        member: "n3".to_owned(),
        bytes: 96 << 20,
    }
}

fn schedules() -> Listing {
    let schedule = Schedule {
        name: "nightly".to_owned(),
        settings: ScheduleSettings {
            url: "s3://backups/raftnode".to_owned(),
            timing: Timing::Cron("0 3 * * *".to_owned()),
            keep: Retention {
                daily: 7,
                ..Retention::default()
            },
        },
        paused: false,
        done_until: 0,
        requested: None,
        running: None,
        last: Some(FinishedBackup {
            due: 0,
            finished: 0,
            file: file(),
            warning: None,
        }),
        failures: vec![FailedBackup {
            member: 1,
            due: 0,
            at: 0,
            reason: "the bucket does not exist".to_owned(),
        }],
    };
    let info = ScheduleInfo {
        schedule,
        next: Some(CLOCK + 14 * HOUR),
        overdue: false,
    };
    Listing::from_iter([backups::item(&info, None, CLOCK)])
}

fn slow() -> Listing {
    let request = SlowRequest {
        at_ms: CLOCK - 9000,
        operation: "delete prefix".to_owned(),
        namespace: Some("sessions".to_owned()),
        bytes: Some(212),
        took: Duration::from_millis(1840),
    };
    Listing {
        items: vec![slow::item("n2", &request, CLOCK)],
        note: Some("no reply from n3".to_owned()),
    }
}

fn clients() -> Listing {
    let mut client = ConnectedClient::default();
    (client.protocol, client.address) = ("redis".to_owned(), Some("10.0.0.17:52114".to_owned()));
    (client.user, client.name) = (Some("shop".to_owned()), Some("worker".to_owned()));
    (client.age_ms, client.idle_ms, client.requests) = (7_200_000, 3000, 48_211);
    Listing::from_iter([clients::item("n2", &client)])
}

fn contexts() -> Listing {
    let endpoints = ["db1:7420".to_owned(), "db2:7420".to_owned()];
    Listing::from_iter([
        contexts::item("prod", &endpoints, true, false),
        contexts::item("test", &endpoints[..1], false, true),
    ])
}

/// The name of a snapshot, the keys that open a view, its rows, and the keys that open a dialog.
type Case = (&'static str, &'static str, fn() -> Listing, &'static str);

#[test]
fn every_view_and_its_dialog_fit_80_by_24() {
    let users = || users::listing(&access());
    let tokens = || access().tokens.iter().map(tokens::item).collect();
    let files = || Listing::from_iter([backup_files::item(&file(), &[], CLOCK)]);
    let cases: [Case; 9] = [
        ("leases", ":leases<Enter>", leases, "j<Ctrl-d>"),
        ("locks", ":locks<Enter>", locks, "<Ctrl-d>"),
        ("users", ":users<Enter>", users, "j<Ctrl-d>"),
        ("tokens", ":tokens<Enter>", tokens, "j<Ctrl-d>"),
        ("backups", ":backups<Enter>", schedules, "d"),
        ("backup_files", "<Enter>", files, "v"),
        ("slow", ":slow<Enter>", slow, ""),
        ("clients", ":clients<Enter>", clients, ""),
        ("contexts", ":contexts<Enter>", contexts, ""),
    ];
    test(|it| {
        it.work();
        for (name, keys, listing, dialog) in cases {
            it.open(keys, listing);
            let mut frames = it.standard_frame();
            if !dialog.is_empty() {
                it.press(dialog);
                frames += &it.standard_frame();
                it.press("<Esc>");
            }
            compare(&format!("view_{name}"), &frames);
        }
    });
}

#[test]
fn a_view_sorts_by_value_filters_and_returns_to_its_row() {
    test(|it| {
        it.open(":leases<Enter>", leases);
        it.frame(SIZES[0]);
        it.press("ssG");
        it.shows("▌4802");
        it.press("<Enter>");
        it.shows("Keys of lease");
        it.press("<Esc>");
        it.shows("▌4802");
        it.press("/30s<Enter>");
        it.shows("▌5120");
        it.press("/x<Enter><Ctrl-d>");
        it.shows("No row matches.");
        it.shows("nothing is selected");
    });
}

#[test]
fn a_view_ignores_the_rows_of_the_one_before() {
    test(|it| {
        it.press(":leases<Enter>");
        it.press(":locks<Enter>");
        let latest = it
            .dashboard
            .shared
            .requests
            .run_with_id(async {}, |_, _, ()| {})
            - 1;
        it.dashboard
            .tables
            .on_load(latest - 1, Ok(leases()), it.now);
        it.shows("Reading…");
        it.dashboard.tables.on_load(latest, Ok(locks()), it.now);
        it.shows("deploy");
    });
}

#[test]
fn read_only_offers_no_change_in_a_view() {
    test(|it| {
        it.dashboard.shared.settings.read_only = true;
        for view in bindings::VIEWS {
            view.run(&mut it.dashboard);
            // A click runs the first key without a look at the mode.
            let first = &it.dashboard.tables.kind.keys[0];
            assert!(matches!(first.run, bindings::Run::View(_)));
        }
        it.open(":locks<Enter>", locks);
        it.press("<Ctrl-d>");
        assert!(it.dashboard.overlay.is_none());
    });
}
