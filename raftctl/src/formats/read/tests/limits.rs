//! Small inputs that describe much.

use super::*;

#[test]
fn a_long_name_is_not_copied_into_its_keys() {
    let name = "n".repeat(5000);
    for (format, text) in [
        (Format::Toml, format!("[{name}]\nk = 1\n")),
        (Format::Ini, format!("[{name}]\nk = 1\n")),
        (Format::Json, format!("{{\"{name}\":\n{{\"k\": 1}}}}")),
        (Format::Yaml, format!("\n? {name}\n: {{k: 1}}\n")),
    ] {
        refuses(read_as(format, &text), "line 2: key of 500");
    }
}

#[test]
fn many_small_parts_reach_a_limit() {
    let fields = "{},".repeat(1_000_000);
    for (format, text) in [
        (Format::Csv, format!("key,value\na{}", ",".repeat(20_000))),
        (Format::Toml, format!("a = [{fields}]")),
        (Format::Jsonl, format!("{{{}", "\"a\":0,".repeat(20_000))),
        (Format::Json, format!("[{{{}}}]", "\"a\":0,".repeat(20_000))),
        (
            Format::Jsonl,
            format!("{{\"element\":{{\"fields\":[{fields}{{}}]}}}}"),
        ),
    ] {
        refuses(read_as(format, &text), "exceed");
    }
}
