//! The network. Each end of a TCP connection is a Unix socket, and the network copies the bytes between the two.
//!
//! Unix sockets have the buffers and events that a runtime expects. Unlike TCP on loopback, they deliver before the
//! call returns, so the simulation knows when nothing is on its way.
//!
//! The abstract name of each socket ends with the TCP address that it stands for.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io::{self, ErrorKind, Read},
    mem,
    net::{Ipv4Addr, Shutdown, SocketAddr},
    process,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use socket2::{Domain, SockAddr, Socket, Type};

use crate::{Fingerprint, system::real::Epoll};

/// The start of the name of each socket.
const PREFIX: &str = "raftnode-simulation/";

/// The most bytes of a packet, on a fast link and on a slow one.
const FAST_PACKET: usize = 256 << 10;
const SLOW_PACKET: usize = 32 << 10;

/// A slow link counts whole units of this size. So the random length of a TLS signature delays nothing.
const UNIT: u64 = 8 << 10;

/// The most bytes that are on their way in one direction of a connection.
const WINDOW: usize = 1 << 20;

/// The ports that the network chooses.
const EPHEMERAL: std::ops::Range<u16> = 32_768..61_000;

/// The owner of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Host(pub(crate) usize);

impl Host {
    pub(crate) const TEST: Self = Self(0);
}

/// The way from one machine to another.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    /// Whether it holds back all bytes. New connections hang if either direction is cut.
    pub is_cut: bool,
    /// The connections whose bytes it holds back, like a cut. They are divided into 32 groups, each with one bit.
    pub hanging: u32,
    /// The time that bytes take, beyond a millisecond. A new connection, or its refusal, takes a round trip.
    pub delay: Duration,
    /// The most bytes per second on each connection.
    pub rate: Option<u64>,
}

pub(crate) struct Network {
    links: BTreeMap<(Host, Host), Link>,
    /// The machines without power.
    off: BTreeSet<Host>,
    /// The last socket that was bound to each address. It may be closed.
    listeners: BTreeMap<SocketAddr, (Host, SockAddr)>,
    connections: BTreeMap<usize, Connection>,
    /// The connections that have changed since the last [`send`](Self::send).
    active: BTreeSet<usize>,
    /// When connections have something to do next. So one that waits costs nothing.
    due: BTreeSet<(u64, usize)>,
    /// The connections that wait for the end of a cut.
    blocked: BTreeSet<usize>,
    events: Epoll,
    /// The number of ports that the network has chosen.
    ports: usize,
    /// Room for the largest packet, so that one read takes all that a program has sent.
    buffer: Vec<u8>,
}

struct Connection {
    /// The client and the server.
    ends: [End; 2],
    pending: Option<Handshake>,
}

/// The first round trip of a connection, over a link that is delayed or cut.
struct Handshake {
    listener: SockAddr,
    /// When it ends. `None` until the link carries it.
    due: Option<u64>,
    /// The bytes that fill the buffer of the client. A runtime takes a socket that is writable for connected.
    filler: usize,
}

impl Handshake {
    fn begin(client: &Socket, listener: SockAddr) -> io::Result<Self> {
        // A Unix socket is writable while at most a quarter of its buffer is used.
        let filler = client.send(&vec![0; client.send_buffer_size()? / 4 + 1])?;
        Ok(Self {
            listener,
            due: None,
            filler,
        })
    }

    fn finish(&self, [client, server]: &[End; 2]) -> io::Result<()> {
        server.socket.connect(&self.listener)?;
        (&client.socket).read_exact(&mut vec![0; self.filler])
    }
}

/// The socket with which the network talks to one end of a connection.
struct End {
    host: Host,
    socket: Socket,
    is_readable: bool,
    is_writable: bool,
    /// The packets from this end, each with the time of its arrival. An empty one ends the stream.
    sent: VecDeque<(u64, Vec<u8>)>,
    /// When a slow link can take the next packet.
    busy_until: u64,
    /// Whether this end sends nothing more.
    is_closed: bool,
}

/// Returns a name for `address` that no other socket has.
fn name(address: SocketAddr) -> io::Result<SockAddr> {
    static NAMES: AtomicU64 = AtomicU64::new(0);
    let (process, number) = (process::id(), NAMES.fetch_add(1, Relaxed));
    SockAddr::unix(format!("\0{PREFIX}{process}/{number}/{address}"))
}

/// Returns the TCP address that a Unix socket stands for.
pub(crate) fn address_of(name: &SockAddr) -> Option<SocketAddr> {
    let name = str::from_utf8(name.as_abstract_namespace()?).ok()?;
    let (_, address) = name.strip_prefix(PREFIX)?.rsplit_once('/')?;
    address.parse().ok()
}

fn bound(name: &SockAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.bind(name)?;
    Ok(socket)
}

/// Returns the delays of both ways in milliseconds, unless one is cut.
fn round_trip([there, back]: [Option<Link>; 2]) -> Option<u64> {
    Some((there?.delay + back?.delay).as_millis() as u64)
}

impl Network {
    pub(crate) fn new() -> Self {
        Self {
            links: BTreeMap::new(),
            off: BTreeSet::new(),
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            active: BTreeSet::new(),
            due: BTreeSet::new(),
            blocked: BTreeSet::new(),
            events: Epoll::new(),
            ports: 0,
            buffer: vec![0; FAST_PACKET],
        }
    }

    pub(crate) fn link(&mut self, from: Host, to: Host) -> &mut Link {
        self.active.append(&mut self.blocked);
        self.links.entry((from, to)).or_default()
    }

    pub(crate) fn set_power(&mut self, host: Host, is_on: bool) {
        self.active.append(&mut self.blocked);
        match is_on {
            true => self.off.remove(&host),
            false => self.off.insert(host),
        };
    }

    pub(crate) fn is_off(&self, host: Host) -> bool {
        self.off.contains(&host)
    }

    pub(crate) fn end_cuts(&mut self) {
        self.active.append(&mut self.blocked);
        self.links.values_mut().for_each(|link| link.is_cut = false);
    }

    /// Returns the links to a host and back, unless they carry nothing for the connection with this number.
    fn ways(&self, one: Host, other: Host, number: usize) -> [Option<Link>; 2] {
        let is_off = self.off.contains(&one) || self.off.contains(&other);
        [(one, other), (other, one)].map(|hosts| {
            let link = self.links.get(&hosts).copied().unwrap_or_default();
            let hangs = link.hanging & 1 << (number % u32::BITS as usize) != 0;
            (!link.is_cut && !hangs && !is_off).then_some(link)
        })
    }

    fn next_port(&mut self) -> u16 {
        self.ports += 1;
        EPHEMERAL.start + (self.ports % EPHEMERAL.len()) as u16
    }

    pub(crate) fn bind(
        &mut self,
        host: Host,
        socket: &Socket,
        mut address: SocketAddr,
    ) -> io::Result<()> {
        if address.port() == 0 {
            address.set_port(self.next_port());
        }
        let name = name(address)?;
        socket.bind(&name)?;
        self.listeners.insert(address, (host, name));
        Ok(())
    }

    pub(crate) fn connect(
        &mut self,
        host: Host,
        socket: &Socket,
        to: SocketAddr,
    ) -> io::Result<()> {
        let refused = || io::Error::from_raw_os_error(libc::ECONNREFUSED);
        let (server, listener) = self.listeners.get(&to).cloned().ok_or_else(refused)?;
        let from = SocketAddr::from((Ipv4Addr::LOCALHOST, self.next_port()));
        let to_server = bound(&name(from)?)?;
        let number = self.ports;
        let is_instant = round_trip(self.ways(host, server, number)) == Some(0);
        if is_instant {
            to_server.connect(&listener)?;
        }
        let gate_name = name(to)?;
        let gate = bound(&gate_name)?;
        gate.listen(1)?;
        socket.bind(&name(from)?)?;
        socket.connect(&gate_name)?;
        let (to_client, _) = gate.accept()?;
        to_client.set_nonblocking(true)?;
        self.events.add(&to_client, 2 * number);
        self.events.add(&to_server, 2 * number + 1);
        let connection = Connection {
            ends: [End::new(host, to_client), End::new(server, to_server)],
            pending: (!is_instant)
                .then(|| Handshake::begin(socket, listener))
                .transpose()?,
        };
        self.connections.insert(number, connection);
        self.active.insert(number);
        Ok(())
    }

    /// Returns a connection and its ways, unless it has ended.
    fn connection(&mut self, number: usize) -> Option<(&mut Connection, [Option<Link>; 2])> {
        let [client, server] = &self.connections.get(&number)?.ends;
        let ways = self.ways(client.host, server.host, number);
        Some((self.connections.get_mut(&number)?, ways))
    }

    /// Takes what the programs have sent. Returns when the network has something to do next.
    pub(crate) fn send(&mut self, now: u64) -> Option<u64> {
        for (key, is_readable) in self.events.take() {
            if let Some(connection) = self.connections.get_mut(&(key / 2)) {
                let end = &mut connection.ends[key % 2];
                (end.is_readable, end.is_writable) = (end.is_readable || is_readable, true);
                self.active.insert(key / 2);
            }
        }

        let mut buffer = mem::take(&mut self.buffer);
        while let Some(number) = self.active.pop_first() {
            let Some((connection, ways)) = self.connection(number) else {
                continue;
            };
            match connection.send(now, ways, &mut buffer) {
                Ok(next) => self.due.extend(next.map(|at| (at, number))),
                Err(_) => {
                    self.connections.remove(&number);
                    // The client must not sleep through the refusal.
                    self.due.insert((now, number));
                }
            }
            if round_trip(ways).is_none() {
                self.blocked.insert(number);
            }
        }
        self.buffer = buffer;

        self.due.first().map(|it| it.0)
    }

    /// Delivers the packets that are due.
    pub(crate) fn deliver(&mut self, now: u64, fingerprint: &mut Fingerprint) {
        while let Some(&(_, number)) = self.due.first().filter(|it| it.0 <= now) {
            self.due.pop_first();
            self.active.insert(number);
            let Some((connection, ways)) = self.connection(number) else {
                continue;
            };
            let [client, server] = &mut connection.ends;
            let there = ways[0].is_some() && client.deliver(now, server);
            let back = ways[1].is_some() && server.deliver(now, client);
            if there || back {
                fingerprint.add(now, number);
            }
            if client.is_done() && server.is_done() {
                self.connections.remove(&number);
            }
        }
    }
}

impl Connection {
    /// Takes what both ends have sent. Returns when there is something to do next, or that the server refuses.
    fn send(
        &mut self,
        now: u64,
        ways: [Option<Link>; 2],
        buffer: &mut [u8],
    ) -> io::Result<Option<u64>> {
        let mut next = None;
        if let Some(handshake) = &mut self.pending {
            let Some(trip) = round_trip(ways) else {
                return Ok(None);
            };
            next = Some(*handshake.due.get_or_insert(now + trip));
            if next > Some(now) {
                return Ok(next);
            }
            handshake.finish(&self.ends)?;
            self.pending = None;
        }
        for (from, link) in ways.into_iter().enumerate() {
            let Some(link) = link else { continue };
            let can_receive = self.ends[1 - from].is_writable;
            let end = &mut self.ends[from];
            end.send(now, link, buffer);
            let arrival = end.sent.front().filter(|_| can_receive).map(|it| it.0);
            let departure = end.can_send().then_some(end.busy_until);
            next = [next, arrival, departure].into_iter().flatten().min();
        }
        Ok(next)
    }
}

impl End {
    fn new(host: Host, socket: Socket) -> Self {
        Self {
            host,
            socket,
            is_readable: false,
            is_writable: true,
            sent: VecDeque::new(),
            busy_until: 0,
            is_closed: false,
        }
    }

    fn is_done(&self) -> bool {
        self.is_closed && self.sent.is_empty()
    }

    fn can_send(&self) -> bool {
        let on_the_way = || self.sent.iter().map(|it| it.1.len()).sum::<usize>();
        self.is_readable && !self.is_closed && on_the_way() < WINDOW
    }

    /// Takes the next packet from the program.
    fn send(&mut self, now: u64, link: Link, buffer: &mut [u8]) {
        if self.busy_until > now || !self.can_send() {
            return;
        }

        let limit = link.rate.map_or(FAST_PACKET, |_| SLOW_PACKET);
        let mut length = 0;
        while length < limit && self.is_readable && !self.is_closed {
            match (&self.socket).read(&mut buffer[length..limit]) {
                Ok(bytes @ 1..) => length += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_readable = false,
                _ => self.is_closed = true,
            }
        }
        let packet = buffer[..length].to_vec();

        let counted = packet.len() as u64 / UNIT * UNIT;
        self.busy_until = now + link.rate.map_or(0, |rate| counted * 1000 / rate);
        let arrival = self.busy_until + 1 + link.delay.as_millis() as u64;
        if !packet.is_empty() {
            self.sent.push_back((arrival, packet));
        }
        if self.is_closed {
            self.sent.push_back((arrival, Vec::new()));
        }
    }

    /// Passes the packets that are due on to the other end. Returns whether anything arrived.
    fn deliver(&mut self, now: u64, to: &mut Self) -> bool {
        let mut has_arrived = false;
        while let Some((arrival, packet)) = self.sent.front_mut()
            && *arrival <= now
            && to.is_writable
        {
            has_arrived = true;
            if packet.is_empty() {
                let _ = to.socket.shutdown(Shutdown::Write);
                self.sent.clear();
                break;
            }
            match to.socket.send_with_flags(packet, libc::MSG_NOSIGNAL) {
                Ok(bytes) if bytes < packet.len() => drop(packet.drain(..bytes)),
                Ok(_) => drop(self.sent.pop_front()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => to.is_writable = false,
                // The receiver is gone, so further writes of the sender fail.
                Err(_) => {
                    let _ = self.socket.shutdown(Shutdown::Read);
                    self.sent.clear();
                    self.is_closed = true;
                }
            }
        }
        has_arrived
    }
}
