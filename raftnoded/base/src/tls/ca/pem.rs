//! Certificates and keys as PEM (RFC 7468), in the forms that tools and editors produce.

use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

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
