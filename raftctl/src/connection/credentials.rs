//! Chooses the endpoints, and the credentials for a secured cluster.
//!
//! Options beat variables, and variables beat the current context. A context supplies the addresses or the token
//! that they leave out, but only for its own cluster. A token names the CA of its cluster, and the client sends it
//! to no other server.

use std::{
    env,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use common::{
    text::read_file,
    token::{Token, TokenKind},
    transport::{Credentials, Endpoint},
};

use super::{
    contexts::{Context, Contexts},
    handshake, local,
    saved::Saved,
};
use crate::output::{
    Failure,
    shell::{option, word},
};

/// The context if the command line has none.
const CONTEXT_VARIABLE: &str = "RAFTCTL_CONTEXT";

/// The endpoints if the command line has none.
const ENDPOINTS_VARIABLE: &str = "RAFTCTL_ENDPOINTS";

/// The token if the command line has none.
const TOKEN_VARIABLE: &str = "RAFTCTL_TOKEN";

/// The endpoint if nothing names another one.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:7420";

/// A context and its name.
type Named<'a> = (&'a str, &'a Context);

/// Where and how to connect.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) endpoints: Vec<String>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) context: Option<Saved>,
}

impl Access {
    pub(crate) fn new(endpoints: Vec<String>, token: Option<Token>) -> Self {
        Self {
            endpoints,
            credentials: token.map(Credentials::new),
            context: None,
        }
    }

    /// Uses a context, with other endpoints or another token if they are given.
    fn of_context(
        (name, context): Named<'_>,
        endpoints: Option<Vec<String>>,
        token: Option<Token>,
    ) -> Result<Self, Failure> {
        let from = format!("the token of the context {name:?}");
        let stored = context.token.as_ref().map(|text| parse_token(text, &from));
        let stored = stored.transpose()?;

        // A given token must be for the cluster of the context.
        let foreign = |what: &str| {
            let message = format!("{what} does not belong to the context {name:?}");
            Failure::usage(message, "omit one of them, or log in to the other cluster")
        };
        if token
            .as_ref()
            .is_some_and(|token| !shares_ca(context, token))
        {
            return Err(foreign("the token"));
        }

        // In an open cluster, only its address shows that a server is a member. So accept only saved addresses there.
        let endpoints = endpoints.unwrap_or_else(|| context.endpoints.clone());
        let unknown = endpoints
            .iter()
            .find(|address| !context.endpoints.contains(address));
        if let (None, Some(address)) = (&stored, unknown) {
            return Err(foreign(address));
        }
        if endpoints.is_empty() {
            let message = format!("the context {name:?} has no endpoints");
            return Err(Failure::usage(message, "log in again"));
        }

        Ok(Self {
            context: Some(Saved::new(name, context.endpoints.clone())),
            ..Self::new(endpoints, token.or(stored))
        })
    }
}

/// The options that choose the endpoints and credentials.
#[derive(clap::Args, Debug)]
pub(crate) struct AccessArgs {
    /// Addresses of members; one is enough [env: RAFTCTL_ENDPOINTS] [default: 127.0.0.1:7420]
    // Not clap's `env`: every usage error would show the option.
    #[arg(
        short,
        long,
        global = true,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        value_parser = parse_endpoint
    )]
    endpoints: Vec<Endpoint>,

    /// File with the token for a secured cluster [env: RAFTCTL_TOKEN has the token itself]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,

    /// Cluster to use, as `raftctl context ls` prints it [env: RAFTCTL_CONTEXT] [default: the last login]
    #[arg(long, global = true, value_name = "NAME")]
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
    /// Returns the options as a shell reads them, each after a space.
    pub(crate) fn typed(&self) -> String {
        let endpoints = (!self.endpoints.is_empty()).then(|| addresses(&self.endpoints).join(","));
        let token_file = self
            .token_file
            .as_ref()
            .map(|path| path.as_os_str().as_bytes());
        let options = [
            endpoints.map(|endpoints| format!(" -e {}", word(endpoints))),
            token_file.map(|path| option("token-file", path)),
            self.context.as_ref().map(|name| option("context", name)),
            self.local.as_ref().map(|directory| match directory {
                Some(path) => format!(" --local={}", word(path.as_os_str().as_bytes())),
                None => " --local".to_owned(),
            }),
        ];
        options.into_iter().flatten().collect()
    }

    /// Returns whether the options name a cluster in another way than by this endpoint.
    pub(crate) fn names_other_than(&self, endpoint: &Endpoint) -> bool {
        let is_missing = !self.endpoints.is_empty() && !self.endpoints.contains(endpoint);
        is_missing || self.context.is_some() || self.local.is_some()
    }

    /// Returns the token of the option or the environment.
    pub(crate) fn token(&self) -> Result<Option<Token>, Failure> {
        match (&self.token_file, variable(TOKEN_VARIABLE)) {
            (Some(path), _) => read_token(path).map(Some),
            (None, Some(token)) => parse_token(&token, TOKEN_VARIABLE).map(Some),
            (None, None) => Ok(None),
        }
    }

    /// Combines the options with the environment and the contexts. Without any of them, returns a closed
    /// member on this machine if its data directory can be read.
    ///
    /// It may block for a handshake, so a task must not call it.
    pub(crate) fn resolve(&self) -> Result<Access, Failure> {
        // `--local` and `--context` name the cluster, so they ignore the environment.
        let endpoints =
            match self.endpoints.is_empty() && self.local.is_none() && self.context.is_none() {
                true => parse_variable(&variable(ENDPOINTS_VARIABLE).unwrap_or_default())?,
                false => self.endpoints.clone(),
            };

        // A context may supply the token, so only the choice shows whether the connection will use TLS.
        let mut access = self.choose((!endpoints.is_empty()).then(|| addresses(&endpoints)))?;
        for endpoint in &endpoints {
            endpoint.check(access.credentials.is_some())?;
        }

        // Read the token file again if its token is rejected later, so that a long command survives a rotation. A pipe
        // cannot be read twice.
        if let Some(path) = self.token_file.clone().filter(|path| path.is_file()) {
            let load = move || read_token(&path).ok().map(Credentials::new);
            access.credentials = access
                .credentials
                .map(|credentials| credentials.with_reload(load));
        }
        Ok(access)
    }

    /// Tries each way to name a cluster, in the order of precedence. `given` has the addresses of the option or of the
    /// variable.
    fn choose(&self, given: Option<Vec<String>>) -> Result<Access, Failure> {
        if let Some(directory) = &self.local {
            return local::access(directory.as_deref());
        }
        if let Some(name) = &self.context {
            let token = self.token_file.as_deref().map(read_token).transpose()?;
            return Access::of_context((name, Contexts::load()?.get(name)?), given, token);
        }

        // A variable may name a context, but `--endpoints` beats it.
        let token = self.token()?;
        let selected = variable(CONTEXT_VARIABLE);
        if let (Some(name), []) = (&selected, &self.endpoints[..]) {
            if given.is_some() {
                let message = format!("both {CONTEXT_VARIABLE} and {ENDPOINTS_VARIABLE} are set");
                return Err(Failure::usage(message, "unset one, or give --context"));
            }
            return Access::of_context((name, Contexts::load()?.get(name)?), None, token);
        }

        // Addresses or a token identify the cluster, and a context may supply the rest.
        let has_endpoints = given.is_some();
        let endpoints = given.unwrap_or_else(|| vec![DEFAULT_ENDPOINT.to_owned()]);
        if has_endpoints || token.is_some() {
            return complete_from_context(endpoints, has_endpoints, token, selected.as_deref());
        }

        // Nothing was given. Use the current context, or else the member on this machine, or else the default address.
        let contexts = Contexts::load()?;
        match contexts.find_current()? {
            Some(current) => Access::of_context(current, None, None),
            None => Ok(local::access(None).unwrap_or_else(|_| Access::new(endpoints, None))),
        }
    }
}

/// Completes the endpoints or the token that the user gave from a context of the same cluster, if there is one.
///
/// Without `has_endpoints`, `endpoints` is only the default. `selected` is the context that the environment names.
fn complete_from_context(
    endpoints: Vec<String>,
    has_endpoints: bool,
    token: Option<Token>,
    selected: Option<&str>,
) -> Result<Access, Failure> {
    // Ignore a file that cannot be read, because a script that names its cluster must not depend on it.
    let contexts = Contexts::load().unwrap_or_default();

    // Find the contexts of this cluster.
    let has_all = |context: &Context| {
        let mut given = endpoints.iter();
        given.all(|address| context.endpoints.contains(address))
    };
    let all = contexts.list().map(|(name, context, _)| (name, context));
    let mut candidates: Vec<_> = all
        .filter(|(_, context)| !has_endpoints || has_all(context))
        .collect();
    match &token {
        Some(token) => candidates.retain(|(_, context)| shares_ca(context, token)),
        None => retain_current_owner(&mut candidates, &endpoints),
    }

    // Several contexts of one cluster are different users. So take only the one that is in use, or the only one.
    let in_use = selected.or(contexts.current());
    let preferred = candidates.iter().find(|(name, _)| Some(*name) == in_use);
    let only = candidates.first().filter(|_| candidates.len() == 1);

    match preferred.or(only) {
        Some(named) => Access::of_context(*named, has_endpoints.then_some(endpoints), token),
        None => Ok(Access::new(endpoints, token)),
    }
}

/// Returns a variable, unless it is empty.
fn variable(name: &str) -> Option<String> {
    let value = env::var_os(name).filter(|value| !value.is_empty())?;
    Some(value.to_string_lossy().into_owned())
}

/// Fails if a variable would keep commands from using this context as the current one.
pub(crate) fn require_no_override(name: &str, context: &Context) -> Result<(), Failure> {
    let is_harmless = |key, value: &str| match key {
        CONTEXT_VARIABLE => value == name,
        TOKEN_VARIABLE => context.token.as_deref() == Some(value.trim()),
        _ => parse_variable(value).is_ok_and(|listed| {
            let is_saved = |endpoint: &Endpoint| context.endpoints.contains(&endpoint.address);
            listed.iter().all(is_saved)
        }),
    };

    for key in [CONTEXT_VARIABLE, ENDPOINTS_VARIABLE, TOKEN_VARIABLE] {
        if variable(key).is_some_and(|value| !is_harmless(key, &value)) {
            let message = format!("{key} is set and overrides the context {name:?}");
            return Err(Failure::usage(message, format!("run `unset {key}`")));
        }
    }
    Ok(())
}

fn stored_token(context: &Context) -> Option<Token> {
    context.token.as_ref()?.parse().ok()
}

/// Whether a token is for the cluster of a context.
fn shares_ca(context: &Context, token: &Token) -> bool {
    stored_token(context).is_some_and(|stored| stored.ca() == token.ca())
}

/// Keeps the contexts whose cluster still has these saved addresses. Keeps all if no server responds.
fn retain_current_owner(contexts: &mut Vec<Named<'_>>, endpoints: &[String]) {
    let Some(token) = contexts
        .iter()
        .find_map(|(_, context)| stored_token(context))
    else {
        return;
    };

    if let Ok(server) = handshake::identify_any(endpoints, &Credentials::new(token)) {
        contexts.retain(|(_, context)| match (&server, stored_token(context)) {
            (Some(server), Some(token)) => server.is_certified_by(token.ca()),
            (server, token) => server.is_none() && token.is_none(),
        });
    }
}

fn addresses(endpoints: &[Endpoint]) -> Vec<String> {
    Vec::from_iter(endpoints.iter().map(|endpoint| endpoint.address.clone()))
}

/// Parses an endpoint. The URL of a Redis client often ends in the default database, `/0`, which selects nothing.
pub(crate) fn parse_endpoint(text: &str) -> Result<Endpoint, String> {
    let is_redis = |url: &&str| url.starts_with("redis://") || url.starts_with("rediss://");
    let url = text.trim().strip_suffix("/0").filter(is_redis);
    url.unwrap_or(text).parse()
}

/// Parses the variable with the endpoints.
fn parse_variable(text: &str) -> Result<Vec<Endpoint>, Failure> {
    // Skip empty parts, because a list that a script builds often ends with a comma.
    let listed = text.split(',').filter(|part| !part.trim().is_empty());
    let endpoints = listed.map(parse_endpoint);
    endpoints.collect::<Result<_, _>>().map_err(|message| {
        let message = format!("{ENDPOINTS_VARIABLE}: {message}");
        Failure::usage(message, "set it to HOST:PORT,... or unset it")
    })
}

/// Reads a token from the first line of a file that is not blank.
fn read_token(path: &Path) -> Result<Token, Failure> {
    let name = path.display();
    let text =
        read_file(path).map_err(|error| Failure::io(format!("cannot read {name}"), &error))?;

    let first = (1..)
        .zip(text.lines())
        .find(|(_, line)| !line.trim().is_empty());
    let (number, line) = first.unwrap_or((1, ""));
    parse_token(line, &format!("{name}, line {number}"))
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
    fn a_url_may_name_only_the_default_database() {
        let listed = parse_variable("redis://a:1/0,rediss://b/0").unwrap();
        assert_eq!(addresses(&listed), ["a:1", "b:7420"]);
        for wrong in [
            "redis://a/1",
            "redis://a/10",
            "redis://a/1/0",
            "http://a/0",
            "a/0",
        ] {
            assert!(parse_endpoint(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_variable_lists_endpoints() {
        let listed = parse_variable("b:2, c,").unwrap();
        assert_eq!(addresses(&listed), ["b:2", "c:7420"]);
        assert!(parse_variable("").unwrap().is_empty());
        let failure = parse_variable("b:port").unwrap_err();
        assert_eq!(failure.exit().0, 2);
        let message = "RAFTCTL_ENDPOINTS: \"port\" is not a port";
        assert_eq!(failure.to_string(), message);
    }
}
