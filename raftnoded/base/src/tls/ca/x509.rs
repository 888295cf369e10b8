//! The fields of a certificate that rustls and rcgen do not expose (RFC 5280, section 4.1).

use std::time::Duration;

use common::{
    json::time::rounded,
    token::KeyHash,
    types::{Problem, ProblemCode},
};
use rcgen::{KeyPair, SigningKey};
use rustls::pki_types::CertificateDer;
use x509_parser::{
    oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS,
    prelude::{FromDer, ParsedExtension, X509Certificate},
};
use yasna::{construct_der, parse_der};

/// The position of the issuer among the signed fields of version 3.
const ISSUER: usize = 3;

/// The last second of 9999, which means "no expiry" (section 4.1.2.5).
const NEVER: i64 = 253_402_300_799;

/// How long before its expiry a certificate is reported, in seconds.
const EXPIRES_SOON: i64 = 14 * 24 * 3600;

/// A certificate. Names are in DER.
pub(super) struct Parsed {
    pub(super) issuer: Vec<u8>,
    pub(super) subject: Vec<u8>,
    pub(super) key: KeyHash,
    /// The identifier by which certificates refer to the key of this one.
    pub(super) key_identifier: Option<Vec<u8>>,
    /// Whether the extensions allow signing the certificates of servers.
    pub(super) may_sign: Result<(), &'static str>,
    validity: Validity,
}

impl Parsed {
    pub(super) fn new(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let mut extensions = certificate.iter_extensions();
        let key_identifier = extensions.find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(identifier) => Some(identifier.0.to_vec()),
            _ => None,
        });

        Some(Self {
            issuer: certificate.issuer().as_raw().to_vec(),
            subject: certificate.subject().as_raw().to_vec(),
            key: KeyHash::of(certificate.public_key().raw),
            key_identifier,
            may_sign: may_sign(&certificate),
            validity: Validity {
                start: certificate.validity().not_before.timestamp(),
                end: certificate.validity().not_after.timestamp(),
            },
        })
    }
}

/// Checks the extensions of a CA. A certificate that lists no usages allows all.
///
/// It ignores extensions that the parser cannot read, such as a path length above 32 bits. Clients may accept those.
fn may_sign(certificate: &X509Certificate<'_>) -> Result<(), &'static str> {
    // `basic_constraints` does not tell a missing extension from an unreadable one.
    let constraints = certificate.get_extension_unique(&OID_X509_EXT_BASIC_CONSTRAINTS);
    let is_unreadable =
        matches!(constraints, Ok(Some(found)) if found.parsed_extension().error().is_some());
    if !is_unreadable && !certificate.is_ca() {
        return Err("its certificate is not that of a CA: basicConstraints lacks CA:TRUE");
    }

    if let Ok(Some(usage)) = certificate.key_usage()
        && !usage.value.key_cert_sign()
    {
        return Err("the keyUsage of its certificate lacks keyCertSign");
    }

    if let Ok(Some(usage)) = certificate.extended_key_usage()
        && !usage.value.server_auth
    {
        return Err("the extendedKeyUsage of its certificate lacks serverAuth");
    }
    Ok(())
}

/// Replaces the issuer of a certificate that `key` has signed, and signs it again.
///
/// Clients compare names byte by byte. rcgen cannot write all names: it drops repeated attributes, as in
/// `DC=example, DC=com`.
pub(super) fn with_issuer(
    certificate: &[u8],
    issuer: &[u8],
    key: &KeyPair,
) -> Option<CertificateDer<'static>> {
    let [signed, algorithm, _] = <[Vec<u8>; 3]>::try_from(fields(certificate)?).ok()?;
    let mut signed = fields(&signed)?;
    *signed.get_mut(ISSUER)? = issuer.to_vec();
    let signed = sequence(&signed);
    let signature = key.sign(&signed).ok()?;
    let signature = construct_der(|it| it.write_bitvec_bytes(&signature, 8 * signature.len()));
    Some(sequence(&[signed, algorithm, signature]).into())
}

pub(super) fn fields(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    parse_der(sequence, |it| it.collect_sequence_of(|it| it.read_der())).ok()
}

fn sequence(fields: &[Vec<u8>]) -> Vec<u8> {
    construct_der(|it| {
        it.write_sequence(|it| fields.iter().for_each(|field| it.next().write_der(field)));
    })
}

/// When a certificate is valid, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    start: i64,
    end: i64,
}

impl Validity {
    /// Returns when all certificates of a chain are valid.
    pub fn of(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let all = chain.iter().filter_map(|it| Parsed::new(it));
        all.map(|it| it.validity).reduce(|one, other| Self {
            start: one.start.max(other.start),
            end: one.end.min(other.end),
        })
    }

    /// Returns the expiry, if there is one.
    pub fn expiry(self) -> Option<i64> {
        Some(self.end).filter(|end| *end < NEVER)
    }

    /// Returns the problem at the time `now` for the certificate that `name` describes.
    pub fn problem(self, now: i64, name: &str, advice: &str) -> Option<Problem> {
        let until = |time: i64| rounded(Duration::from_secs(time.abs_diff(now)));
        let left = self.end - now;
        if left < 0 {
            let text = format!("{name} expired {} ago", until(self.end));
            return Some(Problem::new(ProblemCode::CertificateExpired, text).with_remedy(advice));
        }
        if now < self.start {
            let text = format!("{name} is not valid for another {}", until(self.start));
            return Some(Problem::new(ProblemCode::CertificateNotYetValid, text));
        }
        if left >= EXPIRES_SOON {
            return None;
        }
        let text = format!("{name} expires in {}", until(self.end));
        // Programs that renew certificates do so after about two thirds of the lifetime.
        let is_overdue = left < (self.end - self.start) / 4;
        if is_overdue {
            Some(Problem::new(ProblemCode::CertificateExpires, text).with_remedy(advice))
        } else {
            Some(Problem::new(ProblemCode::CertificateShortLived, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use common::types::Severity;

    use super::*;

    #[test]
    fn a_certificate_causes_an_alarm_before_it_expires() {
        const DAY: i64 = 24 * 3600;
        let on_day = |day, days| {
            let (start, end) = (0, days * DAY);
            let problem = Validity { start, end }.problem(day * DAY, "it", "renew")?;
            Some((problem.severity, problem.sentence()))
        };
        let alarm = |text: &str| Some((Severity::Problem, text.to_owned()));
        assert_eq!(on_day(76, 90), None);
        assert_eq!(on_day(77, 90), alarm("it expires in 13d; renew"));
        assert_eq!(on_day(92, 90), alarm("it expired 2d ago; renew"));
        let early = alarm("it is not valid for another 1d; check the clock");
        assert_eq!(on_day(-1, 90), early);
        let notice = Some((Severity::Notice, "it expires in 2d".to_owned()));
        assert_eq!(on_day(4, 6), notice);
        assert_eq!(on_day(5, 6), alarm("it expires in 1d; renew"));
    }
}
