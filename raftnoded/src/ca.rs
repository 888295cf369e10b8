//! The certificate authority (CA) of a closed cluster. Only this file creates keys and certificates.
//!
//! A certificate says that a node belongs to the cluster. Clients and joining nodes need that, because
//! they do not know the keys of the members. All certificates are valid forever: an expired one would
//! only cause outages, and removing a member revokes its key.

use std::time::Duration;

use common::{
    token::KeyHash,
    transport::{MEMBER_NAME, key_of},
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, pem::PemObject};
use serde::{Deserialize, Serialize};
use yasna::{parse_der, tags::TAG_UTCTIME};

const BEGIN_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----";

/// Key and certificate of a CA, as PEM. `Debug` hides the key.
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

    /// Returns only the certificate.
    pub fn certificate(&self) -> &str {
        let begin = self.0.find(BEGIN_CERTIFICATE);
        begin.map_or("", |begin| &self.0[begin..])
    }
}

/// A CA that can sign.
pub struct Authority {
    key: KeyPair,
    certificate: CertificateDer<'static>,
}

impl Authority {
    pub fn read(file: &AuthorityFile) -> Result<Self, String> {
        let key = read_key(&file.0)?;
        let certificate = CertificateDer::from_pem_slice(file.0.as_bytes()).map_err(message)?;
        match key_of(&certificate) == Some(hash_of(&key)) {
            true => Ok(Self { key, certificate }),
            false => Err("its certificate does not belong to its key".to_owned()),
        }
    }

    /// Returns the hash of the public key, which is in every token.
    pub fn hash(&self) -> KeyHash {
        hash_of(&self.key)
    }

    /// Certifies the key of a member, for these names and IP addresses. Returns the chain.
    pub fn certify(
        &self,
        member: &KeyPair,
        names: &[String],
    ) -> Result<Vec<CertificateDer<'static>>, String> {
        let params = authority();
        let issuer = Issuer::from_params(&params, &self.key);
        let signed = certificate(names)?.signed_by(member, &issuer);
        let own = signed.map_err(message)?.der().clone();
        Ok(vec![own, self.certificate.clone()])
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

/// Returns when a certificate expires, in seconds since 1970 (RFC 5280, section 4.1).
pub fn expiry(certificate: &[u8]) -> Option<i64> {
    let fields = |der: &[u8]| parse_der(der, |it| it.collect_sequence_of(|it| it.read_der())).ok();
    let signed = fields(fields(certificate)?.first()?)?;
    // The sequences before it are the signature algorithm and the issuer.
    let validity = signed.iter().filter_map(|field| fields(field)).nth(2)?;
    let not_after = parse_der(validity.get(1)?, |time| match time.lookahead_tag()? {
        TAG_UTCTIME => Ok(*time.read_utctime()?.datetime()),
        _ => Ok(*time.read_generalized_time()?.datetime()),
    });
    Some(not_after.ok()?.unix_timestamp())
}

fn authority() -> CertificateParams {
    let mut params = without_expiry();
    params
        .distinguished_name
        .push(DnType::CommonName, "raftnode cluster");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn certificate(names: &[String]) -> Result<CertificateParams, String> {
    let mut params = without_expiry();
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
/// 5280, section 4.1.2.5).
fn without_expiry() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31) + Duration::from_secs(24 * 3600 - 1);
    params.distinguished_name = rcgen::DistinguishedName::new();
    params
}

fn message(error: impl std::fmt::Display) -> String {
    error.to_string()
}
