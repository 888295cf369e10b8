//! Commands that outlive a restore, and the rotation of their token.

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use common::token::{Token, TokenId};
use rustix::process::Signal;

use super::exec::{Running, done};
use crate::harness::cluster::{Access, Cluster, Kind, Raftctl, Screen, wait_for};

/// A user whose token file is a link, as in the volume of a pod.
struct App {
    admin: Raftctl,
    endpoints: String,
    file: PathBuf,
}

impl App {
    fn new(cluster: &Cluster) -> Self {
        let app = Self {
            admin: cluster.raftctl(0),
            endpoints: cluster.endpoints(),
            file: cluster.directory().join("token"),
        };
        app.install(&done(&app.admin, "user add app write:default monitor"));
        app
    }

    fn install(&self, token: &str) {
        let (target, link) = (
            self.file.with_extension(id(token)),
            self.file.with_extension("new"),
        );
        fs::write(&target, token).expect("file");
        symlink(target, &link).expect("link");
        fs::rename(link, &self.file).expect("rename");
    }

    fn token_id(&self) -> String {
        id(&fs::read_to_string(&self.file).expect("token"))
    }

    fn option(&self) -> String {
        format!("--token-file={}", self.file.display())
    }

    fn start(&self, line: &str, more: &[&str]) -> Running {
        let words: Vec<_> = line.split(' ').collect();
        let option = self.option();
        Running::start(
            &Raftctl::new(&self.endpoints),
            &[&[&*option], &*words, more].concat(),
        )
    }

    /// Changes the watched key, and returns the revision.
    fn put(&self, value: &str) -> String {
        first_word(&done(
            &self.admin,
            &format!("put default app/db {value} -o plain"),
        ))
    }
}

fn id(token: &str) -> String {
    TokenId::from(&token.trim().parse::<Token>().expect("token").hash()).to_string()
}

fn first_word(text: &str) -> String {
    text.split_whitespace().next().expect("word").to_owned()
}

/// All commands that follow the key `app/db`.
struct Watchers {
    watch: Running,
    exec: Running,
    _export: Running,
    exported: PathBuf,
    dashboard: Screen,
}

impl Watchers {
    fn start(app: &App) -> Self {
        let exported = app.file.with_file_name("app.json");
        let kind = Kind {
            size: (180, 35),
            ..Kind::default()
        };
        let mut dashboard = Screen::open(&app.endpoints, &[&app.option()], &kind);
        dashboard.press("4");
        dashboard.expect("default");
        dashboard.press(":ns default\r");
        Self {
            watch: app.start("watch default --initial --resync -o plain", &[]),
            exec: app.start(
                "exec default app/ --watch -- sh -c",
                &["echo $DB; exec sleep 300"],
            ),
            _export: app.start(
                "export default --format json --watch",
                &[exported.to_str().expect("path")],
            ),
            exported,
            dashboard,
        }
    }

    async fn have(&mut self, value: &str) {
        self.watch.shows(value).await;
        self.exec.shows(value).await;
        wait_for("the file has the value", async || {
            fs::read_to_string(&self.exported)
                .ok()?
                .contains(value)
                .then_some(())
        })
        .await;
        self.dashboard.expect(value);
    }

    async fn stop(mut self) {
        self.exec.send(Signal::TERM);
        self.exec.exit_code().await;
    }
}

#[tokio::test]
async fn commands_continue_with_the_restored_data() {
    let mut cluster = Access::Closed.start(3, &[]).await;
    let app = App::new(&cluster);
    app.put("from-backup");
    let backup = cluster.save_backup().await;
    app.put("after-backup");
    let mut watchers = Watchers::start(&app);
    let mut strict = app.start("watch default --initial", &[]);
    let mut lock = app.start("lock default job --ttl 1h", &[]);
    let option = format!("--local={}", cluster.members()[0].data().display());
    let mut local = Running::start(
        &Raftctl::new(""),
        &[&option, "watch", "default", "--initial", "--resync"],
    );
    watchers.have("after-backup").await;
    local.shows("after-backup").await;
    strict.shows("after-backup").await;
    lock.shows("job/").await;
    for value in ["first-restore", "second-restore"] {
        cluster.restore(&backup).await;
        watchers.have("from-backup").await;
        let revision = app.put(value);
        watchers.have(value).await;
        local.shows(value).await;
        watchers
            .dashboard
            .wait("the row has the whole revision", |screen| {
                screen
                    .text()
                    .lines()
                    .any(|line| line.contains('▌') && line.contains(&revision))
            });
    }
    strict.notes("--initial starts with the current keys").await;
    lock.notes("was lost").await;
    assert_eq!(lock.exit_code().await, Some(1));
    watchers.stop().await;
}

#[tokio::test]
async fn commands_continue_with_a_rotated_token() {
    let cluster = Access::Closed.start(3, &[]).await;
    let app = App::new(&cluster);
    app.put("old-token");
    let mut watchers = Watchers::start(&app);
    let mut grant = app.start("lease grant 6s -o plain", &[]);
    assert_eq!(grant.exit_code().await, Some(0));
    let lease = first_word(&grant.stdout());
    let mut keepalive = app.start("lease keepalive --follow -o plain", &[&lease]);
    let mut lock = app.start("lock default job --ttl 6s", &[]);
    let mut leader = app.start("elect default chief ada --ttl 6s", &[]);
    lock.shows("job/").await;
    leader.shows("ada").await;
    let mut candidate = app.start("elect default chief bob --ttl 6s", &[]);
    let mut observer = app.start("elect default chief --observe", &[]);
    // It connects again for each look.
    let mut status = app.start("status --watch --interval 100ms", &[]);
    status.shows("leader").await;
    candidate.notes("waiting").await;
    observer.shows("ada").await;
    watchers.have("old-token").await;
    let revoke = |id| done(&app.admin, &format!("token rm --yes {id}"));

    let old = app.token_id();
    app.install(&done(&app.admin, "token new app"));
    revoke(old);
    app.put("new-token");
    watchers.have("new-token").await;

    // A shell empties the file before the next token exists.
    let (old, new) = (app.token_id(), done(&app.admin, "token new app"));
    let space = cluster.client().await.namespace("default");
    fs::write(&app.file, "").expect("file");
    revoke(old);
    space.put("app/db", "late-token").await.expect("put");
    fs::write(&app.file, new).expect("file");
    watchers.have("late-token").await;

    let renewals = || keepalive.stdout().lines().count();
    let goal = renewals() + 4;
    wait_for("the renewals outlast a TTL", async || {
        (renewals() >= goal).then_some(())
    })
    .await;
    lock.shows("job/").await;
    leader.shows("ada").await;
    status.shows("leader").await;
    leader.send(Signal::INT);
    candidate.shows("bob").await;
    observer.shows("bob").await;

    // Without a new token, a revocation ends them.
    revoke(app.token_id());
    for command in [&mut watchers.watch, &mut lock, &mut keepalive, &mut status] {
        assert_ne!(command.exit_code().await, Some(0));
    }
    watchers.stop().await;
}
