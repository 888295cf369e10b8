//! Scripts and their effects. The commands of a script are checked while it runs; see [`script`](crate::service::script).

use bytes::Bytes;
use common::{
    Error,
    protocol::{Effects, Script, Step},
    types::Grant,
};

use super::{Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Rights, Uses, of_step};
use crate::{
    service::limits::{check_name, invalid},
    state_machine::{KeyRange, cost::estimate::DataUse},
};

/// The overhead of each argument in a request.
const ARGUMENT_BYTES: usize = 8;

impl CommandRules for Script {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_name(&self.namespace)?;
        Ok(self
            .request
            .iter()
            .map(|it| ARGUMENT_BYTES + it.len())
            .sum())
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        match (self.procedure(), &self.request[..]) {
            // The interpreter is C code in the process that holds the member's private keys.
            (None, _) => user.has(&Grant::script()),
            // Its other rights are checked while it runs.
            (Some("bitop"), [_, _, key, ..]) | (_, [_, key, ..]) => user.read(&self.namespace, key),
            (Some(_), _) => user.read(&self.namespace, KeyRange::ALL),
        }
    }

    fn cost(&self, uses: Uses<'_, '_>) -> Cost {
        uses(DataUse::RunsScript);
        // The leader admits a script by its net effect.
        Cost::REMOVES.with_parts(self.request.len())
    }

    fn audit(&self) -> Option<Audit> {
        let [command, subcommand, ..] = &self.request[..] else {
            return None;
        };
        // The scripts of all users are gone. Other connections share the run, so a full disk must not fail it.
        (command.eq_ignore_ascii_case(b"script") && subcommand.eq_ignore_ascii_case(b"flush"))
            .then(|| Audit::after("flush scripts", "all"))
    }

    fn activity(&self) -> Label<'_> {
        // Its arguments may be values.
        static NO_KEY: Bytes = Bytes::new();
        Label::write(
            self.procedure().unwrap_or("script"),
            Place::key(&self.namespace, &NO_KEY),
        )
    }
}

impl CommandRules for Effects {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        Err(invalid("only the leader sends the effects of a script"))
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.has(&Grant::Admin)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        let own = self.steps().filter(|it| !matches!(it, Step::Effects(_)));
        let steps = own.map(|step| of_step(&step).cost(&mut |_| {}));
        // The texts have a fixed total size, so they count as no growth.
        Cost::of_all(steps)
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("script", Place::Cluster)
    }
}
