//! The commands that errors and warnings offer. Each must run as it is printed.

use raftnoded_base::process::shell::quoted;

use super::Choice;

/// The options that have no value, so the word after them may be the place.
const SWITCHES: [&str; 3] = ["--latest", "--salvage", "--settings"];

/// The command line of `restore` or `extract`, which can be repeated for another place or state.
#[derive(Clone, Debug)]
pub(crate) struct CommandLine {
    /// The place as the user has written it.
    place: String,
    /// The quoted words before and after it.
    before: Vec<String>,
    after: Vec<String>,
    /// The namespace that `extract` prints. `restore` has none.
    namespace: Option<String>,
}

impl CommandLine {
    /// Takes the arguments of the program. It drops `--latest`, `--before` and the secret `--token`.
    pub(crate) fn new(
        mut words: impl Iterator<Item = String>,
        place: &str,
        namespace: Option<&str>,
    ) -> Self {
        let mut before = vec!["raftnoded".to_owned()];
        let mut after = None::<Vec<String>>;
        let mut is_value = false;

        while let Some(word) = words.next() {
            let needs_value =
                word.starts_with("--") && !word.contains('=') && !SWITCHES.contains(&&*word);

            match word.split_once('=') {
                Some(("--before" | "--token", _)) => {}
                None if word == "--before" || word == "--token" => {
                    words.next();
                    continue;
                }
                None if word == "--latest" => {}
                None if word == "--" => continue,
                _ if word == place && after.is_none() && !is_value => after = Some(Vec::new()),
                _ => after.as_mut().unwrap_or(&mut before).push(quoted(&word)),
            }
            is_value = needs_value;
        }

        // After a switch that this module does not know, the place looks like a value.
        if after.is_none()
            && let Some(position) = before.iter().rposition(|word| *word == quoted(place))
        {
            after = Some(before.split_off(position + 1));
            before.pop();
        }

        Self {
            place: place.to_owned(),
            before,
            after: after.unwrap_or_default(),
            namespace: namespace.map(str::to_owned),
        }
    }

    /// Returns the same command line with another place.
    pub(super) fn moved_to(&self, place: &str) -> Self {
        Self {
            place: place.to_owned(),
            ..self.clone()
        }
    }

    /// Returns this command for another state.
    pub(super) fn with_choice(&self, choice: Choice) -> String {
        self.with_place(&self.place, choice)
    }

    /// Returns this command for a state in another place.
    pub(super) fn with_place(&self, place: &str, choice: Choice) -> String {
        let middle = [argument(place)];
        let words = [&self.before[..], &middle, &self.after].concat();
        format!("{} {choice}", words.join(" "))
    }

    /// Returns the advice to salvage the state that this command could not read.
    pub(super) fn salvage(&self, choice: Choice) -> String {
        self.salvage_in(&self.place, choice)
    }

    /// The same for another place.
    pub(super) fn salvage_in(&self, place: &str, choice: Choice) -> String {
        let namespace = self.namespace.as_deref().unwrap_or(ANY_NAMESPACE);
        salvage(&format!("{} {choice}", argument(place)), namespace)
    }

    pub(super) fn is_restore(&self) -> bool {
        self.namespace.is_none()
    }
}

/// Each new cluster has this namespace. If a backup lacks it, `extract` names the others.
pub(super) const ANY_NAMESPACE: &str = "default";

/// Returns the command that lists the backups below a URL.
pub(super) fn list(place: &str) -> String {
    format!("raftnoded restore {} --list", argument(place))
}

/// Returns the advice to salvage one backup.
pub(super) fn salvage_file(place: &str, namespace: &str) -> String {
    salvage(&argument(place), namespace)
}

fn salvage(source: &str, namespace: &str) -> String {
    let namespace = quoted(namespace);
    format!(
        "This prints what is left of one namespace, and names what is lost: \
         `raftnoded extract {source} --namespace={namespace} --salvage`"
    )
}

/// Returns a path or a URL as a word that is no option.
fn argument(place: &str) -> String {
    match place.starts_with('-') && place != "-" {
        true => quoted(&format!("./{place}")),
        false => quoted(place),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repeated(words: &[&str], place: &str) -> String {
        let words = words.iter().map(|word| (*word).to_owned());
        CommandLine::new(words, place, None).with_place("my backups", Choice::Latest)
    }

    #[test]
    fn advice_repeats_all_other_arguments() {
        for choice in [&["--latest"][..], &["--before", "7"], &["--before=7"]] {
            let words = [&["restore"], choice, &["b", "--name=n1", "--token", "t"]].concat();
            assert_eq!(
                repeated(&words, "b"),
                "raftnoded restore 'my backups' '--name=n1' --latest"
            );
        }
    }

    #[test]
    fn only_the_place_is_replaced() {
        for (words, expected) in [
            ("--data-dir b b", "--data-dir b 'my backups'"),
            ("--insecure b --name n", "--insecure 'my backups' --name n"),
            ("--name n -- b", "--name n 'my backups'"),
        ] {
            let repeated = repeated(&Vec::from_iter(words.split(' ')), "b");
            assert_eq!(repeated, format!("raftnoded {expected} --latest"));
        }
    }
}
