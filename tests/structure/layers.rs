//! Checks that imports point down.
//!
//! A `lib.rs` or `mod.rs` may list its modules in a table whose first column is `layer`. Each module may then import
//! only itself and the modules below it in that table. Tests may import anything.

use std::{fs, path::Path};

use super::source::{path_in_checkout, read, rust_files, tokens};

/// The crates whose tables are checked.
const CRATES: &[&str] = &[
    "raftctl/src",
    "raftnoded/base/src",
    "raftnoded/raft/src",
    "raftnoded/src",
    "raftnoded/state/src",
];

/// Returns the layers in the table of a module's docs, from the top.
fn layers(module: &str) -> Vec<&str> {
    let table = module
        .lines()
        .skip_while(|line| !line.starts_with("//! | layer |"))
        .take_while(|line| line.starts_with("//! |"));

    table
        .filter_map(|row| row.strip_prefix("//! | [`")?.split('`').next())
        .collect()
}

/// Returns the paths in a module that start with `crate` or `super`. Each result starts at the root of the crate.
fn imports<'a>(module: &[&'a str], code: &'a str) -> Vec<Vec<&'a str>> {
    let tokens = tokens(code);
    let mut found = Vec::new();
    let mut at = 0;

    while at < tokens.len() {
        if !matches!(tokens[at..], ["crate" | "super", ":", ":", ..]) {
            at += 1;
            continue;
        }

        // Follow the path to its end. `groups` has the path before each `{` that is still open.
        let start = at;
        let mut path = module.to_vec();
        let mut groups = Vec::new();
        while let Some(&token) = tokens.get(at)
            && (at == start || token == ":" || tokens[at - 1] == ":" || !groups.is_empty())
        {
            match token {
                ":" => {}
                "crate" => path.clear(),
                "super" => path.truncate(path.len().saturating_sub(1)),
                "{" => groups.push(path.clone()),
                "," | "}" => {
                    found.push(path);
                    path = groups.last().cloned().unwrap_or_default();
                    groups.pop_if(|_| token == "}");
                }
                _ => path.push(token),
            }
            at += 1;
        }
        found.push(path);
    }
    found
}

/// Returns the forbidden imports of a file. Its `path` starts in the folder `root` of its crate.
fn forbidden<'a>(root: &Path, path: &'a str, code: &'a str) -> Vec<&'a str> {
    let module = path.trim_end_matches(".rs").trim_end_matches("/mod");
    let module: Vec<&str> = module.split('/').collect();
    let product = code.split("\nmod tests {").next().unwrap();
    let mut found = Vec::new();

    // Each folder on the way to the file may have a table.
    for (depth, own) in module.iter().enumerate() {
        let parent = &module[..depth];
        let file = match depth {
            0 => root.join("lib.rs"),
            _ => root.join(parent.join("/")).join("mod.rs"),
        };
        let docs = fs::read_to_string(&file).unwrap_or_default();
        let layers = layers(&docs);

        let is_for_tests = |name: &str| docs.contains(&format!("#[cfg(test)]\nmod {name};"));
        if ["tests", "fuzz"].contains(own) || is_for_tests(own) {
            return Vec::new();
        }
        if layers.is_empty() {
            continue;
        }

        let Some(position) = layers.iter().position(|layer| layer == own) else {
            panic!("add {own} to the table in {file:?}");
        };
        let allowed = &layers[position..];

        // An item of the parent is forbidden, too, because a re-export would hide its layer.
        for import in imports(&module, product) {
            if let Some(&[name, ..]) = import.strip_prefix(parent)
                && !allowed.contains(&name)
                && !is_for_tests(name)
            {
                found.push(name);
            }
        }
    }

    found.dedup();
    found
}

#[test]
fn imports_point_down() {
    let mut wrong = Vec::new();

    for root in CRATES.iter().map(path_in_checkout) {
        for file in rust_files(&root) {
            let path = file.strip_prefix(&root).unwrap().to_str().unwrap();
            if ["lib.rs", "main.rs", "faulty.rs"].contains(&path) {
                continue;
            }

            for name in forbidden(&root, path, &read(&file)) {
                wrong.push(format!("{} must not import {name}", file.display()));
            }
        }
    }

    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_check_finds_each_form_of_import() {
    let root = path_in_checkout("raftnoded/state/src");

    for (path, code, expected) in [
        ("state_machine/range.rs", "crate::hub::run();", "hub"),
        (
            "state_machine/range.rs",
            "use crate::{a::{b},\nhub};",
            "a hub",
        ),
        ("state_machine/mod.rs", "use super::hub;", "hub"),
        ("state_machine/range.rs", "use super::super::{hub};", "hub"),
        ("state_machine/range.rs", "/// See [`crate::hub`].", ""),
        ("state_machine/range.rs", "use super::{store::A};", "store"),
        ("state_machine/range.rs", "use super::Applier;", "Applier"),
        ("state_machine/store/state.rs", "super::net::f()", "net"),
        ("state_machine/store/net.rs", "super::state::f()", ""),
        ("hub/mod.rs", "use crate::state_machine::A;", ""),
    ] {
        assert_eq!(forbidden(&root, path, code).join(" "), expected, "{code}");
    }
}
