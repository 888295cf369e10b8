//! Advice with commands in it.
//!
//! A suggested command must reach the cluster that the user has chosen. So a [`Hint`] keeps its commands apart from its
//! prose, and gets the options for that cluster when it is printed:
//!
//! ```text
//! hint![command("ns ls"), " lists the namespaces"]
//! `raftctl -e db1:7420 ns ls` lists the namespaces
//! ```
//!
//! Prose is never searched or changed, so it may have a user's keys. It also has the commands that must stay as they
//! are: those that need no cluster, and those for another user.

use std::fmt;

/// Joins prose, [commands](command) and other hints.
macro_rules! hint {
    ($($part:expr),+ $(,)?) => {
        $crate::output::Hint::default()$(.and($part))+
    };
}
pub(crate) use hint;

/// A text that tells the user what to do. Its `Display` has no options for a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hint(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Prose(String),
    /// The arguments of `raftctl`, as a shell reads them.
    Command(String),
    /// An option to add to the command that has failed.
    Option(&'static str),
}

/// Returns a command of `raftctl` for the same cluster and the same user.
pub(crate) fn command(arguments: impl Into<String>) -> Hint {
    Hint(vec![Part::Command(arguments.into())])
}

impl Hint {
    /// Returns an option to add to the command that has failed.
    pub(crate) fn option(name: &'static str) -> Self {
        Self(vec![Part::Option(name)])
    }

    /// Takes advice that can only be a string: a member's error, or the remedy of a problem. Members of every release
    /// put their commands between backticks.
    pub(crate) fn of_member(text: &str) -> Self {
        const START: &str = "`raftctl ";
        let mut hint = Self::default();
        let mut rest = text;

        while let Some((prose, marked)) = rest.split_once(START)
            && let Some((arguments, after)) = marked.split_once('`')
        {
            // A command that starts with an option has chosen its cluster.
            hint = match arguments.starts_with('-') {
                true => hint![hint, prose, START, arguments, "`"],
                false => hint![hint, prose, command(arguments)],
            };
            rest = after;
        }
        hint.and(rest)
    }

    /// Puts each hint on a separate line.
    pub(crate) fn lines(lines: impl IntoIterator<Item = Self>) -> Self {
        let lines = lines.into_iter().filter(|line| !line.is_empty());
        let joined = lines.reduce(|all, line| hint![all, "\n", line]);
        joined.unwrap_or_default()
    }

    pub(crate) fn and(mut self, more: impl Into<Self>) -> Self {
        self.0.extend(more.into().0);
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether it suggests this [option](Self::option).
    pub(crate) fn suggests(&self, name: &'static str) -> bool {
        self.0.contains(&Part::Option(name))
    }

    /// Returns the text. `program` is `raftctl` with the options that choose the cluster.
    pub(crate) fn render(&self, program: &str) -> String {
        let mut text = String::new();
        for part in &self.0 {
            match part {
                Part::Prose(prose) => text += prose,
                Part::Command(arguments) => text.extend(["`", program, " ", arguments, "`"]),
                Part::Option(name) => text += name,
            }
        }
        text
    }
}

impl fmt::Display for Hint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.render("raftctl"))
    }
}

impl From<String> for Hint {
    fn from(prose: String) -> Self {
        match prose.is_empty() {
            true => Self::default(),
            false => Self(vec![Part::Prose(prose)]),
        }
    }
}

impl<T: AsRef<str> + ?Sized> From<&T> for Hint {
    fn from(prose: &T) -> Self {
        prose.as_ref().to_owned().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROGRAM: &str = "raftctl -e a:1";

    #[test]
    fn only_commands_get_the_options_of_the_cluster() {
        let key = "\"`raftctl x`, says an admin can\"";
        let hint = hint![key, " is missing; see ", command("ls shop")];

        let expected = format!("{key} is missing; see `raftctl -e a:1 ls shop`");
        assert_eq!(hint.render(PROGRAM), expected);
        assert_eq!(
            hint.to_string(),
            format!("{key} is missing; see `raftctl ls shop`")
        );
    }

    #[test]
    fn the_advice_of_a_member_keeps_to_the_chosen_cluster() {
        let render = |text| Hint::of_member(text).render(PROGRAM);

        assert_eq!(
            render("`raftctl ns ls` or `raftctl status` shows it"),
            "`raftctl -e a:1 ns ls` or `raftctl -e a:1 status` shows it"
        );
        for unchanged in ["raftctl is old", "`raftctl -e b:1 ns ls`", "`raftctl ns"] {
            assert_eq!(render(unchanged), unchanged);
        }
    }

    #[test]
    fn an_empty_hint_takes_no_line() {
        let lines = ["", "a", "", "b"].map(Hint::from);
        assert_eq!(Hint::lines(lines).to_string(), "a\nb");
    }
}
