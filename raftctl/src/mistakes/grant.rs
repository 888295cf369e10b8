//! Advises a grant for the keys that a command needs, instead of one for the whole namespace.

use common::{Error, types::Grant};

use super::folder;
use crate::output::{Failure, shell::word, text::quote};

/// Explains a refusal, if a grant for less than the namespace is enough. `keys` is a namespace and a key or prefix.
pub(crate) fn explain(error: &Error, keys: (&str, &[u8])) -> Option<Failure> {
    let Error::Forbidden { user, missing } = error else {
        return None;
    };
    let (prefix, grant) = narrower(missing, keys)?;

    let message = format!("user {user} lacks the grant {missing}; a narrower one is enough");
    let (prefix, user, grant) = (quote(prefix), word(user), word(grant));
    let failure = Failure::Api(error.clone()).with_message(message);
    Some(failure.with_hint(format!(
        "an admin can allow the keys that begin with {prefix}: `raftctl user set {user} --add {grant}`"
    )))
}

/// Returns the folder of a key and the grant for it. The cluster always names the grant for the whole namespace.
fn narrower<'a>(missing: &Grant, (namespace, key): (&str, &'a [u8])) -> Option<(&'a str, String)> {
    let (Grant::Read(scope) | Grant::Write(scope)) = missing else {
        return None;
    };
    let end = key.iter().rposition(folder::is_separator);
    let prefix = str::from_utf8(key.get(..end.map_or(key.len(), |end| end + 1))?).ok()?;
    (*scope == namespace.into() && !prefix.is_empty())
        .then(|| (prefix, format!("{missing}/{prefix}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_grant_covers_the_folder_of_the_key() {
        let table: [(&str, &[u8], Option<&str>); 7] = [
            ("write:shop", b"app/a/pool", Some("write:shop/app/a/")),
            ("read:shop", b"user:1", Some("read:shop/user:")),
            ("read:shop", b"pool", Some("read:shop/pool")),
            ("read:shop", b"", None),
            ("read:shop", b"\xff/a", None),
            ("read:other", b"pool", None),
            ("manage:shop", b"pool", None),
        ];
        for (missing, key, expected) in table {
            let found = narrower(&missing.parse().unwrap(), ("shop", key));
            assert_eq!(found.map(|it| it.1).as_deref(), expected, "{missing}");
        }
    }
}
