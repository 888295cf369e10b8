//! Environment variables, for a process or as a file.

use std::{collections::HashMap, sync::LazyLock};

use bytes::Bytes;

use super::{
    Pair, Problem, Written,
    dialect::{self, Dialect},
    each, text,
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
    convert(pairs, naming, false, |_, name, value| {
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
    let is_shell = dialect == Dialect::Shell;
    let mut misread = Vec::new();
    let lines = convert(pairs, naming, !is_shell, |key, name, value| {
        let line = dialect.line(&name, value)?;
        if is_shell {
            misread.extend(advice(&name, text(value)?).map(|it| Problem::new(key, it)));
        }
        Ok(line)
    })?;
    Ok(Written {
        misread,
        ..lines.map(|lines| lines.concat())
    })
}

/// Says who misreads the line for a shell, and what to use instead. People give `.env` files to all of them.
fn advice(name: &str, value: &str) -> Option<String> {
    let needs = |reader: Dialect| {
        let who = match reader {
            Dialect::Dotenv => "a dotenv library",
            _ => reader.format(),
        };
        match reader.line(name, value.as_bytes()) {
            Ok(_) => format!("{who} needs --format {}", reader.format()),
            Err(_) => format!("instead of {who}, use `raftctl exec` or --format json"),
        }
    };
    let needs: Vec<_> = dialect::misreaders(value).into_iter().map(needs).collect();
    (!needs.is_empty()).then(|| format!("its quotes are for a shell; {}", needs.join("; ")))
}

/// Names each pair and converts it. A protected variable is skipped. Any other key that fails is refused if `refuses`,
/// and skipped otherwise.
fn convert<T>(
    pairs: &[Pair],
    naming: Naming,
    refuses: bool,
    mut convert: impl FnMut(&Bytes, String, &Bytes) -> Result<T, &'static str>,
) -> Result<Written<Vec<T>>, Failure> {
    // `keys` maps each variable to the key that sets it. `collision` describes the first two keys with one variable.
    let mut keys = HashMap::new();
    let (mut protected, mut collision) = (Vec::new(), None);
    let written = each(pairs, |key, value| {
        let mut name = name(key)?;
        if !naming.keeps_case {
            name.make_ascii_uppercase();
        }

        if naming.protects(&name) {
            let reason = format!(
                "{name} changes how programs run; if you trust all who can write the key, add \
                 --allow {name}"
            );
            protected.push(Problem {
                kind: Some("protected"),
                ..Problem::new(key, reason)
            });
            return Ok(None);
        }

        if let Some(other) = keys.insert(name.clone(), key) {
            let (other, key) = (quote(other), quote(key));
            collision.get_or_insert(format!("the keys {other} and {key} both set {name}"));
        }

        Ok(Some(convert(key, name, value)?))
    });

    if let Some(message) = collision {
        return Err(Failure::new(Exit::ERROR, "name_collision", message)
            .with_hint("rename one of them, or choose a longer prefix"));
    }

    // Drop the `None` of each protected key. Add those keys to `skipped` last, so that they are never refused.
    let mut written = written.map(|all| all.into_iter().flatten().collect());
    if refuses {
        written.refused = std::mem::take(&mut written.skipped);
    }
    written.skipped.extend(protected);
    Ok(written)
}

/// Returns the variable of a key in the letter case of the key: `db_host` for `db/host`.
pub(super) fn name(key: &[u8]) -> Result<String, &'static str> {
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
