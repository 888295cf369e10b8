//! Client certificates, for etcd clients that cannot send a token.
//!
//! The cluster knows such a client by its key, as it knows its members. So the certificate signs itself, and never expires.

use std::{
    fs::DirBuilder,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use common::token::KeyHash;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, PublicKeyData,
};

use crate::{
    output::{Exit, Failure},
    system::file::Destination,
};

/// The files in the folder: the CA of the cluster, the certificate, and its key.
const FILES: [&str; 3] = ["ca.pem", "client.pem", "client.key"];

/// The files of a new key. They appear with [`finish`](Self::finish).
pub(super) struct Certificate {
    pub(super) key: KeyHash,
    files: Vec<Destination>,
}

impl Certificate {
    /// Creates a key for a user, and prepares its files in a folder.
    ///
    /// # Errors
    /// If the folder has such files already, or cannot be written.
    pub(super) async fn prepare(folder: &Path, user: &str, ca: String) -> Result<Self, Failure> {
        let paths = paths(folder);
        if let Some(taken) = paths.iter().find(|it| it.symlink_metadata().is_ok()) {
            let message = format!("{} exists, and a program may be using it", taken.display());
            return Err(Failure::usage(message, "give --certificate a new folder"));
        }

        let failed = |error: rcgen::Error| {
            let message = format!("cannot create a key: {error}");
            Failure::new(Exit::ERROR, "internal", message)
        };
        let key = KeyPair::generate().map_err(failed)?;
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = DistinguishedName::new();
        parameters.distinguished_name.push(DnType::CommonName, user);
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = parameters.self_signed(&key).map_err(failed)?;

        let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
        created
            .map_err(|error| Failure::io(format!("cannot create {}", folder.display()), &error))?;

        // Write the files in the order of `FILES`. Only the owner may read the private key.
        let contents = [
            (ca, 0o644),
            (certificate.pem(), 0o644),
            (key.serialize_pem(), 0o600),
        ];
        let mut files = Vec::new();
        for (path, (text, mode)) in paths.iter().zip(contents) {
            let mut file = Destination::open(Some(path))?;
            file.set_mode(mode);
            file.write(text).await?;
            files.push(file);
        }

        let key = KeyHash::of(&key.subject_public_key_info());
        Ok(Self { key, files })
    }

    /// Makes the files appear.
    pub(super) async fn finish(self) -> Result<(), Failure> {
        for file in self.files {
            file.finish_new().await?;
        }
        Ok(())
    }
}

/// Returns the paths of the [`FILES`] in a folder.
pub(super) fn paths(folder: &Path) -> [PathBuf; 3] {
    FILES.map(|name| folder.join(name))
}
