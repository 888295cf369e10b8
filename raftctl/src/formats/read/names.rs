//! Finds the names of a table that its keys [do not tell](shape).

use super::{Event, Sink, excerpt, join};
use crate::{
    formats::{
        Item,
        shape::{self, NameKind, Names, Numbers},
    },
    output::Failure,
};

/// A table or a list that is being read.
#[derive(Default)]
pub(super) struct Container<'a> {
    /// The top level has none.
    key: Option<&'a str>,
    names: Names,
    /// The first of `names`, and its line.
    first: Option<(u64, String)>,
    line: u64,
    numbers: Numbers,
    /// Whether it looks like an export without `--nested`, whose names are whole keys.
    is_flat: bool,
}

impl<'a> Container<'a> {
    pub(super) fn new(key: Option<&'a str>) -> Self {
        Self {
            key,
            is_flat: key.is_none(),
            ..Self::default()
        }
    }

    /// Notes a member, or without a kind an element. Returns its key.
    pub(super) fn child(
        &mut self,
        name: &str,
        kind: Option<NameKind>,
        is_string: bool,
        line: u64,
        sink: &mut Sink,
    ) -> Result<String, Failure> {
        let key = join(self.key, name, line)?;
        let Some(kind) = kind else {
            sink.enter_list(&key.as_bytes()[..key.len() - name.len()]);
            return Ok(key);
        };
        self.line = line;
        self.numbers.add(name);
        self.is_flat &= is_string && kind == NameKind::Text;
        if kind == NameKind::Literal || name.contains('/') {
            self.add(name, kind, sink);
        }
        Ok(key)
    }

    fn add(&mut self, name: &str, kind: NameKind, sink: &Sink) {
        self.first.get_or_insert_with(|| (self.line, excerpt(name)));
        if sink.target.records_names {
            self.names.entry(name.to_owned()).or_insert(kind);
        }
    }

    /// Passes on the key for the names, if they need one.
    pub(super) fn finish(mut self, sink: &mut Sink) -> Result<(), Failure> {
        // An export would take a table with the names 0, 1 and so on for a list, even with a gap. Listing the name `0`
        // prevents that.
        if self.key.is_some() && self.numbers.suggest_list() {
            self.add("0", NameKind::Text, sink);
        }

        let Some((line, first)) = self.first else {
            return Ok(());
        };

        // The names of a flat file are paths, except with --replace, which decides that later from the existing keys.
        if self.is_flat {
            (sink.send)(Event::Flat);
            if !sink.target.is_replaced {
                return Ok(());
            }
        }

        if !sink.target.records_names {
            let text = format!(
                "line {line}: `export --nested` restores the name {first} only after an import with --prefix or --replace"
            );
            sink.warn_of("names", text);
            return Ok(());
        }

        // Several documents may have the same names, so pass on their key only once.
        let (name, value) = shape::names_key(&self.names);
        let key = join(self.key, &name, line)?;
        if sink.names_keys.replace(&key, 0).is_none() {
            sink.item(Item::leaf(self.line, key, value, false))?;
        }
        Ok(())
    }
}
