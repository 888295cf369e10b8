//! Tokens: secrets that nodes and clients present to a closed cluster.
//!
//! ```text
//! rnj_ or rnt_, then in base32: the hash of the cluster's CA key (32 bytes), random bytes (20)
//! ```
//!
//! A token with `rnj_` lets a node join the cluster, one with `rnt_` is for clients. The hash tells
//! the holder which servers belong to the cluster, so that it sends the token to no other server. It
//! needs no certificate file.
//!
//! The cluster stores only [`Token::hash`]. The random bytes cannot be guessed, so a plain SHA-256 is
//! enough.

use std::{fmt, str::FromStr};

use data_encoding::{BASE32_NOPAD, DecodeError};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use sha2::{Digest, Sha256};

/// The SHA-256 of a public key (its SubjectPublicKeyInfo in DER).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash([u8; 32]);

impl KeyHash {
    /// Hashes a SubjectPublicKeyInfo.
    pub fn of(public_key: &[u8]) -> Self {
        Self(Sha256::digest(public_key).into())
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&encode(&self.0))
    }
}

impl fmt::Debug for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for KeyHash {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let bytes = decode(text).map_err(|_| InvalidToken)?;
        bytes.try_into().map(Self).map_err(|_| InvalidToken)
    }
}

impl Serialize for KeyHash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for KeyHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let hash = text.parse();
        hash.map_err(|_| D::Error::custom("this is not the hash of a key"))
    }
}

/// The purpose of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// A node joins the cluster.
    Join,
    /// A client reads and writes.
    Client,
}

impl TokenKind {
    fn prefix(self) -> &'static str {
        match self {
            Self::Join => "rnj_",
            Self::Client => "rnt_",
        }
    }
}

/// A secret for a closed cluster. `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    kind: TokenKind,
    ca: KeyHash,
    random: [u8; 20],
}

/// The SHA-256 of a token. The cluster stores it instead of the token.
pub type TokenHash = [u8; 32];

/// Names a token: the first bytes of its hash, in hexadecimal. It is not a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenId(pub u64);

impl From<&TokenHash> for TokenId {
    fn from(hash: &TokenHash) -> Self {
        let [a, b, c, d, e, f, g, h, ..] = *hash;
        Self(u64::from_be_bytes([a, b, c, d, e, f, g, h]))
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for TokenId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = u64::from_str_radix(text, 16).map(Self);
        id.map_err(|_| "the id of a token has 16 hexadecimal digits")
    }
}

impl Token {
    /// Creates a token for the cluster with this CA.
    pub fn generate(kind: TokenKind, ca: KeyHash) -> Self {
        Self {
            kind,
            ca,
            random: rand::random(),
        }
    }

    /// Returns what the token is for.
    pub fn kind(&self) -> TokenKind {
        self.kind
    }

    /// Returns the hash of the CA key of the cluster.
    pub fn ca(&self) -> KeyHash {
        self.ca
    }

    /// Returns the hash of the token. It reveals nothing about the token.
    pub fn hash(&self) -> TokenHash {
        Sha256::digest(self.reveal()).into()
    }

    /// Returns the secret text.
    pub fn reveal(&self) -> String {
        let bytes = [&self.ca.0[..], &self.random].concat();
        format!("{}{}", self.kind.prefix(), encode(&bytes))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}...", self.kind.prefix())
    }
}

/// The text is not a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a complete token: it has 88 characters and starts with rnt_ or rnj_")]
pub struct InvalidToken;

impl FromStr for Token {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let kinds = [TokenKind::Join, TokenKind::Client];
        let mut found = kinds
            .into_iter()
            .filter_map(|kind| Some((kind, text.trim().strip_prefix(kind.prefix())?)));
        let (kind, rest) = found.next().ok_or(InvalidToken)?;
        let bytes = decode(rest).map_err(|_| InvalidToken)?;
        let (ca, random) = bytes.split_first_chunk().ok_or(InvalidToken)?;
        Ok(Self {
            kind,
            ca: KeyHash(*ca),
            random: random.try_into().map_err(|_| InvalidToken)?,
        })
    }
}

impl Serialize for Token {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.reveal())
    }
}

impl<'de> Deserialize<'de> for Token {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

/// Returns a message without the secrets of the tokens and URLs in it. An error may quote its input, and end up in a log.
pub fn redact(message: &str) -> String {
    // The hash of the CA comes first, so anything shorter has no secret.
    let public = BASE32_NOPAD.encode_len(size_of::<KeyHash>()) - 1;

    let mut redacted = message.to_owned();
    for prefix in [TokenKind::Join, TokenKind::Client].map(TokenKind::prefix) {
        for rest in message.split(prefix).skip(1) {
            let length = rest.bytes().take_while(u8::is_ascii_alphanumeric).count();
            if length > public {
                redacted = redacted.replace(&rest[..length], "...");
            }
        }
    }

    let words = message.split(|letter: char| letter.is_whitespace() || letter == '"');
    for (before, secret) in words.filter_map(credentials) {
        redacted = redacted.replace(&format!("{before}{secret}@"), &format!("{before}...@"));
    }
    redacted
}

/// Finds the user information of a URL, or the password of `USER:PASSWORD@HOST:PORT`. Returns the delimiter before
/// it, too.
fn credentials(word: &str) -> Option<(&'static str, &str)> {
    let (start, host) = word.rsplit_once('@')?;
    let has_port = |address: &str| {
        address.split(':').skip(1).any(|rest| {
            let mut numbers = rest.split(|letter: char| !letter.is_ascii_alphanumeric());
            numbers.next().unwrap_or_default().parse::<u16>().is_ok()
        })
    };

    // Without a scheme, only the port tells an address from a key such as `user:ada@example.com`.
    let Some((_, user)) = start.split_once("://") else {
        let (_, password) = start.split_once(':')?;
        return has_port(host).then_some((":", password));
    };

    // A slash after the host starts the path, but a pasted password may have one, too.
    let is_path = user
        .split_once('/')
        .is_some_and(|(first, _)| !first.contains(':') || (has_port(first) && !has_port(host)));
    // A hint spells the syntax as `[USER@]`.
    let is_syntax = user.starts_with('[');
    (!is_path && !is_syntax && !user.is_empty()).then_some(("://", user))
}

fn encode(bytes: &[u8]) -> String {
    BASE32_NOPAD.encode(bytes).to_ascii_lowercase()
}

fn decode(text: &str) -> Result<Vec<u8>, DecodeError> {
    BASE32_NOPAD.decode(text.to_ascii_uppercase().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_back_and_a_changed_one_is_rejected() {
        let ca = KeyHash::of(b"key");
        for kind in [TokenKind::Join, TokenKind::Client] {
            let token = Token::generate(kind, ca);
            let text = token.reveal();
            assert_eq!(text.parse(), Ok(token.clone()));
            assert_eq!((token.kind(), token.ca()), (kind, ca));
            assert_ne!(token.hash(), Token::generate(kind, ca).hash());
            for wrong in [&text[1..], &text[..87], &format!("{text}a"), "rnt_", ""] {
                assert_eq!(wrong.parse::<Token>(), Err(InvalidToken), "{wrong}");
            }
        }
    }

    #[test]
    fn a_message_keeps_no_token() {
        let token = Token::generate(TokenKind::Join, KeyHash::of(b"key")).reveal();
        let message = format!("'\"{token}x\"' or {} is no key rnt_list", &token[..80]);
        assert_eq!(
            redact(&message),
            "'\"rnj_...\"' or rnj_... is no key rnt_list"
        );
    }

    #[test]
    fn a_message_keeps_no_password() {
        for (message, redacted) in [
            ("'redis://:secret@a:1/0'", "'redis://...@a:1/0'"),
            ("no redis://ada:se/c@ret@a", "no redis://...@a"),
            ("redis://secret@a", "redis://...@a"),
            ("read :secret@a:1: no file", "read :...@a:1: no file"),
        ] {
            assert_eq!(redact(message), redacted);
        }
        for message in [
            "use redis://[USER@]HOST[:PORT]",
            "key user:ada@example.com: not found",
            "http://a:1/v1/kv/users/ada@example.com",
        ] {
            assert_eq!(redact(message), message);
        }
    }

    #[test]
    fn debug_hides_the_secret() {
        let token = Token::generate(TokenKind::Client, KeyHash::of(b"key"));
        assert_eq!(format!("{:?}", Some(token)), "Some(rnt_...)");
    }
}
