//! Addresses and URLs of members, as users write them.

use std::{net::Ipv6Addr, str::FromStr};

use crate::error::Error;

/// The port of an address without one.
const DEFAULT_PORT: u16 = 7420;

/// The protocols that a member serves on its port, and whether each uses TLS.
const SCHEMES: [(&str, bool); 4] = [
    ("http://", false),
    ("https://", true),
    ("redis://", false),
    ("rediss://", true),
];

/// The address of a member, or its URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// `HOST:PORT`.
    pub address: String,
    /// Whether the scheme asks for TLS. A plain address leaves that to the credentials.
    wants_tls: Option<bool>,
}

impl Endpoint {
    /// Checks that a connection can keep the promise of the scheme. A client uses TLS exactly if it has credentials,
    /// because only they identify the certificate authority.
    ///
    /// # Errors
    /// [`Error::Unauthenticated`] for TLS without credentials, and [`Error::Invalid`] for plain text with them.
    pub fn check(&self, has_credentials: bool) -> Result<(), Error> {
        let address = &self.address;
        match (self.wants_tls, has_credentials) {
            (Some(true), false) => Err(Error::Unauthenticated {
                message: format!(
                    "the URL of {address} asks for TLS, which needs a token; an open cluster has no TLS, so omit the scheme there"
                ),
            }),
            (Some(false), true) => Err(Error::Invalid {
                message: format!(
                    "the URL of {address} asks for plain text, but a token is sent only with TLS; use https://, or omit the scheme"
                ),
            }),
            _ => Ok(()),
        }
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let url = SCHEMES
            .iter()
            .find_map(|(scheme, is_tls)| Some((text.strip_prefix(scheme)?, *is_tls)));

        let address = url.map_or(text, |(rest, _)| rest.trim_end_matches('/'));
        Ok(Self {
            address: parse_address(address)?,
            wants_tls: url.map(|(_, is_tls)| is_tls),
        })
    }
}

/// Parses `HOST:PORT`, and adds the default port if there is none.
///
/// # Errors
/// A message for the user.
pub fn parse_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.contains("://") {
        return Err("this scheme cannot be used here; an address is HOST:PORT".to_owned());
    }
    if text.is_empty() || text.contains(['/', '@', '?', '#']) {
        return Err("an address is HOST:PORT, without a user, path or query".to_owned());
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
        for (text, address) in [
            ("10.0.0.1", "10.0.0.1:7420"),
            (" node-1:99 ", "node-1:99"),
            ("http://a:1", "a:1"),
            ("https://[::1]/", "[::1]:7420"),
            ("::1", "[::1]:7420"),
            ("[::1]", "[::1]:7420"),
            ("[::1]:99", "[::1]:99"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().address, address);
        }
    }

    #[test]
    fn no_part_of_a_url_is_ignored() {
        for wrong in [
            "",
            "http://",
            "ftp://a:1",
            "http://a:1/v1",
            "http://a?db=2",
            "http://a#b",
            "redis://u:p@a:1",
            "a:",
            "a:0",
            "a:70000",
            ":7420",
            "a:b",
        ] {
            assert!(wrong.parse::<Endpoint>().is_err(), "{wrong}");
        }
        assert!(parse_address("https://a:1").is_err());
    }

    #[test]
    fn the_scheme_must_agree_with_the_credentials() {
        for (text, without, with) in [
            ("a:1", true, true),
            ("http://a:1", true, false),
            ("redis://a:1", true, false),
            ("https://a:1", false, true),
            ("rediss://a:1", false, true),
        ] {
            let endpoint: Endpoint = text.parse().unwrap();
            let allowed = [false, true].map(|has_token| endpoint.check(has_token).is_ok());
            assert_eq!(allowed, [without, with], "{text}");
        }
    }
}
