//! Restores a cluster in place: with its addresses and its certificate authority.

use std::path::{Path, PathBuf};

use common::{client::Backup, types::Consistency};

use super::{Cluster, DEFAULT_TIMEOUT, Member, daemon, finish};

impl Cluster {
    /// Saves a backup, and returns its file.
    pub(crate) async fn save_backup(&self) -> PathBuf {
        let (client, leader) = (self.client().await, self.address(self.leader().await));
        let backup = Backup::open(&client, leader, Consistency::Linearizable, DEFAULT_TIMEOUT);
        let backup = backup.await.expect("backup");
        let file = self
            .directory()
            .join(format!("{}.snap", backup.about().revision));
        let mut bytes = Vec::new();
        backup.write_to(&mut bytes).await.expect("backup");
        std::fs::write(&file, bytes).expect("file");
        file
    }

    /// Loses all members, restores the first from a backup, and waits until the others have joined it.
    pub(crate) async fn restore(&mut self, backup: &Path) {
        self.kill_all();
        self.members[0].restore(backup);
        self.members[0].start();
        self.leader().await;
        for index in 1..self.members.len() {
            self.prepare_to_join_first(index);
        }
        self.start_all();
        self.await_voters().await;
        self.settled().await;
    }

    /// Gives a stopped member an empty data directory, and lets its next start join the first member.
    pub(crate) fn prepare_to_join_first(&mut self, index: usize) {
        let first = self.members[0].peer().to_owned();
        let member = &mut self.members[index];
        member.wipe();
        for flag in ["--peers", "--join", "--token", "--ca"] {
            member.unset(flag);
        }
        member.set(&["--join", &first]);
        self.give_token(index);
    }
}

impl Member {
    /// Creates a cluster of one in the data directory.
    pub(crate) fn init(&self) {
        #[cfg(feature = "simulation")]
        if simulator::is_running() {
            return ::daemon::program::simulated::init(self.data(), self.name()).expect("init");
        }
        let mut command = daemon();
        command.arg("init");
        command.args(
            self.setting("--store")
                .iter()
                .flat_map(|store| ["--store", store]),
        );
        command.args(["--name", self.name(), "--data-dir"]);
        let created = finish(command.arg(self.data()), None);
        assert_eq!(created.code, 0, "{created:?}");
    }

    /// Replaces the data directory with a new cluster from a backup, in the memory store.
    pub(crate) fn restore(&mut self, backup: &Path) {
        self.wipe();
        self.unset("--peers");
        #[cfg(feature = "simulation")]
        if simulator::is_running() {
            let restored = ::daemon::program::simulated::restore(backup, self.data(), self.name());
            return restored.expect("restore");
        }
        let mut command = daemon();
        command
            .arg("restore")
            .arg(backup)
            .arg("--data-dir")
            .arg(self.data());
        let restored = finish(command.args(["--name", self.name()]), None);
        assert_eq!(restored.code, 0, "{restored:?}");
    }
}
