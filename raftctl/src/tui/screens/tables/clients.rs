//! `:clients` lists the open connections of all members.

use std::time::Duration;

use common::types::{ConnectedClient, Grant};

use super::{Field, INTERVAL, Item, Kind, Listing, Need, Source};
use crate::{
    cluster::MEMBER_TIMEOUT,
    output::Failure,
    tui::{
        bindings::{Run, keys},
        dialogs::row::details,
        widgets::table::Column,
    },
};

pub(crate) static VIEW: Kind = Kind {
    title: "Clients",
    need: Need::Grant(Grant::Monitor),
    columns: &[
        Column::name("member", 8).sorts(),
        Column::text("protocol", 9).sorts(),
        Column::text("address", 21).sorts(),
        Column::name("user", 10).sorts(),
        Column::name("name", 14).grows().sorts(),
        Column::number("age", 8).spare(3).sorts(),
        Column::number("idle", 8).spare(1).sorts(),
        Column::number("requests", 10).spare(2).sorts(),
    ],
    keys: keys! {
        "Enter" "details" "" "show the whole row" Run::View(details);
    },
    empty: ("No client is connected.", ""),
    interval: INTERVAL,
    load: |source| Box::pin(load(source)),
};

async fn load(source: Source) -> Result<Listing, Failure> {
    let replies = source
        .ask_all(|client, route| async move { client.clients_of(route, MEMBER_TIMEOUT).await });
    let (replies, note) = replies.await?;
    let mut items = Vec::new();
    for (member, clients) in &replies {
        items.extend(clients.iter().map(|client| item(member, client)));
    }
    Ok(Listing { items, note })
}

pub(crate) fn item(member: &str, client: &ConnectedClient) -> Item {
    let text = |text: &Option<String>| Field::text(text.as_deref().unwrap_or_default());
    let time = |millis| Field::duration(Duration::from_millis(millis));
    let fields = vec![
        Field::text(member),
        Field::text(&client.protocol),
        text(&client.address),
        text(&client.user),
        text(&client.name),
        time(client.age_ms),
        time(client.idle_ms),
        Field::count(client.requests),
    ];
    Item::new(format!("{member} {}", client.id), (), fields)
}
