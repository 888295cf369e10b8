//! The daemon of raftnode: one member of a replicated key-value store.
//!
//! Each folder is a layer, and imports only the layers below it. A test checks the source against
//! this table.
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

    /// Returns the layers in the table above, from the top.
    fn layers() -> Vec<&'static str> {
        let lines = include_str!("lib.rs").lines();
        let rows = lines.filter_map(|line| line.strip_prefix("//! | [`")?.split('`').next());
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

    /// Returns the first segment of a path, or of each path in a group.
    fn first_segments<'a>(tokens: &[&'a str]) -> Vec<&'a str> {
        let (mut found, mut depth) = (vec![tokens[0]], 0);
        for pair in tokens.windows(2) {
            depth += i32::from(pair[0] == "{") - i32::from(pair[0] == "}");
            match (depth, pair[0]) {
                (0, _) => break,
                (1, "{" | ",") => found.push(pair[1]),
                _ => {}
            }
        }
        found
    }

    /// Returns the forbidden imports of a file, whose `path` starts with its layer.
    fn forbidden<'a>(path: &str, code: &'a str) -> Vec<&'a str> {
        let layers = layers();
        let own = layers.iter().position(|it| Path::new(path).starts_with(it));
        let own = own.unwrap_or_else(|| panic!("add the layer of {path} to the table in lib.rs"));
        let depth = path.trim_end_matches("/mod.rs").split('/').count();
        let up_to_root = ["super", ":", ":"].repeat(depth);
        let tokens = tokens(code);
        let mut found = Vec::new();
        for rest in (0..tokens.len()).map(|start| &tokens[start..]) {
            let absolute = rest.strip_prefix(&["crate", ":", ":"]);
            if let Some(from_root) = absolute.or(rest.strip_prefix(&up_to_root[..])) {
                let named = first_segments(from_root).into_iter();
                found.extend(named.filter(|name| layers[..own].contains(name)));
            }
            if let [name, ":", ":", ..] | ["use", name, "as" | ";", ..] = rest
                && name.starts_with("openraft")
                && layers[own] != "raft"
            {
                found.push(name);
            }
        }
        found
    }

    #[test]
    fn imports_point_down_and_only_raft_uses_openraft() {
        let mut wrong = Vec::new();
        let files = ["src", "raft/src", "state/src", "base/src"].map(Path::new);
        let files = files.map(sources).concat();
        for file in &files {
            let (_, path) = file.to_str().unwrap().split_once("src/").unwrap();
            if !["lib.rs", "main.rs", "faulty.rs"].contains(&path) {
                let code = fs::read_to_string(file).unwrap();
                let names = forbidden(path, &code).into_iter();
                wrong.extend(names.map(|name| format!("{path} must not import {name}")));
            }
        }
        assert!(files.len() > layers().len());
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
        ] {
            assert_eq!(forbidden(path, code).join(" "), expected, "{code}");
        }
    }
}
