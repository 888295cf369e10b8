//! Certificates and keys as PEM (RFC 7468), in the forms that tools and editors produce.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

/// The most bytes that are read of a file. The public CAs of a whole system take a quarter of it.
const MAX_BYTES: u64 = 1 << 20;

/// Reads a file. Its comments may have any encoding, because tools copy names into them.
pub fn read_file(path: &Path) -> io::Result<String> {
    read(File::open(path)?)
}

/// Like [`read_file`], for the content of a file.
pub fn read(content: impl Read) -> io::Result<String> {
    let decoder = common::text::decode(content);
    let mut bytes = Vec::new();
    if decoder.take(MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BYTES {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the certificates in order: at least one.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    sections(text, "certificate")
}

/// Returns the private keys in order: at least one.
pub fn keys(text: &str) -> Result<Vec<PrivateKeyDer<'static>>, String> {
    sections(text, "private key").map_err(|error| match text.contains("ENCRYPTED") {
        true => "its private key has a password; `openssl pkey` removes it".to_owned(),
        false => error,
    })
}

fn sections<T: PemObject>(text: &str, what: &str) -> Result<Vec<T>, String> {
    // A member stores the file of `--ca` as it was given. So data directories have indented lines, and markers that
    // `cat` has joined. The library accepts neither.
    let text = text.replace("-----BEGIN", "\n-----BEGIN");
    let lines: Vec<&str> = text.split(['\r', '\n']).map(str::trim).collect();
    match T::pem_slice_iter(lines.join("\n").as_bytes()).collect::<Result<Vec<T>, _>>() {
        Ok(found) if found.is_empty() => Err(format!("it has no {what} in PEM format")),
        Ok(found) => Ok(found),
        // The error may quote a part of a key.
        Err(_) => Err("a PEM section in it is incomplete or is not base64".to_owned()),
    }
}

/// Returns whether a text has a private key of any kind.
pub fn has_key(text: &str) -> bool {
    text.contains("PRIVATE KEY-----")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_may_have_another_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = b"friendlyName: M\xfcller\n-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
        std::fs::write(&file, text).unwrap();

        let found = certificates(&read_file(file.path()).unwrap()).unwrap();
        assert_eq!(found, [CertificateDer::from(vec![1, 2, 3])]);
    }
}
