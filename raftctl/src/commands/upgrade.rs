//! `raftctl upgrade`: shows and finishes a rolling upgrade.

use common::{Error, ErrorCode, types::FeatureLevel};
use serde_json::json;

use super::Invocation;
use crate::{
    cluster::{MemberReport, NextStep, Survey},
    output::{Exit, Failure, Hint, Record, Table, Value, command, hint, text::escape},
};

/// The subcommands of `raftctl upgrade`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Show the versions of the members, the feature level and the next step
    ///
    /// Plain output: NAME, ID, VERSION, LEVEL, SUPPORTED_LEVEL, REQUIRED_LEVEL, HEALTH.
    Status,
    /// Turn on the features of the release that all members run
    ///
    /// This needs confirmation: afterwards, no member can go back to the previous release. All members must
    /// be up. It is safe to repeat.
    ///
    /// Plain output: LEVEL.
    Finish,
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let cluster = invocation.survey().await?;
    match command {
        Command::Status => status(&cluster, invocation),
        Command::Finish => finish(&cluster, invocation).await,
    }
}

fn status(cluster: &Survey, invocation: &Invocation) -> Result<(), Failure> {
    let (output, upgrade) = (&invocation.output, cluster.upgrade());
    let members = || cluster.membership().map(member).collect::<Vec<_>>();
    let record = upgrade
        .record()
        .json("hint", upgrade.advice())
        .field("members", members());
    output.print_as(&record, || {
        let table = Table::default().part(&members(), output.style());
        let next = match upgrade.advice() {
            Some(advice) => format!("next step: {}", escape(output.with_remedies(&advice))),
            None => {
                "no upgrade is in progress; to start one, restart a member with a newer release"
                    .to_owned()
            }
        };
        format!("{}\n\n{table}\n{next}\n", upgrade.words())
    })
}

fn member(seen: &MemberReport) -> Record {
    let details = seen.details.as_ref();
    Record::new()
        .field("name", &seen.member.name)
        .field("id", Value::Id(seen.member.id))
        .field("version", seen.status().map(|it| &it.version))
        .detail("level", details.map(|it| u64::from(it.level)))
        .field(
            "supported_level",
            details.map(|it| u64::from(it.supported_level)),
        )
        .field(
            "required_level",
            details.map(|it| u64::from(it.required_level)),
        )
        .field("health", seen.health.as_str())
        .shown(seen.health.words().to_owned())
        .tone(seen.health.tone())
}

async fn finish(cluster: &Survey, invocation: &Invocation) -> Result<(), Failure> {
    let (output, upgrade) = (&invocation.output, cluster.upgrade());
    let record = |level: FeatureLevel| {
        let record = Record::new().field("level", u64::from(level));
        record.json("changed", json!(level > upgrade.level))
    };

    // Finish if that is possible. The arms that do not return give the reason why it is not.
    let obstacle = match &upgrade.next {
        NextStep::None if upgrade.level == 0 => "the cluster is not formed yet",
        NextStep::None => {
            let text = format!("the cluster already has {}", upgrade.words());
            return output.done_as(&record(upgrade.level), text);
        }
        NextStep::StartMembers(_) => "not all members are up",
        NextStep::UpgradeMembers(_) => "not all members run the new release",
        NextStep::Finish => {
            let effect = format!(
                "this raises the feature level from {} to {} and locks out the previous release",
                upgrade.level, upgrade.target
            );
            invocation.prompt.confirm(effect).await?;
            let client = invocation.connect().await?;
            let level = client
                .finish_upgrade(upgrade.target)
                .await
                .map_err(failure)?;
            return output.done_as(&record(level), format!("feature level {level}"));
        }
    };

    let message = format!("cannot finish the upgrade: {obstacle}; nothing was changed");
    let hint = upgrade
        .advice()
        .unwrap_or_else(|| "`raftctl status` shows what its members wait for".to_owned());
    let code = ErrorCode::UpgradeBlocked.as_str();
    Err(Failure::new(Exit::PRECONDITION, code, message).with_hint(Hint::of_member(&hint)))
}

/// Replaces the usual advice for an unknown outcome, which warns against a retry.
fn failure(error: Error) -> Failure {
    let Error::OutcomeUnknown { reason } = &error else {
        return error.into();
    };
    let message = format!("the upgrade may not have finished: {reason}");
    Failure::new(Exit::TIMEOUT, error.code().as_str(), message).with_hint(hint![
        command("upgrade status"),
        " shows the next step; this command is safe to repeat"
    ])
}
