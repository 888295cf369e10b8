//! The small files that a start needs. A running member keeps a copy of each in memory, and writes a lost one again.

use std::{
    fs,
    io::{self, Read},
    path::Path,
};

use raftnoded_base::{
    process::{
        failure::{Failure, SETTINGS},
        files,
        page_cache::Uncached,
        private_file,
    },
    tls::{
        GivenCertificate,
        ca::{Authority, AuthorityFile, pem},
    },
};

use crate::{
    config::{Options, remembered},
    data_dir::identity::{self, DataDirectory},
};

/// Tells whether a text is a file that an operator may have put in place for the next start.
type IsReplacement = fn(&str) -> bool;

/// The files, with the replacements that each one allows.
const FILES: [(&str, IsReplacement); 6] = [
    (identity::FILE, |_| false),
    (remembered::FILE, |text| {
        toml::from_str::<Options>(text).is_ok()
    }),
    ("tls/member.key", |_| false),
    ("tls/ca.key", |text| {
        Authority::read(&AuthorityFile(text.to_owned())).is_ok()
    }),
    // A start writes these two itself, but clients need them until then.
    ("tls/ca.pem", |text| pem::certificates(text).is_ok()),
    ("tls/local.token", |_| false),
];

/// Copies the files, which this start has just read or written. Blocks.
pub(super) fn remember(directory: &DataDirectory) {
    let found = FILES.iter().filter_map(|(name, _)| {
        let content = fs::read(directory.path().join(name)).ok()?;
        Some((*name, content))
    });
    directory.copies().extend(found);
}

/// Writes the files again that are missing or damaged. Returns whether there was one, or why a start would fail. Blocks.
pub(super) fn mend(
    directory: &DataDirectory,
    certificate: Option<&GivenCertificate>,
) -> Result<bool, Failure> {
    // The lock comes first, because it shows that no other process uses the directory.
    let mut has_mended = directory.renew_lock()?;

    // The files of the certificate belong to the operator, so they are never written.
    let unusable = certificate.filter(|given| !given.is_usable());
    let mut failure =
        unusable.map(|_| Failure::new(SETTINGS, "correct the files of --tls-cert and --tls-key"));

    let mut copies = directory.copies();
    for (name, is_replacement) in FILES {
        let path = directory.path().join(name);
        if let Ok(found) = read_from_disk(&path) {
            let copy = copies.get(name);
            if copy == Some(&found) {
                continue;
            }

            // A file that has lost its end may still be valid, but nobody has meant it.
            let is_truncated = copy.is_some_and(|copy| copy.starts_with(&found));
            if !is_truncated && pem::read(&found[..]).is_ok_and(|text| is_replacement(&text)) {
                copies.insert(name, found);
                continue;
            }
        }

        // One file that cannot be written must not keep the others from it.
        match copies.get(name).map(|copy| write(&path, copy)) {
            Some(Ok(())) => has_mended = true,
            Some(Err(error)) => failure = Some(error),
            None => {}
        }
    }
    failure.map_or(Ok(has_mended), Err)
}

fn read_from_disk(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    Uncached::open(path)?.read_to_end(&mut content)?;
    Ok(content)
}

/// Writes a file, and its folder if that is gone, too.
fn write(path: &Path, content: &[u8]) -> Result<(), Failure> {
    if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
        let created = fs::create_dir(folder).and_then(|()| files::sync(&folder.join("..")));
        created.map_err(Failure::io("create", folder))?;
    }

    private_file::replace(path, content)?;
    tracing::warn!(file = %path.display(), "a missing or damaged file was written again");
    Ok(())
}
