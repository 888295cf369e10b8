//! `raftctl version`.

use common::transport::LATEST_PROTOCOL;

use super::Session;
use crate::output::{Failure, Record, Value};

pub(crate) fn run(session: &Session) -> Result<(), Failure> {
    let version = env!("CARGO_PKG_VERSION");
    let record = Record::new()
        .json("program", "raftctl")
        .field("version", version)
        .json("protocol", Value::Number(LATEST_PROTOCOL.into()));
    session
        .output
        .print_as(&record, || format!("raftctl {version}\n"))
}
