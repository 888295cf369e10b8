//! The arguments of the commands that run between two runs.

use common::protocol::{ListTopics, TopicKind};
use raftnoded_base::limits::MAX_WATCHED;
use raftnoded_state::hub::kind_of;

use super::{Session, Unbatched, server};
use crate::redis::{
    commands::{Alone, Pattern, Plan, Scan, distinct, msetnx, option, syntax_error, unsupported},
    reply::Reply,
    request::Request,
};

pub(super) fn plan(session: &mut Session, command: Alone, request: Request) -> Plan<Unbatched> {
    let namespace = &session.settings.namespace;
    match command {
        Alone::DbSize => Ok(Unbatched::Count),
        Alone::Exec => session.take_transaction().map(Unbatched::Exec),
        Alone::FlushAll => {
            // The selected namespace need not have a number.
            let mut all = session.databases.all();
            if !all.contains(namespace) {
                all.push(namespace.clone());
            }
            flush(&request, all)
        }
        Alone::FlushDb => flush(&request, vec![namespace.clone()]),
        Alone::Info => Ok(Unbatched::Info(server::Sections::of(&request))),
        Alone::Keys => Ok(Unbatched::Keys(Pattern::new(request[1].clone()))),
        Alone::MSetNx => msetnx(namespace, &request, &session.bounds)
            .map(|(compare, steps)| Unbatched::StoreIf(compare, steps)),
        Alone::PubSub => pubsub(session, &request),
        Alone::Scan => Scan::parse(&request).map(Unbatched::Scan),
        Alone::Subscription => Ok(subscription(&request)),
        Alone::Watch => watch(session, &request),
    }
}

/// In both modes, the keys are gone for clients when the reply arrives.
fn flush(request: &Request, namespaces: Vec<String>) -> Plan<Unbatched> {
    match &request[1..] {
        [] => {}
        [mode] if matches!(&*option(mode), "sync" | "async") => {}
        _ => return Err(syntax_error()),
    }
    Ok(Unbatched::Flush(namespaces))
}

fn watch(session: &Session, request: &Request) -> Plan<Unbatched> {
    if session.in_transaction() {
        return Err(Reply::error("WATCH inside MULTI is not allowed"));
    }
    if request.len() - 1 > MAX_WATCHED {
        return Err(Reply::error(format!(
            "a connection watches at most {MAX_WATCHED} keys"
        )));
    }
    Ok(Unbatched::Watch(distinct(&request[1..])))
}

/// SUBSCRIBE, UNSUBSCRIBE, and their forms for patterns and shards.
fn subscription(request: &Request) -> Unbatched {
    let command = option(&request[0]);
    let kind = match &*command {
        "psubscribe" | "punsubscribe" => TopicKind::Pattern,
        "ssubscribe" | "sunsubscribe" => TopicKind::Shard,
        _ => TopicKind::Channel,
    };
    let names = request[1..].to_vec();
    match command.ends_with("unsubscribe") {
        true => Unbatched::Unsubscribe(kind, names),
        false => Unbatched::Subscribe(kind, names),
    }
}

/// A subcommand of PUBSUB.
pub(in crate::server::redis) struct Census {
    pub list: ListTopics,
    /// The channels to list, unless the command counts.
    pub pattern: Option<Pattern>,
}

fn pubsub(session: &Session, request: &Request) -> Plan<Unbatched> {
    let subcommand = option(&request[1]);
    let kind = kind_of(subcommand.starts_with("shard"));
    let (kind, names, pattern) = match (&*subcommand, &request[2..]) {
        ("channels" | "shardchannels", []) => (kind, None, Some(Pattern::all())),
        ("channels" | "shardchannels", [pattern]) => {
            (kind, None, Some(Pattern::new(pattern.clone())))
        }
        ("numsub" | "shardnumsub", names) => (kind, Some(names.to_vec()), None),
        ("numpat", []) => (TopicKind::Pattern, None, None),
        _ => return Err(unsupported("PUBSUB", &subcommand)),
    };
    let namespace = session.settings.namespace.clone();
    let list = ListTopics {
        namespace,
        kind,
        names,
    };
    Ok(Unbatched::Census(Census { list, pattern }))
}
