//! Environment variables, for a process or as a file for a POSIX shell.

use std::collections::HashMap;

use bytes::Bytes;

use super::{Pair, Written, each, text};
use crate::output::{Exit, Failure, text::quote};

/// Linux does not run a program with a larger `NAME=value`, its final zero included.
const MAX_VARIABLE: usize = 128 * 1024;

/// The variables with which the writer of a key could take over a program. A final `*` stands for any text.
const PROTECTED: &[&str] = &[
    // Programs and their settings are found through these.
    "PATH HOME SHELL TMPDIR XDG_* EDITOR VISUAL PAGER BROWSER LESSOPEN LESSCLOSE RAFTCTL_*",
    "GIT_CONFIG* GIT_SSH* GIT_ASKPASS GIT_DIR GIT_EDITOR GIT_EXEC_PATH GIT_EXTERNAL_DIFF",
    "GIT_PAGER GIT_PROXY_COMMAND GIT_SSL_* GIT_TEMPLATE_DIR SSH_ASKPASS* SUDO_*",
    // The loader and the C library.
    "LD_* DYLD_* GLIBC_* MALLOC_* GCONV_PATH LOCPATH NLSPATH HOSTALIASES LOCALDOMAIN RES_OPTIONS",
    // Shells run these, or change their rules.
    "ENV BASH* SHELLOPTS IFS CDPATH FPATH ZDOTDIR GLOBIGNORE PROMPT_COMMAND PS0 PS1 PS2 PS3 PS4",
    "MAILPATH HISTFILE PWD OLDPWD _",
    // Shells evaluate these as arithmetic, which can run commands, or refuse to set them.
    "RANDOM SRANDOM SECONDS OPTIND HISTCMD LINENO MAILCHECK TMOUT UID EUID PPID",
    // Interpreters load code through these.
    "PYTHON* PERL* RUBYOPT RUBYLIB GEM_HOME GEM_PATH BUNDLE_GEMFILE NODE_OPTIONS NODE_PATH",
    "JAVA_HOME JAVA_OPTS JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS CLASSPATH LUA_* PHPRC",
    "PHP_INI_SCAN_DIR DOTNET_STARTUP_HOOKS CORECLR_*",
    // These redirect connections, or change whom they trust.
    "HTTP_PROXY HTTPS_PROXY ALL_PROXY OPENSSL_* SSL_CERT_FILE SSL_CERT_DIR SSLKEYLOGFILE",
    "CURL_CA_BUNDLE CURL_HOME REQUESTS_CA_BUNDLE NODE_EXTRA_CA_CERTS NODE_TLS_REJECT_UNAUTHORIZED",
];

/// The name and the value of a variable.
pub(crate) type Variable = (String, Bytes);

/// Returns the variables for a process. `allowed` has the patterns of protected names that keys may set.
///
/// # Errors
/// If two keys have the same variable.
pub(crate) fn variables(
    pairs: &[Pair],
    allowed: &[String],
) -> Result<Written<Vec<Variable>>, Failure> {
    convert(pairs, allowed, |name, value| {
        match name.len() + value.len() + 2 > MAX_VARIABLE {
            true => Err("its value is too large for a variable, which holds 128 KiB".to_owned()),
            false => Ok((name, value.clone())),
        }
    })
}

/// Returns lines of `NAME='text'`. A shell expands nothing between single quotes.
///
/// # Errors
/// As [`variables`].
pub(crate) fn write(pairs: &[Pair], allowed: &[String]) -> Result<Written<String>, Failure> {
    let lines = convert(pairs, allowed, |name, value| {
        let value = text(value, "value")?.replace('\'', r"'\''");
        Ok(format!("{name}='{value}'\n"))
    })?;
    Ok(lines.map(|lines| lines.concat()))
}

fn convert<T>(
    pairs: &[Pair],
    allowed: &[String],
    convert: impl Fn(String, &Bytes) -> Result<T, String>,
) -> Result<Written<Vec<T>>, Failure> {
    let mut keys = HashMap::new();
    let mut collision = None;
    let written = each(pairs, |key, value| {
        let name = name(key)?;
        let matches = |pattern: &str| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => name == pattern,
        };
        let mut protected = PROTECTED.iter().flat_map(|line| line.split(' '));
        if protected.any(matches) && !allowed.iter().any(|pattern| matches(pattern)) {
            return Err(format!(
                "{name} changes how programs run; if you trust all who can write the key, add \
                 --allow {name}"
            ));
        }
        if let Some(other) = keys.insert(name.clone(), key) {
            let (other, key) = (quote(other), quote(key));
            collision.get_or_insert(format!("the keys {other} and {key} both set {name}"));
        }
        if value.contains(&0) {
            return Err("its value has a zero byte".to_owned());
        }
        convert(name, value)
    });
    match collision {
        None => Ok(written),
        Some(message) => Err(Failure::new(Exit::ERROR, "name_collision", message)
            .with_hint("rename one of them, or choose a longer prefix")),
    }
}

/// Returns the variable of a key: `DB_HOST` for `db/host`.
fn name(key: &[u8]) -> Result<String, &'static str> {
    let start = match key.first() {
        None => return Err("its name is empty"),
        Some(b'0'..=b'9') => "_",
        Some(_) => "",
    };
    let characters = key.iter().map(|byte| match byte {
        _ if byte.is_ascii_alphanumeric() => Ok(char::from(byte.to_ascii_uppercase())),
        b' '..=b'~' => Ok('_'),
        _ => Err("its name is not printable ASCII"),
    });
    start.chars().map(Ok).chain(characters).collect()
}
