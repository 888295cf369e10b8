//! The connection settings, output and prompts that every command receives.
//!
//! A command reaches the cluster in one of two ways. [`Invocation::connect`] returns a client that follows the leader,
//! for reads and writes. [`Invocation::survey`] and [`Invocation::ask`] contact each member, so they also work without
//! a leader.
//!
//! Connecting and surveying also save the addresses of the members in the context, if there is one. A *context* is a
//! saved set of addresses and credentials.

use std::time::Duration;

use common::{
    Client, ClientConfig, Error,
    client::{Observer, Route},
    transport::{Credentials, parse_address},
    types::{Activity, ActivityRequest, MemberStatus},
};
use futures::future::join_all;

use crate::{
    cluster::{self, Health, MEMBER_TIMEOUT, MemberReport, Survey, label},
    connection::{credentials::Access, saved::Saved},
    operations::transfer::RETRY_TIMEOUT,
    output::{Exit, Failure, Output, Record, Tone},
    system::prompt::Prompt,
    waiting::patience,
};

/// The default time limit for a request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The names of members, and their replies.
pub(crate) type Replies<T> = Vec<(String, Result<T, Error>)>;

/// One run of `raftctl`: how its command reaches the cluster and the user.
pub(crate) struct Invocation {
    pub(crate) output: Output,
    /// The name of the context, or else the first endpoint.
    pub(crate) cluster: String,
    /// The saved context that the command uses, if any.
    pub(crate) context: Option<Saved>,
    pub(crate) endpoints: Vec<String>,
    pub(crate) credentials: Option<Credentials>,
    /// The time limit for one request.
    pub(crate) timeout: Duration,
    /// Whether the user has chosen `timeout`. If not, work on many keys may take longer than it.
    pub(crate) chosen: bool,
    pub(crate) prompt: Prompt,
}

impl Invocation {
    /// `timeout` is None unless the user set it.
    pub(crate) fn new(
        access: Access,
        timeout: Option<Duration>,
        prompt: Prompt,
        output: Output,
    ) -> Self {
        let context_name = access.context.as_ref().map(|context| &context.name);
        let cluster = context_name
            .or(access.endpoints.first())
            .cloned()
            .unwrap_or_default();

        Self {
            output,
            prompt: prompt.about(&cluster, context_name.is_some()),
            cluster,
            context: access.context,
            endpoints: access.endpoints,
            credentials: access.credentials,
            timeout: timeout.unwrap_or(TIMEOUT),
            chosen: timeout.is_some(),
        }
    }

    /// Returns `raftctl` with the options that reach the same cluster as the same user. Suggested commands start with
    /// it.
    pub(crate) fn program(&self) -> &str {
        self.output.program()
    }

    /// Returns the settings of a client for this cluster.
    pub(crate) fn config(&self) -> ClientConfig {
        let mut config = ClientConfig::new(self.endpoints.clone());
        config.credentials = self.credentials.clone();
        config.timeout = self.timeout;
        config.connect_timeout = self.timeout.min(MEMBER_TIMEOUT);
        config
    }

    /// Returns a client that connects with its first request.
    pub(crate) fn client(&self) -> Client {
        Client::new(self.config())
    }

    /// Connects to the cluster.
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        self.connect_with(|_| {}).await
    }

    /// Connects for a transfer of keys. A real one retries for a long time while the cluster is down, unless the user
    /// has chosen a timeout.
    pub(crate) async fn connect_for_transfer(&self, is_dry_run: bool) -> Result<Client, Failure> {
        if self.chosen || is_dry_run {
            return self.connect().await;
        }
        self.connect_with(|config| config.timeout = RETRY_TIMEOUT)
            .await
    }

    /// Connects to the cluster, after `change` has adjusted the settings of the client.
    pub(crate) async fn connect_with(
        &self,
        change: impl FnOnce(&mut ClientConfig),
    ) -> Result<Client, Failure> {
        let mut config = self.config();
        change(&mut config);

        let endpoints = config.endpoints.join(", ");
        self.output.verbose(&format!("connecting to {endpoints}"));
        let client = Client::connect(config).await?;

        let members = client.members().into_iter();
        self.remember(members.map(|member| member.client_address).collect());
        Ok(client)
    }

    /// Saves the addresses of the members in the context, so that a later command finds the cluster after a change of
    /// members. It only logs a failure, because a read-only file must not fail the command.
    fn remember(&self, addresses: Vec<String>) {
        if let Some(context) = &self.context
            && let Err(failure) = context.follow(addresses)
        {
            self.output.verbose(&failure.to_string());
        }
    }

    /// Returns a client that may wait for millions of keys, unless the user has set the timeout.
    pub(crate) async fn for_many_keys(&self, client: &Client) -> Result<Client, Error> {
        match self.chosen {
            true => Ok(client.clone()),
            false => patience::for_many_keys(client).await,
        }
    }

    /// Returns the same without a request, for a command whose preview has just shown that the cluster has a leader.
    pub(crate) fn patient(&self, client: &Client) -> Client {
        match self.chosen {
            true => client.clone(),
            false => client.with_timeout(patience::MANY_KEYS_TIMEOUT),
        }
    }

    /// Runs a read that may take minutes, with a spinner that shows `activity`. Only a timeout that the user has set
    /// limits it.
    pub(crate) async fn scan<T>(
        &self,
        client: &Client,
        activity: &'static str,
        read: impl AsyncFnOnce(Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let read = async {
            match self.chosen {
                true => read(client.clone()).await,
                false => patience::while_available(client, read).await,
            }
        };
        self.output.spin(activity, Box::pin(read)).await
    }

    /// Asks all members for their status, and prints any remarks about the endpoints.
    pub(crate) async fn survey(&self) -> Result<Survey, Failure> {
        self.output
            .verbose(&format!("asking {}", self.endpoints.join(", ")));
        let survey = self.look().await?;

        for remark in &survey.remarks {
            self.output.note(remark);
        }
        Ok(survey)
    }

    /// Asks the endpoints and all members for their status. Unlike [`Invocation::survey`], it prints no remarks.
    pub(crate) async fn look(&self) -> Result<Survey, Error> {
        self.look_after(None, &[]).await
    }

    /// Asks like [`Invocation::look`], and also asks the addresses in `also`. A command repeats it while it waits.
    ///
    /// The survey stays with the cluster of `previous` while any of its members responds.
    pub(crate) async fn look_after(
        &self,
        previous: Option<&Survey>,
        also: &[String],
    ) -> Result<Survey, Error> {
        let mut addresses = self.endpoints.clone();
        addresses.extend_from_slice(also);

        let survey = cluster::ask_after(previous, &self.client(), &addresses, self.timeout).await?;
        self.remember(survey.addresses());
        Ok(survey)
    }

    /// Returns a label and a route for each of `names`, which may be `n2`, `id:2` or `HOST:PORT`.
    ///
    /// Without names, it returns all members. Followers then come first, because the leader has the most work.
    pub(crate) async fn routes(&self, names: &[String]) -> Result<Vec<(String, Route)>, Failure> {
        let is_address = |name: &String| name.contains(':') && !name.starts_with("id:");
        let by_address = |name: &String| match parse_address(name) {
            Ok(address) => Ok((address.clone(), Route::from(address))),
            Err(message) => Err(Failure::usage(message, "use HOST:PORT")),
        };

        // Addresses need no survey, so they also work if the endpoints do not respond.
        if !names.is_empty() && names.iter().all(is_address) {
            return names.iter().map(by_address).collect();
        }

        let survey = self.survey().await?;
        let by_report = |report: &MemberReport| {
            let member = &report.member;
            (label(member).to_owned(), survey.route_to(member))
        };

        if names.is_empty() {
            // Healthy members come first. Among them, followers come before the leader, and those that lag less before
            // others.
            let mut members: Vec<&MemberReport> = survey.membership().collect();
            members.sort_by_key(|report| {
                let is_unhealthy = report.health != Health::Ok;
                (is_unhealthy, report.leads(), report.entries_behind)
            });
            return Ok(members.into_iter().map(by_report).collect());
        }

        let named = names.iter().map(|name| match is_address(name) {
            true => by_address(name),
            false => survey.find(name).map(by_report),
        });
        named.collect()
    }

    /// Sends a request to members in parallel; without names, to all.
    pub(crate) async fn ask<T>(
        &self,
        names: &[String],
        request: impl AsyncFn(&Client, Route) -> Result<T, Error>,
    ) -> Result<Replies<T>, Failure> {
        let client = self.client();
        let members = self.routes(names).await?;
        let ask = async |(name, route)| (name, request(&client, route).await);
        Ok(join_all(members.into_iter().map(ask)).await)
    }

    /// Prints a row for each member: its name, the `fields` of its reply, and its error. Fails if any member has
    /// failed.
    pub(crate) fn print_replies<T>(
        &self,
        replies: Replies<T>,
        fields: impl Fn(Result<T, Error>) -> Record,
    ) -> Result<(), Failure> {
        let has_failed = replies.iter().any(|(_, reply)| reply.is_err());
        let records = replies.into_iter().map(|(name, reply)| {
            let error = reply.as_ref().err().map(ToString::to_string);
            let record = Record::new().field("name", name).tone(Tone::Accent);
            let record = record.extend(fields(reply));
            record.field("error", error).tone(Tone::Bad)
        });

        self.output.table(records)?;

        let exit = if has_failed { Exit::ERROR } else { Exit::OK };
        exit.result()
    }

    /// Asks each member for its status and its current activity.
    pub(crate) async fn activity(
        &self,
        request: ActivityRequest,
    ) -> Result<Replies<(MemberStatus, Activity)>, Failure> {
        let look = async |client: &Client, route| {
            let mut observer = Observer::new(client, route);
            observer.look(request, self.timeout).await
        };
        self.ask(&[], look).await
    }
}
