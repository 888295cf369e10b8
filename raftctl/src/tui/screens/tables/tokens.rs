//! `:tokens` lists the tokens of a closed cluster, or those of one user.

use common::types::{ChangeAccess, Grant, ListAccess, TokenInfo};

use super::{Field, INTERVAL, Item, Kind, Listing, Need, Source};
use crate::{
    output::Failure,
    tui::{
        Dashboard,
        bindings::{Run, keys},
        dialogs::row::{Confirmation, confirm, details},
        widgets::table::Column,
    },
};

pub(crate) static VIEW: Kind = Kind {
    title: "Tokens",
    need: Need::Grant(Grant::Admin),
    columns: &[
        Column::text("token", 16),
        Column::name("user", 19).sorts(),
        Column::name("label", 12).grows().spare(2).sorts(),
        Column::number("time left", 11).spare(1).sorts(),
    ],
    keys: keys! {
        "Enter"  "details" ""             "show the whole row" Run::View(details);
        "Ctrl-d" "revoke"  "revoke token" "revoke the token"   Run::Change(revoke);
    },
    empty: (
        "There are no tokens.",
        "In a secured cluster, `raftctl token new USER` creates one.",
    ),
    interval: INTERVAL,
    load: |source| Box::pin(load(source)),
};

async fn load(source: Source) -> Result<Listing, Failure> {
    let mut tokens = source.read(ListAccess).await?.tokens;
    let user = &source.argument;
    tokens.retain(|token| user.is_empty() || token.user.as_ref() == Some(user));
    tokens.sort_by(|one, other| one.user.cmp(&other.user));
    for token in tokens
        .iter_mut()
        .filter(|it| source.dead_tokens.contains(&it.id.to_string()))
    {
        token.label.insert_str(0, "(dead since a restore) ");
    }
    Ok(tokens.iter().map(item).collect())
}

pub(crate) fn item(token: &TokenInfo) -> Item {
    let fields = vec![
        Field::text(token.id.to_string()),
        Field::text(token.user.as_deref().unwrap_or("(a node that joins)")),
        Field::text(&token.label),
        token.remaining.map_or_else(Field::none, Field::duration),
    ];
    Item::new(token.id.to_string(), token.clone(), fields)
}

fn revoke(it: &mut Dashboard) {
    let Some(TokenInfo { id, user, .. }) = it.subject::<TokenInfo>() else {
        return;
    };
    let texts = Confirmation {
        title: format!("Revoke token {id}"),
        button: "Revoke",
        effect: match user {
            Some(user) => format!("Requests of user {user} with this token fail from now on."),
            None => "No node can join with this token from now on.".to_owned(),
        },
        warning: match it.shared.rights.sender().and_then(|it| it.user.as_ref()) {
            Some((_, own)) if *own == id => "This is your own token: you lose your access.",
            _ => "This cannot be undone.",
        },
        name: None,
    };
    confirm(it, texts, move |client| async move {
        client.write(ChangeAccess::RemoveToken(id)).await?;
        Ok(format!("revoked token {id}"))
    });
}
