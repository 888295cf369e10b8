//! Scripts and their effects. The calls of a script are [checked while it runs](crate::service::requests::script).

use bytes::Bytes;
use common::{
    protocol::{Effects, Script, Step},
    types::Grant,
};
use raftnoded_state::state_machine::{KeyRange, cost::estimate::DataUse};

use super::{
    Audit, CommandPayload, CommandRules, Cost, Footprint, Label, Prerequisite, Shape, of_step,
};
use crate::service::limits::{check_name, invalid};

/// The overhead of each argument in a request.
const ARGUMENT_BYTES: usize = 8;

impl CommandPayload for Script {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |script, _| {
            check_name(&script.namespace)?;
            Ok(script
                .request
                .iter()
                .map(|it| ARGUMENT_BYTES + it.len())
                .sum())
        },
        rights: |script, user| {
            match (script.procedure(), &script.request[..]) {
                // The interpreter is C code in the process that holds the member's private keys.
                (None, _) => user.has(&Grant::script()),
                // The listing checks the prefix of its pattern.
                (Some("scan"), _) => Ok(()),
                // Its other rights are checked while it runs.
                (Some("bitop"), [_, _, key, ..]) | (_, [_, key, ..]) => {
                    user.read(&script.namespace, key)
                }
                (Some(_), _) => user.read(&script.namespace, KeyRange::ALL),
            }
        },
        cost: |script, uses| {
            uses(DataUse::RunsScript);
            // The leader admits a script by its net effect.
            Cost::REMOVES.with_parts(script.request.len())
        },
        shape: |_| Shape::Plain,
        prerequisite: |_| Some(Prerequisite::Scripts),
        audit: |script| {
            let [command, subcommand, ..] = &script.request[..] else {
                return None;
            };
            // The scripts of all users are gone. Other connections share the run, so a full disk must not fail it.
            (command.eq_ignore_ascii_case(b"script") && subcommand.eq_ignore_ascii_case(b"flush"))
                .then(|| Audit::after("flush scripts", "all"))
        },
        activity: |script| {
            // Its arguments may be values.
            static NO_KEY: Bytes = Bytes::new();
            Label::write(
                script.procedure().unwrap_or("script"),
                Footprint::key(&script.namespace, &NO_KEY),
            )
        },
    };
}

impl CommandPayload for Effects {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |_, _| Err(invalid("only the leader sends the effects of a script")),
        rights: |_, user| user.has(&Grant::Admin),
        cost: |effects, _| {
            let own = effects.steps().filter(|it| !matches!(it, Step::Effects(_)));
            let steps = own.map(|step| of_step(&step).cost(&mut |_| {}));
            // The texts have a fixed total size, so they count as no growth.
            Cost::of_all(steps)
        },
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |_| Label::write("script", Footprint::Cluster),
    };
}
