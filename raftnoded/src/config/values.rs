//! The types of the settings. Each has the same text on the command line and in the file. There, a list
//! may also be an array.

use std::{convert::Infallible, fmt, str::FromStr, time::Duration};

use axum::http::{HeaderValue, uri::Authority};
use bytesize::ByteSize;
use clap::ValueEnum;
use common::transport::HostPort;
use serde::{Deserialize, Serialize, de};

/// Whether writes are synced before they are acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fsync {
    #[default]
    Always,
    Never,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum TlsVersion {
    #[value(name = "1.2")]
    #[serde(rename = "1.2")]
    V12,
    #[value(name = "1.3")]
    #[serde(rename = "1.3")]
    V13,
}

/// A duration such as `100ms`, `5s` or `1m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub struct Span(pub Duration);

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        humantime::parse_duration(text)
            .map(Self)
            .map_err(|error| format!("{error}; write it like 100ms or 5s"))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.0).fmt(f)
    }
}

/// A number of bytes such as `1048576`, `64MiB` or `1.5GB`. It is shown without rounding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size(pub u64);

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.parse().map(|ByteSize(bytes)| Self(bytes))
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
        let whole = units.iter().find(|(power, _)| {
            let many = self.0 >> power;
            // Larger numbers are parsed as floating-point numbers.
            (1..1 << 32).contains(&many) && many << power == self.0
        });
        match whole {
            Some((power, unit)) => write!(f, "{}{unit}", self.0 >> power),
            None => write!(f, "{}", self.0),
        }
    }
}

impl Serialize for Size {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ByteSize::deserialize(deserializer).map(|ByteSize(bytes)| Self(bytes))
    }
}

/// The founding members: `n1=host:port,n2=host:port`, ordered by name.
///
/// In `host:port,host:port`, all names are empty until [`super::original`] derives them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers(pub Vec<(String, String)>);

impl FromStr for Peers {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut list = Vec::new();
        for item in text.split(',').map(str::trim) {
            let (name, address) = match item.split_once('=') {
                Some((name, address)) => check_name(name).map(|()| (name, address))?,
                None => ("", item),
            };
            if check_address(address).is_err() {
                return Err(format!(
                    "{item:?} is not of the form NAME=HOST:PORT or HOST:PORT"
                ));
            }
            list.push((name.to_owned(), address.to_owned()));
        }
        Self::new(list)
    }
}

impl Peers {
    pub(super) fn has_names(&self) -> bool {
        self.0.iter().all(|(name, _)| !name.is_empty())
    }

    /// Orders and checks a list.
    pub(super) fn new(mut list: Vec<(String, String)>) -> Result<Self, String> {
        list.sort();
        for pair in list.windows(2) {
            match (pair[0].0.as_str(), pair[1].0.as_str()) {
                ("", "") => {}
                ("", _) => return Err("name either all members or none".to_owned()),
                (name, next) if name == next => return Err(format!("{name} is named twice")),
                _ => {}
            }
        }
        let mut addresses: Vec<_> = list.iter().map(|(_, address)| address).collect();
        addresses.sort();
        if let Some(pair) = addresses.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("two members have the address {}", pair[0]));
        }
        Ok(Self(list))
    }
}

impl fmt::Display for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (name, address)) in self.0.iter().enumerate() {
            let comma = if i == 0 { "" } else { "," };
            let equals = if name.is_empty() { "" } else { "=" };
            write!(f, "{comma}{name}{equals}{address}")?;
        }
        Ok(())
    }
}

/// Addresses of members: `host:port,host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses(pub Vec<String>);

impl FromStr for Addresses {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let list: Vec<String> = text.split(',').map(|item| item.trim().to_owned()).collect();
        for address in &list {
            check_address(address)?;
        }
        Ok(Self(list))
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// Names: `default,sessions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names(pub Vec<String>);

impl FromStr for Names {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        let names = text.split(',').map(|name| name.trim().to_owned());
        Ok(Self(names.collect()))
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// Websites that may use the HTTP API from a browser: `https://app.example,http://localhost:3000`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origins(pub Vec<HeaderValue>);

impl FromStr for Origins {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let items = text.split(',').map(str::trim);
        items.map(origin).collect::<Result<_, _>>().map(Self)
    }
}

/// Checks an origin. Browsers send it without a path, in lower case.
fn origin(text: &str) -> Result<HeaderValue, String> {
    let host = text
        .strip_prefix("https://")
        .or_else(|| text.strip_prefix("http://"));
    let authority = host.and_then(|host| host.parse::<Authority>().ok());
    match (authority, HeaderValue::from_str(text)) {
        (Some(authority), Ok(value)) if !authority.as_str().contains('@') && is_lower(text) => {
            Ok(value)
        }
        _ => Err(format!(
            "{text:?} is not an origin, such as https://app.example or http://localhost:3000"
        )),
    }
}

fn is_lower(text: &str) -> bool {
    !text.bytes().any(|byte| byte.is_ascii_uppercase())
}

impl fmt::Display for Origins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origins = self.0.iter().filter_map(|origin| origin.to_str().ok());
        f.write_str(&origins.collect::<Vec<_>>().join(","))
    }
}

/// Reads a string, or an array as the string with commas.
fn list<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or a list of strings")]
    enum List {
        Text(String),
        Items(Vec<String>),
    }
    match List::deserialize(deserializer)? {
        List::Text(text) => Ok(text),
        List::Items(items) if items.is_empty() => {
            Err(de::Error::custom("the list is empty; remove the setting"))
        }
        List::Items(items) => Ok(items.join(",")),
    }
}

/// Serializes values as on the command line. `$read` deserializes their text.
macro_rules! as_text {
    ($read:expr => $($value:ty),+) => {$(
        impl Serialize for $value {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $value {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                $read(deserializer)?.parse().map_err(de::Error::custom)
            }
        }
    )+};
}
as_text!(list => Addresses, Names, Origins, Peers);
as_text!(String::deserialize => Span);

pub(super) fn check_name(name: &str) -> Result<(), String> {
    let fine = !name.is_empty()
        && name.len() <= 64
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if fine {
        Ok(())
    } else {
        Err(format!(
            "{name:?} is not a valid member name: use 1 to 64 of A-Z a-z 0-9 . _ -"
        ))
    }
}

pub(super) fn parse_address(address: &str) -> Result<HostPort<'_>, String> {
    HostPort::parse(address).ok_or_else(|| format!("{address:?} is not of the form HOST:PORT"))
}

pub(crate) fn check_address(address: &str) -> Result<(), String> {
    parse_address(address).map(drop)
}
