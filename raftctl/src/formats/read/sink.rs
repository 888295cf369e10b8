//! Takes the keys and remarks of a reader.

use std::collections::HashSet;

use bytes::Bytes;
use common::types::{Lifetime, Revision};

use super::repeats::{Repeats, Rule};
use crate::{
    formats::{Batches, Item},
    output::{Exit, Failure},
};

/// The maximum number of remarks about a source.
const MAX_REMARKS: usize = 100;

/// A result of a reader.
#[derive(Debug)]
pub(crate) enum Event {
    /// The whole input, for a format that needs it before the first key.
    Document(Bytes),
    /// Keys that fit into a transaction. No key comes twice.
    Batch(Vec<Item>),
    /// An assumption that the user may want to correct.
    Note(String),
    /// A part of the source that is not imported.
    Warning(String),
}

/// Receives the keys of a reader, and passes them on in batches.
pub(crate) struct Sink<'a> {
    batches: Batches,
    repeats: Option<Repeats>,
    remarks: HashSet<String>,
    etcd: Option<Revision>,
    /// Returns false if the import has ended.
    send: &'a mut dyn FnMut(Event) -> bool,
}

impl<'a> Sink<'a> {
    /// Runs a reader. A batch has at most `limit` keys.
    ///
    /// # Errors
    /// If the reader fails. The unfinished batch is dropped, so a small source with an error writes nothing.
    pub(crate) fn run(
        limit: usize,
        send: &'a mut dyn FnMut(Event) -> bool,
        read: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut sink = Self {
            batches: Batches::new(limit),
            repeats: None,
            remarks: HashSet::new(),
            etcd: None,
            send,
        };
        read(&mut sink)?;
        sink.flush()
    }

    /// Looks for keys that come twice, or stops that.
    pub(super) fn find_repeats(&mut self, rule: Option<Rule>) {
        self.repeats = rule.map(Repeats::new);
    }

    /// Notes that the keys go to an etcd namespace, if there is a revision that has created it.
    pub(crate) fn set_etcd(&mut self, created: Option<Revision>) {
        self.etcd = created;
    }

    /// Returns whether a key that expires is left out. An etcd namespace could only keep it forever.
    pub(super) fn skips_expiring(&mut self) -> bool {
        if self.etcd.is_some() {
            let text = "keys with a lease or a TTL are skipped; their owners must write them again";
            self.warn(text.to_owned());
        }
        self.etcd.is_some()
    }

    /// Fails if the clients of an etcd with this revision would see the revision go back. Their watches would silently
    /// get nothing.
    pub(super) fn check_etcd_revision(&self, theirs: Revision) -> Result<(), Failure> {
        let Some(ours) = self.etcd.filter(|ours| *ours <= theirs) else {
            return Ok(());
        };
        let message = format!(
            "etcd has reached revision {theirs}, but the namespace starts at {ours}, so running clients would miss changes"
        );
        Err(Failure::new(Exit::PRECONDITION, "revision_too_low", message).with_hint(format!(
            "create the cluster with `raftnoded init --bump-revision {theirs}`; if no client of that etcd will connect, \
             import only its keys: jq .kvs"
        )))
    }

    pub(in crate::formats) fn item(&mut self, mut item: Item) -> Result<(), Failure> {
        if matches!(item.lifetime, Lifetime::Ttl(_)) && self.skips_expiring() {
            return Ok(());
        }
        if let Some(repeats) = &mut self.repeats
            && let Some(warning) = repeats.check(&mut item)?
        {
            self.warn(warning);
        }
        let full = self.batches.push(item);
        full.map_or(Ok(()), |batch| self.batch(batch))
    }

    /// Passes on the unfinished batch.
    pub(in crate::formats) fn flush(&mut self) -> Result<(), Failure> {
        let batch = self.batches.take();
        self.batch(batch)
    }

    fn batch(&mut self, batch: Vec<Item>) -> Result<(), Failure> {
        match batch.is_empty() || (self.send)(Event::Batch(batch)) {
            true => Ok(()),
            false => Err(Failure::Silent(Exit::ERROR)),
        }
    }

    pub(super) fn document(&mut self, text: Bytes) {
        (self.send)(Event::Document(text));
    }

    pub(super) fn warn(&mut self, text: String) {
        self.remark(Event::Warning, text);
    }

    /// Passes on each text once.
    pub(super) fn remark(&mut self, kind: fn(String) -> Event, text: String) {
        if self.remarks.len() > MAX_REMARKS || !self.remarks.insert(text.clone()) {
            return;
        }
        (self.send)(match self.remarks.len() > MAX_REMARKS {
            true => Event::Warning("further warnings are not shown".to_owned()),
            false => kind(text),
        });
    }
}
