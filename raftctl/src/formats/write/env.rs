//! Environment variables, for a process or as a file.

use std::{collections::HashMap, sync::LazyLock};

use bytes::Bytes;

use super::{
    Pair, Written,
    dialect::{self, Dialect},
    each,
};
use crate::output::{Exit, Failure, text::quote};

/// The variables with which the writer of a key could take over a program. A final `*` stands for any text.
/// They are protected in any letter case: curl reads `http_proxy`, and zsh reads `path`.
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

/// The rules for the names of variables.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Naming<'a> {
    /// The patterns of protected names that keys may set.
    pub(crate) allowed: &'a [String],
    pub(crate) keeps_case: bool,
}

impl Naming<'_> {
    /// Whether a key must not set this variable. A pattern in capitals stands for any letter case.
    fn protects(self, name: &str) -> bool {
        static PATTERNS: LazyLock<Vec<&str>> =
            LazyLock::new(|| PROTECTED.iter().flat_map(|line| line.split(' ')).collect());
        let matches = |name: &str, pattern: &str| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => name == pattern,
        };
        let capitals = name.to_ascii_uppercase();
        let allows = |it: &String| matches(name, it) || matches(&capitals, it);
        PATTERNS.iter().any(|it| matches(&capitals, it)) && !self.allowed.iter().any(allows)
    }
}

/// Returns the variables for a process.
///
/// # Errors
/// If two keys have the same variable.
pub(crate) fn variables(pairs: &[Pair], naming: Naming) -> Result<Written<Vec<Variable>>, Failure> {
    convert(pairs, naming, |name, value| {
        dialect::check_size(&name, dialect::without_zero(value)?)?;
        Ok((name, value.clone()))
    })
}

/// Returns lines of `NAME=value`.
///
/// # Errors
/// As [`variables`].
pub(crate) fn write(
    pairs: &[Pair],
    naming: Naming,
    dialect: Dialect,
) -> Result<Written<String>, Failure> {
    let lines = convert(pairs, naming, |name, value| dialect.line(&name, value))?;
    Ok(lines.map(|lines| lines.concat()))
}

/// Names each pair and converts it. A key that would set a protected variable is unfit.
fn convert<T>(
    pairs: &[Pair],
    naming: Naming,
    mut convert: impl FnMut(String, &Bytes) -> Result<T, &'static str>,
) -> Result<Written<Vec<T>>, Failure> {
    // `keys` maps each variable to the key that sets it. `collision` describes the first two keys with one variable.
    let (mut keys, mut collision) = (HashMap::new(), None);
    let written = each(pairs, |key, value| {
        let mut name = name(key)?;
        if !naming.keeps_case {
            name.make_ascii_uppercase();
        }

        if naming.protects(&name) {
            return Err(format!(
                "{name} changes how programs run; if you trust all who can write the key, add \
                 --allow {name}"
            ));
        }

        if let Some(other) = keys.insert(name.clone(), key) {
            let (other, key) = (quote(other), quote(key));
            collision.get_or_insert(format!("the keys {other} and {key} both set {name}"));
        }

        Ok(convert(name, value)?)
    });

    match collision {
        None => Ok(written),
        Some(message) => Err(Failure::new(Exit::ERROR, "name_collision", message)
            .with_hint("rename one of them, or choose a longer prefix")),
    }
}

/// Returns the variable of a key in the letter case of the key: `db_host` for `db/host`.
fn name(key: &[u8]) -> Result<String, &'static str> {
    let start = match key.first() {
        None => return Err("its name is empty"),
        Some(b'0'..=b'9') => "_",
        Some(_) => "",
    };
    let characters = key.iter().map(|byte| match byte {
        _ if byte.is_ascii_alphanumeric() => Ok(char::from(*byte)),
        b' '..=b'~' => Ok('_'),
        _ => Err("its name is not printable ASCII"),
    });
    start.chars().map(Ok).chain(characters).collect()
}
