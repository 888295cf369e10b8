//! Keeps the saved addresses of a context equal to those of the members.
//!
//! The first address is that of the login. It may be a tunnel or a load balancer, so it stays unless this
//! process sees its member leave.

use std::sync::{Mutex, PoisonError};

use super::contexts::Contexts;
use crate::output::Failure;

/// The context that a command uses.
#[derive(Debug)]
pub(crate) struct Saved {
    pub(crate) name: String,
    addresses: Mutex<Addresses>,
}

#[derive(Debug)]
struct Addresses {
    in_file: Vec<String>,
    /// The members that the cluster last reported to this process.
    members: Vec<String>,
}

impl Saved {
    pub(super) fn new(name: &str, in_file: Vec<String>) -> Self {
        let members = Vec::new();
        Self {
            name: name.to_owned(),
            addresses: Mutex::new(Addresses { in_file, members }),
        }
    }

    /// Saves the client addresses of the members, if they have changed.
    pub(crate) fn follow(&self, members: Vec<String>) -> Result<(), Failure> {
        let mut known = self
            .addresses
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(new) = known.updated(&members) {
            Contexts::readdress(&self.name, &known.in_file, &new)?;
            known.in_file = new;
        }
        // A second reply from another cluster must not confirm the first.
        if known.is_same_cluster(&members) {
            known.members = members;
        }
        Ok(())
    }
}

impl Addresses {
    /// Whether the saved addresses show that these members are those of the context. The address of the login
    /// is not enough, because another open cluster may have taken over the port of a tunnel.
    fn is_same_cluster(&self, members: &[String]) -> bool {
        let trusts_login = self.in_file.len() == 1 || !self.members.is_empty();
        let mut saved = self.in_file.iter().skip(usize::from(!trusts_login));
        saved.any(|it| members.contains(it))
    }

    /// Returns the addresses to save, if they differ from those in the file.
    fn updated(&self, members: &[String]) -> Option<Vec<String>> {
        if !self.is_same_cluster(members) {
            return None;
        }
        let login = self.in_file.first().filter(|it| !self.members.contains(it));
        let mut new = self.in_file.clone();
        new.retain(|it| members.contains(it) || Some(it) == login);
        let added = members.iter().filter(|it| !self.in_file.contains(it));
        new.extend(added.cloned());
        (new != self.in_file).then_some(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_follow_the_members_and_a_tunnel_stays() {
        let list = |text: &str| {
            text.split_whitespace()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        for (in_file, before, now, expected) in [
            ("b a", "", "a b", None),
            ("a b c", "", "a b d", Some("a b d")),
            ("a", "", "a b", Some("a b")),
            ("tunnel a b", "", "tunnel", None),
            ("tunnel a b", "a b", "b c", Some("tunnel b c")),
            ("a b", "a b", "b", Some("b")),
            ("tunnel1 tunnel2", "", "a b", None),
            ("a b", "a b", "", None),
        ] {
            let known = Addresses {
                in_file: list(in_file),
                members: list(before),
            };
            assert_eq!(known.updated(&list(now)), expected.map(list), "{in_file}");
        }
    }
}
