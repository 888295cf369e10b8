//! Reads a page of keys and folders from a cluster of any release.

use bytes::Bytes;
use common::{
    Client, Error,
    compat::if_supported,
    protocol::{Browse, BrowsePage, Window},
    types::{Consistency, List, Revision},
};
use futures::future::try_join_all;

/// Returns a page. That of an earlier release has no folders and no values.
pub(crate) async fn page(
    client: Client,
    query: Browse,
    consistency: Consistency,
) -> Result<BrowsePage, Error> {
    if let Some(page) = if_supported(client.ask(query.clone(), consistency).await)? {
        return Ok(page);
    }

    // An earlier release has no `Browse`, so build the window from lists of keys.
    let list = |start: Option<Bytes>, end: Option<Bytes>, reverse: bool| List {
        namespace: query.namespace.clone(),
        prefix: query.prefix.clone(),
        start,
        end,
        reverse,
        limit: u32::try_from(Browse::ITEMS).unwrap_or(0),
        keys_only: true,
        ..List::default()
    };
    let lists = match query.window.clone() {
        Window::First => vec![list(None, None, false)],
        Window::Last => vec![list(None, None, true)],
        Window::Around(key) => vec![
            list(None, Some(key.clone()), true),
            list(Some(key), None, false),
        ],
        // Ask for one entry from each key on. That entry is the key itself, if the key exists.
        Window::Keys(keys) => Vec::from_iter(keys.into_iter().map(|key| List {
            limit: 1,
            ..list(Some(key), None, false)
        })),
    };
    let replies = try_join_all(lists.iter().map(|it| client.read(it.clone(), consistency))).await?;

    // Join the replies into one page, which gets their oldest revision. `more` says whether there are keys before the
    // page, and after it.
    let mut page = BrowsePage {
        revision: Revision::MAX,
        ..BrowsePage::default()
    };
    for (list, mut reply) in lists.iter().zip(replies) {
        if matches!(query.window, Window::Keys(_)) {
            reply
                .entries
                .retain(|it| Some(&it.key) == list.start.as_ref());
        } else if list.reverse {
            reply.entries.reverse();
            page.more.0 = reply.next.is_some();
        } else {
            page.more.1 = reply.next.is_some();
        }
        page.items.extend(reply.entries.into_iter().map(Into::into));
        page.revision = page.revision.min(reply.revision);
    }

    Ok(page)
}
