//! Certificates and keys as PEM (RFC 7468), in the forms that tools and editors produce.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

/// The maximum size of a file. The public CAs of a whole system take a quarter of it.
const MAX_BYTES: u64 = 1 << 20;

/// Reads a file in UTF-8, or in UTF-16 with a byte order mark.
pub fn read_file(path: &Path) -> io::Result<String> {
    let decoder = common::text::decode(File::open(path)?);
    let mut bytes = Vec::new();
    if decoder.take(MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BYTES {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    // Comments may have any encoding.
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
    // `cat` joins two markers if the first file has no final newline.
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

/// Encodes a certificate.
pub fn encode(certificate: &CertificateDer<'_>) -> String {
    // Lines have 64 characters.
    let lines = certificate.chunks(48);
    let lines: String = lines.map(|it| BASE64_STANDARD.encode(it) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}
