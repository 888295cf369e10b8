//! The daemon of raftnode: one member of a replicated key-value store.
//!
//! Each folder is a layer, and imports only the layers below it. A test checks the source against
//! this table, and against each such table in a `mod.rs`.
//!
//! | layer | job |
//! | --- | --- |
//! | [`program`] | Parses the command line, runs the subcommands, and sets the exit code. |
//! | [`node`] | Opens, starts, supervises and stops a member. |
//! | [`server`] | Translates RPC, HTTP, Redis, etcd and the classic protocol. It decides nothing. |
//! | [`service`] | Runs requests, and has all their rules: rights, limits, budgets and audit. |
//! | [`redis`] | Turns the commands and scripts of Redis into steps, and their results into replies. |
//! | [`config`] | Defines and checks the settings. |
//! | [`data_dir`] | Identifies, opens and migrates a data directory. |
//! | [`backup`] | Stores backups, and calculates when they are due and which are kept. |
//! | [`raft`] | Replicates the log, elects a leader, and changes the members. Only it uses openraft. |
//! | [`hub`] | Keeps recent changes, and wakes watchers and subscribers. |
//! | [`state_machine`] | Applies commands, with the same result on every member. |
//! | [`engine`] | Stores ordered bytes in memory or in RocksDB. |
//! | [`wal`] | Writes and recovers the write-ahead log. |
//! | [`tls`] | Manages the certificate authority and the keys of a member. |
//! | [`limits`] | Defines the limits, and checks their relations. |
//! | [`process`] | Manages connections, disk, memory, tasks, logging and metrics. |
//!
//! The layers from [`raft`] down are in three crates of their own, so that an edit compiles less:
//! [`raftnoded_raft`], [`raftnoded_state`] and [`raftnoded_base`].
//!
//! A write enters at [`server`], and [`service`] checks it. [`raft`] appends it to the [`wal`] and
//! replicates it. When a majority has synced it, [`state_machine`] applies it to the [`engine`]. The
//! client then gets the outcome, and [`hub`] gets the event.

mod backup;
mod config;
mod data_dir;
mod node;
pub mod program;
mod redis;
mod server;
mod service;

use raftnoded_base::{engine, limits, process, tls, wal};
use raftnoded_raft::raft;
use raftnoded_state::{hub, state_machine};

#[cfg(test)]
mod tests {
    use std::{
        fs,
        path::{Path, PathBuf},
    };

    /// Returns the layers in the table of a module's docs, from the top.
    fn layers(module: &str) -> Vec<&str> {
        let lines = module
            .lines()
            .skip_while(|line| !line.starts_with("//! | layer |"));
        let table = lines.take_while(|line| line.starts_with("//! |"));
        let rows = table.filter_map(|line| line.strip_prefix("//! | [`")?.split('`').next());
        rows.collect()
    }

    /// Returns the Rust files in a folder and its subfolders.
    fn sources(folder: &Path) -> Vec<PathBuf> {
        let mut found = Vec::new();
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                found.extend(sources(&path));
            } else if path.extension().is_some_and(|it| it == "rs") {
                found.push(path);
            }
        }
        found
    }

    /// Splits code into words and single punctuation marks. Skips lines with only a comment.
    fn tokens(code: &str) -> Vec<&str> {
        let is_mark = |letter: char| !letter.is_alphanumeric() && letter != '_';
        let lines = code.lines().filter(|line| !line.trim().starts_with("//"));
        let pieces = lines.flat_map(|line| line.split_inclusive(is_mark));
        let tokens = pieces.flat_map(|piece| {
            <[&str; 2]>::from(piece.split_at(piece.trim_end_matches(is_mark).len()))
        });
        tokens.filter(|token| !token.trim().is_empty()).collect()
    }

    /// Returns the paths in a module that start with `crate` or `super`, from the root of the crate.
    fn paths<'a>(module: &[&'a str], code: &'a str) -> Vec<Vec<&'a str>> {
        let (tokens, mut found, mut at) = (tokens(code), Vec::new(), 0);
        while at < tokens.len() {
            if !matches!(tokens[at..], ["crate" | "super", ":", ":", ..]) {
                at += 1;
                continue;
            }
            let (mut path, mut groups, start) = (module.to_vec(), Vec::new(), at);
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
    fn forbidden<'a>(root: &str, path: &'a str, code: &'a str) -> Vec<&'a str> {
        let module = path.trim_end_matches(".rs").trim_end_matches("/mod");
        let module: Vec<&str> = module.split('/').collect();
        let product = code.split("\nmod tests {").next().unwrap();
        let mut found = Vec::new();
        for (depth, own) in module.iter().enumerate() {
            let parent = &module[..depth];
            // Within a layer of the daemon, tests may import anything.
            let (file, code) = match depth {
                0 => ("src/lib.rs".to_owned(), code),
                _ => (format!("{root}/{}/mod.rs", parent.join("/")), product),
            };
            let docs = fs::read_to_string(&file).unwrap_or_default();
            let layers = layers(&docs);
            let is_for_tests = |name: &str| docs.contains(&format!("#[cfg(test)]\nmod {name};"));
            if layers.is_empty() || ["tests", "fuzz"].contains(own) || is_for_tests(own) {
                continue;
            }
            let position = layers.iter().position(|layer| layer == own);
            let position = position.unwrap_or_else(|| panic!("add {own} to the table in {file}"));
            for target in paths(&module, code) {
                // An item of the parent, such as a re-export, would hide its layer.
                if let Some(&[name, ..]) = target.strip_prefix(parent)
                    && !layers[position..].contains(&name)
                    && !is_for_tests(name)
                    && (depth > 0 || layers.contains(&name))
                {
                    found.push(name);
                }
            }
        }
        let tokens = tokens(code);
        for rest in (0..tokens.len()).map(|start| &tokens[start..]) {
            if let [name, ":", ":", ..] | ["use", name, "as" | ";", ..] = rest
                && name.starts_with("openraft")
                && module[0] != "raft"
            {
                found.push(*name);
            }
        }
        found.dedup();
        found
    }

    /// A method in another file would be a dependency that no import shows.
    #[test]
    fn the_methods_of_a_type_are_in_its_file() {
        let mut files = sources(Path::new("state/src/state_machine"));
        files.retain(|file| !file.starts_with("state/src/state_machine/tests"));
        for layer in ["core", "membership", "housekeeping", "integrity", "member"] {
            files.extend(sources(&Path::new("raft/src/raft").join(layer)));
        }
        for file in files {
            let code = fs::read_to_string(&file).unwrap();
            let words = tokens(&code);
            let is_own = |name: &str| {
                let mut pairs = words.windows(2);
                pairs.any(|pair| ["struct", "enum"].contains(&pair[0]) && pair[1] == name)
            };
            for line in code.lines() {
                if line.starts_with("impl") && !line.contains(" for ") {
                    assert!(tokens(line).into_iter().any(is_own), "{file:?} has {line}");
                }
            }
        }
    }

    /// Returns whether a function names entries, and writes a record that it does not show to be of another kind.
    fn may_write_entries(function: &str) -> bool {
        let code = tokens(function).concat();
        let is_entry = |code: &str| code.contains("Key::Entry(") || code.contains("keys::entries(");
        let calls = ["batch.put(", "batch.delete(", "put_value(", "record::put("];
        let rests = calls.iter().flat_map(|call| code.split(call).skip(1));
        let mut arguments = rests.filter_map(|rest| rest.split(';').next());
        is_entry(&code) && arguments.any(|all| is_entry(all) || !all.contains("Key::"))
    }

    /// Any other write would miss the history, the quotas, the indexes and the events.
    #[test]
    fn only_the_store_writes_entries() {
        let root = Path::new("state/src/state_machine");
        let mut files = sources(root);
        files.retain(|file| {
            let code = fs::read_to_string(file).unwrap();
            !file.starts_with(root.join("tests")) && code.split("fn ").any(may_write_entries)
        });
        assert_eq!(files, [root.join("store/write.rs")]);
    }

    #[test]
    fn imports_point_down_and_only_raft_uses_openraft() {
        let mut wrong = Vec::new();
        let files = ["src", "raft/src", "state/src", "base/src"].map(Path::new);
        let files = files.map(sources).concat();
        for file in &files {
            let (krate, path) = file.to_str().unwrap().split_once("src/").unwrap();
            if !["lib.rs", "main.rs", "faulty.rs"].contains(&path) {
                let code = fs::read_to_string(file).unwrap();
                let names = forbidden(&format!("{krate}src"), path, &code).into_iter();
                wrong.extend(names.map(|name| format!("{path} must not import {name}")));
            }
        }
        assert!(files.len() > layers(include_str!("lib.rs")).len());
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn the_check_finds_each_form_of_import() {
        for (path, code, expected) in [
            ("wal/a.rs", "crate::node::run();", "node"),
            ("wal/a.rs", "use crate::{tls::{a, node},\nraft};", "raft"),
            ("wal/mod.rs", "use super::config;", "config"),
            ("wal/a.rs", "use super::super::{config};", "config"),
            ("wal/a.rs", "use super::config;", ""),
            ("wal/a.rs", "/// See [`crate::node`].", ""),
            ("node/a.rs", "use openraft_rt::Instant;", "openraft_rt"),
            ("node/a.rs", "use openraft as other;", "openraft"),
            ("raft/a.rs", "use openraft::Raft;", ""),
            ("state_machine/range.rs", "use super::{store::A};", "store"),
            ("state_machine/range.rs", "use super::Applier;", "Applier"),
            ("state_machine/store/state.rs", "super::net::f()", "net"),
            ("state_machine/store/net.rs", "super::state::f()", ""),
        ] {
            let found = forbidden("state/src", path, code);
            assert_eq!(found.join(" "), expected, "{code}");
        }
    }
}
