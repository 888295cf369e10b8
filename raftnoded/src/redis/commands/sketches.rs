//! HyperLogLogs.

use common::{HyperLogLog, protocol::Step, types::ValueChange};

use super::{Answer, Plan, Reply, Request, distinct, get_all, strings::edit};
use crate::redis::reply::WRONG_TYPE;

pub(super) fn pfadd(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    // The log gets the registers, which are smaller than the elements.
    let elements: HyperLogLog = request[2..].iter().collect();
    let change = ValueChange::Merge(elements.to_bytes().into());
    edit(namespace, &request[1], change, steps)
}

pub(super) fn pfmerge(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    let change = ValueChange::MergeKeys(distinct(&request[2..]));
    let merge = edit(namespace, &request[1], change, steps)?;
    Ok(Box::new(|results| merge(results).map(|_| Reply::OK)))
}

/// Counts the elements of all keys together.
pub(super) fn pfcount(namespace: &str, request: Request, steps: &mut Vec<Step>) -> Plan<Answer> {
    let count = get_all(namespace, &distinct(&request[1..]), steps)?;
    Ok(Box::new(move |results| {
        let mut all = HyperLogLog::new();
        for _ in 0..count {
            let Some(value) = results.value()? else {
                continue;
            };
            let Some(one) = HyperLogLog::parse(&value) else {
                // As Redis reports damage in the sparse encoding.
                let is_damaged = value.starts_with(b"HYLL\x01");
                return Err(Reply::Error(match is_damaged {
                    true => "INVALIDOBJ Corrupted HLL object detected".to_owned(),
                    false => WRONG_TYPE.to_owned(),
                }));
            };
            all.merge(&one);
        }
        Ok(Reply::Integer(
            i64::try_from(all.count()).unwrap_or(i64::MAX),
        ))
    }))
}
