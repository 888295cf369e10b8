//! Options that say which state a read shows, and where a list continues.

use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use common::{
    json::time::{parse_duration, parse_moment},
    types::{Moment, Revision},
};
use serde::{Deserialize, Deserializer, de::Error as _};

use super::Read;
use crate::server::http::error::Problem;

/// A date, or a duration before now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server::http) enum Time {
    At(Moment),
    Ago(Duration),
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if let Ok(duration) = parse_duration(&text) {
            return Ok(Self::Ago(duration));
        }
        let moment = parse_moment(&text).or_else(|error| match text.rsplit_once(' ') {
            // The plus sign of an offset becomes a space, unless the client has encoded it.
            Some((local, offset)) => parse_moment(&format!("{local}+{offset}")),
            None => Err(error),
        });
        moment.map(Self::At).map_err(D::Error::custom)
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
            (_, Some(Time::At(moment))) => Some(moment),
            // The wall clock of this member may be wrong.
            (_, Some(Time::Ago(duration))) => {
                let today = self.gateway.service.calendar().date.now();
                Some((UNIX_EPOCH + today.saturating_sub(duration)).into())
            }
        })
    }
}

/// The start of a page: `POSITION` in base64, or `REVISION.POSITION` in a list of a past state.
#[derive(Debug)]
pub(in crate::server::http) struct PageToken {
    revision: Option<Revision>,
    pub(in crate::server::http) position: Bytes,
}

impl PageToken {
    pub(in crate::server::http) fn encode(revision: Option<Revision>, position: &[u8]) -> String {
        let position = BASE64_URL_SAFE_NO_PAD.encode(position);
        match revision {
            Some(revision) => format!("{revision}.{position}"),
            None => position,
        }
    }

    fn decode(text: &str) -> Option<Self> {
        let (revision, position) = match text.split_once('.') {
            Some((revision, position)) => (Some(revision.parse().ok()?), position),
            None => (None, text),
        };
        let position = BASE64_URL_SAFE_NO_PAD.decode(position).ok()?.into();
        Some(Self { revision, position })
    }

    /// Returns the state of the page. That of the first page replaces a time, because `at=10m` moves.
    pub(in crate::server::http) fn moment(
        &self,
        requested: Option<Moment>,
    ) -> Result<Option<Moment>, Problem> {
        match (self.revision, requested) {
            (None, _) => Ok(requested),
            (Some(first), Some(Moment::Revision(other))) if first != other => Err(
                Problem::invalid(format!("page: it belongs to a list at revision {first}")),
            ),
            (Some(first), _) => Ok(Some(first.into())),
        }
    }
}

impl<'de> Deserialize<'de> for PageToken {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let token = Self::decode(&String::deserialize(deserializer)?);
        token.ok_or_else(|| D::Error::custom("use `next` of the previous page"))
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
            assert_eq!(time, expected.map(Moment::Date).map(Time::At), "{text}");
        }
    }
}
