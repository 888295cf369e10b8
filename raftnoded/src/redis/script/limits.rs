//! The limits of a script. Once it has exceeded one, every further check fails, so `pcall` cannot hide that.

use std::{cell::Cell, time::Instant};

use mlua::Lua;
use raftnoded_base::limits::{SCRIPT_STACK, ScriptLimits};
use raftnoded_state::state_machine::Halt;

/// The memory that a script gets in any case. It may release a lock in a full cluster.
const MIN_MEMORY: usize = 2 << 20;

/// The process may need this many times the memory that Lua counts: growing a buffer copies it.
const COPIES: u64 = 3;

/// The stack that a script may use. The rest is for the calls between two checks.
///
/// The limits of the depth end each script far earlier. This one keeps the member alive if a recursion lacks its limit.
const MAX_STACK: usize = SCRIPT_STACK - (1 << 20);

/// The most bytes by which Lua grows its stack beyond doubling it: 8,000 values of 16 bytes.
const MAX_STACK_STEP: usize = 128 << 10;

/// A limit that a script has exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Exceeded {
    #[error(
        "the script ran more than {0},000,000 instructions, and changed nothing; do less in one call"
    )]
    Instructions(u64),
    #[error("the script ran for more than {0} seconds, and changed nothing; do less in one call")]
    Time(u64),
    #[error(
        "the script takes more than a second to compile, and changed nothing; pass its data as arguments"
    )]
    CompileTime,
    #[error(
        "the script needs more than {0} MiB of memory, and changed nothing; do less in one call"
    )]
    Memory(usize),
    #[error(
        "the leader has too little free memory for the script, so it changed nothing; do less in one call, or give the members more memory"
    )]
    FreeMemory,
    #[error("the script nests its calls or tables too deeply, and changed nothing; nest less")]
    Stack,
    #[error(
        "the reply of the script is larger than {0} MiB, so the script changed nothing; return less"
    )]
    Reply(usize),
    #[error(
        "the script writes too much for one log entry, and changed nothing; do less in one call"
    )]
    Effects,
    #[error(
        "the commands of the script use too much stored data, and changed nothing; do less in one call"
    )]
    Work,
    #[error("the script lists too many keys, and changed nothing; use SCAN")]
    Keys,
    #[error(
        "a command of the script is too large or too slow, so the script changed nothing; do less in one call"
    )]
    Command,
    /// The client gets the reason from the [`Stage`](raftnoded_state::state_machine::Stage) instead.
    #[error("a command of the script was refused")]
    Refused,
}

impl From<Halt> for Exceeded {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::TooManyEffects => Self::Effects,
            Halt::TooMuchWork => Self::Work,
            Halt::Refused => Self::Refused,
        }
    }
}

/// The resource usage of the current script.
pub(super) struct Usage {
    limits: ScriptLimits,
    began: Instant,
    /// The [`stack_position`] at the start.
    stack: usize,
    instructions: Cell<u64>,
    exceeded: Cell<Option<Exceeded>>,
}

/// The memory limit of an interpreter, if it is below [`ScriptLimits::memory`].
struct Scarce(usize);

/// Returns the limits of the current script.
pub(super) fn of(lua: &Lua) -> ScriptLimits {
    lua.app_data_ref().map_or(ScriptLimits::SMALL, |it| *it)
}

/// Sets the limits of the next script. It gets no more memory than the process has `free`.
pub(super) fn set(lua: &Lua, limits: ScriptLimits, free: u64) -> mlua::Result<()> {
    lua.set_app_data(limits);
    let more = usize::try_from(free / COPIES).unwrap_or(usize::MAX);
    // A collection cycle starts when the heap has doubled. It is incremental, so the heap grows further.
    let used = lua.used_memory();
    let limit = used.saturating_add(more.max(MIN_MEMORY).max(2 * used));
    match limit < limits.memory {
        true => drop(lua.set_app_data(Scarce(limit))),
        false => drop(lua.remove_app_data::<Scarce>()),
    }
    lua.set_memory_limit(memory_limit(lua)).map(drop)
}

fn memory_limit(lua: &Lua) -> usize {
    lua.app_data_ref::<Scarce>()
        .map_or_else(|| of(lua).memory, |it| it.0)
}

/// Stops a script that has reached its memory limit.
pub(super) fn out_of_memory(lua: &Lua) -> mlua::Error {
    match memory_limit(lua) {
        limit if limit == of(lua).memory => stop(lua, Exceeded::Memory(limit >> 20)),
        _ => stop(lua, Exceeded::FreeMemory),
    }
}

/// Stops a script whose stack of values could not grow, if its memory limit can be the cause.
///
/// Lua hides that failed allocation, and reports too many values instead. Such an ordinary error would keep the writes before
/// it, so a leader with less memory could apply half of a script.
pub(super) fn blame_memory(lua: &Lua) -> mlua::Result<()> {
    let after_growth = 2 * lua.used_memory() + MAX_STACK_STEP;
    match after_growth > memory_limit(lua) {
        true => Err(out_of_memory(lua)),
        false => Ok(()),
    }
}

/// Returns an address near the top of the stack.
#[inline(never)]
fn stack_position() -> usize {
    let marker = 0u8;
    std::ptr::from_ref(std::hint::black_box(&marker)).addr()
}

/// Starts to count for a new script, which must run on this thread.
pub(super) fn reset(lua: &Lua) {
    let usage = Usage {
        limits: of(lua),
        began: Instant::now(),
        stack: stack_position(),
        instructions: Cell::new(0),
        exceeded: Cell::new(None),
    };
    match lua.app_data_mut::<Usage>() {
        Some(mut old) => *old = usage,
        None => drop(lua.set_app_data(usage)),
    }
}

/// Returns the first limit that the current script has exceeded.
pub(super) fn exceeded(lua: &Lua) -> Option<Exceeded> {
    lua.app_data_ref::<Usage>()?.exceeded.get()
}

/// Notes that the script has exceeded a limit, and returns the error that stops it.
pub(super) fn stop(lua: &Lua, limit: Exceeded) -> mlua::Error {
    if let Some(usage) = lua.app_data_ref::<Usage>() {
        usage.exceeded.set(usage.exceeded.get().or(Some(limit)));
    }
    mlua::Error::runtime(limit)
}

/// Counts instructions, or the same work of a library function. It also checks the stack, so a deep recursion must
/// call it at each level.
pub(super) fn spend(lua: &Lua, instructions: u64) -> mlua::Result<()> {
    let limit = lua.app_data_ref::<Usage>().and_then(|usage| {
        usage
            .instructions
            .set(usage.instructions.get() + instructions);
        let ScriptLimits {
            instructions: most,
            time,
            ..
        } = usage.limits;
        let has_many = usage.instructions.get() > most;
        let new = || has_many.then_some(Exceeded::Instructions(most / 1_000_000));
        let late = || (usage.began.elapsed() > time).then_some(Exceeded::Time(time.as_secs()));
        let is_deep = usage.stack.abs_diff(stack_position()) > MAX_STACK;
        let deep = is_deep.then_some(Exceeded::Stack);
        usage.exceeded.get().or_else(new).or_else(late).or(deep)
    });
    limit.map_or(Ok(()), |limit| Err(stop(lua, limit)))
}

/// Fails if the text that a library function makes could not become a string.
pub(super) fn check_size(lua: &Lua, bytes: usize) -> mlua::Result<()> {
    match bytes > memory_limit(lua) / 2 {
        true => Err(out_of_memory(lua)),
        false => Ok(()),
    }
}
