//! A folder with one file for each key. A `/` in a key separates folders.

use std::{collections::HashSet, ffi::OsStr, os::unix::ffi::OsStrExt, path::PathBuf};

use bytes::Bytes;

use super::{Pair, Written, each};
use crate::{formats::shape::folders_above, system::folder::is_reserved};

/// The longest name that common file systems allow.
const MAX_NAME: usize = 255;

/// It leaves room for the path of the folder itself.
const MAX_PATH: usize = 2048;

/// Returns the files with their contents. Each path is relative, and stays inside the folder.
pub(crate) fn write(pairs: &[Pair]) -> Written<Vec<(PathBuf, Bytes)>> {
    let keys = pairs.iter().map(|(key, _)| &key[..]);
    let folders: HashSet<&[u8]> = keys
        .filter(|key| check(key).is_ok())
        .flat_map(folders_above)
        .collect();
    each(pairs, |key, value| {
        check(key)?;
        if folders.contains(&key[..]) {
            return Err("other keys need its name for a folder".to_owned());
        }
        Ok((OsStr::from_bytes(key).into(), value.clone()))
    })
}

/// Checks that a key is a path inside the folder.
fn check(key: &[u8]) -> Result<(), &'static str> {
    if is_reserved(OsStr::from_bytes(key).as_ref()) {
        return Err("the export or the file system needs its name");
    }
    key.split(|byte| *byte == b'/')
        .try_for_each(|name| match name {
            b"" => Err("its name starts or ends with /, or has //"),
            b"." | b".." => Err("a part of its name is . or .."),
            _ if name.contains(&0) => Err("its name has a zero byte"),
            _ if name.len() > MAX_NAME || key.len() > MAX_PATH => {
                Err("its name is too long for a file")
            }
            _ => Ok(()),
        })
}
