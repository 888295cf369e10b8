//! The source and the destination of a copy, and how the command line names them.

use bytes::Bytes;
use common::types::WatchTarget;

use crate::{
    mistakes::folder,
    output::{
        Failure,
        shell::{option, word},
        text::quote,
    },
};

/// A key or a prefix in a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Side {
    pub(super) namespace: String,
    pub(super) name: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) from: Side,
    pub(super) to: Side,
    pub(super) is_prefix: bool,
}

impl Route {
    /// Reads the words that follow the namespace. `command` is the start of the command line, for hints.
    pub(super) fn parse(
        command: &str,
        namespace: &str,
        prefix: Option<&Bytes>,
        names: &[Bytes],
    ) -> Result<Self, Failure> {
        let forms = || forms(command);
        let (from, to_namespace, to) = match (prefix, names) {
            (None, [to_namespace]) => (Bytes::new(), Some(to_namespace), Bytes::new()),
            (None, [from, to]) | (Some(from), [to]) => (from.clone(), None, to.clone()),
            (None, [from, to_namespace, to]) | (Some(from), [to_namespace, to]) => {
                (from.clone(), Some(to_namespace), to.clone())
            }
            (_, []) => return Err(Failure::usage("the destination is missing", forms())),
            _ => return Err(Failure::usage("there are too many arguments", forms())),
        };
        let to_namespace = to_namespace.map_or(namespace.into(), |it| String::from_utf8_lossy(it));
        let is_like_key = |name: &&str| name.as_bytes().iter().any(folder::is_separator);
        if let Some(name) = [namespace, &to_namespace].into_iter().find(is_like_key) {
            let message = format!("{} is not the name of a namespace", quote(name));
            return Err(Failure::usage(message, forms()));
        }
        let side = |namespace: &str, name| Side {
            namespace: namespace.to_owned(),
            name,
        };
        let route = Self {
            from: side(namespace, from),
            to: side(&to_namespace, to),
            is_prefix: prefix.is_some() || names.len() == 1,
        };
        route.check(command)?;
        Ok(route)
    }

    /// Refuses names that are almost certainly a mistake.
    fn check(&self, command: &str) -> Result<(), Failure> {
        let (from, to) = (&self.from.name, &self.to.name);
        if self.from == self.to {
            let message = "the source and the destination are the same";
            return Err(Failure::usage(message, forms(command)));
        }
        if !self.is_prefix && (from.is_empty() || to.is_empty()) {
            let message = "a key has at least one byte";
            return Err(Failure::usage(message, forms(command)));
        }

        // Refuse to replace a folder by a prefix without a separator: `a/` to `b` would turn `a/x` into `bx`.
        let is_folder = |name: &Bytes| folder::ends_with_separator(name);
        if self.is_prefix && is_folder(from) && !is_folder(to) {
            let separator = from.last().copied().filter(folder::is_separator);
            let mut meant = self.clone();
            meant.to.name = [to, &[separator.unwrap_or(b'/')][..]].concat().into();
            let mut hint = format!("use `{}`", meant.command(command));
            if let Some(other) = self.to_namespace_of_that_name() {
                hint += &format!(", or for another namespace `{}`", other.command(command));
            }
            let message =
                "the new prefix must end with a separator, or the names would run together";
            return Err(Failure::usage(message, hint));
        }

        // Refuse a new key that ends like a folder. For `a/x` to `b/`, the user probably means `b/x`.
        if !self.is_prefix && folder::is_named_like(to) && !is_folder(from) {
            let start = from.iter().rposition(folder::is_separator);
            let mut meant = self.clone();
            meant.to.name = [to, &from[start.map_or(0, |at| at + 1)..]].concat().into();
            let message = format!("the new key {} ends like a folder", quote(to));
            let hint = format!(
                "name the whole key, as in `{}`; all keys of a folder need --prefix",
                meant.command(command)
            );
            return Err(Failure::usage(message, hint));
        }

        Ok(())
    }

    /// Returns the route that the user means if the new name was meant as a namespace.
    fn to_namespace_of_that_name(&self) -> Option<Self> {
        let name = str::from_utf8(&self.to.name).ok()?;
        let is_possible = self.is_within_namespace()
            && name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && !name.as_bytes().iter().any(folder::is_separator)
            && name != self.from.namespace;
        let to = Side {
            namespace: name.to_owned(),
            name: self.from.name.clone(),
        };
        is_possible.then(|| Self { to, ..self.clone() })
    }

    pub(super) fn is_within_namespace(&self) -> bool {
        self.from.namespace == self.to.namespace
    }

    /// Whether it takes all keys of a namespace, and keeps their names.
    pub(super) fn is_whole_namespace(&self) -> bool {
        self.from.name.is_empty() && self.to.name.is_empty()
    }

    pub(super) fn source(&self) -> WatchTarget {
        match self.is_prefix {
            true => WatchTarget::Prefix(self.from.name.clone()),
            false => WatchTarget::Key(self.from.name.clone()),
        }
    }

    /// Returns the new name of a key of the source.
    pub(super) fn new_key(&self, key: &Bytes) -> Bytes {
        replace_start(key, &self.from.name, &self.to.name)
    }

    /// Reverses [`Route::new_key`].
    pub(super) fn old_key(&self, new_key: &Bytes) -> Bytes {
        replace_start(new_key, &self.to.name, &self.from.name)
    }

    /// Whether the destination is a part of the source.
    pub(super) fn contains_destination(&self) -> bool {
        self.is_inside(&self.to, &self.from)
    }

    /// Whether the destination is a part of the source, and has this key. So no key is copied twice.
    pub(super) fn is_at_destination(&self, key: &[u8]) -> bool {
        self.contains_destination() && key.starts_with(&self.to.name)
    }

    /// Whether the source is a part of the destination, and would get this new key.
    pub(super) fn lands_in_source(&self, new_key: &[u8]) -> bool {
        self.is_inside(&self.from, &self.to) && new_key.starts_with(&self.from.name)
    }

    /// Whether one prefix is a part of the other.
    pub(super) fn is_nested(&self) -> bool {
        self.is_inside(&self.from, &self.to) || self.contains_destination()
    }

    fn is_inside(&self, inner: &Side, outer: &Side) -> bool {
        self.is_prefix && self.is_within_namespace() && inner.name.starts_with(&outer.name)
    }

    /// Returns the command line for this route. `command` is its start, such as `raftctl mv`.
    pub(super) fn command(&self, command: &str) -> String {
        let (from, to) = (&self.from, &self.to);
        let mut line = format!("{command} {}", word(&from.namespace));
        if self.is_whole_namespace() {
            return format!("{line} {}", word(&to.namespace));
        }
        let mut names = Vec::new();
        match self.is_prefix {
            true => line += &option("prefix", &from.name),
            false => names.push(&from.name[..]),
        }
        if !self.is_within_namespace() {
            names.push(to.namespace.as_bytes());
        }
        names.push(&to.name);
        line + &operands(&names)
    }
}

/// Returns the last arguments of a command line, each after a space. None of them is taken for an option.
fn operands(names: &[&[u8]]) -> String {
    let has_dash = names.iter().any(|name| name.starts_with(b"-"));
    let words = names.iter().map(|name| format!(" {}", word(name)));
    String::from(if has_dash { " --" } else { "" }) + &String::from_iter(words)
}

/// Returns the hint for arguments that fit no form.
pub(super) fn forms(command: &str) -> String {
    format!(
        "use `{command} NS KEY NEW_KEY` or `{command} NS --prefix P NEW_P`, with another namespace before the new \
         name if you need one; `{command} NS TO_NS` takes all keys"
    )
}

fn replace_start(key: &Bytes, old: &Bytes, new: &Bytes) -> Bytes {
    debug_assert!(key.starts_with(old));
    match old == new {
        true => key.clone(),
        false => [new, &key[old.len()..]].concat().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses arguments that are separated by spaces. `''` is an empty one.
    fn parse(line: &str) -> Result<Route, Failure> {
        let words = line.split(' ').filter(|it| *it != "--");
        let mut words = Vec::from_iter(words.map(|it| Bytes::from(it.replace("''", ""))));
        let prefix = words.iter().position(|it| it == "--prefix");
        let prefix = prefix.and_then(|at| words.drain(at..at + 2).next_back());
        let namespace = str::from_utf8(&words[0]).unwrap();
        Route::parse("cp", namespace, prefix.as_ref(), &words[1..])
    }

    #[test]
    fn each_form_renames_its_keys_and_is_printed_as_typed() {
        for (line, key, namespace, new_key) in [
            ("n a b", "a", "n", "b"),
            ("n a m a", "a", "m", "a"),
            ("n -- -a b", "-a", "n", "b"),
            ("n --prefix a/ b/c/", "a/x", "n", "b/c/x"),
            ("n --prefix v1 v2", "v1.x", "n", "v2.x"),
            ("n --prefix a/ m ''", "a/x", "m", "x"),
            ("n --prefix '' old/", "x", "n", "old/x"),
            ("n m", "x", "m", "x"),
        ] {
            let route = parse(line).unwrap();
            assert_eq!(route.to.namespace, namespace);
            assert_eq!(route.new_key(&key.into()), new_key);
            assert_eq!(route.old_key(&new_key.into()), key);
            assert_eq!(route.command("cp"), format!("cp {line}"));
        }
    }

    #[test]
    fn a_wrong_guess_is_told_the_right_form() {
        for (line, expected) in [
            ("n", "the destination is missing"),
            ("n --prefix a/", "the destination is missing"),
            ("n --prefix a/ m b/ c/", "too many"),
            ("n n", "are the same"),
            ("n a n a", "are the same"),
            ("n a ''", "at least one byte"),
            ("n app/a", "\"app/a\" is not the name of a namespace"),
            ("n:a m:a", "\"n:a\" is not the name of a namespace"),
            ("n a/x b/", "`cp n a/x b/x`"),
            ("n --prefix a: b", "`cp n --prefix a: b:`"),
            ("n --prefix a/ m", "`cp n --prefix a/ m a/`"),
        ] {
            let found = parse(line).unwrap_err().in_full();
            assert!(found.contains(expected), "{line}: {found}");
        }
    }
}
