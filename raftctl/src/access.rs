//! Which members to call, and how to identify to a closed cluster.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use common::{
    token::{Token, TokenKind},
    transport::Credentials,
};

use crate::{
    cluster::parse_endpoint,
    contexts::{Contexts, user_directory},
    output::{Failure, error::reason},
};

/// The endpoints if the command line has none.
const ENDPOINTS_VARIABLE: &str = "RAFTCTL_ENDPOINTS";

/// The token if the command line has none.
const TOKEN_VARIABLE: &str = "RAFTCTL_TOKEN";

/// The endpoint if nothing names another one.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:7420";

/// The data directory of the service from the operating system's packages.
const SERVICE_DIRECTORY: &str = "/var/lib/raftnoded";

/// Where and how to connect.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) endpoints: Vec<String>,
    pub(crate) credentials: Option<Credentials>,
}

impl Access {
    pub(crate) fn new(endpoints: Vec<String>, token: Option<Token>) -> Self {
        Self {
            endpoints,
            credentials: token.map(Credentials::new),
        }
    }
}

/// The options that decide it.
#[derive(clap::Args, Debug)]
pub(crate) struct AccessArgs {
    /// Addresses of members; one is enough [env: RAFTCTL_ENDPOINTS] [default: 127.0.0.1:7420]
    // Not clap's `env`: every usage error would show the option.
    #[arg(short, long, global = true, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = parse_endpoint)]
    pub(crate) endpoints: Vec<String>,

    /// File with the token for a closed cluster [env: RAFTCTL_TOKEN has the token itself]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,

    /// Cluster to use, as `raftctl context ls` prints it [default: the last login]
    #[arg(
        long,
        global = true,
        value_name = "NAME",
        conflicts_with_all = ["endpoints", "token_file"]
    )]
    context: Option<String>,

    /// Use the member on this machine with all rights, through its data directory
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        num_args = 0..=1,
        require_equals = true,
        conflicts_with_all = ["endpoints", "token_file", "context"]
    )]
    local: Option<Option<PathBuf>>,
}

impl AccessArgs {
    /// Returns the token of the option or the environment.
    pub(crate) fn token(&self) -> Result<Option<Token>, Failure> {
        match (&self.token_file, env::var(TOKEN_VARIABLE)) {
            (Some(path), _) => read_token(path).map(Some),
            (None, Ok(token)) if !token.is_empty() => parse_token(&token, TOKEN_VARIABLE).map(Some),
            _ => Ok(None),
        }
    }

    /// Combines the options with the environment. Without any of them, returns the cluster of the last login,
    /// or a closed member on this machine if its data directory can be read.
    pub(crate) fn resolve(&self) -> Result<Access, Failure> {
        if let Some(directory) = &self.local {
            return local(directory.as_deref());
        }
        let token = self.token()?;
        let named = env::var(ENDPOINTS_VARIABLE).unwrap_or_default();
        let is_named = token.is_some() || !self.endpoints.is_empty() || !named.is_empty();
        if self.context.is_some() || !is_named {
            let contexts = Contexts::load()?;
            if let Some(context) = contexts.find(self.context.as_deref())? {
                let token = context.token.as_ref();
                let token = token.map(|token| parse_token(token, "the stored token"));
                return Ok(Access::new(context.endpoints.clone(), token.transpose()?));
            }
            if let Ok(access) = local(None) {
                return Ok(access);
            }
        }
        Ok(Access::new(endpoints(&self.endpoints, &named)?, token))
    }
}

/// Returns the endpoints: the option, else the variable, else the default.
fn endpoints(option: &[String], variable: &str) -> Result<Vec<String>, Failure> {
    if !option.is_empty() {
        return Ok(option.to_vec());
    }
    // A list that a script builds often ends with a comma.
    let mut listed = variable
        .split(',')
        .filter(|it| !it.trim().is_empty())
        .peekable();
    if listed.peek().is_none() {
        return Ok(vec![DEFAULT_ENDPOINT.to_owned()]);
    }
    let endpoints = listed.map(parse_endpoint);
    endpoints.collect::<Result<_, _>>().map_err(|message| {
        let message = format!("{ENDPOINTS_VARIABLE}: {message}");
        Failure::usage(message, "set it to HOST:PORT,... or unset it")
    })
}

/// Returns the access that the data directory of a member gives. Without `directory`, looks in the places
/// that `raftnoded` uses by default.
fn local(directory: Option<&Path>) -> Result<Access, Failure> {
    let files: Vec<PathBuf> = match directory {
        Some(directory) => vec![directory.to_owned()],
        None => default_directories().collect(),
    };
    let mut failure = None;
    for directory in files {
        let path = directory.join("tls/local.token");
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) => {
                let message = format!("cannot read {}: {}", path.display(), reason(&error));
                failure.get_or_insert_with(|| {
                    Failure::usage(
                        message,
                        "give the --data-dir of a closed member that has been started, as --local=DIR, \
                         and run raftctl as the same user",
                    )
                });
                continue;
            }
        };
        let Ok(credentials) = Credentials::local(&text) else {
            let message = format!("{} is not complete", path.display());
            return Err(Failure::usage(message, "restart the member"));
        };
        return Ok(Access {
            endpoints: credentials.only().into_iter().map(str::to_owned).collect(),
            credentials: Some(credentials),
        });
    }
    Err(failure
        .unwrap_or_else(|| Failure::usage("no data directory is known", "name it: --local=DIR")))
}

fn default_directories() -> impl Iterator<Item = PathBuf> {
    let own = user_directory("XDG_STATE_HOME", ".local/state").map(|state| state.join("raftnoded"));
    own.into_iter().chain([SERVICE_DIRECTORY.into()])
}

/// Reads a token from the first line of a file.
fn read_token(path: &Path) -> Result<Token, Failure> {
    let name = path.display().to_string();
    let text = fs::read_to_string(path)
        .map_err(|error| Failure::io(format!("cannot read {name}"), &error))?;
    parse_token(text.lines().next().unwrap_or_default(), &name)
}

pub(crate) fn parse_token(text: &str, from: &str) -> Result<Token, Failure> {
    let message = match text.parse::<Token>() {
        Ok(token) if token.kind() == TokenKind::Client => return Ok(token),
        Ok(_) => {
            "this token lets a node join, and raftctl needs one that starts with rnt_".to_owned()
        }
        Err(error) => error.to_string(),
    };
    let hint = "`raftctl --local token new USER` on a machine with a member creates a token";
    Err(Failure::usage(format!("{from}: {message}"), hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_beats_the_variable_and_the_variable_the_default() {
        let option = ["a:1".to_owned()];
        assert_eq!(endpoints(&option, "b:2").unwrap(), ["a:1"]);
        assert_eq!(endpoints(&[], "b:2, c,").unwrap(), ["b:2", "c:7420"]);
        assert_eq!(endpoints(&[], "").unwrap(), [DEFAULT_ENDPOINT]);
        let failure = endpoints(&[], "b:port").unwrap_err();
        assert_eq!(failure.exit().0, 2);
        let message = "RAFTCTL_ENDPOINTS: \"port\" is not a port";
        assert_eq!(failure.to_string(), message);
    }
}
