//! The fields of a certificate that rustls and rcgen do not expose (RFC 5280, section 4.1).

use std::time::Duration;

use common::{
    json::time::rounded,
    token::KeyHash,
    types::{Problem, ProblemCode},
};
use rcgen::{KeyPair, SigningKey};
use rustls::pki_types::CertificateDer;
use yasna::{Tag, construct_der, models::ObjectIdentifier, parse_der, tags::TAG_UTCTIME};

const KEY_IDENTIFIER: &[u64] = &[2, 5, 29, 14];
const KEY_USAGE: &[u64] = &[2, 5, 29, 15];
const BASIC_CONSTRAINTS: &[u64] = &[2, 5, 29, 19];
const EXTENDED_KEY_USAGE: &[u64] = &[2, 5, 29, 37];
const SERVER_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 1];

/// `keyCertSign` in the first byte of the key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;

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
    validity: Validity,
    extensions: Vec<(ObjectIdentifier, Vec<u8>)>,
}

impl Parsed {
    pub(super) fn new(certificate: &[u8]) -> Option<Self> {
        // A certificate is a sequence whose first element has the signed fields.
        let signed = fields(fields(certificate)?.first()?)?;

        // The version has the tag 0, and is optional: version 1 starts with the serial number, and has no extensions.
        let has_version = explicit(signed.first()?, 0).is_some();
        let [
            _serial,
            _algorithm,
            issuer,
            validity,
            subject,
            key,
            rest @ ..,
        ] = &signed[usize::from(has_version)..]
        else {
            return None;
        };
        let validity = fields(validity)?;

        // The extensions have the tag 3. Each has its id first and its value last, with an optional flag in between.
        let extensions = match rest.iter().find_map(|field| explicit(field, 3)) {
            Some(extensions) => fields(&extensions)?,
            None => Vec::new(),
        };
        let extension = |der: &Vec<u8>| {
            let parts = fields(der)?;
            let id = parse_der(parts.first()?, |it| it.read_oid()).ok()?;
            Some((id, parse_der(parts.last()?, |it| it.read_bytes()).ok()?))
        };

        Some(Self {
            issuer: issuer.clone(),
            subject: subject.clone(),
            key: KeyHash::of(key),
            validity: Validity {
                start: time(validity.first()?)?,
                end: time(validity.get(1)?)?,
            },
            extensions: extensions.iter().filter_map(extension).collect(),
        })
    }

    fn extension(&self, id: &[u64]) -> Option<&[u8]> {
        let mut extensions = self.extensions.iter();
        let (_, value) = extensions.find(|(found, _)| found.components() == id)?;
        Some(value)
    }

    /// Returns the identifier by which certificates refer to the key of this one.
    pub(super) fn key_identifier(&self) -> Option<Vec<u8>> {
        parse_der(self.extension(KEY_IDENTIFIER)?, |it| it.read_bytes()).ok()
    }

    /// Checks that the extensions allow signing the certificates of servers.
    pub(super) fn check_authority(&self) -> Result<(), &'static str> {
        let is_ca =
            |constraints: &[u8]| parse_der(fields(constraints)?.first()?, |it| it.read_bool()).ok();
        if self.extension(BASIC_CONSTRAINTS).and_then(is_ca) != Some(true) {
            return Err("its certificate is not that of a CA: basicConstraints lacks CA:TRUE");
        }
        let signs = |usage: &[u8]| {
            let bits = parse_der(usage, |it| it.read_bitvec_bytes());
            bits.is_ok_and(|(bits, _)| bits.first().is_some_and(|it| it & SIGNS_CERTIFICATES != 0))
        };
        if !self.extension(KEY_USAGE).is_none_or(signs) {
            return Err("the keyUsage of its certificate lacks keyCertSign");
        }
        let serves = |usage: &[u8]| {
            let purposes = parse_der(usage, |it| it.collect_sequence_of(|it| it.read_oid()));
            purposes.is_ok_and(|all| all.iter().any(|it| it.components() == SERVER_AUTH))
        };
        match self.extension(EXTENDED_KEY_USAGE).is_none_or(serves) {
            true => Ok(()),
            false => Err("the extendedKeyUsage of its certificate lacks serverAuth"),
        }
    }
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

/// Returns the content of a field if it has this tag.
fn explicit(field: &[u8], tag: u64) -> Option<Vec<u8>> {
    let tag = Tag::context(tag);
    parse_der(field, |it| it.read_tagged(tag, |it| it.read_der())).ok()
}

fn time(field: &[u8]) -> Option<i64> {
    let time = parse_der(field, |time| match time.lookahead_tag()? {
        TAG_UTCTIME => Ok(*time.read_utctime()?.datetime()),
        _ => Ok(*time.read_generalized_time()?.datetime()),
    });
    Some(time.ok()?.unix_timestamp())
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
