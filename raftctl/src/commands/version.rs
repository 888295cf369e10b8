//! `raftctl version`.

use common::transport::LATEST_PROTOCOL;

use super::Invocation;
use crate::output::{Failure, Record, Value};

pub(crate) fn run(invocation: &Invocation) -> Result<(), Failure> {
    let version = env!("CARGO_PKG_VERSION");
    let record = Record::new()
        .json("program", "raftctl")
        .field("version", version)
        .json("protocol", Value::Number(LATEST_PROTOCOL.into()));
    invocation
        .output
        .print_as(&record, || format!("raftctl {version}\n"))
}
