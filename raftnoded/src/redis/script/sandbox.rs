//! A Lua interpreter for the scripts of one user.
//!
//! A script sees only the globals that `prelude.lua` lists. It cannot load code, so no bytecode reaches Lua.

use std::{collections::HashMap, time::Instant};

use bytes::Bytes;
use mlua::{Function, HookTriggers, Lua, LuaOptions, RegistryKey, StdLib, Table, Value, VmState};
use raftnoded_base::limits::{MAX_COMPILE_TIME, MAX_JUMPS, ScriptLimits};
use raftnoded_state::state_machine::{Halt, ScriptId};

use super::{
    hex, library,
    limits::{self, Exceeded},
    values,
};
use crate::redis::{
    reply::{Reply, Version},
    request::Request,
};

/// The number of instructions between two checks of the limits.
const HOOK_INSTRUCTIONS: u32 = 50;

/// The number of instructions that a command counts.
const CALL_INSTRUCTIONS: u64 = 20;

/// The number of bytes that are compiled between two checks of the time.
const COMPILE_BYTES: usize = 1024;

/// Lua takes a text that starts with this byte for bytecode.
const BYTECODE: u8 = 0x1b;

/// The maximum number of compiled scripts.
const MAX_COMPILED: usize = 500;

/// The most memory that an idle interpreter keeps.
const IDLE_MEMORY: usize = 8 << 20;

/// Why a script or one of its commands has no regular reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The writes of the script stay.
    Error(Reply),
    Exceeded(Exceeded),
}

impl From<Reply> for Failure {
    fn from(reply: Reply) -> Self {
        Self::Error(reply)
    }
}

impl From<Exceeded> for Failure {
    fn from(limit: Exceeded) -> Self {
        Self::Exceeded(limit)
    }
}

impl From<Halt> for Failure {
    fn from(halt: Halt) -> Self {
        Self::Exceeded(halt.into())
    }
}

/// A call of a compiled script.
pub(super) struct Invocation<'a> {
    pub id: ScriptId,
    pub keys: &'a [Bytes],
    pub arguments: &'a [Bytes],
    /// The protocol of the client.
    pub version: Version,
}

/// Runs a command of a script.
pub(super) type Commands<'a> = dyn FnMut(Request) -> Result<Reply, Exceeded> + 'a;

pub(super) struct Sandbox {
    lua: Lua,
    /// The function `compile` of the prelude.
    compile: Function,
    /// The function `run` of the prelude.
    run: Function,
    /// Each has whether it declares that it only reads. A [`Function`] would take one of the 8,000 slots that the arguments
    /// of a call need.
    compiled: HashMap<ScriptId, (RegistryKey, bool)>,
}

/// Returns the message of an error without the traceback that mlua adds.
pub(super) fn message_of(lua: &Lua, error: &mlua::Error) -> String {
    match error {
        mlua::Error::CallbackError { cause, .. } | mlua::Error::WithContext { cause, .. } => {
            message_of(lua, cause)
        }
        mlua::Error::MemoryError(_) => limits::out_of_memory(lua).to_string(),
        mlua::Error::StackError => match limits::blame_memory(lua) {
            Ok(()) => error.to_string(),
            Err(exceeded) => exceeded.to_string(),
        },
        mlua::Error::RuntimeError(message) | mlua::Error::SyntaxError { message, .. } => {
            message.clone()
        }
        other => other.to_string(),
    }
}

/// Splits off a first line such as `#!lua flags=no-writes`. Returns whether it has that flag.
fn split_shebang(text: &[u8]) -> Result<(&[u8], bool), Reply> {
    let Some(rest) = text.strip_prefix(b"#!") else {
        return Ok((text, false));
    };

    let length = rest.iter().position(|it| *it == b'\n');
    // Keep the line break in the body, so that errors have the right line numbers.
    let (line, body) = rest.split_at(length.ok_or_else(|| Reply::error("Invalid script shebang"))?);
    let line = String::from_utf8_lossy(line);

    // The line may have any length, so errors quote only the start of a text.
    let mut words = line.split_ascii_whitespace();
    if words.next() != Some("lua") {
        return Err(Reply::error(format!(
            "Unexpected engine in script shebang: #!{line:.256}"
        )));
    }

    // Only `no-writes` has an effect. The other flags of Redis are accepted and ignored.
    let mut only_reads = false;
    for word in words {
        let flags = word.strip_prefix("flags=");
        let flags = flags
            .ok_or_else(|| Reply::error(format!("Unknown lua shebang option: {word:.256}")))?;
        for flag in flags.split(',') {
            match flag {
                "no-writes" => only_reads = true,
                "" | "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => {
                    return Err(Reply::error(format!(
                        "Unexpected flag in script shebang: {flag:.256}"
                    )));
                }
            }
        }
    }

    Ok((body, only_reads))
}

fn check_jumps(text: &[u8]) -> Result<(), Reply> {
    let words = text.split(|it| !it.is_ascii_alphabetic());
    let jumps = words.filter(|it| matches!(*it, b"and" | b"or" | b"elseif" | b"break"));
    match jumps.count() > MAX_JUMPS {
        true => Err(Reply::error(
            "the script has more than 10,000 of the words and, or, elseif and break; split it",
        )),
        false => Ok(()),
    }
}

impl Sandbox {
    pub(super) fn new() -> Result<Self, Failure> {
        let create = || {
            let lua = Lua::new_with(
                StdLib::STRING | StdLib::TABLE | StdLib::MATH,
                LuaOptions::new(),
            )?;
            let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
            let (compile, run) = prelude.call(library::natives(&lua)?)?;
            lua.set_memory_limit(ScriptLimits::SMALL.memory)?;
            let every = HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS);
            lua.set_global_hook(every, |lua, _| {
                limits::spend(lua, HOOK_INSTRUCTIONS.into()).map(|()| VmState::Continue)
            })?;
            let compiled = HashMap::new();
            Ok::<_, mlua::Error>(Self {
                lua,
                compile,
                run,
                compiled,
            })
        };
        create().map_err(|error| Reply::error(format!("Lua cannot start: {error}")).into())
    }

    /// See [`limits::set`].
    pub(super) fn set_limits(&self, limits: ScriptLimits, free: u64) -> Result<(), Failure> {
        limits::set(&self.lua, limits, free).map_err(|error| self.failure("", &error))
    }

    /// Returns whether the interpreter is fit for another script. One that was stopped may hold all its memory.
    pub(super) fn is_reusable(&self) -> bool {
        let is_small = || self.lua.used_memory() <= IDLE_MEMORY;
        limits::exceeded(&self.lua).is_none()
            && (is_small() || (self.lua.gc_collect().is_ok() && is_small()))
    }

    fn failure(&self, context: &str, error: &mlua::Error) -> Failure {
        let message = message_of(&self.lua, error);
        limits::exceeded(&self.lua).map_or_else(
            || Reply::error(format!("{context}{message}")).into(),
            Failure::from,
        )
    }

    /// Gives a text to the compiler in pieces, because no hook can stop it.
    fn load(&self, text: &[u8]) -> mlua::Result<Function> {
        if text.first() == Some(&BYTECODE) {
            return Err(mlua::Error::runtime("attempt to load a binary chunk"));
        }
        let (began, mut pieces) = (Instant::now(), text.chunks(COMPILE_BYTES));
        let (function, problem): (Option<Function>, Value) = self.lua.scope(|scope| {
            let read = scope.create_function_mut(|lua, ()| {
                if began.elapsed() > MAX_COMPILE_TIME {
                    return Err(limits::stop(lua, Exceeded::CompileTime));
                }
                pieces.next().map(|it| lua.create_string(it)).transpose()
            })?;
            self.compile.call(read)
        })?;
        let message = problem.as_string().map(|it| it.to_string_lossy());
        function.ok_or_else(|| mlua::Error::runtime(message.unwrap_or_default()))
    }

    /// Compiles a script, unless that was done.
    pub(super) fn compile(&mut self, id: ScriptId, text: &[u8]) -> Result<(), Failure> {
        if self.compiled.contains_key(&id) {
            return Ok(());
        }
        limits::reset(&self.lua);
        let (body, only_reads) = split_shebang(text)?;
        check_jumps(body)?;
        let function = self.load(body);
        let function = function.and_then(|function| self.lua.create_registry_value(function));
        let function =
            function.map_err(|it| self.failure("Error compiling script (new function): ", &it))?;
        if self.compiled.len() >= MAX_COMPILED {
            self.compiled.clear();
            self.lua.expire_registry_values();
        }
        self.compiled.insert(id, (function, only_reads));
        Ok(())
    }

    /// Returns whether a compiled script declares that it only reads.
    pub(super) fn only_reads(&self, id: ScriptId) -> bool {
        self.compiled
            .get(&id)
            .is_some_and(|(_, only_reads)| *only_reads)
    }

    /// Runs a compiled script, and returns its encoded reply.
    pub(super) fn run(
        &self,
        invocation: &Invocation<'_>,
        commands: &mut Commands<'_>,
    ) -> Result<Bytes, Failure> {
        let lua = &self.lua;
        limits::reset(lua);
        library::reset(lua);

        let script = self.compiled.get(&invocation.id).map(|(script, _)| script);
        let ran = lua.scope(|scope| {
            // `call` runs one command for the script, and converts the reply to a Lua value.
            let call = scope.create_function_mut(
                |lua, (arguments, count, is_resp3): (Table, usize, bool)| {
                    limits::spend(lua, CALL_INSTRUCTIONS + count as u64)?;
                    let reply = match values::request(lua, &arguments, count)? {
                        Ok(request) => {
                            commands(request).map_err(|limit| limits::stop(lua, limit))?
                        }
                        Err(error) => error,
                    };
                    values::to_lua(lua, reply, is_resp3)
                },
            )?;

            let strings =
                |all: &[Bytes]| values::sequence(lua, all.iter().cloned().map(Reply::Bytes), false);
            let (keys, arguments) = (strings(invocation.keys)?, strings(invocation.arguments)?);
            self.run
                .call::<(Value, Option<Table>, bool)>((script, call, keys, arguments))
        });

        // The outer result has the errors of Lua itself. The inner one has the error that the script threw.
        let encoded = ran.and_then(|(value, error, is_resp3)| match error {
            None => values::encode(lua, &value, invocation.version, is_resp3).map(Ok),
            Some(error) => values::failure(&error, &hex(invocation.id)).map(Err),
        });

        // An exceeded limit takes precedence over any other result.
        match (encoded, limits::exceeded(lua)) {
            (_, Some(limit)) => Err(limit.into()),
            (Ok(reply), None) => reply.map_err(Failure::from),
            (Err(error), None) => Err(self.failure("", &error)),
        }
    }
}
