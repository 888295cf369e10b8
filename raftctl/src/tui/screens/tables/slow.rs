//! `:slow` lists the requests that took long on any member, newest first.

use std::cmp::Reverse;

use common::{
    client::Observer,
    json::time::date,
    types::{ActivityRequest, Grant, SlowRequest},
};

use super::{Field, INTERVAL, Item, Kind, Listing, Need, Source};
use crate::{
    cluster::MEMBER_TIMEOUT,
    output::Failure,
    tui::{
        bindings::{Run, keys},
        dialogs::row::details,
        text::latency,
        widgets::table::Column,
    },
};

pub(crate) static VIEW: Kind = Kind {
    title: "Slow requests",
    need: Need::Grant(Grant::Monitor),
    columns: &[
        Column::text("time", 14),
        Column::name("member", 10).spare(2).sorts(),
        Column::text("operation", 13).sorts(),
        Column::name("namespace", 11).grows().spare(1).sorts(),
        Column::number("size", 9).spare(3).sorts(),
        Column::number("took", 9).sorts(),
    ],
    keys: keys! {
        "Enter" "details" "" "show the whole row" Run::View(details);
    },
    empty: (
        "No request was slow.",
        "`raftnoded --slow-request 1s` sets the limit.",
    ),
    interval: INTERVAL,
    load: |source| Box::pin(load(source)),
};

async fn load(source: Source) -> Result<Listing, Failure> {
    let request = ActivityRequest {
        slow: true,
        ..ActivityRequest::default()
    };
    let replies = source.ask_all(|client, route| async move {
        let mut observer = Observer::new(&client, route);
        observer.look(request, MEMBER_TIMEOUT).await
    });
    let (replies, note) = replies.await?;
    let mut all = Vec::new();
    for (member, (_, activity)) in &replies {
        all.extend(activity.slow.iter().map(|request| (member, request)));
    }
    all.sort_by_key(|(_, request)| Reverse(request.at_ms));
    let items = all.iter().map(|(member, it)| item(member, it, source.now));
    let items = items.collect();
    Ok(Listing { items, note })
}

pub(crate) fn item(member: &str, request: &SlowRequest, now: u64) -> Item {
    let micros = u64::try_from(request.took.as_micros()).unwrap_or(u64::MAX);
    let fields = vec![
        Field::time(request.at_ms, now),
        Field::text(member),
        Field::text(&request.operation),
        Field::text(request.namespace.as_deref().unwrap_or_default()),
        request.bytes.map_or_else(Field::none, Field::size),
        Field::number(micros, latency(Some(request.took))),
    ];
    let (date, operation) = (date(request.at_ms), &request.operation);
    let name = format!("{date} {member} {operation} {micros} us");
    Item::new(name, (), fields)
}
