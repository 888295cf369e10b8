//! Writes keys at one revision as JSON lines, for `raftctl export` and the dashboard.

use std::time::Duration;

use common::{
    Client, Error,
    protocol::{Rows, TypedPage},
    types::{
        CloseView, Entry, List, Moment, OpenView, ReadBlocks, ReadElements, Revision, WatchTarget,
    },
};

use crate::{
    commands::get,
    connection::large,
    formats::jsonl::Writer,
    output::{Exit, Failure, Output},
    system::file::Destination,
};

/// How often an export to a file is restarted.
const ATTEMPTS: u32 = 10;

/// The source of an export.
pub(crate) struct Export<'a> {
    pub(crate) client: &'a Client,
    pub(crate) namespace: &'a str,
    /// In order. There is at least one, and none contains another.
    pub(crate) targets: &'a [WatchTarget],
    pub(crate) moment: Option<Moment>,
    pub(crate) output: &'a Output,
    /// Receives the number of keys so far.
    pub(crate) progress: &'a dyn Fn(u64),
}

/// The result of an export.
pub(crate) struct Exported {
    pub(crate) keys: u64,
    pub(crate) revision: Revision,
    /// The number of keys that were omitted, because their TTL has passed.
    pub(crate) expired: u64,
}

impl Export<'_> {
    /// Writes all lines. A file is restarted if the leader changes.
    pub(crate) async fn write(&self, file: &mut Destination) -> Result<Exported, Failure> {
        let is_file = file.is_file();
        let mut attempt = 1;
        loop {
            let mut has_begun = false;
            match self.attempt(file, &mut has_begun).await {
                // A large change may have started just before the view was opened.
                Err(Failure::Api(Error::ViewNotFound)) if !has_begun && attempt < ATTEMPTS => {
                    attempt += 1
                }
                Err(Failure::Api(Error::ViewNotFound)) if is_file && attempt < ATTEMPTS => {
                    self.output
                        .note("the leader has changed: the export restarts");
                    attempt += 1;
                    file.restart().await?;
                }
                Err(Failure::Api(error @ Error::ViewNotFound)) if !is_file => {
                    let message =
                        "the export is incomplete: the leader changed, or the reader was too slow";
                    let hint = "an export to a file restarts on its own: raftctl export NS FILE";
                    return Err(
                        Failure::new(Exit::ERROR, error.code().as_str(), message).with_hint(hint)
                    );
                }
                exported => return exported,
            }
        }
    }

    async fn attempt(
        &self,
        file: &mut Destination,
        has_begun: &mut bool,
    ) -> Result<Exported, Failure> {
        let Self {
            client,
            namespace,
            targets,
            moment,
            output,
            ..
        } = *self;
        for target in targets {
            large::unlocked(&client.namespace(namespace), target.prefix(), output).await?;
        }
        // A past state does not change, so it needs no view.
        let opened = match moment {
            Some(_) => None,
            None => Some(client.read(OpenView, Default::default()).await?),
        };
        let view = opened.as_ref().map(|opened| opened.view);
        let list = |target: &WatchTarget, page| List {
            namespace: namespace.to_owned(),
            prefix: target.prefix().clone(),
            // A key is the first one with its own name as the prefix.
            limit: u32::from(matches!(target, WatchTarget::Key(_))),
            page,
            view,
            ..List::default()
        };
        let prefix = match targets {
            [only] => &only.prefix()[..],
            _ => &[],
        };
        let (mut target, mut later) = (&targets[0], targets[1..].iter());
        let mut typed = read_page(client, list(target, None), moment, output).await?;
        *has_begun = true;
        let revision = opened.map_or(typed.page.revision, |opened| opened.revision);
        let moment = moment.and(Some(Moment::Revision(revision)));
        let mut writer = Writer::new(namespace, prefix, revision)?;
        let mut expired = 0;
        loop {
            for (entry, value_type) in typed.entries().filter(|it| target.includes(&it.0.key)) {
                // An import would replace the current value with one that expires at once.
                if moment.is_some() && entry.ttl == Some(Duration::ZERO) {
                    expired += 1;
                    continue;
                }
                if entry.collection().is_some() {
                    let mut elements = ReadElements::new(namespace, entry.key.clone());
                    elements.view = view;
                    let written = write_collection(
                        client,
                        entry,
                        elements,
                        moment,
                        file,
                        &mut writer,
                        output,
                    );
                    expired += u64::from(!written.await?);
                    continue;
                }
                writer.entry(entry, value_type)?;
                if entry.bloom.is_some() {
                    let blocks = ReadBlocks {
                        namespace: namespace.to_owned(),
                        key: entry.key.clone(),
                        after: None,
                        view,
                    };
                    write_blocks(client, blocks, moment, file, &mut writer, output).await?;
                }
            }
            let next = typed
                .page
                .next
                .filter(|_| matches!(target, WatchTarget::Prefix(_)));
            if next.is_none() {
                let Some(following) = later.next() else { break };
                target = following;
            }
            // The next page is read while this one is written.
            let next = read_page(client, list(target, next), moment, output);
            let (written, next) = tokio::join!(file.write(writer.take()), next);
            written?;
            typed = next?;
            (self.progress)(writer.keys());
        }
        let keys = writer.keys();
        file.write(writer.finish()?).await?;
        if let Some(view) = view {
            // The leader also closes a view that nobody uses.
            let _ = client.read(CloseView { view }, Default::default()).await;
        }
        Ok(Exported {
            keys,
            revision,
            expired,
        })
    }
}

/// Reads a page. A past state has no view, so a large change may lock it at any time.
async fn read_page(
    client: &Client,
    list: List,
    moment: Option<Moment>,
    output: &Output,
) -> Result<TypedPage, Error> {
    let read = async || {
        client
            .list_typed(list.clone(), moment, Default::default())
            .await
    };
    large::outlast(output, read).await
}

/// Writes a collection with its elements, and the lines before it. Returns false if it has expired.
async fn write_collection(
    client: &Client,
    entry: &Entry,
    mut read: ReadElements,
    moment: Option<Moment>,
    file: &mut Destination,
    writer: &mut Writer,
    output: &Output,
) -> Result<bool, Failure> {
    let mut reads_groups = false;
    loop {
        let request = async || match reads_groups {
            true => {
                client
                    .groups((read.clone(), Rows::All), moment, Default::default())
                    .await
            }
            false => {
                client
                    .elements(read.clone(), moment, Default::default())
                    .await
            }
        };
        let page = large::outlast(output, request).await?;
        if page.entry.is_none() {
            return Ok(reads_groups);
        }
        if read.page.is_none() && !reads_groups {
            writer.collection(entry, page.last_id)?;
        }
        for element in &page.elements {
            writer.element(element)?;
        }
        file.write(writer.take()).await?;
        read.page = page.next;
        // The consumer groups of a stream follow its items.
        if read.page.is_none()
            && (page.last_id.is_none() || std::mem::replace(&mut reads_groups, true))
        {
            return Ok(true);
        }
    }
}

/// Writes the blocks of a Bloom filter, and the lines before them.
async fn write_blocks(
    client: &Client,
    mut blocks: ReadBlocks,
    moment: Option<Moment>,
    file: &mut Destination,
    writer: &mut Writer,
    output: &Output,
) -> Result<(), Failure> {
    loop {
        let read = async || get::read(client, blocks.clone(), moment, Default::default()).await;
        let page = large::outlast(output, read).await?;
        let Some(last) = page.last() else {
            return Ok(());
        };
        blocks.after = Some((last.layer, last.block));
        for block in &page {
            writer.block(block)?;
        }
        file.write(writer.take()).await?;
    }
}
