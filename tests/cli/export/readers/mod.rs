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
    let export = |namespace: &str, keys: &BTreeMap<String, String>, format: &str| {
        let json = serde_json::to_vec(keys).expect("JSON");
        let imported = raftctl.run_with_input(&json, &["import", namespace, "--format=json"]);
        assert_eq!(imported.code, 0, "{}", imported.stderr);
        let exported = raftctl.run(&["export", namespace, path, "--format", format, "--verbose"]);
        assert_eq!(exported.code, 0, "{}", exported.stderr);
        // The warnings only count these lines.
        String::from_iter(
            exported
                .stderr
                .split_inclusive('\n')
                .filter(|it| it.contains("key \"")),
        )
    };
    let check = |keys: &BTreeMap<String, String>, readers: &[&str]| {
        for reader in readers {
            let found = read(reader, &file);
            for (name, value) in keys {
                assert_eq!(found.get(name), Some(value), "{reader}");
            }
        }
    };
    export("systemd", &all, "systemd");
    check(&all, &["systemd"]);
    let warnings = export("shell", &all, "env");
    check(&all, &["sh", "bash"]);

    // The warnings of `env` tell which values suit the others.
    let without = |text: &str| {
        let mut keys = all.clone();
        for line in warnings.lines().filter(|line| line.contains(text)) {
            keys.remove(line.split('"').nth(1).expect("a key"));
        }
        assert!(keys.len() > all.len() / 3);
        keys
    };
    let libraries = ["python-dotenv", "node-dotenv"];
    let (common, held) = (
        without("its quotes"),
        without("instead of a dotenv library"),
    );
    assert_eq!(export("common", &common, "env"), "");
    check(&common, &[&libraries[..], &["systemd"]].concat());
    export("dotenv", &held, "dotenv");
    check(&held, &libraries);
}
