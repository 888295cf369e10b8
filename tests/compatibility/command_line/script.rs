//! Runs a script twice, each time with new nodes: with `-o json` and with `-o plain`.
//!
//! | Step | Meaning |
//! | --- | --- |
//! | `start N FLAGS`, `kill N` | starts or kills node N; `$HOME` in a flag is replaced |
//! | `$ COMMAND` | runs a shell command, and observes the [`shape`] of its output |
//! | `do COMMAND` | runs a command that must succeed |
//! | `until COMMAND` | repeats a command until it succeeds |
//! | `record COMMAND` | like `do`, but only while recording: saves a file that the release wrote |
//!
//! Commands run in `$HOME`, which has the data directories `n1`, `n2` and so on. `$N1` and `$P1` are the
//! addresses of node 1 for clients and members. `$FIXTURES` is the folder of the script.

use std::{
    env,
    path::Path,
    process::{Command, Stdio},
};

use super::{
    facts::{self, Section},
    shape,
};
use crate::harness::cluster::{Cluster, DEFAULT_TIMEOUT, Run, finish, wait_for};

const NODES: usize = 4;

/// `ctl` is raftctl with the format of the run. `first` stops it after its first line.
const FUNCTIONS: &str = r#"
ctl() { raftctl -o "$FORMAT" "$@"; }
first() {
    rm -f first.out
    raftctl -o "$FORMAT" "$@" > first.out &
    until [ -s first.out ]; do sleep 0.02; done
    head -n 1 first.out
    kill $!
    wait $!
}
"#;

/// Returns the steps of a script with the facts that `programs` produce.
pub(super) async fn run(file: &Path, programs: &Path, is_recording: bool) -> Vec<Section> {
    let mut steps = facts::read(file);
    for step in &mut steps {
        step.facts.clear();
    }
    for format in ["json", "plain"] {
        let mut shell = Shell::new(file, programs, format);
        for step in &mut steps {
            if is_recording || !step.heading.starts_with("record ") {
                shell.execute(step).await;
            }
        }
    }
    steps
}

/// The nodes and the environment of one run.
struct Shell {
    cluster: Cluster,
    format: &'static str,
    variables: Vec<(String, String)>,
}

impl Shell {
    fn new(file: &Path, programs: &Path, format: &'static str) -> Self {
        let text = |path: &Path| path.display().to_string();
        let mut cluster = Cluster::prepare(NODES, &[]);
        let mut variables = Vec::new();
        for (number, member) in (1..).zip(cluster.members_mut()) {
            member.forget_settings();
            member.set_program(programs.join("raftnoded"));
            variables.push((format!("N{number}"), member.client().to_owned()));
            variables.push((format!("P{number}"), member.peer().to_owned()));
        }
        let path = env::var("PATH").expect("PATH");
        let others = [
            ("PATH", format!("{}:{path}", programs.display())),
            ("HOME", text(cluster.directory())),
            ("TMPDIR", text(cluster.directory())),
            ("FIXTURES", text(file.parent().expect("folder"))),
            ("FORMAT", format.to_owned()),
            ("RAFTCTL_ENDPOINTS", cluster.address(0).to_owned()),
        ];
        variables.extend(others.map(|(name, value)| (name.to_owned(), value)));
        Self {
            cluster,
            format,
            variables,
        }
    }

    async fn execute(&mut self, step: &mut Section) {
        let heading = step.heading.clone();
        let (verb, rest) = heading.split_once(' ').unwrap_or((&heading, ""));
        let index = |number: &str| number.parse::<usize>().expect("number of a node") - 1;
        match verb {
            "" | "#" => {}
            "start" => {
                let home = self.cluster.directory().display().to_string();
                let mut words = rest.split(' ');
                let member = self.cluster.member(index(words.next().expect("node")));
                for flag in words {
                    member.set(&[&flag.replace("$HOME", &home)]);
                }
                member.start();
            }
            "kill" => _ = self.cluster.member(index(rest)).kill(),
            "$" => {
                let run = self.run(rest);
                // Explains a lost fact if the test fails.
                println!("{heading}\n{}{}", run.text(), run.stderr);
                shape::add(step, self.format, &run, &self.variables);
            }
            "do" | "record" => {
                let run = self.run(rest);
                assert_eq!(run.code, 0, "{heading}\n{}{}", run.text(), run.stderr);
            }
            "until" => wait_for(rest, async || (self.run(rest).code == 0).then_some(())).await,
            _ => panic!("unknown step: {heading}"),
        }
    }

    fn run(&self, line: &str) -> Run {
        let mut command = Command::new("timeout");
        command
            .arg(DEFAULT_TIMEOUT.as_secs().to_string())
            .args(["sh", "-c", &format!("{FUNCTIONS}{line}")])
            .env_clear()
            .envs(self.variables.iter().cloned())
            .current_dir(self.cluster.directory())
            .stdin(Stdio::null());
        finish(&mut command, None)
    }
}
