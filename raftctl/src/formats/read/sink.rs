//! Takes the keys and remarks of a reader.

use std::sync::Arc;

use bytes::Bytes;
use common::{
    json::export::Settings,
    types::{Lifetime, Revision, ValueType},
};

use super::{excerpt, invalid, leases::Leases, record::Encodings, repeats::Repeats, seen::Seen};
use crate::{
    formats::{Batches, Item, shape::is_names_key},
    output::{Exit, Failure, Tally, shell::option},
};

/// The place that the keys go to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    /// The revision that has created the namespace, if it is for etcd clients.
    pub(crate) etcd: Option<Revision>,
    /// It goes before each key.
    pub(crate) prefix: Bytes,
    /// Whether the source replaces all keys with the prefix.
    pub(crate) is_replaced: bool,
    /// Whether a table may get a [key for its names](crate::formats::shape).
    pub(crate) records_names: bool,
    /// Whether the values of a nested document get no types.
    pub(crate) wants_strings: bool,
    /// Whether text with two meanings is stored as it is typed: `--literal`.
    pub(crate) is_literal: bool,
    /// Whether the import goes on without what cannot arrive: `--skip-unfit`.
    pub(crate) skips_unfit: bool,
    pub(crate) leases: Arc<Leases>,
}

/// A result of a reader.
#[derive(Debug)]
pub(crate) enum Event {
    /// The whole input, for a format that needs it before the first key.
    Document(Bytes),
    /// The settings of the namespace of an export. They come before its keys.
    Settings(Box<Settings>),
    /// Keys that fit into a transaction. No key comes twice.
    Batch(Vec<Item>),
    /// A fact about the source that the user would miss.
    Warning(String),
    /// One of the cases that a warning at the end counts.
    Detail(String),
    /// A key that is left out.
    Skipped,
    /// The source is a flat map of strings, and a name has a `/`.
    Flat,
}

/// Receives the keys of a reader, and passes them on in batches.
pub(crate) struct Sink<'a> {
    batches: Batches,
    pub(super) repeats: Option<Repeats>,
    /// The [stem](Item::list) of the latest list, with the prefix of the target.
    list: Option<Bytes>,
    pub(crate) target: Target,
    /// Some readers parse a text twice, but each remark counts once.
    remarks: Seen,
    warnings: Tally,
    /// The [keys for names](crate::formats::shape) that were passed on.
    pub(super) names_keys: Seen,
    pub(super) encodings: Encodings,
    /// Whether a batch was passed on.
    has_sent: bool,
    /// Returns false if the import has ended.
    pub(super) send: &'a mut dyn FnMut(Event) -> bool,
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
            list: None,
            target: Target::default(),
            remarks: Seen::default(),
            warnings: Tally::default(),
            names_keys: Seen::default(),
            encodings: Encodings::default(),
            has_sent: false,
            send,
        };
        let ended = read(&mut sink);
        for line in std::mem::take(&mut sink.warnings).lines() {
            sink.warn(line);
        }
        ended.and_then(|()| sink.flush())
    }

    /// Notes that the next keys belong to a list if they start with this [stem](Item::list). An outer list comes first.
    pub(super) fn enter_list(&mut self, stem: &[u8]) {
        let stem = [&self.target.prefix, stem].concat();
        if self
            .list
            .as_ref()
            .is_none_or(|outer| !stem.starts_with(outer))
        {
            self.list = Some(stem.into());
        }
    }

    /// Notes that the source is an export of a prefix, with whole keys.
    pub(in crate::formats) fn start_export(&mut self, exported: &[u8]) -> Result<(), Failure> {
        let Some(rest) = exported.strip_prefix(&self.target.prefix[..]) else {
            return Ok(());
        };
        if self.target.is_replaced && !rest.is_empty() {
            let message = format!(
                "the export has only the prefix {}, so --replace would delete all other keys",
                excerpt(exported)
            );
            return Err(Failure::usage(
                message,
                format!("use{}", option("prefix", exported)),
            ));
        }
        self.target.prefix.clear();
        Ok(())
    }

    /// Passes on the settings of an export.
    pub(in crate::formats) fn settings(&mut self, settings: Settings) {
        // The import creates such a namespace, or fails.
        if settings.etcd {
            self.target.etcd.get_or_insert_default();
        }
        (self.send)(Event::Settings(Box::new(settings)));
    }

    /// Lets a reader store a text that the program of the file may read in another way.
    ///
    /// # Errors
    /// Without `--literal`. `remedy` says how to get the other meaning.
    pub(super) fn keep_as_typed(
        &self,
        line: u64,
        doubt: &str,
        remedy: &str,
    ) -> Result<(), Failure> {
        if self.target.is_literal {
            return Ok(());
        }
        Err(invalid(line, doubt).with_hint(format!(
            "{remedy}; --literal stores the text as it is typed"
        )))
    }

    /// Lets a reader go on without a part of its source, and warns of that. Each `kind` gets one line.
    ///
    /// # Errors
    /// Without `--skip-unfit`.
    pub(super) fn leave_behind(&mut self, kind: &str, loss: String) -> Result<(), Failure> {
        if !self.target.skips_unfit {
            let failure = Failure::new(Exit::ERROR, "invalid_input", loss);
            return Err(failure.with_hint("add --skip-unfit to go on without that"));
        }
        self.warn_of(kind, loss);
        Ok(())
    }

    /// Leaves out a key that cannot arrive.
    ///
    /// # Errors
    /// Without `--skip-unfit`.
    pub(super) fn skip(&mut self, key: &[u8], reason: &str) -> Result<(), Failure> {
        self.leave_behind(reason, format!("cannot import {}: {reason}", excerpt(key)))?;
        (self.send)(Event::Skipped);
        Ok(())
    }

    /// Leaves out a key that the source itself no longer has. That is no loss.
    pub(super) fn skip_gone(&mut self, key: &[u8]) {
        (self.send)(Event::Skipped);
        let text = format!("skipped {}: it has expired or was deleted", excerpt(key));
        self.warn_of("gone", text);
    }

    /// Fails if the clients of an etcd with this revision would see the revision go back. Their watches would silently
    /// get nothing.
    pub(super) fn check_etcd_revision(&self, theirs: Revision) -> Result<(), Failure> {
        let Some(ours) = self.target.etcd.filter(|ours| *ours <= theirs) else {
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
        if matches!(item.lifetime, Lifetime::Ttl(_)) && self.target.etcd.is_some() {
            if item.ends_key() && !item.is_block() {
                self.skip(
                    &item.key,
                    "an etcd namespace has no TTLs; its owner must write it again",
                )?;
            }
            return Ok(());
        }
        let is_empty_list =
            item.is_leaf && item.value_type == Some(ValueType::Json) && item.value == "[]";
        if is_empty_list {
            self.enter_list(&[&item.key, &b"/"[..]].concat());
        }
        if item.is_leaf && self.target.wants_strings {
            item.value_type = None;
        }
        if let prefix @ [_, ..] = &self.target.prefix[..] {
            item.key = [prefix, &item.key].concat().into();
        }
        item.list = self
            .list
            .clone()
            .filter(|stem| is_empty_list || item.key.starts_with(stem));
        if let Some(repeats) = &mut self.repeats
            && let Some(warning) = repeats.check(&mut item)?
        {
            self.warn_of("repeat", warning);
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
        if batch.is_empty() {
            return Ok(());
        }

        // The first batch stands for the source, so that a refusal comes before the first write.
        if !std::mem::replace(&mut self.has_sent, true) && !self.target.is_literal {
            self.encodings.check()?;
            self.check_prefix(&batch)?;
        }

        match (self.send)(Event::Batch(batch)) {
            true => Ok(()),
            false => Err(Failure::Silent(Exit::ERROR)),
        }
    }

    /// Refuses keys that had the prefix before they got it.
    fn check_prefix(&self, batch: &[Item]) -> Result<(), Failure> {
        let prefix = &self.target.prefix;
        let doubled = prefix.repeat(2);
        let is_doubled = |item: &Item| item.key.starts_with(&doubled) || is_names_key(&item.key);
        if prefix.is_empty() || !batch.iter().all(is_doubled) {
            return Ok(());
        }
        let message = format!("the names already begin with {}", excerpt(prefix));
        Err(Failure::usage(
            message,
            "omit --prefix, or add --literal to get the prefix twice",
        ))
    }

    /// Warns of something that a source has only once.
    pub(super) fn warn(&mut self, text: String) {
        (self.send)(Event::Warning(text));
    }

    /// Counts a warning. Each kind gets one line at the end.
    pub(super) fn warn_of(&mut self, kind: &str, text: String) {
        if self.remarks.replace(&text, 0).is_none() {
            self.warnings.add(kind, &text);
            (self.send)(Event::Detail(text));
        }
    }
}
