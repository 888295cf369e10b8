//! Ports that stay free while no process listens on them.
//!
//! The kernel uses its ephemeral range for outgoing connections. A port in that range may be taken
//! when a member restarts.

use std::{
    collections::HashSet,
    fs,
    hash::{BuildHasher, RandomState},
    net::TcpListener,
    sync::LazyLock,
};

use parking_lot::Mutex;

static USED: LazyLock<Mutex<HashSet<u16>>> = LazyLock::new(Mutex::default);

/// Returns the kernel's ephemeral range.
fn ephemeral_range() -> (u16, u16) {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok();
    let bounds: Vec<u16> = range
        .iter()
        .flat_map(|text| text.split_whitespace())
        .filter_map(|word| word.parse().ok())
        .collect();
    match bounds[..] {
        [first, last] => (first, last),
        _ => (32_768, 60_999),
    }
}

/// Returns a port outside the ephemeral range that is free, and was not returned before.
pub(crate) fn free_port() -> u16 {
    let mut used = USED.lock();
    #[cfg(feature = "simulation")]
    if simulator::is_running() {
        let port = 20_000 + used.len() as u16;
        used.insert(port);
        return port;
    }
    let (first, last) = ephemeral_range();
    for attempt in 0..10_000_u32 {
        // Random, because several test runs may run at the same time.
        let random = RandomState::new().hash_one(attempt);
        let port = 20_000 + u16::try_from(random % 12_000).expect("below 12,000");
        let taken = (first..=last).contains(&port) || used.contains(&port);
        if !taken && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            used.insert(port);
            return port;
        }
    }
    panic!("no free port in 20000..32000 outside {first}..={last}");
}
