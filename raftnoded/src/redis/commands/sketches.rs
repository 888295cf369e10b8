//! HyperLogLogs.

use common::{HyperLogLog, types::ValueChange};

use super::{
    Answer, OpenRun, Plan, Reply, Request, collections::unsigned, distinct, get_all, strings::edit,
};
use crate::redis::reply::NO_HYPERLOGLOG;

pub(super) fn pfadd(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    // The log gets the registers, which are smaller than the elements.
    let elements: HyperLogLog = request[2..].iter().collect();
    let change = ValueChange::Merge(elements.to_bytes().into());
    edit(&request[1], change, run)
}

pub(super) fn pfmerge(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let change = ValueChange::MergeKeys(distinct(&request[2..]));
    let merge = edit(&request[1], change, run)?;
    Ok(Box::new(|results| merge(results).map(|_| Reply::OK)))
}

/// Counts the elements of all keys together.
pub(super) fn pfcount(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let count = get_all(&distinct(&request[1..]), run, super::get)?;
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
                    false => NO_HYPERLOGLOG.to_owned(),
                }));
            };
            all.merge(&one);
        }
        Ok(unsigned(all.count()))
    }))
}
