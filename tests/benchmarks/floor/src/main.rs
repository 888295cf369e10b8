//! The least work that three synced replicas can do: a yardstick, not a database.
//!
//! A fixed leader speaks SET and GET of the Redis protocol, with pipelines. It works in rounds, one at a time:
//!
//! 1. It takes all commands that have arrived on all connections.
//! 2. It sends their writes to both followers, as one frame. All three write it to their logs, and sync.
//!    A round without writes is an empty frame to one follower, which confirms the reads.
//! 3. After its own sync and one answer, the leader runs the commands in order, and replies.
//!
//! A follower applies a frame when the next one arrives, because that proves that it is committed.
//!
//! There are no elections, recovery, checksums, snapshots, history, retries or limits. The log is a ring
//! that nobody reads. It runs on Linux, and listens only on loopback.
//!
//! ```text
//! floor follower 7001 a.log & floor follower 7002 b.log & floor leader 7000 c.log 7001 7002
//! ```

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::{fd::AsFd, unix::fs::FileExt};
use std::time::Duration;

use rustix::{buffer::spare_capacity, event::epoll, io::Errno};

const LOG_BYTES: u64 = 64 << 20;

/// A frame starts with the number of its round and the length of its writes.
const HEAD: usize = 12;

/// A file that is filled with zeros ahead of time, so that a sync writes no metadata.
struct Log {
    file: File,
    end: u64,
}

impl Log {
    fn create(path: &str) -> io::Result<Self> {
        let mut file = File::create_new(path)?;
        // Small writes keep the pages in the cache small. A sync writes whole pages.
        for _ in 0..LOG_BYTES / 4096 {
            file.write_all(&[0; 4096])?;
        }
        file.sync_all()?;
        Ok(Self { file, end: 0 })
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.end + bytes.len() as u64 > LOG_BYTES {
            self.end = 0;
        }
        self.file.write_all_at(bytes, self.end)?;
        self.end += bytes.len() as u64;
        self.file.sync_data()
    }
}

/// The first 16 bytes, the other bytes and the length. Most comparisons then follow no pointer.
type Key = (u128, Box<[u8]>, usize);
type Map = BTreeMap<Key, Vec<u8>>;

fn key(bytes: &[u8]) -> Key {
    let (first, rest) = bytes.split_at(bytes.len().min(16));
    let mut head = [0; 16];
    head[..first.len()].copy_from_slice(first);
    (u128::from_be_bytes(head), rest.into(), bytes.len())
}

/// Appends bytes after their length.
fn push(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.extend((bytes.len() as u32).to_le_bytes());
    buffer.extend_from_slice(bytes);
}

/// Takes bytes that `push` has appended.
fn take<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk()?;
    let bytes;
    (bytes, *rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some(bytes)
}

/// Applies the first write, if there is one.
fn apply(map: &mut Map, writes: &mut &[u8]) -> Option<()> {
    let value = map.entry(key(take(writes)?)).or_default();
    take(writes)?.clone_into(value);
    Some(())
}

fn follow(port: u16, mut log: Log) -> io::Result<()> {
    let (mut leader, _) = TcpListener::bind(("127.0.0.1", port))?.accept()?;
    leader.set_nodelay(true)?;
    let (mut map, mut chunk) = (Map::new(), vec![0; 1 << 20]);
    let (mut input, mut uncommitted) = (Vec::new(), Vec::new());
    loop {
        match leader.read(&mut chunk)? {
            0 => return Ok(()),
            count => input.extend_from_slice(&chunk[..count]),
        }
        // A follower that lags has several frames. They share one sync.
        let (mut frames, mut used) = (Vec::new(), 0);
        while let Some((round, mut rest)) = input[used..].split_first_chunk::<8>() {
            let Some(writes) = take(&mut rest) else { break };
            frames.push((round, writes));
            used += HEAD + writes.len();
        }
        let Some((last, _)) = frames.last() else {
            continue;
        };
        if used > frames.len() * HEAD {
            log.append(&input[..used])?;
        }
        leader.write_all(*last)?;
        for (_, writes) in frames {
            let mut committed = &uncommitted[..];
            while apply(&mut map, &mut committed).is_some() {}
            writes.clone_into(&mut uncommitted);
        }
        input.drain(..used);
    }
}

/// Takes a line such as `$256`, and returns its number.
fn number(rest: &mut &[u8]) -> Option<usize> {
    let end = rest.iter().position(|byte| *byte == b'\n')?;
    let digits = rest[..end].iter().filter(|byte| byte.is_ascii_digit());
    let number = digits
        .take(9)
        .fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0'));
    *rest = &rest[end + 1..];
    Some(number)
}

/// Takes a complete command. Returns the number of its words, and the first three.
fn command<'a>(input: &mut &'a [u8]) -> Option<(usize, [&'a [u8]; 3])> {
    let (mut rest, mut words) = (*input, [&[][..]; 3]);
    let count = number(&mut rest)?;
    for index in 0..count {
        let length = number(&mut rest)?;
        if let Some(word) = words.get_mut(index) {
            *word = rest.get(..length)?;
        }
        rest = rest.get(length + 2..)?;
    }
    *input = rest;
    Some((count, words))
}

enum Step {
    Set,
    Get(Key),
    Unknown,
}

/// The commands of a round, each with its connection, and the frame with their writes.
struct Round {
    steps: Vec<(u64, Step)>,
    frame: Vec<u8>,
}

impl Round {
    fn new() -> Self {
        Self {
            steps: Vec::new(),
            frame: vec![0; HEAD],
        }
    }

    /// Moves the complete commands of a connection into the round.
    fn add(&mut self, id: u64, input: &mut Vec<u8>) {
        let mut rest = &input[..];
        while let Some((count, [name, first, second])) = command(&mut rest) {
            let step = if count == 3 && name.eq_ignore_ascii_case(b"set") {
                push(&mut self.frame, first);
                push(&mut self.frame, second);
                Step::Set
            } else if count == 2 && name.eq_ignore_ascii_case(b"get") {
                Step::Get(key(first))
            } else {
                Step::Unknown
            };
            self.steps.push((id, step));
        }
        input.drain(..input.len() - rest.len());
    }

    /// Runs the commands, and replies with one write for each connection. The round is empty afterwards.
    fn finish(&mut self, map: &mut Map, clients: &mut HashMap<u64, Client>) -> io::Result<()> {
        let (mut writes, mut output) = (&self.frame[HEAD..], Vec::new());
        for steps in self.steps.chunk_by(|one, next| one.0 == next.0) {
            for (_, step) in steps {
                match step {
                    Step::Set => {
                        apply(map, &mut writes);
                        output.extend_from_slice(b"+OK\r\n");
                    }
                    Step::Get(key) => match map.get(key) {
                        Some(value) => {
                            write!(output, "${}\r\n", value.len())?;
                            output.extend_from_slice(value);
                            output.extend_from_slice(b"\r\n");
                        }
                        None => output.extend_from_slice(b"$-1\r\n"),
                    },
                    Step::Unknown => output.extend_from_slice(b"-ERR only SET and GET\r\n"),
                }
            }
            let id = steps[0].0;
            if clients
                .get_mut(&id)
                .is_some_and(|it| it.socket.write_all(&output).is_err())
            {
                clients.remove(&id);
            }
            output.clear();
        }
        self.steps.clear();
        self.frame.truncate(HEAD);
        Ok(())
    }
}

/// Sockets block, and are read only when they have input. So a client that reads no replies stops the leader.
struct Client {
    socket: TcpStream,
    input: Vec<u8>,
}

fn lead(port: u16, mut log: Log, mut followers: [TcpStream; 2]) -> io::Result<()> {
    // The followers have the ids 0 and 1, and clients those after this one.
    const LISTENER: u64 = 2;
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    let epoll = epoll::create(epoll::CreateFlags::empty())?;
    let watch = |file: &dyn AsFd, id| {
        let id = epoll::EventData::new_u64(id);
        epoll::add(&epoll, file.as_fd(), id, epoll::EventFlags::IN)
    };
    watch(&followers[0], 0)?;
    watch(&followers[1], 1)?;
    watch(&listener, LISTENER)?;
    let (mut map, mut clients, mut last_id) = (Map::new(), HashMap::new(), LISTENER);
    let (mut running, mut next) = (Round::new(), Round::new());
    let (mut sent, mut confirmed) = (0u64, 0u64);
    let (mut events, mut chunk) = (Vec::with_capacity(1024), vec![0; 64 << 10]);
    loop {
        match epoll::wait(&epoll, spare_capacity(&mut events), None) {
            Err(Errno::INTR) => continue,
            result => result?,
        };
        for id in events.drain(..).map(|event| event.data.u64()) {
            if id < LISTENER {
                let mut round = [0; 8];
                followers[id as usize].read_exact(&mut round)?;
                confirmed = confirmed.max(u64::from_le_bytes(round));
            } else if id == LISTENER {
                let (socket, _) = listener.accept()?;
                socket.set_nodelay(true)?;
                last_id += 1;
                watch(&socket, last_id)?;
                clients.insert(
                    last_id,
                    Client {
                        socket,
                        input: Vec::new(),
                    },
                );
            } else if let Some(client) = clients.get_mut(&id) {
                match client.socket.read(&mut chunk) {
                    Ok(0) | Err(_) => drop(clients.remove(&id)),
                    Ok(count) => {
                        client.input.extend_from_slice(&chunk[..count]);
                        next.add(id, &mut client.input);
                    }
                }
            }
        }
        if confirmed < sent {
            continue;
        }
        // The followers work on the next round while the leader replies to the last one.
        let has_writes = next.frame.len() > HEAD;
        if !next.steps.is_empty() {
            sent += 1;
            let length = (next.frame.len() - HEAD) as u32;
            next.frame[..8].copy_from_slice(&sent.to_le_bytes());
            next.frame[8..HEAD].copy_from_slice(&length.to_le_bytes());
            for follower in &mut followers[..if has_writes { 2 } else { 1 }] {
                follower.write_all(&next.frame)?;
            }
        }
        running.finish(&mut map, &mut clients)?;
        if has_writes {
            log.append(&next.frame)?;
        }
        std::mem::swap(&mut running, &mut next);
    }
}

/// Connects to a follower, which may take some seconds to start.
fn connect(port: u16) -> io::Result<TcpStream> {
    for _ in 0..300 {
        if let Ok(socket) = TcpStream::connect(("127.0.0.1", port)) {
            return socket.set_nodelay(true).map(|()| socket);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Err(io::Error::other(format!(
        "no follower listens on port {port}"
    )))
}

fn main() -> io::Result<()> {
    let port = |text: &str| text.parse::<u16>().map_err(io::Error::other);
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["follower", own, log] => follow(port(own)?, Log::create(log)?),
        ["leader", own, log, a, b] => lead(
            port(own)?,
            Log::create(log)?,
            [connect(port(a)?)?, connect(port(b)?)?],
        ),
        _ => Err(io::Error::other(
            "usage: floor follower PORT NEW_FILE | floor leader PORT NEW_FILE PORT PORT",
        )),
    }
}
