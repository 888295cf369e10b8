//! Finds the stored values in an outcome. Numbers, such as the result of an increment, do not count.

use bytes::Bytes;
use common::{
    protocol::{Answer, Outcome, Patched, StepResult},
    types::{Element, Entry, TxnReply, TxnResult},
};

/// The values in an outcome, in the order of its results.
#[derive(Default)]
pub(crate) struct Values<'a> {
    /// The revision of the outcome, if it has values.
    pub revision: u64,
    pub all: Vec<Value<'a>>,
}

/// A value that is not empty.
pub(crate) struct Value<'a> {
    /// The number of its step or operation, or of its pair in a reply to etcd.
    pub result: usize,
    /// Its key. Elements and the replies of scripts name none.
    pub key: Option<&'a [u8]>,
    pub bytes: &'a mut Bytes,
}

impl<'a> Values<'a> {
    pub fn of(outcome: &'a mut Outcome) -> Self {
        let mut values = Self::default();

        match outcome {
            Outcome::Put(reply) => {
                values.revision = reply.revision;
                values.add_entries(0, &mut reply.previous);
            }
            Outcome::Deleted(reply) => {
                values.revision = reply.revision;
                values.add_entries(0, &mut reply.previous);
            }
            Outcome::Txn(reply) => values.add_txn(reply),
            Outcome::Reported(report) => values.add_txn(&mut report.reply),
            Outcome::Ran(reply) => {
                values.revision = reply.revision;
                for (number, result) in reply.results.iter_mut().flatten().enumerate() {
                    values.add_step(number, result);
                }
            }
            Outcome::Etcd(reply) => {
                values.revision = reply.revision;
                let pairs = reply.answers.iter_mut().flat_map(|it| it.pairs_mut());
                for (number, pair) in pairs.enumerate() {
                    values.add(number, Some(&pair.key), &mut pair.value);
                }
            }

            // These outcomes have no stored values.
            Outcome::Touched(_)
            | Outcome::Incremented(_)
            | Outcome::Edited(_)
            | Outcome::Renamed(_)
            | Outcome::Namespace(_)
            | Outcome::Lease(_)
            | Outcome::Session(_)
            | Outcome::Schedule(_)
            | Outcome::Access(_)
            | Outcome::Done
            | Outcome::ItemsAdded(_)
            | Outcome::Level(_)
            | Outcome::Refused(_)
            | Outcome::Undone(_)
            | Outcome::History(_)
            | Outcome::Configured(_)
            | Outcome::Purged(_)
            | Outcome::Misplaced
            | Outcome::Started(_) => {}
        }

        values
    }

    fn add_txn(&mut self, reply: &'a mut TxnReply) {
        self.revision = reply.revision;
        for (number, result) in reply.results.iter_mut().enumerate() {
            match result {
                TxnResult::Get(entry) => self.add_entries(number, entry),
                TxnResult::Put(put) => self.add_entries(number, &mut put.previous),
                TxnResult::Deleted(delete) => self.add_entries(number, &mut delete.previous),
            }
        }
    }

    fn add_step(&mut self, number: usize, result: &'a mut StepResult) {
        match result {
            StepResult::Entry(entry) => self.add_entries(number, entry),
            StepResult::Put(reply) => self.add_entries(number, &mut reply.previous),
            StepResult::Deleted(reply) => self.add_entries(number, &mut reply.previous),

            StepResult::Found(answer) | StepResult::Mutated(answer) => match answer {
                Answer::Elements(all) | Answer::Numbered(_, all) => {
                    all.iter_mut().for_each(|it| self.add_element(number, it));
                }
                Answer::Patch(parts) => {
                    for part in parts {
                        if let Patched::New(element) = part {
                            self.add_element(number, element);
                        }
                    }
                }
                Answer::Delivered(streams) => {
                    streams
                        .iter_mut()
                        .flatten()
                        .for_each(|it| self.add_element(number, it));
                }
                Answer::Claimed(claimed) => {
                    claimed
                        .items
                        .iter_mut()
                        .for_each(|it| self.add_element(number, it));
                }
                Answer::Missing
                | Answer::Number(_)
                | Answer::Numbers(_)
                | Answer::Id(_)
                | Answer::Stream(..)
                | Answer::Fields(_)
                | Answer::Shrunk(..) => {}
            },

            StepResult::Scripted(reply) => {
                // Locks and rate limits reply with a number, a boolean, nil or OK. Those do not count as values, but
                // any other reply may contain one.
                if !matches!(
                    &reply[..],
                    [b':' | b'#' | b'_', ..] | b"$-1\r\n" | b"+OK\r\n"
                ) {
                    self.add(number, None, reply);
                }
            }

            StepResult::Touched(_)
            | StepResult::Incremented(_)
            | StepResult::Edited(_)
            | StepResult::Renamed(_)
            | StepResult::Rejected(_)
            | StepResult::Forgotten
            | StepResult::ItemsAdded(_)
            | StepResult::Float(_)
            | StepResult::Published
            | StepResult::Failed(_)
            | StepResult::Requeued
            | StepResult::Date(_)
            | StepResult::Type(_) => {}
        }
    }

    fn add_element(&mut self, result: usize, element: &'a mut Element) {
        let mut add = |bytes| self.add(result, None, bytes);
        match element {
            Element::Plain(value) | Element::Scored(value, _) => add(value),
            Element::Field(name, value) => [name, value].into_iter().for_each(add),
            Element::Item(_, fields) => fields
                .iter_mut()
                .flat_map(|(name, value)| [name, value])
                .for_each(add),
            // It has only names, like a key.
            Element::OfGroup(_) => {}
            _ => debug_assert!(false, "each kind of element has an arm"),
        }
    }

    fn add_entries(&mut self, result: usize, entries: impl IntoIterator<Item = &'a mut Entry>) {
        for entry in entries {
            self.add(result, Some(&entry.key), &mut entry.value);
        }
    }

    fn add(&mut self, result: usize, key: Option<&'a [u8]>, bytes: &'a mut Bytes) {
        if !bytes.is_empty() {
            self.all.push(Value { result, key, bytes });
        }
    }
}
