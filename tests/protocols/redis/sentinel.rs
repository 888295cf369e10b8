//! Clients that are configured for Redis Sentinel, with the members as sentinels.

use std::{
    io::{BufRead, BufReader, Write, read_to_string},
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

use common::types::Consistency;

use super::program;
use crate::harness::{
    cluster::{Cluster, FAST_ELECTIONS, contents, free_port, wait_for},
    packages,
    resp::Client,
};

/// Acknowledged writes of each client between two faults.
const WRITES: u64 = 20;

/// A program that stores numbers, until it is dropped.
struct Writer {
    name: &'static str,
    process: Child,
    /// The number of acknowledged writes.
    acknowledged: Arc<AtomicU64>,
}

impl Writer {
    fn start(cluster: &Cluster, name: &'static str, file: &str) -> Self {
        let mut process = program(file)
            .args((0..3).map(|index| cluster.address(index)))
            .stdout(Stdio::piped())
            .spawn()
            .expect("program starts");
        let acknowledged = Arc::new(AtomicU64::new(0));
        let (output, counted) = (process.stdout.take(), Arc::clone(&acknowledged));
        let lines = BufReader::new(output.expect("piped output")).lines();
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let number: u64 = line.parse().expect("number");
                counted.store(number + 1, Ordering::Relaxed);
            }
        });
        Self {
            name,
            process,
            acknowledged,
        }
    }

    fn count(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // It may have ended with an error.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Waits until each client has written more. An error ends its program.
async fn more_writes(writers: &mut [Writer]) {
    let goals: Vec<_> = writers
        .iter()
        .map(|writer| writer.count() + WRITES)
        .collect();
    for (writer, goal) in writers.iter_mut().zip(goals) {
        wait_for("more writes", async || {
            let ended = writer.process.try_wait().expect("status");
            assert!(ended.is_none(), "{} failed: {ended:?}", writer.name);
            (writer.count() >= goal).then_some(())
        })
        .await;
    }
}

/// Stops one member and kills the others. So each client loses its member, and a leader is killed.
#[tokio::test]
#[ignore = "test-clients: needs Python and Node.js"]
async fn clients_with_sentinels_survive_lost_members() {
    let mut cluster = Cluster::start(&[]).await;
    let mut writers = [
        ("redis-py", "sentinel.py"),
        ("ioredis", "sentinel_ioredis.mjs"),
        ("node-redis", "sentinel_node_redis.mjs"),
    ]
    .map(|(name, file)| Writer::start(&cluster, name, file));
    for index in 0..3 {
        more_writes(&mut writers).await;
        if index == 0 {
            cluster.member(index).terminate();
            cluster.member(index).exited().await;
        } else {
            cluster.member(index).kill();
        }
        more_writes(&mut writers).await;
        cluster.member(index).start();
        cluster.settled().await;
    }
    let acknowledged = writers.map(|writer| (writer.name, writer.count()));
    let direct = cluster.direct(0).await;
    let found = contents(&direct, "default", Consistency::Linearizable).await;
    for (name, count) in acknowledged {
        for number in 0..count {
            let value = found.get(format!("{name} {number}").as_bytes());
            let number = number.to_string();
            assert_eq!(value, Some(&number.into()), "{name}");
        }
    }
}

/// node-redis listens to the first Sentinel, which is the master in the last round.
#[tokio::test]
#[ignore = "test-clients: needs Node.js"]
async fn clients_with_sentinels_leave_a_master_that_hangs() {
    let mut cluster = Cluster::start(&[]).await;
    let mut writers = [
        ("ioredis", "sentinel_ioredis.mjs"),
        ("node-redis", "sentinel_node_redis.mjs"),
    ]
    .map(|(name, file)| Writer::start(&cluster, name, file));

    for index in by_id(&cluster).await.into_iter().rev() {
        more_writes(&mut writers).await;
        cluster.member(index).pause();
        more_writes(&mut writers).await;
        cluster.member(index).resume();
        cluster.settled().await;
    }
}

/// Returns the address that a Sentinel names, with a space before the port.
fn master(sentinel: &mut Client) -> String {
    let reply = sentinel.run("SENTINEL get-master-addr-by-name shop");
    reply.trim_matches(['[', ']']).to_owned()
}

/// Returns the indices of three members in the order of their ids. The last one is the first master.
async fn by_id(cluster: &Cluster) -> [usize; 3] {
    let mut members = [(0, 0); 3];
    for (index, member) in members.iter_mut().enumerate() {
        *member = (cluster.status(index).await.expect("status").id, index);
    }
    members.sort_unstable();
    members.map(|(_, index)| index)
}

/// Waits until all these members name one as the master.
async fn await_master(cluster: &Cluster, asked: &[usize], expected: usize) {
    let address = cluster.address(expected).replace(':', " ");
    let names_it = |index: &usize| master(&mut Client::connect(cluster.address(*index))) == address;
    wait_for("the Sentinels name the master", async || {
        asked.iter().all(names_it).then_some(())
    })
    .await;
}

async fn all_sentinels_name_one_master_until_it_fails() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    cluster.settled().await;
    let all = by_id(&cluster).await;
    let [asked, next, hung] = all;
    await_master(&cluster, &all, hung).await;

    let [own, new, old] = all.map(|it| cluster.address(it).replace(':', " "));
    let mut subscribers = ["SUBSCRIBE +switch-master", "PSUBSCRIBE [-+]sdown"].map(|subscribe| {
        let mut client = Client::connect(cluster.address(asked));
        client.run(subscribe);
        client
    });
    cluster.member(hung).pause();
    let switch = format!("[message +switch-master shop {old} {new}]");
    let down = format!("[pmessage [-+]sdown +sdown master shop {old}]");
    for (client, expected) in subscribers.iter_mut().zip([switch, down]) {
        while client.receive() != expected {}
    }

    // The former master returns as the replica.
    let mut subscriber = Client::connect(cluster.address(asked));
    subscriber.run("PSUBSCRIBE +*");
    cluster.member(hung).resume();
    let added = |replica: &str| {
        let name = replica.replace(' ', ":");
        format!("[pmessage +* +slave slave {name} {replica} @ raftnode {new}]")
    };
    while subscriber.receive() != added(&old) {}
    await_master(&cluster, &all, next).await;

    // The failure of a replica is no failover.
    cluster.member(hung).kill();
    loop {
        let message = subscriber.receive();
        assert!(message.starts_with("[pmessage +* +slave "), "{message}");
        if message == added(&own) {
            break;
        }
    }
    await_master(&cluster, &[asked, next], next).await;
}

simulated!(all_sentinels_name_one_master_until_it_fails);

async fn a_sentinel_announces_a_master_that_lags() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.member(2).set(&["--max-memory", "16MiB"]);
    let cluster = cluster.started().await;
    let mut subscriber = Client::connect(cluster.address(0));
    subscriber.run("SUBSCRIBE +switch-master");
    let space = cluster.client().await.namespace("default");
    for number in 0..75 {
        let put = async || space.put(number.to_string(), vec![0; 1_000_000]).await.ok();
        wait_for("a member with room leads", put).await;
    }
    let small = cluster.address(2).replace(':', " ");
    while !subscriber
        .receive()
        .starts_with(&format!("[message +switch-master raftnode {small} "))
    {}
    assert_ne!(master(&mut Client::connect(cluster.address(2))), small);
}

simulated!(a_sentinel_announces_a_master_that_lags);

#[tokio::test]
async fn a_client_stays_on_the_ports_for_redis() {
    let mut cluster = Cluster::prepare(2, &[]);
    let ports = [0, 1].map(|_| format!("127.0.0.1:{}", free_port()));
    for (index, port) in ports.iter().enumerate() {
        cluster.member(index).set(&["--redis-listen", port]);
    }
    let cluster = cluster.started().await;
    let members = [0, 1];
    for [asked, named] in [
        members.map(|index| &*ports[index]),
        members.map(|index| cluster.address(index)),
    ] {
        let mut sentinel = Client::connect(asked);
        wait_for("the other member is named", async || {
            (master(&mut sentinel) == named.replace(':', " ")).then_some(())
        })
        .await;
        let others = sentinel.run("SENTINEL sentinels shop");
        assert!(others.contains(&named.replace(':', " port ")), "{others}");
    }
}

/// Sends exactly these commands on a new connection. A library would begin with its own.
fn raw_replies(address: &str, commands: &str) -> String {
    let mut socket = TcpStream::connect(address).expect("connection");
    let lines = format!("{commands}; QUIT; ").replace("; ", "\r\n");
    socket.write_all(lines.as_bytes()).expect("commands");
    read_to_string(socket).expect("replies")
}

/// Returns the role that a member reports to a new connection, by ROLE and by INFO.
fn role_at(address: &str) -> &'static str {
    let replies = raw_replies(&address.replace(' ', ":"), "ROLE; INFO replication");
    let mut roles = ["master", "slave"].into_iter();
    let is_reported = |role: &&str| {
        replies.contains(&format!("\n{role}\r")) && replies.contains(&format!("role:{role}"))
    };
    roles.find(is_reported).unwrap_or("both")
}

/// Returns the replica that a Sentinel names, with a colon before the port.
fn replica(sentinel: &mut Client) -> Option<String> {
    let reply = sentinel.run("SENTINEL replicas shop");
    Some(reply.strip_prefix("[[name ")?.split(' ').next()?.to_owned())
}

#[tokio::test]
async fn each_member_reports_the_role_that_the_sentinels_give_it() {
    let mut cluster = Cluster::start(&[]).await;
    let mut working = by_id(&cluster).await.to_vec();

    // Without readers, a program that connects to any member finds a master.
    assert!(
        working
            .iter()
            .all(|index| role_at(cluster.address(*index)) == "master")
    );

    for _ in 0..2 {
        wait_for("the Sentinels name both roles", async || {
            let has_both = |index: &usize| {
                let mut sentinel = Client::connect(cluster.address(*index));
                let (master, replica) = (master(&mut sentinel), replica(&mut sentinel));
                replica.is_some_and(|replica| role_at(&replica) == "slave")
                    && working
                        .iter()
                        .any(|index| cluster.address(*index) == master.replace(' ', ":"))
                    && role_at(&master) == "master"
            };
            working.iter().all(has_both).then_some(())
        })
        .await;

        // StackExchange.Redis gets an empty list of replicas, and sees the replica as a master.
        let last = working.pop().expect("a member");
        let replica = cluster.address(*working.last().expect("a member"));
        let checked = raw_replies(
            replica,
            "SENTINEL MASTERS; INFO server; SENTINEL replicas shop",
        );
        assert!(checked.ends_with("*0\r\n+OK\r\n"), "{checked}");
        let direct = raw_replies(replica, "CONFIG GET databases; INFO replication");
        assert!(direct.contains("role:master"), "{direct}");

        cluster.member(last).kill();
    }
}

/// Builds a program with the go-redis of Debian, which has no module file.
fn built_with_go_redis(name: &str, directory: &Path) -> Command {
    let source = packages::directory("protocols/redis").join(name);
    let library = packages::debian("golang-gopkg-redis.v5-dev").join("usr/share/gocode");
    let built = directory.join("program");

    let go = |verb: &str| {
        let mut go = Command::new("go");
        go.envs([("GO111MODULE", "off"), ("CGO_ENABLED", "0")]);
        go.env("GOPATH", &library).arg(verb);
        go
    };
    assert_eq!(
        packages::run(Command::new("gofmt").arg("-d").arg(&source)),
        ""
    );
    packages::run(go("vet").arg(&source));
    packages::run(go("build").arg("-o").arg(&built).arg(&source));
    Command::new(built)
}

/// All clients run at once on one host. Each fails if a member reports another role than its Sentinel has named.
#[tokio::test]
#[ignore = "test-clients: needs Ruby, PHP, Python, Node.js and Go"]
async fn writers_and_readers_on_one_host_find_their_roles() {
    let predis = packages::debian("php-predis");
    let directory = tempfile::tempdir().expect("directory");
    let mut programs = Vec::from(["roles.rb", "roles.php", "roles.py", "roles.mjs"].map(program));
    programs.push(built_with_go_redis("roles.go", directory.path()));

    let mut cluster = Cluster::start(&[]).await;
    for program in &mut programs {
        program
            .env("PREDIS", &predis)
            .args((0..3).map(|index| cluster.address(index)));
    }

    cluster.settled().await;
    let mut working = by_id(&cluster).await.to_vec();
    for _ in 0..2 {
        cluster.leader().await;
        let last = *working.last().expect("a member");
        let replica_address = Some(cluster.address(working[working.len() - 2]).to_owned());
        wait_for("each Sentinel knows the replica", async || {
            let named = |index: &usize| replica(&mut Client::connect(cluster.address(*index)));
            working
                .iter()
                .all(|index| named(index) == replica_address)
                .then_some(())
        })
        .await;

        thread::scope(|scope| {
            for program in &mut programs {
                scope.spawn(|| packages::run(program));
            }
        });

        cluster.member(last).kill();
        working.pop();
    }
}

#[tokio::test]
async fn an_election_changes_no_master() {
    let cluster = Cluster::start(&[]).await;
    let mut sentinels = [0, 1, 2].map(|index| Client::connect(cluster.address(index)));
    wait_for("each Sentinel names the replica", async || {
        sentinels
            .iter_mut()
            .try_for_each(|sentinel| replica(sentinel).map(drop))
    })
    .await;

    let before = sentinels.each_mut().map(master);
    let raftctl = cluster.raftctl(0);
    for name in ["n1", "n2", "n3"] {
        let run = raftctl.run(&["leader", "transfer", "--yes", name]);
        assert_eq!(run.code, 0, "{run:?}");
        assert_eq!(sentinels.each_mut().map(master), before);
    }
}

/// These are the commands with which StackExchange.Redis begins each kind of connection.
#[tokio::test]
async fn a_client_finds_the_role_that_it_looks_for() {
    let cluster = Cluster::single(&[]).await;
    for (first, mode, role) in [
        ("HELLO 2", "redis_mode:sentinel", "sentinel"),
        (
            "HELLO 2; CLIENT ID; CONFIG GET databases",
            "redis_mode:standalone",
            "master",
        ),
    ] {
        let commands = format!("{first}; SENTINEL MASTERS; INFO server; ROLE");
        let replies = raw_replies(cluster.address(0), &commands);
        let (_, rest) = replies.split_once(mode).expect(&replies);
        assert!(rest.contains(role), "{replies}");
    }
}
