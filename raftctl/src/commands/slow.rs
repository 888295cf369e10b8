//! `raftctl slow`: shows requests that took long.

use common::{
    json::time::date,
    types::{ActivityRequest, SlowRequest},
};

use super::Invocation;
use crate::output::{Exit, Failure, Record, Tone, Value, warning};

pub(crate) async fn run(invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let request = ActivityRequest {
        slow: true,
        ..ActivityRequest::default()
    };
    let mut all: Vec<(String, SlowRequest)> = Vec::new();
    let mut exit = Exit::OK;
    for (name, reply) in invocation.activity(request).await? {
        match reply {
            Ok((_, activity)) => all.extend(activity.slow.into_iter().map(|it| (name.clone(), it))),
            Err(error) => {
                warning(&format!("{name} did not respond: {error}"));
                exit = Exit::ERROR;
            }
        }
    }
    all.sort_by_key(|(_, request)| request.at_ms);
    let records = all.into_iter().map(|(name, request)| {
        Record::new()
            .field("time", date(request.at_ms))
            .field("member", name)
            .tone(Tone::Accent)
            .field("operation", request.operation)
            .field("namespace", request.namespace)
            .field("bytes", request.bytes.map(Value::Size))
            .title("size")
            .field("took_us", Value::Micros(request.took))
    });
    output.table(records)?;
    exit.result()
}
