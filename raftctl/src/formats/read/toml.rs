//! TOML. Numbers and dates are copied from the text, so they keep their spelling.

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{Sink, invalid, join};
use crate::{formats::Item, output::Failure};

pub(super) fn read(text: &str, sink: &mut Sink) -> Result<(), Failure> {
    let text = text.replace("\r\n", "\n");
    let ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let line = |offset| ends.partition_point(|end| *end < offset) as u64 + 1;
    // The parser limits the nesting.
    let table = DeTable::parse(&text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        invalid(line(offset), error.message())
    })?;
    let mut values = Vec::new();
    let mut open: Vec<_> = members(None, table.get_ref()).collect();
    while let Some((key, value)) = open.pop() {
        let typed = match value.get_ref() {
            DeValue::Table(table) if table.is_empty() => "{}",
            DeValue::Table(table) => {
                open.extend(members(Some(&key), table));
                continue;
            }
            DeValue::Array(array) if !array.is_empty() => {
                let name = |index: usize| join(Some(&key), &index.to_string());
                open.extend((0..).map(name).zip(array.iter()));
                continue;
            }
            DeValue::String(string) => string.as_ref(),
            _ => &text[value.span()],
        };
        values.push((value.span().start, key, typed));
    }
    values.sort_unstable();
    values.into_iter().try_for_each(|(offset, key, value)| {
        sink.item(Item::new(line(offset), key, value.to_owned()))
    })
}

fn members<'a, 'i>(
    parent: Option<&str>,
    table: &'a DeTable<'i>,
) -> impl Iterator<Item = (String, &'a Spanned<DeValue<'i>>)> {
    let members = table.iter();
    members.map(move |(name, value)| (join(parent, name.get_ref()), value))
}
