//! The identity file. The old one also says format 1, but its incarnations are strings.

use std::{fs, path::Path};

use raftnoded_base::process::{
    failure::{DATA, Failure},
    shell,
};
use raftnoded_raft::types::TargetRole;
use toml::{Table, Value};

use super::members;
use crate::data_dir::identity::{Identity, RECOVERY_MARK, checksum};

pub(super) const FILE: &str = "identity.toml";

/// Like [`Identity::read`], but also reads the identity of the prerelease. Changes nothing.
pub(crate) fn read_identity(data_dir: &Path) -> Result<Option<Identity>, Failure> {
    if data_dir.join(RECOVERY_MARK).exists() {
        let message = format!(
            "the recovery of {} was interrupted; run `raftnoded recover {}` to complete it",
            data_dir.display(),
            shell::data_dir(data_dir)
        );
        return Err(Failure::new(DATA, message));
    }
    match read_old(data_dir) {
        Some(identity) => Ok(Some(identity)),
        None => Identity::read(data_dir),
    }
}

/// Returns whether a data directory has the formats of the prerelease.
pub(crate) fn is_old(data_dir: &Path) -> bool {
    read_old(data_dir).is_some()
}

/// Returns the converted identity, if the file is a valid one of the prerelease. [`Identity::read`] reports
/// damage.
pub(super) fn read_old(data_dir: &Path) -> Option<Identity> {
    let text = fs::read_to_string(data_dir.join(FILE)).ok()?;
    let (first, body) = text.split_once('\n')?;
    let mut identity: Table = toml::from_str(body).ok()?;
    if first != checksum(body) || identity.get("format")?.as_integer()? != 1 {
        return None;
    }
    convert_incarnation(&mut identity)?;
    if let Some(Value::Table(membership)) = identity.get_mut("membership") {
        if let Some(restored) = membership.remove("restored") {
            membership.insert("alone".to_owned(), restored);
        }
        if let Some(Value::Array(founders)) = membership.get_mut("founders") {
            // The ids are 1, 2, ..., so the position can replace them.
            founders.sort_by_key(|founder| founder.get("id").and_then(Value::as_integer));
            for founder in founders {
                let founder = founder.as_table_mut()?;
                founder.remove("id");
                founder.insert(
                    "target".to_owned(),
                    Value::try_from(TargetRole::Voter).ok()?,
                );
                convert_incarnation(founder)?;
            }
        }
    }
    identity.try_into().ok()
}

fn convert_incarnation(table: &mut Table) -> Option<()> {
    let field = table.get_mut("incarnation")?;
    let old = u64::from_str_radix(field.as_str()?, 16).ok()?;
    *field = Value::Integer(members::incarnation(old).cast_signed());
    Some(())
}
