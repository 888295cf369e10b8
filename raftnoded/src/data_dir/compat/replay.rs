//! Converts an old command to a log entry with the same effect on a state without sessions.
//!
//! The state machine applies the command to a scratch state that still has the sessions. So it finds
//! retries, and counts sessions for the limits of expiry and quotas, as the prerelease did. Three rules of
//! the prerelease are added here:
//!
//! - A client can close its session.
//! - A number with whitespace cannot be incremented.
//! - A namespace with an invalid name is not created. The service did not check that.

use common::{
    protocol::Command,
    types::{Get, Tag, Txn},
};
use raftnoded_base::engine::{Batch, Engine, Writes};
use raftnoded_state::state_machine::{
    self, Applier, Author, Policy, Proposal, Upkeep,
    layout::{
        keys::{Due, Key},
        record::{self, SessionRecord},
    },
};

use super::{
    Result,
    command::{self, Action, Entry},
    records,
};

/// Advances the clock, and changes nothing else.
const TICK: Upkeep = Upkeep::Expire { limit: 0 };

/// Applies the old command at `index` to `scratch`, and returns the converted one.
pub(super) fn convert(scratch: &dyn Engine, index: u64, old: &[u8]) -> Result<Vec<u8>> {
    let Entry { now, tag, action } = command::decode(old)?;
    let replay = Replay {
        scratch,
        index,
        now,
    };
    let converted = match action {
        Action::Write {
            command,
            create_namespaces,
        } => replay.write(&command, tag, create_namespaces)?,
        Action::CloseSession(id) => {
            replay.close_session(id)?;
            replay.upkeep(TICK)?
        }
        Action::Upkeep(upkeep) => replay.upkeep(upkeep)?,
    };
    Ok(replay.stamped(converted))
}

/// The replay of one entry.
struct Replay<'a> {
    scratch: &'a dyn Engine,
    index: u64,
    now: u64,
}

impl Replay<'_> {
    fn write(
        &self,
        command: &Command,
        tag: Option<Tag>,
        create_namespaces: bool,
    ) -> Result<Vec<u8>> {
        let policy = Policy {
            create_namespaces,
            ..Policy::default()
        };
        let encode =
            |command: &Command, tag| state_machine::encode(command, tag, policy, Author::default());
        let mut writes = self.effect(encode(command, tag))?;
        if keys(&writes).any(is_invalid_namespace) || self.increments_whitespace(command)? {
            // A rejected command still uses its number in the session.
            writes = self.effect(encode(&Txn::default().into(), tag))?;
        }
        let changes_data = keys(&writes).any(|key| key != Key::Clock && !records::is_session(key));
        self.scratch.write(writes)?;
        Ok(match changes_data {
            true => encode(command, None),
            false => TICK.encode(),
        })
    }

    fn increments_whitespace(&self, command: &Command) -> Result<bool> {
        let Command::Increment(increment) = command else {
            return Ok(false);
        };
        if !state_machine::exists(self.scratch, &increment.namespace)? {
            return Ok(false);
        }
        // The key may expire at the time of this entry.
        self.upkeep(TICK)?;
        let get = Get::new(&increment.namespace, increment.key.clone());
        let found = state_machine::get(self.scratch, &get, self.now)?;
        Ok(found.is_some_and(|entry| entry.value.iter().any(u8::is_ascii_whitespace)))
    }

    /// Removes a session. Its replies stay, because nothing reads them.
    fn close_session(&self, id: u64) -> Result<()> {
        let key = Key::Session(id);
        if let Some(stored) = self.scratch.get(&key.encode())? {
            let session: SessionRecord = record::decode(key, &stored)?;
            let mut batch = Batch::new(self.scratch);
            batch.delete(Key::Deadline(session.due, Due::Session(id)).encode());
            batch.delete(key.encode());
            self.scratch.write(batch.into_writes())?;
        }
        Ok(())
    }

    fn upkeep(&self, mut upkeep: Upkeep) -> Result<Vec<u8>> {
        let writes = self.effect(upkeep.encode())?;
        if let Upkeep::Expire { limit } = &mut upkeep {
            // Each session that was removed or extended has used one step.
            let sessions = keys(&writes).filter(|key| matches!(key, Key::Session(_)));
            *limit -= u32::try_from(sessions.count())?;
        }
        self.scratch.write(writes)?;
        Ok(upkeep.encode())
    }

    /// Returns what an entry would write.
    fn effect(&self, entry: Vec<u8>) -> Result<Writes> {
        let mut applier = Applier::new(self.scratch)?;
        let _reply = applier.apply(self.index, Proposal::decode(&self.stamped(entry))?)?;
        Ok(applier.finish(None).writes)
    }

    fn stamped(&self, mut entry: Vec<u8>) -> Vec<u8> {
        state_machine::stamp(&mut entry, self.now, 0);
        entry
    }
}

fn keys(writes: &Writes) -> impl Iterator<Item = Key<'_>> {
    writes.iter().filter_map(|(key, _)| Key::decode(key).ok())
}

/// Checks the characters of a name. The service of the prerelease has checked its length.
fn is_invalid_namespace(key: Key<'_>) -> bool {
    let Key::Namespace(name) = key else {
        return false;
    };
    let is_punctuation = |c: char| matches!(c, '.' | '_' | '-');
    name.starts_with(is_punctuation)
        || name.contains(|c: char| !c.is_ascii_alphanumeric() && !is_punctuation(c))
}
