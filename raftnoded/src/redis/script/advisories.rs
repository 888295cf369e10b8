//! The guards for the advisories of Redis that `docs/internals/advisories.md` lists. The inputs are harmless.

use super::{
    limits::Exceeded,
    sandbox::Sandbox,
    tests::{error, run, run_in, value},
};
use crate::redis::reply::{Reply, Version};

#[track_caller]
fn assert_refused(text: &str, expected: &str) {
    let message = error(text);
    assert!(message.contains(expected), "{text}: {message}");
}

#[track_caller]
fn assert_absent(names: &[&str]) {
    for name in names {
        assert_refused(&format!("return {name}"), "nonexistent global");
    }
}

/// CVE-2015-4335, CVE-2022-0543, CVE-2025-49844
#[test]
fn a_script_loads_no_code() {
    assert_absent(&["load", "loadstring", "loadfile", "dofile", "package"]);
    assert_refused("\x1bLua", "attempt to load a binary chunk");
}

/// CVE-2015-8080, CVE-2018-11219, CVE-2020-14147
#[test]
fn struct_checks_sizes_and_offsets() {
    assert_refused("struct.pack('I17', 1)", "not between 1 and 16");
    assert_refused("struct.size('I99999999999')", "not between 1 and 16");
    assert_refused("struct.unpack('b', 'a', 0)", "offset is out of range");
    assert_refused("struct.unpack('b', 'a', 3)", "offset is out of range");
    assert_refused("struct.unpack('c2', 'a')", "too short");
}

/// CVE-2018-11218, CVE-2022-24834
#[test]
fn cmsgpack_and_cjson_check_their_sizes() {
    assert_refused(r"cmsgpack.unpack('\219\0\0\0\2a')", "Missing bytes");
    assert_refused(r"cmsgpack.unpack(('\1'):rep(9000))", "too many results");
    for call in ["cjson.encode", "cmsgpack.pack"] {
        let mut sandbox = Sandbox::new().unwrap();
        sandbox
            .set_limits(raftnoded_base::limits::ScriptLimits::SMALL, 0)
            .unwrap();
        let text = format!(
            "local t, s = {{}}, ('x'):rep(1e5) for i = 1, 50 do t[i] = s end return #{call}(t)"
        );
        let result = run_in(&mut sandbox, &text);
        assert_eq!(result, Err(Exceeded::FreeMemory.into()), "{call}");
    }
}

/// CVE-2021-32626
#[test]
fn a_reply_has_a_limited_depth() {
    let reply = run("local t = {} for i = 1, 250 do t = {t} end return t").unwrap();
    assert!(reply.ends_with("-ERR reached lua stack limit\r\n"));
}

/// CVE-2021-32672
#[test]
fn a_script_has_no_debugger() {
    assert_absent(&["debug"]);
    assert_eq!(value("redis.debug or redis.breakpoint"), "nil");
}

/// CVE-2022-24735, CVE-2022-24736, CVE-2025-46818
#[test]
fn a_script_cannot_change_the_environment_of_the_next() {
    assert_absent(&["getfenv", "setfenv"]);
    for table in ["_G", "redis", "getmetatable(_G)", "getmetatable('')"] {
        for change in ["t.x = 1", "rawset(t, 'x', 1)", "setmetatable(t, nil)"] {
            assert_refused(&format!("local t = {table} {change}"), "readonly table");
        }
    }
    for other in ["nil", "1", "true", "type", "cjson.null"] {
        assert_eq!(value(&format!("getmetatable({other})")), "nil");
        assert_refused(&format!("setmetatable({other}, {{}})"), "table expected");
    }
}

/// CVE-2024-31449
#[test]
fn tohex_returns_at_most_eight_digits() {
    assert_eq!(value("bit.tohex(255, 9)"), "000000ff");
    assert_eq!(value("bit.tohex(255, -9)"), "000000FF");
}

/// CVE-2024-46981
#[test]
fn a_script_cannot_control_the_collector() {
    assert_absent(&["newproxy"]);
    // Lua would return the previous setting.
    assert_eq!(value("collectgarbage('setpause', 100)"), "0");
    assert_eq!(value("collectgarbage('setstepmul', 100)"), "0");
    // An error of Rust is userdata with a finalizer.
    assert_eq!(value("type(select(2, pcall(cjson.decode, '')))"), "string");
    assert_eq!(value("select(2, xpcall(cjson.decode, type))"), "string");
}

/// CVE-2025-46817
#[test]
fn unpack_checks_both_ends_of_its_range() {
    let sparse = "local t = {} for i = 23, 0, -1 do t[2 ^ i] = 1 end assert(#t == 2 ^ 23)";
    for range in ["1, #t", "1", "1, nil", "nil, #t", "-#t, 1"] {
        assert_refused(&format!("{sparse} unpack(t, {range})"), "out of bounds");
    }
    assert_refused(&format!("{sparse} unpack(t)"), "too many results");
    assert_refused("unpack(nil, 1)", "table expected");
    assert_eq!(value("table.concat({unpack({1, 2, 3}, 2)})"), "23");
    assert_eq!(value("select('#', unpack({1, 2, 3}, -1))"), "5");
    assert_eq!(value("select('#', unpack({}, 1))"), "0");
}

/// CVE-2025-46819
#[test]
fn a_delimiter_counts_towards_the_memory_limit() {
    let mut sandbox = Sandbox::new().unwrap();
    sandbox
        .set_limits(raftnoded_base::limits::ScriptLimits::SMALL, 0)
        .unwrap();
    let text = format!("return [{0}[x]{0}]", "=".repeat(2 << 20));
    let result = run_in(&mut sandbox, &text);
    assert_eq!(result, Err(Exceeded::FreeMemory.into()));
}

/// CVE-2025-67733
#[test]
fn an_error_or_a_status_is_one_line() {
    let returned = |reply: &str| run(&format!("return {reply}")).unwrap();
    assert_eq!(returned(r"redis.error_reply('E a\r\nb')"), "-E a  b\r\n");
    assert_eq!(returned(r"redis.status_reply('a\r\nb')"), "+a  b\r\n");
    let thrown = Reply::Error(error(r"error({err = 'E a\r\nb'})")).encode(Version::Two);
    assert!(thrown.starts_with(b"-E a  b "), "{thrown:?}");
    assert_refused("error({})", "unknown error");
}

/// CVE-2025-46817. The lookup subtracts 1 from an `int`, so this tests the C compiler.
#[test]
fn the_lowest_index_is_outside_the_array() {
    assert_eq!(value("({1, 2})[-2 ^ 31]"), "nil");
    assert_eq!(value("({1, 2, [-2 ^ 31] = 7})[-2 ^ 31]"), "7");
}

/// CVE-2025-49844
#[test]
fn the_name_of_a_script_survives_collections_in_the_parser() {
    let comments: String = (0..100_000).map(|it| format!("-- {it}\n")).collect();
    assert_refused(&format!("{comments}error('x')"), "user_script:100001: x");
    assert_refused(&format!("{comments}?"), "user_script:100001: unexpected");
}
