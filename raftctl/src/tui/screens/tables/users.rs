//! `:users` lists the users of a closed cluster.

use std::collections::BTreeMap;

use common::types::{AccessList, ChangeAccess, Grant, Grantee, ListAccess};

use super::{Field, INTERVAL, Item, Kind, Listing, Need};
use crate::{
    output::describe::words,
    tui::{
        Dashboard,
        bindings::{Run, keys},
        dialogs::row::{Confirmation, confirm, details},
        text::counted,
        widgets::table::Column,
    },
};

pub(crate) static VIEW: Kind = Kind {
    title: "Users",
    need: Need::Grant(Grant::Admin),
    columns: &[
        Column::name("user", 20),
        Column::number("tokens", 8).spare(1).sorts(),
        Column::text("grants", 14).grows().sorts(),
    ],
    keys: keys! {
        "Enter"  "details" ""            "show the whole row"             Run::View(details);
        "Ctrl-d" "remove"  "remove user" "remove the user and its tokens" Run::Change(remove);
        "t"      "tokens"  ""            "list the tokens of the user"    Run::View(list_tokens);
    },
    empty: (
        "There are no users.",
        "In a secured cluster, `raftctl user add NAME read:NS` creates one.",
    ),
    interval: INTERVAL,
    load: |source| Box::pin(async move { Ok(listing(&source.read(ListAccess).await?)) }),
};

pub(crate) fn listing(list: &AccessList) -> Listing {
    let mut counts = BTreeMap::new();
    for user in list.tokens.iter().filter_map(|token| token.user.as_ref()) {
        *counts.entry(user).or_insert(0u64) += 1;
    }
    let items = list.grantees.iter().filter_map(|one| {
        let Grantee::User(name) = &one.grantee else {
            return None;
        };
        let tokens = counts.get(name).copied().unwrap_or(0);
        let grants = Field::text(words(&one.grants));
        let fields = vec![Field::text(name), Field::count(tokens), grants];
        Some(Item::new(name, (name.clone(), tokens), fields))
    });
    items.collect()
}

fn list_tokens(it: &mut Dashboard) {
    if let Some((name, _)) = it.subject::<(String, u64)>() {
        it.descend(&super::tokens::VIEW, name);
    }
}

fn remove(it: &mut Dashboard) {
    let Some((name, tokens)) = it.subject::<(String, u64)>() else {
        return;
    };
    let texts = Confirmation {
        title: format!("Remove user {name}"),
        button: "Remove",
        effect: format!("Removes the user and revokes {}.", counted(tokens, "token")),
        warning: match it.shared.rights.user() {
            Some((own, _)) if own == name => "This is your own user: you lose your access.",
            _ => "This cannot be undone.",
        },
        name: Some(name.clone()),
    };
    confirm(it, texts, move |client| {
        let done = format!("removed user {name}");
        let remove = ChangeAccess::Remove(Grantee::User(name.clone()));
        async move { client.write(remove).await.map(|_| done) }
    });
}
