//! Procedures: commands whose steps depend on the data. The leader runs them like scripts, so `apply` knows only
//! their effects. A script can call them, too.

mod copy;
mod random;
mod sort;

use std::time::Instant;

use bytes::Bytes;

use super::{calls::Host, limits::Exceeded, sandbox::Failure};
use crate::redis::reply::Reply;

/// The memory of a value in a result, without its bytes.
const VALUE_BYTES: usize = 64;

/// The time and the memory that a procedure has left for its commands.
struct Allowance {
    deadline: Instant,
    bytes: usize,
}

impl Allowance {
    /// Counts a value of this size.
    fn spend(&mut self, size: usize) -> Result<(), Failure> {
        let bytes = self
            .bytes
            .checked_sub(VALUE_BYTES + size)
            .filter(|_| Instant::now() < self.deadline);
        self.bytes = bytes.ok_or(Failure::Exceeded(Exceeded::Command))?;
        Ok(())
    }
}

impl Host<'_, '_, '_> {
    fn allowance(&self) -> Allowance {
        let limits = self.stage.limits();
        Allowance {
            deadline: Instant::now() + limits.time,
            bytes: limits.memory / 2,
        }
    }

    /// Runs a command. Its error ends the procedure.
    fn command(&mut self, name: &'static str, arguments: &[&Bytes]) -> Result<Reply, Failure> {
        let request = [name.into()]
            .into_iter()
            .chain(arguments.iter().copied().cloned());
        match self.call(request.collect()).map_err(Failure::Exceeded)? {
            error @ Reply::Error(_) => Err(error.into()),
            reply => Ok(reply),
        }
    }

    /// Runs one of many commands, each of which returns a value or nothing.
    fn value(
        &mut self,
        name: &'static str,
        arguments: &[&Bytes],
        left: &mut Allowance,
    ) -> Result<Option<Bytes>, Failure> {
        let reply = self.command(name, arguments);
        let value = if let Ok(Reply::Bytes(value)) = &reply {
            value.len()
        } else {
            0
        };
        left.spend(value)?;
        reply.map(bytes_of)
    }
}

fn bytes_of(reply: Reply) -> Option<Bytes> {
    match reply {
        Reply::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}
