//! Reads and loads whole collections. Programs change single elements through the Redis protocol.

use std::time::Duration;

use bytes::Bytes;

use super::Client;
use crate::{
    error::Error,
    protocol::{
        HasLargeHashes, Mutation, OnCollection, ReadGroups, Rows, Run, SetLargeHashes, Step,
        StepResult,
    },
    types::{
        Comparison, Condition, Consistency, Delete, Element, ElementPage, Get, GetReply, Lifetime,
        LoadElements, MAX_KEY_BYTES, Moment, ReadElements, Rejection, Rename, Revision, Target,
        Touch, TouchWhen,
    },
};

/// How long the parts of an interrupted load stay.
const ABANDONED: Duration = Duration::from_secs(3600);

impl Client {
    /// Reads a page of a collection. All its pages show one state. With a `moment`, the collection must not have
    /// changed since then.
    ///
    /// # Errors
    /// [`Error::ViewNotFound`] or [`Rejection::InvalidPage`] if the cluster no longer has the state of the first page.
    /// [`Error::ValueNotKept`] if the collection has changed since the moment. See [`Error`], too.
    pub async fn elements(
        &self,
        read: ReadElements,
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<ElementPage, Error> {
        let page = match read.view {
            Some(_) => self.ask_at(read, moment, consistency).await?,
            None => self.read_page(read, moment, consistency).await?,
        };
        Ok(*page)
    }

    /// Reads a page of the consumer groups of a stream. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn groups(
        &self,
        (read, rows): (ReadElements, Rows),
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<ElementPage, Error> {
        let groups = ReadGroups { read, rows };
        Ok(*self.ask_at(groups, moment, consistency).await?)
    }

    /// Reads a key. Returns the [description](crate::types::Entry::collection) of a collection that has no value.
    ///
    /// # Errors
    /// See [`Client::read`] and [`Client::read_at`].
    pub async fn get_or_describe(
        &self,
        get: &Get,
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<GetReply, Error> {
        let found = match moment {
            Some(moment) => self.read_at(get.clone(), moment, consistency).await,
            None => self.read(get.clone(), consistency).await,
        };
        let Err(Error::Rejected(Rejection::NoValue { .. } | Rejection::ReplyTooLarge { .. })) =
            found
        else {
            return found;
        };
        let mut read = ReadElements::new(&get.namespace, get.key.clone());
        read.limit = 1;
        // Boxed to keep the request's future small.
        let page = Box::pin(self.ask_at(read, moment, consistency)).await;
        match page.map(|page| *page) {
            Ok(ElementPage {
                entry: Some(entry), ..
            }) if entry.collection().is_some() => Ok(GetReply {
                revision: entry.revision,
                entry: Some(entry),
                staleness: None,
            }),
            _ => found,
        }
    }

    /// Starts to store a collection in parts.
    pub fn load_elements(&self, load: LoadElements) -> Loader {
        Loader {
            client: self.clone(),
            load,
            draft: None,
        }
    }

    /// Decides whether the hashes of a namespace become collections beyond 128 fields. A change of such a hash
    /// is fast at any size, but watches and the history lack its fields.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn set_large_hashes(&self, namespace: &str, is_on: bool) -> Result<(), Error> {
        let namespace = namespace.to_owned();
        self.write(SetLargeHashes { namespace, is_on }).await
    }

    /// Returns the setting of [`set_large_hashes`](Self::set_large_hashes).
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn has_large_hashes(&self, namespace: &str) -> Result<bool, Error> {
        let namespace = namespace.to_owned();
        let query = HasLargeHashes { namespace };
        self.read(query, Consistency::Linearizable).await
    }
}

/// Stores a collection in parts of at most 1 MiB. The key appears when it is complete.
///
/// Until then, the parts have another key with the same prefix. It expires an hour after the last part.
pub struct Loader {
    client: Client,
    load: LoadElements,
    /// The key of the earlier parts.
    draft: Option<Bytes>,
}

impl Loader {
    /// Stores a part that is not the last one.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn add(&mut self, elements: Vec<Element>) -> Result<(), Error> {
        let draft = self.draft.clone().unwrap_or_else(|| {
            let suffix = format!(":loading:{:016x}", rand::random::<u64>());
            let key = &self.load.key;
            let kept = key.len().min(MAX_KEY_BYTES - suffix.len());
            [&key[..kept], suffix.as_bytes()].concat().into()
        });
        let step = self.part(&draft, elements, Lifetime::Ttl(ABANDONED));
        self.run(Vec::new(), vec![step]).await?;
        self.draft = Some(draft);
        Ok(())
    }

    /// Stores the last part. Returns the revision, or `None` if the key exists and may not be replaced.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn finish(mut self, elements: Vec<Element>) -> Result<Option<Revision>, Error> {
        let LoadElements {
            namespace,
            key,
            lifetime,
            overwrite,
            ..
        } = self.load.clone();

        // Without `overwrite`, the write needs the key to be absent. `absent` has that comparison, or none.
        let absent = (!overwrite).then(|| Comparison {
            namespace: namespace.clone(),
            key: key.clone(),
            target: Target::Exists(false),
        });
        let absent = absent.into_iter().collect();

        // A collection with only one part needs no draft, so store it under its key at once.
        let Some(draft) = self.draft.clone() else {
            return self
                .run(absent, vec![self.part(&key, elements, lifetime)])
                .await;
        };

        self.add(elements).await?;

        // Give the draft its final lifetime and name. If the rename fails, the draft has this lifetime until it is
        // deleted below.
        let touch = Touch {
            namespace: namespace.clone(),
            key: draft.clone(),
            lifetime,
            when: TouchWhen::Always,
        };
        let rename = Rename {
            namespace: namespace.clone(),
            from: draft.clone(),
            to: key,
            condition: (!overwrite).then_some(Condition::Absent),
        };
        let steps = vec![Step::Touch(touch), Step::Rename(rename)];
        let renamed = self.run(absent, steps).await;

        // Delete a draft that was not renamed, so that its parts do not take up space.
        if !matches!(renamed, Ok(Some(_))) {
            self.client
                .write(Delete::new(namespace, vec![draft]))
                .await?;
        }

        renamed
    }

    fn part(&self, key: &Bytes, elements: Vec<Element>, lifetime: Lifetime) -> Step {
        Step::Mutate(Box::new(OnCollection {
            namespace: self.load.namespace.clone(),
            key: key.clone(),
            kind: self.load.kind,
            operation: Mutation::Load {
                elements,
                is_first: self.draft.is_none(),
                last_id: self.load.last_id,
                lifetime,
            },
        }))
    }

    async fn run(
        &self,
        compare: Vec<Comparison>,
        steps: Vec<Step>,
    ) -> Result<Option<Revision>, Error> {
        let run = Run {
            compare,
            steps,
            all_or_none: true,
        };
        let reply = self.client.write(run).await?;
        let Some(results) = reply.results else {
            return Ok(None);
        };
        for result in results {
            let message = match result {
                StepResult::Rejected(rejection) => return Err(rejection.into()),
                StepResult::Failed(fault) => fault.to_string(),
                StepResult::Renamed(it) if !it.found => "its parts were deleted".to_owned(),
                _ => continue,
            };
            let message = format!("the collection cannot be loaded: {message}");
            return Err(Error::Invalid { message });
        }
        Ok(Some(reply.revision))
    }
}
