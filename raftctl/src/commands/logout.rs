//! `raftctl logout`: forgets the context that other commands would use.

use super::{Invocation, context, idempotent::IfExists};
use crate::output::{Exit, Failure, text::escape};

pub(crate) fn run(invocation: &Invocation) -> Result<(), Failure> {
    let Some(saved) = &invocation.context else {
        let message = format!("you are not logged in to {}", escape(&invocation.cluster));
        let hint = "`raftctl context ls` lists the saved clusters, and --context NAME selects one";
        return Err(Failure::new(Exit::NOT_FOUND, "context_not_found", message).with_hint(hint));
    };
    let (name, missing) = (saved.name.clone(), IfExists::default());
    context::run(&context::Command::Rm { name, missing }, invocation)
}
