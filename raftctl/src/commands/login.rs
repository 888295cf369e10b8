//! `raftctl login`: saves a cluster and its token, and makes it the default.

use common::{
    token::Token,
    transport::{Credentials, Endpoint},
};

use super::{Invocation, whoami};
use crate::{
    connection::{
        contexts::{Context, Contexts},
        credentials::{parse_endpoint, parse_token, require_no_override},
    },
    output::{Exit, Failure, text::escape},
    system::input,
};

/// The arguments of `raftctl login`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Address of a member
    #[arg(value_name = "HOST:PORT", value_parser = parse_endpoint)]
    pub(crate) endpoint: Endpoint,
    /// Name for the cluster [default: the address]
    #[arg(long)]
    name: Option<String>,
}

/// Checks a token and stores it with the addresses of the members.
pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let (output, address) = (&invocation.output, &args.endpoint.address);

    // Load the contexts first, so that a damaged file fails before the user types a token.
    Contexts::load()?;

    let given = invocation.credentials.as_ref().and_then(Credentials::token);
    let mut token = match given {
        Some(token) => Some(token.clone()),
        None => ask(address, invocation).await?,
    };

    // Check the token: connect with it, and ask the cluster who the sender is.
    let enter = async |token: Option<Token>| {
        args.endpoint.check(token.is_some())?;
        let credentials = token.map(Credentials::new);
        let client = invocation
            .connect_with(|config| config.credentials = credentials)
            .await?;
        Ok::<_, Failure>((whoami::sender(&client).await?, client))
    };
    let (sender, client) = match enter(token.clone()).await {
        // Read a token from stdin only after the cluster has refused a login without one. With an open cluster, stdin
        // may belong to the script, or never end.
        Err(failure)
            if token.is_none() && failure.exit() == Exit::NOT_PERMITTED && input::is_offered() =>
        {
            let line = input::first_line().await?.ok_or(failure)?;
            let line = String::from_utf8_lossy(&line);
            token = Some(parse_token(line.trim(), "standard input")?);
            enter(token.clone()).await?
        }
        entered => entered?,
    };

    let mut endpoints = client.addresses();
    // Put the given address first, because it may be the only one that works from here.
    endpoints.retain(|other| other != address);
    endpoints.insert(0, address.clone());

    let name = args.name.as_ref().unwrap_or(address);
    let context = Context {
        endpoints,
        token: token.map(|token| token.reveal()),
    };
    require_no_override(name, &context)?;
    Contexts::add(name, context)?;

    let name = escape(name);
    output.done_as(&sender, format!("{name} is now the default cluster"))
}

/// Asks for the token. An open cluster needs none.
async fn ask(endpoint: &str, invocation: &Invocation) -> Result<Option<Token>, Failure> {
    let question = format!("Token for {endpoint} (empty for an open cluster)");
    let typed = invocation.prompt.secret(question).await?;
    let Some(typed) = typed.filter(|typed| !typed.trim().is_empty()) else {
        return Ok(None);
    };
    parse_token(typed.trim(), "the token").map(Some)
}
