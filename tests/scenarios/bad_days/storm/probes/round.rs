//! A round is a short story of requests with known replies. It has its own keys, so a fault may end it at any point.

use std::{
    fmt::{Debug, Display},
    time::Duration,
};

use common::{
    Client, Error, ErrorCode,
    protocol::{self, Command, Outcome, Script, StepResult},
    transport::{Hello, HelloReply, Service},
    types::{Lifetime, Put, Run, Step},
};
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::{NAMESPACE, Topic};
use crate::harness::cluster::{Direct, greet_as};

/// The timeout of a request to one member.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a round ends early.
pub(super) enum Stop {
    /// A fault may explain the error of a request.
    Unsure(String),
    /// A promise is broken.
    Wrong(String),
}

pub(super) type Checked<T = ()> = Result<T, Stop>;

impl From<Error> for Stop {
    #[track_caller]
    fn from(error: Error) -> Self {
        let what = format!("{error} ({})", std::panic::Location::caller());
        let is_unsure = matches!(
            error.code(),
            ErrorCode::OutcomeUnknown | ErrorCode::ReadOnly
        );
        match is_unsure || error.is_retryable() {
            true => Self::Unsure(what),
            false => Self::Wrong(what),
        }
    }
}

pub(super) struct Round {
    /// No other round has it.
    pub(super) name: String,
    /// It has all rights, and retries for a long time.
    pub(super) client: Client,
    /// The addresses of the members.
    pub(super) members: Vec<String>,
    topic: Topic,
    number: usize,
}

impl Round {
    pub(super) fn first(topic: Topic, client: Client, members: &[String]) -> Self {
        Self {
            name: format!("{topic:?}0"),
            client,
            members: members.to_vec(),
            topic,
            number: 0,
        }
    }

    pub(super) fn advance(&mut self) {
        self.number += 1;
        self.name = format!("{:?}{}", self.topic, self.number);
    }

    /// Returns a key that belongs to this round.
    pub(super) fn key(&self, rest: &str) -> String {
        format!("probe/{}/{rest}", self.name)
    }

    pub(super) fn any_member(&self) -> &str {
        self.members.choose(&mut rand::rng()).expect("a member")
    }

    /// Connects to one member, with the credentials of a client.
    pub(super) async fn connect(&self, address: &str, client: &Client) -> Result<Direct, Error> {
        let credentials = client.credentials();
        if let Ok(direct) = Direct::open_as(address, credentials, false).await {
            return Ok(direct.with_timeout(TIMEOUT));
        }

        // Only the handshake itself tells a refusal from a fault.
        let hello = Hello::new(Service::Data, false);
        Err(match greet_as(address, credentials, hello).await {
            Ok((_, HelloReply::Unauthenticated { message })) => Error::Unauthenticated { message },
            _ => Error::Unreachable {
                reason: format!("no connection to {address}"),
            },
        })
    }
}

pub(super) fn require(holds: bool, otherwise: impl Display) -> Checked {
    match holds {
        true => Ok(()),
        false => Err(Stop::Wrong(otherwise.to_string())),
    }
}

/// Requires that a request fails with this code.
#[track_caller]
pub(super) fn refused(result: Result<impl Debug, Error>, code: ErrorCode, what: &str) -> Checked {
    match result {
        Ok(reply) => Err(Stop::Wrong(format!("{what} succeeds: {reply:.200?}"))),
        Err(error) if error.code() == code => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Sleeps for a random time of up to this many milliseconds.
pub(super) async fn pause(millis: u64) {
    sleep(Duration::from_millis(rand::random_range(0..=millis))).await;
}

/// Stores empty values in one revision.
pub(super) async fn put_many(
    client: &Client,
    namespace: &str,
    keys: impl Iterator<Item = String>,
    lifetime: Lifetime,
) -> Result<(), Error> {
    let put = |key| {
        Step::Put(Put {
            lifetime,
            ..Put::new(namespace, key, "")
        })
    };
    let run = Run {
        steps: keys.map(put).collect(),
        all_or_none: true,
        ..Run::default()
    };

    for result in client.write(run).await?.results.unwrap_or_default() {
        if let common::types::StepResult::Rejected(rejection) = result {
            return Err(rejection.into());
        }
    }
    Ok(())
}

/// Runs scripts on one key, as a whole or not. Returns the revision, and the replies of those that have run.
pub(super) async fn eval(
    client: &Client,
    key: &str,
    scripts: &[&str],
    all_or_none: bool,
) -> Result<(u64, Vec<String>), Error> {
    let step = |text: &&str| {
        let words = ["EVAL", text, "1", key];
        protocol::Step::Script(Script {
            namespace: NAMESPACE.to_owned(),
            request: Vec::from_iter(words.map(|word| word.to_owned().into())),
            version: 2,
        })
    };
    let run = protocol::Run {
        compare: Vec::new(),
        steps: scripts.iter().map(step).collect(),
        all_or_none,
    };

    let Outcome::Ran(reply) = client.apply(&Command::Run(run)).await? else {
        panic!("a run gets another reply");
    };
    let text = |result| match result {
        StepResult::Scripted(bytes) => String::from_utf8_lossy(&bytes).trim_end().to_owned(),
        other => format!("{other:?}"),
    };
    let results = reply.results.unwrap_or_default().into_iter();
    Ok((reply.revision, results.map(text).collect()))
}
