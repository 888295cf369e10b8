//! `:leases` lists the leases, and the keys of one.

use common::types::{DescribeLease, LeaseId, LeaseInfo, ListLeases};

use super::{Field, INTERVAL, Item, Kind, Listing, Need, Source};
use crate::{
    output::Failure,
    tui::{
        Dashboard,
        bindings::{Run, keys},
        dialogs::row::{Confirmation, confirm},
        text::{counted, escape, grouped},
        widgets::table::Column,
    },
};

pub(crate) static VIEW: Kind = Kind {
    title: "Leases",
    need: Need::Token,
    columns: &[
        Column::text("lease", 20).grows(),
        Column::number("ttl", 10).spare(1).sorts(),
        Column::number("time left", 11).sorts(),
        Column::number("keys", 9).sorts(),
    ],
    keys: keys! {
        "Enter"  "keys"   ""             "list the keys of the lease"    Run::View(list_keys);
        "Ctrl-d" "revoke" "revoke lease" "delete the lease and its keys" Run::Change(revoke);
    },
    empty: (
        "There are no leases.",
        "`raftctl lease grant 30s` creates one.",
    ),
    interval: INTERVAL,
    load: |source| Box::pin(load(source)),
};

static KEYS: Kind = Kind {
    title: "Keys of lease",
    need: Need::Token,
    columns: &[
        Column::name("namespace", 16),
        Column::name("key", 16).grows().sorts(),
    ],
    keys: keys! {
        "Enter" "browse" "" "open the key in the browser" Run::View(browse);
    },
    empty: ("The lease has no keys.", ""),
    interval: INTERVAL,
    load: |source| Box::pin(load_keys(source)),
};

async fn load(source: Source) -> Result<Listing, Failure> {
    let page = source.read(ListLeases { after: None }).await?;
    let mut listing: Listing = page.leases.iter().map(item).collect();
    let shown = grouped(page.leases.len() as u64);
    listing.note = page.next.map(|_| format!("only the first {shown}"));
    Ok(listing)
}

pub(crate) fn item(lease: &LeaseInfo) -> Item {
    let fields = vec![
        Field::id(lease.id),
        Field::duration(lease.ttl),
        Field::duration(lease.remaining),
        Field::count(lease.keys),
    ];
    Item::new(lease.id.to_string(), (lease.id, lease.keys), fields)
}

fn revoke(it: &mut Dashboard) {
    let Some((id, keys)) = it.subject::<(LeaseId, u64)>() else {
        return;
    };
    let texts = Confirmation {
        title: format!("Revoke lease {id}"),
        button: "Revoke",
        effect: format!("Deletes the lease and {}.", counted(keys, "key")),
        ..Confirmation::default()
    };
    confirm(it, texts, move |client| async move {
        let keys = counted(client.revoke_lease(id).await?.deleted, "key");
        Ok(format!("revoked lease {id} with {keys}"))
    });
}

fn list_keys(it: &mut Dashboard) {
    if let Some((id, _)) = it.subject::<(LeaseId, u64)>() {
        it.descend(&KEYS, id.to_string());
    }
}

async fn load_keys(source: Source) -> Result<Listing, Failure> {
    let id = source.argument.parse().unwrap_or_default();
    let reply = source.read(DescribeLease { id }).await?;
    let shown = reply.keys.len() as u64;
    let items = reply.keys.into_iter().map(|(namespace, key)| {
        let name = [namespace.as_bytes(), b"/", &key].concat();
        let fields = vec![Field::text(&namespace), Field::text(&key)];
        Item::new(name, (namespace, escape(key)), fields)
    });
    Ok(Listing {
        items: items.collect(),
        note: (shown < reply.lease.keys).then(|| format!("only the first {}", grouped(shown))),
    })
}

fn browse(it: &mut Dashboard) {
    if let Some((namespace, key)) = it.subject::<(String, String)>() {
        it.visit(namespace, &key);
    }
}
