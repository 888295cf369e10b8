//! Addresses of members, as users type them.

use std::net::Ipv6Addr;

/// The port of addresses without one.
const DEFAULT_PORT: u16 = 7420;

/// The protocols that a member serves on its port. The token decides on TLS, not the scheme.
const SCHEMES: [&str; 4] = ["http://", "https://", "redis://", "rediss://"];

/// Parses an address or the URL of a member, and adds the default port if there is none.
pub(crate) fn parse_endpoint(text: &str) -> Result<String, String> {
    let text = text.trim();
    let url = SCHEMES.iter().find_map(|scheme| text.strip_prefix(scheme));
    let text = url.map_or(text, |rest| rest.trim_end_matches('/'));
    if text.is_empty() || text.contains(['/', '@']) {
        return Err("an address is HOST:PORT, without a user or path".to_owned());
    }
    if text.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{text}]:{DEFAULT_PORT}"));
    }
    match text.rsplit_once(':') {
        Some(("", _)) => Err("the host is missing; an address is HOST:PORT".to_owned()),
        Some((_, port)) if !text.ends_with(']') => match port.parse::<u16>() {
            Ok(port) if port > 0 => Ok(text.to_owned()),
            _ => Err(format!("{port:?} is not a port")),
        },
        _ => Ok(format!("{text}:{DEFAULT_PORT}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_gets_the_default_port() {
        let table = [
            ("10.0.0.1", "10.0.0.1:7420"),
            (" node-1:99 ", "node-1:99"),
            ("http://a:1", "a:1"),
            ("https://[::1]/", "[::1]:7420"),
            ("::1", "[::1]:7420"),
            ("[::1]", "[::1]:7420"),
            ("[::1]:99", "[::1]:99"),
        ];
        for (text, endpoint) in table {
            assert_eq!(parse_endpoint(text).unwrap(), endpoint);
        }
        for wrong in [
            "",
            "http://",
            "ftp://a:1",
            "http://a:1/v1",
            "redis://u:p@a:1",
            "a:",
            "a:0",
            "a:70000",
            ":7420",
            "a:b",
        ] {
            assert!(parse_endpoint(wrong).is_err(), "{wrong}");
        }
    }
}
