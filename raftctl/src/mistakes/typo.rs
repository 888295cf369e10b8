//! Points out misspelled namespaces.
//!
//! A write creates a missing namespace, so a typo could go unnoticed without a note. A guess lists all namespaces, so
//! only a command that has not found its namespace makes one.

use common::{
    Client,
    types::{Consistency, ListNamespaces},
};
use similar::get_close_matches;

use crate::output::Output;

/// How similar two names must be, from 0 to 1.
const SIMILARITY: f32 = 0.7;

/// Returns the existing namespace whose name is most similar, if any is.
pub(crate) async fn similar_namespace(name: &str, client: &Client) -> Option<String> {
    let namespaces = client.read(ListNamespaces, Consistency::STALE).await.ok()?;
    let names: Vec<&str> = namespaces.iter().map(|it| it.name.as_str()).collect();
    closest(name, &names).map(str::to_owned)
}

fn closest<'a>(name: &str, names: &[&'a str]) -> Option<&'a str> {
    let others: Vec<&str> = names.iter().copied().filter(|it| *it != name).collect();
    get_close_matches(name, &others, 1, SIMILARITY).pop()
}

/// Notes that a write has created a namespace.
pub(crate) fn note_created(name: &str, output: &Output) {
    output.note(format!("created namespace {name:?}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_is_similar_and_another_word_is_not() {
        let names = ["bank", "default", "sessions"];
        for (typed, meant) in [
            ("defualt", Some("default")),
            ("session", Some("sessions")),
            ("bnak", Some("bank")),
            ("config", None),
            ("default", None),
        ] {
            assert_eq!(closest(typed, &names), meant, "{typed}");
        }
    }
}
