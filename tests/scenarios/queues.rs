//! Scenario 17: clients of all members push unique numbers to a list, and move them to another one.
//!
//! No client repeats a command, so only a member can apply one twice.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use redis::{Connection, Pipeline, RedisResult, pipe};

use crate::harness::{
    cluster::{Cluster, DEFAULT_TIMEOUT, wait_for},
    resp::command,
    run::Plan,
};

/// The acknowledged moves of each client between two faults.
const MOVES: usize = 10;

/// After this time, a client gives up on a command.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// The numbers of two clients differ by at least this.
const RANGE: u64 = 1 << 32;

/// How a client sends its commands. Transactions and scripts also push each number to `copies`.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    Plain,
    Transaction,
    Script,
}

impl Form {
    /// Returns commands whose only kept reply is a number.
    fn push(self, number: u64) -> Pipeline {
        let script =
            "redis.call('RPUSH', 'copies', ARGV[1]) return redis.call('RPUSH', 'waiting', ARGV[1])";
        let mut commands = pipe();
        match self {
            Self::Plain => commands.rpush("waiting", number),
            Self::Transaction => commands
                .atomic()
                .rpush("copies", number)
                .ignore()
                .rpush("waiting", number),
            Self::Script => commands.cmd("EVAL").arg(script).arg(0).arg(number),
        };
        commands
    }

    /// Returns commands whose reply is the moved number.
    fn take(self) -> Pipeline {
        let script =
            "local it = redis.call('LPOP', 'waiting') redis.call('RPUSH', 'moved', it) return it";
        let mut commands = pipe();
        match self {
            Self::Plain => commands.add_command(command("BLMOVE waiting moved LEFT RIGHT 1")),
            Self::Transaction => commands
                .atomic()
                .add_command(command("LMOVE waiting moved LEFT RIGHT")),
            Self::Script => commands.cmd("EVAL").arg(script).arg(0),
        };
        commands
    }
}

/// What a client knows. After an error, the result of a command is unknown.
#[derive(Default)]
struct Account {
    pushed: Vec<u64>,
    maybe_pushed: Vec<u64>,
    moved: Vec<u64>,
    unknown_moves: usize,
}

pub(super) fn connect(address: &str, timeout: Duration) -> RedisResult<Connection> {
    let client = redis::Client::open(format!("redis://{address}"))?;
    let connection = client.get_connection_with_timeout(timeout)?;
    connection.set_read_timeout(Some(timeout))?;
    Ok(connection)
}

struct Worker {
    member: usize,
    form: Form,
    moves: Arc<AtomicUsize>,
    thread: JoinHandle<Account>,
}

/// Stops the workers when it is dropped, also after a failure.
pub(super) struct Running(pub(super) Arc<AtomicBool>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.store(false, Relaxed);
    }
}

impl Worker {
    fn start(cluster: &Cluster, member: usize, form: Form, running: &Running) -> Self {
        let (address, running) = (cluster.address(member).to_owned(), Arc::clone(&running.0));
        let moves = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&moves);
        let thread = thread::spawn(move || {
            let mut account = Account::default();
            let mut next = (3 * member as u64 + form as u64) * RANGE;
            let mut work = || -> RedisResult<()> {
                let mut connection = connect(&address, TIMEOUT)?;
                while running.load(Relaxed) {
                    // Two pushes for each move, so the list is never empty.
                    for _ in 0..2 {
                        next += 1;
                        let pushed = form.push(next).query::<(u64,)>(&mut connection);
                        pushed.inspect_err(|_| account.maybe_pushed.push(next))?;
                        account.pushed.push(next);
                    }
                    let moved = form.take().query::<(Option<u64>,)>(&mut connection);
                    let (moved,) = moved.inspect_err(|_| account.unknown_moves += 1)?;
                    account.moved.push(moved.expect("the list has a number"));
                    counted.fetch_add(1, Relaxed);
                }
                Ok(())
            };
            while work().is_err() && running.load(Relaxed) {
                thread::sleep(Duration::from_millis(20));
            }
            account
        });
        Self {
            member,
            form,
            moves,
            thread,
        }
    }
}

/// Waits until the clients of all members that respond have moved more numbers.
async fn more_moves(cluster: &Cluster, workers: &[Worker]) {
    let responds = |worker: &&Worker| {
        let member = &cluster.members()[worker.member];
        member.is_running() && !member.is_paused()
    };
    let goals = workers
        .iter()
        .filter(responds)
        .map(|it| (it, it.moves.load(Relaxed) + MOVES));
    for (worker, goal) in Vec::from_iter(goals) {
        wait_for("each client moves more numbers", async || {
            assert!(!worker.thread.is_finished(), "a client failed");
            (worker.moves.load(Relaxed) >= goal).then_some(())
        })
        .await;
    }
}

pub(super) fn distinct<'a>(
    what: &str,
    numbers: impl IntoIterator<Item = &'a u64>,
) -> BTreeSet<u64> {
    let mut found = BTreeSet::new();
    for number in numbers {
        assert!(found.insert(*number), "{number} is {what} twice");
    }
    found
}

fn check(accounts: &[(Form, Account)], [waiting, moved, copies]: [Vec<u64>; 3]) {
    let mut stored = distinct("stored", waiting.iter().chain(&moved));
    let mut copies = distinct("copied", &copies);
    for (form, account) in accounts {
        let lost = account.pushed.iter().find(|it| !stored.contains(it));
        assert_eq!(lost, None, "an acknowledged number is lost");
        for number in account.pushed.iter().chain(&account.maybe_pushed) {
            let has_copy = stored.remove(number) && *form != Form::Plain;
            assert_eq!(copies.remove(number), has_copy, "the copy of {number}");
        }
    }
    assert_eq!(stored.union(&copies).next(), None, "nobody pushed it");

    let received = distinct("received", accounts.iter().flat_map(|it| &it.1.moved));
    let moved = BTreeSet::from_iter(moved);
    assert_eq!(received.difference(&moved).next(), None, "a move is lost");
    let unknown: usize = accounts.iter().map(|it| it.1.unknown_moves).sum();
    let unclaimed = moved.len() - received.len();
    assert!(
        unclaimed <= unknown,
        "{unknown} unknown moves took {unclaimed} numbers"
    );
}

/// Kills and pauses members, and waits for the progress of the clients in between.
pub(super) async fn cause_faults(cluster: &mut Cluster, progress: impl AsyncFn(&Cluster)) {
    // The leader, three times, and a follower in between.
    for distance in [0, 1, 0, 0] {
        progress(cluster).await;
        let victim = (cluster.leader().await + distance) % 3;
        cluster.member(victim).kill();
        progress(cluster).await;
        cluster.member(victim).start();
    }
    progress(cluster).await;
    let leader = cluster.leader().await;
    cluster.member(leader).pause();
    progress(cluster).await;
    cluster.member(leader).resume();
    progress(cluster).await;
    cluster.kill_all();
    cluster.start_all();
    progress(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "test-load: a long fault scenario"]
async fn s17_numbers_move_between_lists() {
    let mut cluster = Cluster::start(&Plan::new("rocksdb").with_fast_elections().arguments()).await;
    let running = Running(Arc::new(AtomicBool::new(true)));
    let mut workers = Vec::new();
    for form in [Form::Plain, Form::Transaction, Form::Script] {
        workers.extend((0..3).map(|member| Worker::start(&cluster, member, form, &running)));
    }
    cause_faults(&mut cluster, async |cluster| {
        more_moves(cluster, &workers).await
    })
    .await;

    drop(running);
    let finish = |worker: Worker| (worker.form, worker.thread.join().expect("client"));
    let accounts = Vec::from_iter(workers.into_iter().map(finish));
    let mut read = pipe();
    for key in ["waiting", "moved", "copies"] {
        read.atomic().lrange(key, 0, -1);
    }
    for index in 0..3 {
        let mut connection = connect(cluster.address(index), DEFAULT_TIMEOUT).expect("connection");
        let (waiting, moved, copies) = read.query(&mut connection).expect("lists");
        check(&accounts, [waiting, moved, copies]);
    }
    cluster.assert_replicas_equal("default").await;
}
