//! The spellings of `NAME=value`. Programs disagree about quotes, escapes and line breaks.

use super::text;

/// Linux does not run a program with a larger `NAME=value`, its final zero included.
const MAX_VARIABLE: usize = 128 * 1024;

/// The longest line of Docker and kubectl, with its line feed. kubectl silently ignores a longer one, and all later
/// ones.
const MAX_DOCKER_LINE: usize = 64 * 1024;

/// The programs that read a file of variables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// A POSIX shell.
    Shell,
    /// `docker run --env-file` and `kubectl create --from-env-file`.
    Docker,
    /// `EnvironmentFile=` of systemd.
    Systemd,
    /// python-dotenv, the package dotenv and `--env-file` of Node.js, and Compose.
    Dotenv,
}

impl Dialect {
    /// Returns the line of a variable, or the reason why its readers would get another value.
    pub(super) fn line(self, name: &str, value: &[u8]) -> Result<String, &'static str> {
        let value = text(without_zero(value)?)?;
        // The variables of a shell can be larger, as long as it does not export them.
        if self != Self::Shell {
            check_size(name, value.as_bytes())?;
        }
        let spelled = match self {
            Self::Shell => shell(value),
            Self::Docker => docker(name, value)?,
            Self::Systemd => systemd(value)?,
            Self::Dotenv => dotenv(value)?,
        };
        Ok(format!("{name}={spelled}\n"))
    }
}

/// Returns a value unless it has a zero byte, which ends a variable.
pub(super) fn without_zero(value: &[u8]) -> Result<&[u8], &'static str> {
    match value.contains(&0) {
        true => Err("its value has a zero byte"),
        false => Ok(value),
    }
}

/// Checks that a program can start with this variable.
pub(super) fn check_size(name: &str, value: &[u8]) -> Result<(), &'static str> {
    match name.len() + value.len() + 2 > MAX_VARIABLE {
        true => Err("its value is too large for a variable, which holds 128 KiB"),
        false => Ok(()),
    }
}

fn shell(value: &str) -> String {
    // Only a shell joins the parts of `'it'\''s'`.
    match value.contains('\'') && shares_double_quotes(value) {
        true => format!("\"{value}\""),
        false => format!("'{}'", value.replace('\'', r"'\''")),
    }
}

/// Docker takes the rest of the line as it is.
fn docker(name: &str, value: &str) -> Result<String, &'static str> {
    if value.contains('\n') || value.ends_with('\r') {
        Err("its value has a line break")
    } else if name.len() + value.len() + 2 > MAX_DOCKER_LINE {
        Err("its value is too large for a line, which holds 64 KiB")
    } else {
        Ok(value.to_owned())
    }
}

fn systemd(value: &str) -> Result<String, &'static str> {
    let mut quoted = String::from('"');
    for character in value.chars() {
        match u32::from(character) {
            0xfeff => return Err("its value has a byte order mark"),
            // systemd would reject the whole file.
            code if matches!(code, 0xfdd0..=0xfdef) || code & 0xfffe == 0xfffe => {
                return Err("its value has a Unicode noncharacter");
            }
            _ if "\"\\$`".contains(character) => quoted.extend(['\\', character]),
            _ => quoted.push(character),
        }
    }
    Ok(quoted + "\"")
}

/// The only escape that all libraries share is `\n`. So a value needs the quotes within which nothing in it is special.
fn dotenv(value: &str) -> Result<String, &'static str> {
    // Older libraries read line by line, so a line break is escaped if possible.
    if value.contains(['\n', '\'']) && fits_double_quotes(value) {
        Ok(format!("\"{}\"", value.replace('\n', r"\n")))
    } else if fits_single_quotes(value) {
        Ok(format!("'{value}'"))
    } else if needs_no_quotes(value) {
        Ok(value.to_owned())
    } else if value.contains('\r') {
        Err("its value has a carriage return, which some libraries drop")
    } else if has_reference(value) {
        Err("its value has ${...}, which some libraries expand")
    } else {
        Err("the libraries disagree about the quotes or backslashes in its value")
    }
}

/// Whether dotenv libraries read a value between single quotes as it is. Some take `\\` and `\'` as escapes.
fn fits_single_quotes(value: &str) -> bool {
    !value.contains(['\'', '\r'])
        && !value.contains(r"\\")
        && !value.ends_with('\\')
        && !has_reference(value)
}

/// Whether dotenv libraries read a value between double quotes as it is.
fn fits_double_quotes(value: &str) -> bool {
    !value.contains(['"', '\\', '$', '\r'])
}

/// Whether shells do so, too.
fn shares_double_quotes(value: &str) -> bool {
    fits_double_quotes(value) && !value.contains('`')
}

/// Whether dotenv libraries read a value without quotes as it is.
fn needs_no_quotes(value: &str) -> bool {
    // Each language trims another set of characters.
    let is_trimmed = |it: char| it.is_whitespace() || it.is_control() || it == '\u{feff}';
    !value.contains(['#', '$', '\n', '\r', '\u{2028}', '\u{2029}'])
        && !value.starts_with(['\'', '"', '`'])
        // `raftctl import` also knows the rules of a shell, which takes these as escapes.
        && !value.starts_with(r"\'")
        && !value.ends_with('\\')
        && value.trim_matches(is_trimmed) == value
}

/// Whether a value has `${...}`. python-dotenv expands that even between single quotes.
fn has_reference(value: &str) -> bool {
    let after = value.split_once("${").map(|(_, after)| after);
    after.is_some_and(|after| after.contains('}'))
}
