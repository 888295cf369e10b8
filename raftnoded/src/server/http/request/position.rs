//! Options that say which state a read shows, and where a list continues.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use common::{
    json::time::parse_past,
    types::{Moment, Revision},
};
use serde::{
    Deserialize, Deserializer,
    de::{Error as _, value::StringDeserializer},
};

use super::Read;
use crate::server::http::error::Problem;

/// A date, or a duration before now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server::http) struct Time(Moment);

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let moment = parse_past(&text).or_else(|error| match text.rsplit_once(' ') {
            // The plus sign of an offset becomes a space, unless the client has encoded it.
            Some((local, offset)) => parse_past(&format!("{local}+{offset}")),
            None => Err(error),
        });
        moment.map(Self).map_err(D::Error::custom)
    }
}

/// A revision or a [`Time`]. The cluster resolves a duration, so a retry sends the same command.
#[derive(Clone, Copy, Debug)]
pub(in crate::server::http) struct Past(pub(in crate::server::http) Moment);

impl<'de> Deserialize<'de> for Past {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if let Ok(revision) = text.parse() {
            return Ok(Self(Moment::Revision(revision)));
        }
        match Time::deserialize(StringDeserializer::<D::Error>::new(text)) {
            Ok(Time(moment)) => Ok(Self(moment)),
            Err(_) => Err(D::Error::custom(
                "not a revision, a duration or a date, such as 1200, 10m or 2026-11-24T17:32:08Z",
            )),
        }
    }
}

impl<T> Read<T> {
    /// Returns the past state that the options `revision` and `at` name, if any.
    pub(in crate::server::http) fn moment(
        &self,
        revision: Option<Revision>,
        at: Option<Time>,
    ) -> Result<Option<Moment>, Problem> {
        Ok(match (revision, at) {
            (Some(_), Some(_)) => return Err(Problem::invalid("give revision or at, not both")),
            (_, None) => revision.map(Moment::Revision),
            (_, Some(Time(moment))) => Some(moment),
        })
    }
}

/// The token of a page. Its text is base64.
#[derive(Debug)]
pub(in crate::server::http) struct PageToken(pub(in crate::server::http) Bytes);

impl PageToken {
    pub(in crate::server::http) fn encode(token: &[u8]) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(token)
    }
}

impl<'de> Deserialize<'de> for PageToken {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match BASE64_URL_SAFE_NO_PAD.decode(String::deserialize(deserializer)?) {
            Ok(token) => Ok(Self(token.into())),
            Err(_) => Err(D::Error::custom("use `next` of the previous page")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plus_sign_of_an_offset_needs_no_encoding() {
        for (text, expected) in [
            ("1970-01-01T02:00:00+01:00", Some(3_600_000)),
            ("1970-01-01T02:00:00 01:00", Some(3_600_000)),
            ("1970-01-01 02:00 01:00", Some(3_600_000)),
            ("1970-01-01 02:00", Some(7_200_000)),
            ("last night", None),
        ] {
            let time = serde_json::from_value::<Time>(text.into()).ok();
            assert_eq!(time, expected.map(Moment::Date).map(Time), "{text}");
        }
    }
}
