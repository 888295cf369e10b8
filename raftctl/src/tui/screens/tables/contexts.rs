//! `:contexts` lists the saved clusters, and switches the dashboard to one.

use common::transport::Credentials;

use super::{Field, INTERVAL, Item, Kind, Listing, Need, Source};
use crate::{
    connection::{contexts::Contexts, credentials::parse_token},
    output::Failure,
    tui::{
        Dashboard,
        bindings::{Run, keys},
        dashboard::Target,
        theme,
        widgets::table::Column,
    },
};

pub(crate) static VIEW: Kind = Kind {
    title: "Contexts",
    need: Need::Nothing,
    columns: &[
        Column::name("context", 20),
        Column::text("shown", 5),
        Column::text("default", 7).spare(2),
        Column::text("endpoints", 16).grows().spare(1),
    ],
    keys: keys! {
        "Enter" "switch" "" "show this cluster" Run::View(switch);
    },
    empty: (
        "There are no contexts.",
        "`raftctl login HOST:PORT` saves one.",
    ),
    interval: INTERVAL,
    load: |source| Box::pin(async move { load(&source) }),
};

fn load(source: &Source) -> Result<Listing, Failure> {
    let contexts = Contexts::load()?;
    let items = contexts.list().map(|(name, context, is_default)| {
        item(name, &context.endpoints, name == source.cluster, is_default)
    });
    Ok(items.collect())
}

pub(crate) fn item(name: &str, endpoints: &[String], is_shown: bool, is_default: bool) -> Item {
    let mark = |is_set| match is_set {
        true => Field::text("yes").styled(theme::GOOD),
        false => Field::none(),
    };
    let endpoints = Field::text(endpoints.join(","));
    let fields = vec![
        Field::text(name),
        mark(is_shown),
        mark(is_default),
        endpoints,
    ];
    Item::new(name, name.to_owned(), fields)
}

/// Leaves the default context as it is: commands in other terminals must not follow the dashboard.
fn switch(it: &mut Dashboard) {
    match it.subject::<String>().map(target).transpose() {
        Ok(target) => it.next = target,
        Err(failure) => it.shared.show_error(failure.in_full()),
    }
}

fn target(name: String) -> Result<Target, Failure> {
    let contexts = Contexts::load()?;
    let context = contexts.get(&name)?;
    let token = context.token.as_ref();
    let token = token.map(|token| parse_token(token, "the stored token"));
    Ok(Target {
        name,
        endpoints: context.endpoints.clone(),
        credentials: token.transpose()?.map(Credentials::new),
    })
}
