//! Addresses of the form `HOST:PORT`.

/// The parts of an address. Unlike in a [`SocketAddr`](std::net::SocketAddr), the host may be a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostPort<'a> {
    /// The host as it was written. An IPv6 address keeps its brackets.
    host: &'a str,
    /// The port.
    pub port: u16,
}

impl<'a> HostPort<'a> {
    /// Splits an address. Returns `None` if it lacks a host or a valid port.
    pub fn parse(address: &'a str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        let port = port.parse().ok()?;
        (!host.is_empty()).then_some(Self { host, port })
    }

    /// Returns the name or the IP address, without brackets.
    pub fn host(self) -> &'a str {
        self.host.trim_matches(['[', ']'])
    }

    /// Returns the address of another port on the same host.
    pub fn with_port(self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_needs_a_host_and_a_port() {
        let address = HostPort::parse("[::1]:7420").unwrap();
        assert_eq!((address.host(), address.port), ("::1", 7420));
        assert_eq!(address.with_port(1), "[::1]:1");

        for wrong in ["a", "a:", ":1", "a:70000", "[::1]"] {
            assert_eq!(HostPort::parse(wrong), None, "{wrong}");
        }
    }
}
