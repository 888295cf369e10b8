//! The TTLs of etcd's leases, which an export of its keys lacks.

use std::{collections::HashMap, fs::File, io::BufReader, path::Path, time::Duration};

use common::{json::cause, protocol::etcd::LeaseId, types::MAX_TTL};
use serde::Deserialize;

use crate::output::{Exit, Failure};

/// A renewal restores the TTL of the import. So a lease keeps this many seconds if it was granted as many.
const RENEWABLE: i64 = 60;

/// The TTL of each lease. It is zero if the lease has expired.
pub(crate) type Leases = HashMap<LeaseId, Duration>;

/// The output of `etcdctl lease timetolive -w json`.
#[derive(Deserialize)]
struct Lease {
    id: LeaseId,
    ttl: i64,
    #[serde(rename = "granted-ttl", default)]
    granted: i64,
}

pub(crate) fn read(path: &Path) -> Result<Leases, Failure> {
    let name = path.display();
    let file =
        File::open(path).map_err(|error| Failure::io(format!("cannot read {name}"), &error))?;
    let parser = serde_json::Deserializer::from_reader(BufReader::new(common::text::decode(file)));
    let mut leases = Leases::new();
    for lease in parser.into_iter::<Lease>() {
        let Lease { id, ttl, granted } = lease.map_err(|error| {
            let message = format!("{name}, line {}: {}", error.line(), cause(&error));
            Failure::new(Exit::ERROR, "invalid_input", message).with_hint(
                "--leases takes the output of `etcdctl lease timetolive ID -w json` for each lease",
            )
        })?;

        // etcd gives -1 for a lease that has expired, and 0 in its last second.
        let seconds = match ttl {
            ..0 => 0,
            _ => ttl.max(granted.min(RENEWABLE)).unsigned_abs(),
        };
        leases.insert(id, Duration::from_secs(seconds).min(MAX_TTL));
    }
    Ok(leases)
}
