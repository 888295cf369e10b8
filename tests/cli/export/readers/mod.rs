//! Real programs read the variables that an export writes for them.

use std::{collections::BTreeMap, path::Path, process::Command};

use super::super::single;
use crate::harness::packages;

const FOLDER: &str = "cli/export/readers";

/// Returns all texts of up to three parts that mean something to a reader.
fn values() -> Vec<String> {
    let parts = [
        "", "n", " ", "'", "\"", "`", "\\", "$", "${A}", "#", "\n", "\r", "ü",
    ];
    let longer = |texts: Vec<String>, _| {
        let all = texts.iter();
        all.flat_map(|text| parts.map(|part| format!("{text}{part}")))
            .collect()
    };
    let mut values = (0..3).fold(vec![String::new()], longer);
    values.sort();
    values.dedup();
    values
}

fn read(reader: &str, file: &Path) -> BTreeMap<String, String> {
    let mut command;
    if reader == "node-dotenv" {
        let script = "JSON.stringify(require('dotenv').parse(fs.readFileSync(process.argv[1])))";
        command = Command::new("node");
        command
            .args(["-p", script])
            .current_dir(packages::node(FOLDER));
    } else {
        command = Command::new("python3");
        command
            .arg(packages::directory(FOLDER).join("read.py"))
            .arg(reader);
        command.env("PYTHONPATH", packages::python(FOLDER));
    }
    serde_json::from_str(&packages::run(command.arg(file))).expect("variables")
}

#[tokio::test]
#[ignore = "test-clients: needs Python, Node.js and systemd"]
async fn variables_arrive_unchanged() {
    let (cluster, raftctl, _) = single().await;
    let values = values().into_iter().enumerate();
    let all: BTreeMap<_, _> = values.map(|(n, value)| (format!("V{n}"), value)).collect();
    let file = cluster.directory().join("variables");
    let path = file.to_str().expect("path");
    let json = serde_json::to_vec(&all).expect("JSON");
    let imported = raftctl.run_with_input(&json, &["import", "default", "--format=json"]);
    assert_eq!(imported.code, 0, "{}", imported.stderr);

    // Each format, its readers, and the least number of values that it holds.
    let formats = [
        ("systemd", &["systemd"][..], all.len()),
        ("env", &["sh", "bash"], all.len()),
        ("dotenv", &["python-dotenv", "node-dotenv"], all.len() / 3),
    ];
    for (format, readers, least) in formats {
        let line = [
            "-o",
            "json",
            "export",
            "default",
            path,
            "--format",
            format,
            "--skip-unfit",
        ];
        let exported = raftctl.run(&line);
        assert_eq!(exported.code, 0, "{}", exported.stderr);
        let keys = exported.objects()[0]["keys"].to_string();
        let keys: usize = keys.trim_matches('"').parse().expect("a count");
        assert!(keys >= least, "{format} holds {keys} values");

        for reader in readers {
            let found = read(reader, &file);
            let equal = all
                .iter()
                .filter(|(name, value)| found.get(*name) == Some(value));
            assert_eq!(equal.count(), keys, "{reader}");
        }
    }
}
