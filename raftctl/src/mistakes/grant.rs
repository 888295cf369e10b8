//! Advises grants for the keys that a command needs, instead of one for the whole namespace.
//!
//! The cluster names a grant for the whole namespace, and only for the first request that it refuses. For a lease, it
//! names `write:default`, although any grant to write is enough. So each command lists its [`Need`]s, and the advice
//! has a grant for the folder of each: `write:shop/app/` for a put of `app/pool`.
//!
//! For the lease of another user, the cluster names `admin`. The advice is then to get a new lease instead.

use common::{
    Client, Error,
    types::{Consistency, Grant, LeaseId, Scope, WhoAmI},
};

use super::folder;
use crate::output::{Failure, command, hint, shell::word};

/// The maximum number of grants in one advice. A transaction may need thousands.
const MAX_GRANTS: usize = 10;

/// A key or prefix that a command reads or writes.
pub(crate) struct Need<'a> {
    namespace: &'a str,
    key: Vec<u8>,
    is_write: bool,
}

impl<'a> Need<'a> {
    pub(crate) fn read(namespace: &'a str, key: &[u8]) -> Self {
        Self {
            namespace,
            key: key.to_vec(),
            is_write: false,
        }
    }

    pub(crate) fn write(namespace: &'a str, key: &[u8]) -> Self {
        Self {
            is_write: true,
            ..Self::read(namespace, key)
        }
    }

    /// Returns the need of a lock or an election. Its contenders have the keys `NAME/LEASE`.
    pub(crate) fn queue(namespace: &'a str, name: &str, joins: bool) -> Self {
        Self {
            namespace,
            key: format!("{name}/").into_bytes(),
            is_write: joins,
        }
    }

    fn is_met_by(&self, grant: &Grant) -> bool {
        match self.is_write {
            true => grant.lets_write(self.namespace, &self.key),
            false => grant.lets_read(self.namespace, &self.key),
        }
    }

    /// Returns the folder of the key, or the key if it has none. A grant is text, so only leading UTF-8 counts.
    fn folder(&self) -> &str {
        let text = self
            .key
            .utf8_chunks()
            .next()
            .map_or("", |chunk| chunk.valid());
        match text.as_bytes().iter().rposition(folder::is_separator) {
            Some(end) => &text[..=end],
            None => text,
        }
    }

    /// Returns the grant for the folder, or `None` if a grant would read the namespace as a pattern or a path.
    fn grant(&self) -> Option<Grant> {
        let scope = Scope::from(self.namespace);
        let namespace = scope.namespace().filter(|name| !name.contains('/'))?;
        let right = if self.is_write { "write" } else { "read" };
        format!("{right}:{namespace}/{}", self.folder())
            .parse()
            .ok()
    }
}

/// Explains a refusal with the grants that the user lacks for `needs`. Returns `None` if the error is as good.
pub(crate) async fn explain(error: &Error, needs: &[Need<'_>], client: &Client) -> Option<Failure> {
    if needs.is_empty() || refused_scope(error).is_none() {
        return None;
    }

    // If the user's grants are unknown, advise one for each need.
    let sender = client.read(WhoAmI, Consistency::STALE).await;
    let held = sender.map(|sender| sender.grants).unwrap_or_default();
    advise(error, &lacking(needs, &held)?)
}

/// Like [`explain`], for a command that only writes one key or prefix. It sends no request.
pub(crate) fn explain_write(error: &Error, (namespace, key): (&str, &[u8])) -> Option<Failure> {
    if *refused_scope(error)? != Scope::from(namespace) {
        return None;
    }
    advise(error, &[Need::write(namespace, key).grant()?])
}

/// Explains the refusal of a lease that has no keys yet.
pub(crate) fn explain_lease(error: Error) -> Failure {
    let Error::Forbidden {
        user,
        missing: Grant::Write(_),
    } = &error
    else {
        return error.into();
    };

    let message = format!("user {user} lacks a grant to write, which a lease needs");
    let hint = format!(
        "a grant on any prefix is enough; an admin can run `raftctl user set {} --add write:NS/PREFIX`",
        word(user)
    );
    Failure::Api(error).with_message(message).with_hint(hint)
}

/// Explains the refusal of another user's lease, for which the cluster advises the grant `admin`.
///
/// `leases` has those that the request names. The request must have no other reason to need `admin`.
pub(crate) fn explain_foreign_lease(error: &Error, leases: &[LeaseId]) -> Option<Failure> {
    let Error::Forbidden {
        missing: Grant::Admin,
        ..
    } = error
    else {
        return None;
    };

    // The error does not say which lease was refused.
    let first = leases.first()?;
    let lease = match leases.iter().all(|id| id == first) {
        true => format!("lease {first}"),
        false => "one of the leases".to_owned(),
    };

    let message = format!("{lease} belongs to another user; only its owner or an admin may use it");
    let failure = Failure::Api(error.clone()).with_message(message);
    Some(failure.with_hint(hint![command("lease grant TTL"), " creates your own lease"]))
}

/// Returns the scope that an error names, if it refuses to read or write keys.
fn refused_scope(error: &Error) -> Option<&Scope> {
    match error {
        Error::Forbidden {
            missing: Grant::Read(scope) | Grant::Write(scope),
            ..
        } => Some(scope),
        _ => None,
    }
}

/// Returns the grants to add to `held`. It stops as soon as they are more than [`MAX_GRANTS`].
fn lacking(needs: &[Need<'_>], held: &[Grant]) -> Option<Vec<Grant>> {
    // Writes and short folders come first, because their grants may also meet other needs.
    let mut needs = Vec::from_iter(needs);
    needs.sort_by_key(|need| (!need.is_write, need.folder().len()));

    let mut added: Vec<Grant> = Vec::new();
    for need in needs {
        if added.len() > MAX_GRANTS {
            break;
        }
        if !held.iter().chain(&added).any(|grant| need.is_met_by(grant)) {
            added.push(need.grant()?);
        }
    }
    Some(added)
}

/// Replaces the grant that a refusal names with `grants`.
fn advise(error: &Error, grants: &[Grant]) -> Option<Failure> {
    let Error::Forbidden { user, missing } = error else {
        return None;
    };

    let shown = Vec::from_iter(grants.iter().take(MAX_GRANTS).map(Grant::to_string));
    let lack = match grants {
        [] => return None,
        [only] if only == missing => return None,
        [only] if only.to_string().starts_with(&format!("{missing}/")) => {
            format!("the grant {missing}; a narrower one is enough")
        }
        [only] => format!("the grant {only}"),
        _ if grants.len() > MAX_GRANTS => format!("the grants {} and more", shown.join(", ")),
        _ => format!("the grants {}", shown.join(", ")),
    };

    let words = Vec::from_iter(shown.iter().map(word));
    let failure = Failure::Api(error.clone()).with_message(format!("user {user} lacks {lack}"));
    Some(failure.with_hint(format!(
        "an admin can run `raftctl user set {} --add {}`; a grant covers all keys that begin with its prefix",
        word(user),
        words.join(" ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advised(needs: &[Need<'_>], held: &str) -> Option<String> {
        let grants = lacking(needs, &[held.parse().unwrap()])?;
        Some(Vec::from_iter(grants.iter().map(Grant::to_string)).join(" "))
    }

    #[test]
    fn the_advised_grant_covers_the_folder_of_the_key() {
        for (need, expected) in [
            (
                Need::write("shop", b"app/a/pool"),
                Some("write:shop/app/a/"),
            ),
            (Need::read("shop", b"user:1"), Some("read:shop/user:")),
            (Need::read("shop", b"pool"), Some("read:shop/pool")),
            (Need::read("shop", b""), Some("read:shop")),
            (Need::read("shop", b"\xff/a"), Some("read:shop")),
            (Need::read("shop", b"a/\xff/b"), Some("read:shop/a/")),
            (
                Need::queue("shop", "a/job", true),
                Some("write:shop/a/job/"),
            ),
            (Need::read("*", b"pool"), None),
            (Need::read("shop/app", b"pool"), None),
        ] {
            assert_eq!(advised(&[need], "monitor").as_deref(), expected);
        }
    }

    #[test]
    fn no_grant_is_advised_that_another_one_covers() {
        let needs = [
            Need::read("shop", b"a/1"),
            Need::write("shop", b"a/b/1"),
            Need::write("shop", b"a/2"),
            Need::read("shop", b"held/1"),
            Need::read("other", b"a/1"),
        ];
        let found = advised(&needs, "read:shop/held/");
        assert_eq!(found.as_deref(), Some("write:shop/a/ read:other/a/"));
    }

    #[test]
    fn the_lease_of_another_user_does_not_lead_to_the_grant_admin() {
        let lacks = |missing| Error::Forbidden {
            user: "web".to_owned(),
            missing,
        };
        let error = lacks(Grant::Admin);

        let failure = explain_foreign_lease(&error, &[178, 178]).unwrap();
        assert_eq!(
            failure.in_full(),
            "lease 178 belongs to another user; only its owner or an admin may use it \
             (`raftctl lease grant TTL` creates your own lease)"
        );
        assert_eq!((failure.exit().0, failure.code()), (8, "forbidden"));

        let failure = explain_foreign_lease(&error, &[178, 179]).unwrap();
        assert!(failure.to_string().starts_with("one of the leases "));

        assert!(explain_foreign_lease(&error, &[]).is_none());
        assert!(explain_foreign_lease(&lacks(Grant::Write("shop".into())), &[178]).is_none());
    }

    #[test]
    fn the_refusal_of_a_lease_does_not_lead_to_the_default_namespace() {
        let error = Error::Forbidden {
            user: "web".to_owned(),
            missing: Grant::Write("default".into()),
        };
        let grant = Need::queue("shop", "job", true).grant().unwrap();
        let failure = advise(&error, &[grant]).unwrap();
        assert_eq!(
            failure.to_string(),
            "user web lacks the grant write:shop/job/"
        );
        assert_eq!(
            failure.hint().unwrap().to_string(),
            "an admin can run `raftctl user set web --add write:shop/job/`; \
             a grant covers all keys that begin with its prefix"
        );
        assert!(!explain_lease(error).to_string().contains("default"));
    }
}
