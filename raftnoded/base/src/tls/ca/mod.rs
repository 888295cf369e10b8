//! The certificate authority (CA) of a closed cluster. Only this module creates keys and certificates.
//!
//! A certificate says that a node belongs to the cluster. Clients and joining nodes need that, because
//! they do not know the keys of the members. The certificates that it creates are valid forever: an
//! expired one would only cause outages, and removing a member revokes its key.
//!
//! An operator may supply the CA. Its expiry matters only to other programs, such as curl.

pub mod pem;
#[cfg(test)]
mod tests;
mod x509;

use std::time::Duration;

use common::{
    token::KeyHash,
    transport::{MEMBER_NAME, certificate_pem, key_of},
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SerialNumber,
    date_time_ymd,
};
use rustls::{
    RootCertStore,
    client::verify_server_cert_signed_by_trust_anchor,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};
use serde::{Deserialize, Serialize};

use x509::Parsed;
pub use x509::Validity;

/// Key and certificate of a CA, and perhaps the certificates above it, as PEM in any order. `Debug` hides
/// the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityFile(pub String);

impl std::fmt::Debug for AuthorityFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AuthorityFile")
    }
}

impl AuthorityFile {
    /// Creates a CA.
    pub fn generate() -> Result<Self, String> {
        let key = new_key()?;
        let certificate = authority().self_signed(&key).map_err(message)?;
        Ok(Self(format!(
            "{}{}",
            key.serialize_pem(),
            certificate.pem()
        )))
    }
}

/// A CA that can sign.
pub struct Authority {
    key: KeyPair,
    own: Parsed,
    /// Its certificate, then that of its issuer, and so on.
    chain: Vec<CertificateDer<'static>>,
}

impl Authority {
    /// Reads a file. [`Authority::check`] tells whether clients accept the result.
    pub fn read(file: &AuthorityFile) -> Result<Self, String> {
        let key = KeyPair::try_from(&pem::keys(&file.0)?[0]).map_err(|_| {
            "its private key is not P-256, P-384, P-521, Ed25519, or RSA with at least 2048 bits"
        })?;
        let certificates = pem::certificates(&file.0)?.into_iter();
        let mut others: Vec<_> = certificates
            .filter_map(|der| Some((Parsed::new(&der)?, der)))
            .collect();
        let at = others.iter().position(|(it, _)| it.key == hash_of(&key));
        let (own, first) = others.remove(at.ok_or("no certificate in it belongs to its key")?);
        let mut chain = vec![first];
        let mut wanted = Some(own.issuer.clone()).filter(|issuer| *issuer != own.subject);
        while let Some(name) = wanted
            && let Some(at) = others.iter().position(|(it, _)| it.subject == name)
        {
            let (next, der) = others.remove(at);
            wanted = Some(next.issuer).filter(|issuer| *issuer != next.subject);
            chain.push(der);
        }
        Ok(Self { key, own, chain })
    }

    /// Reads the file of an operator, who can still choose another one.
    pub fn read_new(file: &AuthorityFile) -> Result<Self, String> {
        // Every member gets the whole file.
        if pem::keys(&file.0)?.len() > 1 {
            return Err("it has several private keys; keep only that of the CA".to_owned());
        }
        Self::read(file)
    }

    /// Checks that clients accept a certificate of this CA for these names.
    pub fn check(&self, names: &[String]) -> Result<(), String> {
        self.own.may_sign?;
        let chain = self.certify(&new_key()?, names)?;
        if key_of(&chain[1]).is_none() {
            return Err(
                "its certificate has a critical extension that is not supported".to_owned(),
            );
        }
        let mut roots = RootCertStore::empty();
        roots.add(chain[1].clone()).map_err(message)?;
        let own = ParsedCertificate::try_from(&chain[0]).map_err(message)?;
        let algorithms = default_provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&own, &roots, &[], UnixTime::now(), algorithms)
            .map_err(|error| {
                format!(
                    "clients would reject what it signs ({error}); its name constraints must allow \
                     {MEMBER_NAME}, {}",
                    names.join(", ")
                )
            })
    }

    /// Returns the hash of the public key, which is in every token.
    pub fn hash(&self) -> KeyHash {
        self.own.key
    }

    /// Returns the certificates as PEM, for clients.
    pub fn certificates(&self) -> String {
        self.chain.iter().map(certificate_pem).collect()
    }

    /// Returns when the certificates are valid.
    pub fn validity(&self) -> Option<Validity> {
        Validity::of(&self.chain)
    }

    /// Certifies the key of a member, for these names and IP addresses. Returns the chain.
    pub fn certify(
        &self,
        member: &KeyPair,
        names: &[String],
    ) -> Result<Vec<CertificateDer<'static>>, String> {
        let mut params = authority();
        if let Some(identifier) = self.own.key_identifier.clone() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(identifier);
        }
        let issuer = Issuer::from_params(&params, &self.key);
        let signed = certificate(names)?.signed_by(member, &issuer);
        let own = x509::with_issuer(signed.map_err(message)?.der(), &self.own.subject, &self.key);
        let own = own.ok_or("its key cannot sign a certificate")?;
        Ok([own].into_iter().chain(self.chain.clone()).collect())
    }
}

/// Returns a certificate for a node without a CA. It only carries the key.
pub fn uncertified(member: &KeyPair) -> Result<Vec<CertificateDer<'static>>, String> {
    let signed = certificate(&[])?.self_signed(member).map_err(message)?;
    Ok(vec![signed.der().clone()])
}

pub fn new_key() -> Result<KeyPair, String> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(message)
}

pub fn read_key(pem: &str) -> Result<KeyPair, String> {
    let key = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).map_err(message)?;
    KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ECDSA_P256_SHA256).map_err(message)
}

pub fn hash_of(key: &KeyPair) -> KeyHash {
    KeyHash::of(&key.subject_public_key_info())
}

fn authority() -> CertificateParams {
    let mut params = common_params();
    params
        .distinguished_name
        .push(DnType::CommonName, "raftnode cluster");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn certificate(names: &[String]) -> Result<CertificateParams, String> {
    let mut params = common_params();
    let mut all = vec![MEMBER_NAME.to_owned()];
    all.extend(names.iter().filter(|name| *name != MEMBER_NAME).cloned());
    params.subject_alt_names = CertificateParams::new(all)
        .map_err(message)?
        .subject_alt_names;
    params
        .distinguished_name
        .push(DnType::CommonName, "raftnode member");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Returns parameters that are valid from 1970 to the last second of 9999, which means "no expiry" (RFC
/// 5280, section 4.1.2.5). The serial number is random, because the members sign independently.
fn common_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.serial_number = Some(SerialNumber::from_slice(&rand::random::<[u8; 16]>()));
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31) + Duration::from_secs(24 * 3600 - 1);
    params.distinguished_name = rcgen::DistinguishedName::new();
    params
}

fn message(error: impl std::fmt::Display) -> String {
    error.to_string()
}
