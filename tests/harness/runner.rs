//! Tests of `scripts/test-runner`, which ends a test program that hangs.

use std::process::Command;

use super::cluster::{Run, finish};

fn watch(seconds: &str, script: &str) -> Run {
    let runner = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/test-runner");
    finish(
        Command::new(runner).args([seconds, "sh", "-c", script]),
        None,
    )
}

#[test]
fn a_test_that_hangs_fails_with_its_name() {
    let script = "
        echo 'test a::slow has been running for over 60 seconds'
        echo 'test a::stuck has been running for over 60 seconds'
        echo 'test a::slow ... ok'
        printf 'test a::alone ... '
        exec sleep 600";
    let run = watch("3", script);
    assert_eq!(run.code, 1);
    assert!(run.stderr.contains("the test a::stuck hangs"), "{run:?}");
    assert!(run.stderr.contains("the test a::alone hangs"), "{run:?}");
    assert!(!run.stderr.contains("a::slow"), "{run:?}");
}

#[test]
fn a_program_that_ends_keeps_its_exit_code() {
    assert_eq!(watch("60", "echo passed").code, 0);
    assert_eq!(watch("60", "echo failed; exit 101").code, 101);
}
