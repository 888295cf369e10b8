use std::{hint::black_box, mem::MaybeUninit, thread};

use bytes::Bytes;
use mlua::Lua;
use raftnoded_base::limits::{SCRIPT_STACK, ScriptLimits};
use raftnoded_state::state_machine::script_id;

use super::{
    limits::{self, Exceeded},
    sandbox::{Failure, Invocation, Sandbox},
    values,
};
use crate::redis::reply::{Reply, Version};

/// Runs `work` with as much stack as the daemon gives to scripts.
fn with_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(SCRIPT_STACK);
        thread.spawn_scoped(scope, work).unwrap().join().unwrap()
    })
}

/// Runs `work` with half of that stack. A smaller thread would prove nothing: the C library may give it the larger stack
/// of a thread that has ended.
fn with_half_of_the_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    with_stack(|| {
        let mut other_half = MaybeUninit::<[u8; SCRIPT_STACK / 2]>::uninit();
        black_box(&mut other_half);
        let result = work();
        black_box(&mut other_half);
        result
    })
}

/// Runs a script whose commands return their arguments.
pub(super) fn run_in(sandbox: &mut Sandbox, text: &str) -> Result<String, Failure> {
    with_stack(|| run_on_this_thread(sandbox, text))
}

fn run_on_this_thread(sandbox: &mut Sandbox, text: &str) -> Result<String, Failure> {
    let id = script_id(text.as_bytes());
    sandbox.compile(id, text.as_bytes())?;
    let invocation = Invocation {
        id,
        keys: &["k".into()],
        arguments: &[],
        version: Version::Two,
    };
    let mut echo = |request: Vec<Bytes>| {
        Ok(Reply::Array(
            request.into_iter().map(Reply::Bytes).collect(),
        ))
    };
    let reply = sandbox.run(&invocation, &mut echo)?;
    Ok(String::from_utf8_lossy(&reply).into_owned())
}

pub(super) fn run(text: &str) -> Result<String, Failure> {
    run_in(&mut Sandbox::new().unwrap(), text)
}

/// Returns the text of an expression.
pub(super) fn value(expression: &str) -> String {
    let reply = run(&format!("return tostring(({expression}))")).unwrap();
    reply.split_once("\r\n").unwrap().1.trim_end().to_owned()
}

pub(super) fn error(text: &str) -> String {
    match run(text) {
        Err(Failure::Error(Reply::Error(message))) => message,
        other => panic!("{text}: {other:?}"),
    }
}

#[test]
fn no_script_escapes_its_limits() {
    let hidden = |body: &str| format!("while true do pcall(function() {body} end) end");
    let slow = [
        "while true do end".to_owned(),
        hidden("while true do end"),
        "xpcall(function() while true do end end, function() while true do end end)".to_owned(),
        "string.find(('a'):rep(60), ('a*'):rep(30) .. 'b')".to_owned(),
        "('a'):rep(1e6):gsub('.-b', '')".to_owned(),
    ];
    let large = [
        hidden("local s = 'x' while true do s = s .. s end"),
        "pcall(string.rep, 'x', 2^30) return 1".to_owned(),
        "local t = {} for i = 1, 1e9 do t[i] = {} end".to_owned(),
        "local t = {} for i = 1, 60 do t = {t, t} end return t".to_owned(),
        "local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)".to_owned(),
        "local t = {} for i = 1, 100 do t[i] = t end cmsgpack.pack(t)".to_owned(),
        "local t, s = {}, ('x'):rep(1e6) for i = 1, 7000 do t[i] = s end redis.call(unpack(t))"
            .to_owned(),
        "return ('x'):rep(9e6)".to_owned(),
        "local t = {} t[1] = t for i = 2, 1e6 do t[i] = 1 end return t".to_owned(),
    ];

    // The slow scripts never end, so lower limits only save time.
    let impatient = ScriptLimits {
        instructions: 200_000,
        ..ScriptLimits::SMALL
    };
    let slow = slow.map(|text| (text, impatient));
    let large = large.map(|text| (text, ScriptLimits::SMALL));
    for (text, limits) in slow.into_iter().chain(large) {
        let mut sandbox = Sandbox::new().unwrap();
        sandbox.set_limits(limits, u64::MAX).unwrap();
        let result = run_in(&mut sandbox, &text);
        assert!(
            matches!(result, Err(Failure::Exceeded(_))),
            "{text}: {result:?}"
        );
        assert!(!sandbox.is_reusable(), "{text}");
    }
    assert_eq!(
        run("pcall(string.rep, 'x', 2^30) return 1"),
        Err(Exceeded::Memory(64).into())
    );
}

#[test]
fn a_script_gets_only_the_memory_that_is_free() {
    let large = "return #('x'):rep(1e7)";
    for (free, text, fits) in [
        (0, "return #('x'):rep(1e5)", true),
        (12 << 20, large, false),
        (u64::MAX, large, true),
    ] {
        let mut sandbox = Sandbox::new().unwrap();
        sandbox.set_limits(ScriptLimits::SMALL, free).unwrap();
        let expected = (!fits).then_some(Exceeded::FreeMemory.into());
        assert_eq!(run_in(&mut sandbox, text).err(), expected, "{free}");
    }
}

#[test]
fn a_stack_that_cannot_grow_exceeds_the_memory() {
    // Fills the 2 MiB of a leader without free memory, up to less than the values need.
    let fill = "local text, kept, start = ('x'):rep(8000), {}, collectgarbage('count')
        while collectgarbage('count') < start + 1950 do kept[#kept + 1] = text .. #kept end";

    for call in [
        "unpack({}, 1, 7900)",
        "text:byte(1, 7900)",
        "pcall(unpack, {}, 1, 7900)",
    ] {
        let mut sandbox = Sandbox::new().unwrap();
        sandbox.set_limits(ScriptLimits::SMALL, 0).unwrap();
        let result = run_in(&mut sandbox, &format!("{fill} return select('#', {call})"));
        assert_eq!(result, Err(Exceeded::FreeMemory.into()), "{call}");

        // With room, too many values are an ordinary error.
        assert!(run(&format!("{fill} {call}")).is_ok());
    }
    assert!(error("unpack({}, 1, 9000)").contains("too many results"));
}

#[test]
fn compiled_scripts_leave_a_call_all_its_arguments() {
    let mut sandbox = Sandbox::new().unwrap();
    for number in 0..450 {
        run_in(&mut sandbox, &format!("return {number}")).unwrap();
    }

    let log = "local t = {} for i = 1, 7600 do t[i] = 's' .. i end redis.log(0, unpack(t))";
    assert_eq!(run_in(&mut sandbox, log).err(), None);
}

#[test]
fn garbage_does_not_use_up_scarce_memory() {
    let mut sandbox = Sandbox::new().unwrap();
    // The constant stays with the compiled script, so Lua collects garbage late.
    let large = format!("return #'{}'", "x".repeat(3 << 20));
    run_in(&mut sandbox, &large).unwrap();
    for round in 0..20 {
        sandbox.set_limits(ScriptLimits::SMALL, 0).unwrap();
        let result = run_in(&mut sandbox, "for i = 1, 1e5 do local t = {} end");
        assert_eq!(result.err(), None, "round {round}");
    }
}

#[test]
fn slow_instructions_reach_the_time_limit() {
    let text = "local a = ('x'):rep(1e7) local b = a .. 'x' while a < b do end";
    assert_eq!(run(text), Err(Exceeded::Time(2).into()));
}

#[test]
fn each_string_of_a_reply_checks_the_limits() {
    let lua = Lua::new();
    limits::reset(&lua);
    limits::stop(&lua, Exceeded::Time(2));
    assert!(values::to_lua(&lua, Reply::Bytes("text".into()), false).is_err());
}

#[test]
fn a_recursion_with_large_frames_ends_before_the_stack() {
    fn descend(lua: &Lua) -> mlua::Result<()> {
        let frame = black_box([0_u8; 16 << 10]);
        limits::spend(lua, 1)?;
        descend(lua).inspect(|()| _ = black_box(&frame))
    }
    let error = with_stack(|| {
        let lua = Lua::new();
        limits::reset(&lua);
        descend(&lua).unwrap_err().to_string()
    });
    assert!(error.contains("too deeply"), "{error}");
}

/// Each recursion of a library runs to its limit, below the most C calls that Lua nests.
#[test]
fn the_deepest_scripts_take_half_of_the_stack() {
    for (call, message) in [
        ("cjson.encode(array)", "excessive nesting"),
        ("cjson.encode(map)", "excessive nesting"),
        ("cjson.decode(('['):rep(2000))", "too many nested"),
        (r#"cjson.decode(('{"a":'):rep(2000))"#, "too many nested"),
        (r"cmsgpack.unpack(('\145'):rep(2000))", "Too many nested"),
        (r"cmsgpack.unpack(('\129'):rep(2000))", "Too many nested"),
        ("('a'):rep(999):find(('a?'):rep(999))", "too complex"),
    ] {
        let text = format!(
            "local array, map = {{}}, {{}}
            array[1], map.a = array, map
            local function descend(levels)
                if levels == 0 then return {call} end
                table.sort({{1, 2}}, function() descend(levels - 1) end)
            end
            descend(190)"
        );
        let result =
            with_half_of_the_stack(|| run_on_this_thread(&mut Sandbox::new().unwrap(), &text));
        assert!(
            format!("{result:?}").contains(message),
            "{call}: {result:?}"
        );
    }
}

#[test]
fn shifts_and_rotations_ignore_further_arguments() {
    for (call, result) in [
        ("lshift(1, 2, 3)", "4"),
        ("rshift(64, 2, 3)", "16"),
        ("arshift(64, 2, 3)", "16"),
        ("rol(1, 2, 3)", "4"),
        ("ror(64, 2, 3)", "16"),
        ("bor(1, 2, 4)", "7"),
    ] {
        assert_eq!(value(&format!("bit.{call}")), result, "{call}");
    }
}

#[test]
fn a_long_shebang_keeps_its_flags() {
    let text = format!("#!lua{}flags=no-writes\nreturn 1", " ".repeat(260));
    let mut sandbox = Sandbox::new().unwrap();
    run_in(&mut sandbox, &text).unwrap();
    assert!(sandbox.only_reads(script_id(text.as_bytes())));

    let unknown = format!("#!lua flags={}\nreturn 1", "x".repeat(9000));
    assert!(error(&unknown).len() < 400);
}

#[test]
fn pcall_returns_many_values() {
    assert_eq!(value("select('#', pcall(unpack, {}, 1, 100))"), "101");
}

#[test]
fn a_reply_nests_maps_and_sets_as_deeply_as_arrays() {
    for wrapped in ["{t}", "{map = {a = t}}", "{set = {[t] = true}}"] {
        let text = format!("local t = 1 for i = 1, 300 do t = {wrapped} end return t");
        let result =
            with_half_of_the_stack(|| run_on_this_thread(&mut Sandbox::new().unwrap(), &text));
        assert!(
            result.unwrap().contains("reached lua stack limit"),
            "{wrapped}"
        );
    }
}

#[test]
fn the_handler_of_xpcall_gets_the_table_of_an_error() {
    let handled = "xpcall(function() error({err = 'no'}) end, function(e) return e.err end)";
    assert_eq!(value(&format!("select(2, {handled})")), "no");
}

#[test]
fn what_would_hang_or_crash_lua_is_an_error() {
    let chain = format!("local a return a{}", " or a".repeat(200_000));
    for (text, message) in [
        (&*chain, "split it"),
        (
            "string.find(('a'):rep(3e5), ('a?'):rep(3e5))",
            "pattern too complex",
        ),
        ("unpack({}, -2^31, 2^31 - 1)", "out of bounds"),
        ("unpack({}, 1, 1e5)", "too many results"),
        ("table.insert({}, -2^31, 1)", "out of bounds"),
        (
            "local function f() return 1 + f() end f()",
            "stack overflow",
        ),
        (
            "local function f() table.sort({1, 2, 3}, f) end f()",
            "stack overflow",
        ),
        ("cjson.decode(('['):rep(1e5))", "too many nested"),
        ("local t = {} t[1] = t cjson.encode(t)", "excessive nesting"),
        ("cmsgpack.unpack(('\\145'):rep(1e5))", "Too many nested"),
        (
            "cmsgpack.unpack('\\221\\255\\255\\255\\255')",
            "Missing bytes",
        ),
        ("\x1bLua", "Error compiling"),
    ] {
        assert!(error(text).contains(message), "{text}: {}", error(text));
    }
    assert_eq!(value("(''):rep(2^31 - 1)"), "");
}

#[test]
fn a_script_reaches_nothing_outside() {
    let names = "io os debug package require load loadstring loadfile dofile print getfenv setfenv newproxy coroutine";
    for name in names.split(' ') {
        assert!(
            error(&format!("return {name}")).contains("nonexistent global"),
            "{name}"
        );
    }
    assert_eq!(value("string.dump or ('').dump"), "nil");
    for text in [
        "x = 1",
        "rawset(_G, 'x', 1)",
        "redis.call = nil",
        "table.insert(string, 1)",
        "setmetatable(math, {})",
        "getmetatable('').__index = {}",
    ] {
        assert!(error(text).contains("readonly table"), "{text}");
    }
}

#[test]
fn an_error_has_its_line() {
    let message = error("local a = 1\nerror('no')");
    assert!(
        message.starts_with("ERR user_script:2: no script: ")
            && message.ends_with(", on @user_script:2."),
        "{message}"
    );
    assert_eq!(
        value("select(2, pcall(cjson.decode, '{'))"),
        "Expected string but found invalid token at character 2"
    );
}

/// The original functions of Lua are the reference.
#[test]
fn patterns_match_as_in_lua() {
    let script = r#"
        local parts = {"a", "b", ".", "%a", "%W", "[a-c]", "[^]a]", "[%d-]", "*", "+", "-", "?", "(", ")", "()", "^",
            "$", "%1", "%b()", "%f[%w]", "%", "[", " "}
        local texts = {"", "aab", "a (b(c)) 1-2]", "abab ab"}
        local seed, out = SEED, {}
        local function random(n) seed = seed * 16807 % 2147483647 return seed % n + 1 end
        local function note(ok, ...)
            local values = {...}
            for i = 1, select('#', ...) do values[i] = tostring(values[i]) end
            out[#out + 1] = ok and table.concat(values, ",") or "error"
        end
        for _ = 1, 50 do
            local pattern = ""
            for _ = 1, random(5) do pattern = pattern .. parts[random(#parts)] end
            local text = texts[random(#texts)]
            -- Lua overlooks a reference to a position, and an open capture after one. Here they are errors.
            local is_odd = pattern:find("%1", 1, true) or (pattern .. " "):find("%([^)]")
            if is_odd and pattern:find("()", 1, true) then pattern = "()" end
            out[#out + 1] = "\n" .. pattern .. " in " .. text
            note(pcall(string.find, text, pattern, random(9) - 4))
            note(pcall(string.match, text, pattern))
            note(pcall(string.gsub, text, pattern, "<%0%1%%>"))
            note(pcall(string.gsub, text, pattern, {a = "A", ab = false}, 2))
            note(pcall(function()
                local all = ""
                for one, other in text:gmatch(pattern) do all = all .. one .. "/" .. tostring(other) end
                return all
            end))
        end
        return table.concat(out, " | ") .. "\n" .. seed .. "\n"
    "#;
    // One long script would reach the time limit on a busy machine.
    let mut seed = "1".to_owned();
    for _ in 0..40 {
        let script = script.replace("SEED", &seed);
        let expected: String = Lua::new().load(&script).eval().unwrap();
        let found = run(&script).unwrap();
        for (found, expected) in found.lines().skip(1).zip(expected.lines()) {
            assert_eq!(found, expected);
        }
        assert!(found.len() > expected.len());
        seed = expected.lines().last().unwrap().to_owned();
    }
}

#[test]
fn libraries_give_the_results_of_redis() {
    for (expression, expected) in [
        (
            r#"cjson.encode({1, 2.5, 1e15, "a/\0\n", {}, cjson.null})"#,
            r#"[1,2.5,1e+15,"a\/\u0000\n",{},null]"#,
        ),
        (
            r#"cjson.decode(' {"a": [1, "\\ud83e\\udd80\\t"]} ').a[2] == '🦀\t'"#,
            "true",
        ),
        ("cjson.decode(cjson.encode('\\255')):byte()", "255"),
        (
            "cmsgpack.unpack(cmsgpack.pack({a = {1, -200, 0.1}})).a[2]",
            "-200",
        ),
        (
            "select(2, struct.unpack('dLc0', struct.pack('dLc0', 1.5, 2, 'ab')))",
            "ab",
        ),
        ("struct.unpack('>h', '\\255\\254')", "-2"),
        ("struct.size('!4bi')", "8"),
        ("bit.tohex(bit.rshift(-1, 28), -2^31)", "0000000F"),
        ("redis.call('x', 2^53 - 1, 0.1)[2]", "9007199254740991"),
    ] {
        assert_eq!(value(expression), expected, "{expression}");
    }
}

#[test]
fn the_compiler_has_a_time_limit() {
    // Lua hashes every second byte of these strings. Compiling all would take minutes.
    let similar = |number: u32| {
        let digits: String = format!("{number:016}")
            .chars()
            .flat_map(|it| [it, 'x'])
            .collect();
        format!("'{digits}',")
    };
    let text = |count| format!("return #{{{}}}", String::from_iter((0..count).map(similar)));
    assert_eq!(run(&text(100)).unwrap(), ":100\r\n");
    assert_eq!(run(&text(200_000)), Err(Exceeded::CompileTime.into()));
}

#[test]
fn a_weak_table_cannot_hide_its_length() {
    // The length is 2 with the last element, and 2^29 without it.
    let elements: String = (0..=30).map(|it| format!("[2 ^ {it}] = 1,")).collect();
    let weak =
        |elements| format!("setmetatable({{{elements}}}, {{__mode = 'v', __metatable = false}})");
    for call in ["table.insert(t, 1, 0)", "table.remove(t, 1)"] {
        let message = error(&format!(
            "local t = {} assert(#t == 2) {call}",
            weak(&*elements)
        ));
        assert!(message.contains("out of bounds"), "{message}");
    }
    assert_eq!(value(&format!("table.remove({}, 1)", weak("7, 8"))), "7");
}
