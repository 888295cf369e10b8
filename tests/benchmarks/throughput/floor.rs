//! The three processes of the program `floor`: the least work that three synced replicas can do.

use std::{
    net::TcpStream,
    process::{Child, Command},
};

use tempfile::TempDir;

use crate::harness::cluster::{free_port, program, wait_for};

/// It ends when this is dropped.
pub(super) struct Floor {
    /// The leader is the first.
    processes: Vec<Child>,
    pub(super) address: String,
    _directory: TempDir,
}

impl Floor {
    pub(super) async fn start() -> Self {
        let directory = tempfile::tempdir().expect("temporary directory");
        let [leader, first, second] = [(); 3].map(|()| free_port().to_string());
        let start = |role: &str, port: &str, followers: &[&String]| {
            let mut command = Command::new(program("floor"));
            command.args([role, port]).arg(directory.path().join(port));
            command.args(followers).spawn().expect("floor starts")
        };
        let floor = Self {
            processes: vec![
                start("leader", &leader, &[&first, &second]),
                start("follower", &first, &[]),
                start("follower", &second, &[]),
            ],
            address: format!("127.0.0.1:{leader}"),
            _directory: directory,
        };
        let connect = async || TcpStream::connect(&floor.address).ok();
        wait_for("the floor accepts clients", connect).await;
        floor
    }

    pub(super) fn processes(&self) -> Vec<u32> {
        self.processes.iter().map(Child::id).collect()
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().rev() {
            // It may have exited already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
