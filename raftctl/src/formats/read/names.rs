//! Finds the names of a table that its keys [do not tell](shape).

use super::{Sink, excerpt, join};
use crate::{
    formats::{
        Item,
        shape::{self, NameKind, Names},
    },
    output::Failure,
};

/// A table or a list that is being read.
pub(super) struct Container<'a> {
    /// The top level has none.
    key: Option<&'a str>,
    names: Names,
    /// The first of `names`, and its line.
    first: Option<(u64, String)>,
    line: u64,
    members: usize,
    /// The highest name, if all are indexes.
    highest: Option<usize>,
    /// Whether it looks like an export without `--nested`, whose names are whole keys.
    is_flat: bool,
}

impl<'a> Container<'a> {
    pub(super) fn new(key: Option<&'a str>) -> Self {
        Self {
            key,
            names: Names::new(),
            first: None,
            line: 0,
            members: 0,
            highest: key.map(|_| 0),
            is_flat: key.is_none(),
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
        (self.line, self.members) = (line, self.members + 1);
        self.highest = self
            .highest
            .and_then(|it| Some(it.max(shape::index(name)?)));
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
        // A table whose names are 0, 1, 2 and so on would be exported as a list. Listing the name `0` prevents that.
        if self
            .highest
            .is_some_and(|it| Some(it) == self.members.checked_sub(1))
        {
            self.add("0", NameKind::Text, sink);
        }

        let Some((line, first)) = self.first else {
            return Ok(());
        };

        if self.is_flat {
            sink.flat();
        }

        // Store the names if the import records them. The names of a flat file are paths instead, except with
        // --replace, which decides that later from the existing keys.
        match (self.is_flat, sink.target.records_names) {
            (true, false) => {}
            (true, true) if !sink.target.is_replaced => {}
            (false, false) => {
                let text = format!(
                    "line {line}: `export --nested` restores the name {first} only after an import with --prefix or --replace"
                );
                sink.warn_of("names", text);
            }
            (_, true) => {
                let (name, value) = shape::names_key(&self.names);
                let key = join(self.key, &name, line)?;

                // Several documents may have the same names, so pass on their key only once.
                if sink.names_keys.replace(&key, 0).is_none() {
                    sink.item(Item::leaf(self.line, key, value, false))?;
                }
            }
        }
        Ok(())
    }
}
