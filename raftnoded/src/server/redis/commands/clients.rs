//! CLIENT INFO and CLIENT LIST.

use std::net::SocketAddr;

use common::types::ConnectedClient;

use super::{Plan, Reply, Request, Session, integer, option, syntax_error};

/// The connections that CLIENT LIST selects: all, or those with these ids.
pub(in crate::server::redis) struct Selection(Option<Vec<i64>>);

impl Selection {
    /// Returns `None` for other subcommands of CLIENT.
    pub(super) fn of(request: &Request) -> Option<Plan<Self>> {
        let (subcommand, options) = request.get(1..)?.split_first()?;
        (option(subcommand) == "list").then(|| {
            let Some((filter, values)) = options.split_first() else {
                return Ok(Self(None));
            };
            match (&*option(filter), values) {
                ("id", [_, ..]) => {
                    let ids: Plan<_> = values.iter().map(|id| integer(id)).collect();
                    Ok(Self(Some(ids?)))
                }
                ("type", [kind]) => match &*option(kind) {
                    "normal" => Ok(Self(None)),
                    "master" | "replica" | "slave" | "pubsub" => Ok(Self(Some(Vec::new()))),
                    _ => Err(Reply::error("Unknown client type")),
                },
                _ => Err(syntax_error()),
            }
        })
    }

    /// Returns a line for each selected connection.
    pub(in crate::server::redis) fn lines(
        &self,
        session: &Session,
        clients: &[ConnectedClient],
    ) -> String {
        let is_selected = |id: i64| self.0.as_ref().is_none_or(|ids| ids.contains(&id));
        let selected = clients
            .iter()
            .filter(|client| is_selected(client.id as i64));
        let describe = |client: &ConnectedClient| match client.id as i64 == session.origin.id {
            true => own_line(session),
            false => line(session, client, "", ""),
        };
        selected.map(describe).collect()
    }
}

/// Returns the line of CLIENT INFO.
pub(super) fn own_line(session: &Session) -> String {
    let (origin, settings) = (session.origin, &session.settings);
    let address = |address: Option<SocketAddr>| address.map(|address| address.to_string());
    let mut own = ConnectedClient::default();
    (own.id, own.address) = (origin.id as u64, address(origin.client));
    (own.protocol, own.user) = ("redis".to_owned(), session.user.clone());
    own.name = Some(settings.name.clone());
    own.namespace = Some(settings.namespace.clone());
    own.age_ms = origin.opened.elapsed().as_millis() as u64;
    let member = address(origin.member).unwrap_or_default();
    let version = format!(" resp={}", settings.version as i64);
    line(session, &own, &member, &version)
}

/// Libraries expect numbers for what does not apply, too.
fn line(session: &Session, client: &ConnectedClient, member: &str, version: &str) -> String {
    let word = |text: &Option<String>| {
        let text = text.as_deref().unwrap_or_default().replace(' ', "%20");
        text.replace(
            |character: char| character.is_control() || character.is_whitespace(),
            "?",
        )
    };
    let number = client
        .namespace
        .as_ref()
        .and_then(|namespace| session.databases.number_of(namespace));
    let library = session.gateway.service.library(client.id);
    format!(
        "id={} addr={} laddr={member} name={} age={} idle={} flags=N db={} sub=0 psub=0 ssub=0 \
         multi=-1 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 obl=0 oll=0 omem=0 tot-mem=0{version} \
         namespace={} user={} protocol={} lib-name={} lib-ver={}\n",
        client.id,
        word(&client.address),
        word(&client.name),
        client.age_ms / 1000,
        client.idle_ms / 1000,
        number.map_or("-1".to_owned(), |number| number.to_string()),
        word(&client.namespace),
        client.user.as_deref().unwrap_or("default"),
        client.protocol,
        word(&Some(library.name)),
        word(&Some(library.version)),
    )
}
