//! Records: lists of named fields, from which every output format is made.
//!
//! - A table shows the fields of several records as columns, and those of a single one as lines.
//!   Columns without any value are omitted.
//! - Plain output is a line for each record, with tabs between the fields. A missing one is `-`.
//! - JSON is an object for each record. Missing fields are absent, unless they are nullable.
//!
//! Records inside a record are an array in JSON. In the other formats they follow it.

use std::time::Duration;

use bytes::Bytes;
use dialoguer::console::{measure_text_width, truncate_str};
use serde::{Serialize, Serializer, ser::SerializeMap};

use super::{
    Style, Tone,
    text::{base64, escape, grouped, milliseconds, rounded, size},
};

/// The space between two columns.
const GAP: usize = 2;

/// The value of a field, and its type: each has its own form in a table and in JSON.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    None,
    Text(String),
    /// A key or value. If it is not UTF-8, JSON has it in base64, as `NAME_b64`.
    Bytes(Bytes),
    /// A number without separators: commands accept it as it is printed.
    Number(u64),
    /// The same, but a string in JSON: many programs lose precision above 2^53.
    Id(u64),
    /// A count, with separators in a table.
    Count(u64),
    /// A size in bytes, with a unit in a table.
    Size(u64),
    Decimal(f64),
    /// A duration, in milliseconds for programs.
    Millis(Duration),
    /// A latency, in microseconds for programs.
    Micros(Duration),
    Records(Vec<Record>),
    /// Only for JSON.
    Json(serde_json::Value),
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<&String> for Value {
    fn from(text: &String) -> Self {
        Self::Text(text.clone())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&Bytes> for Value {
    fn from(bytes: &Bytes) -> Self {
        Self::Bytes(bytes.clone())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<Vec<Record>> for Value {
    fn from(records: Vec<Record>) -> Self {
        Self::Records(records)
    }
}

impl From<serde_json::Value> for Value {
    fn from(value: serde_json::Value) -> Self {
        Self::Json(value)
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::None, Into::into)
    }
}

impl Value {
    /// Returns the field of a plain line.
    fn plain(&self) -> String {
        match self {
            Self::None | Self::Records(_) | Self::Json(_) => "-".to_owned(),
            Self::Text(text) => escape(text),
            Self::Bytes(bytes) => escape(bytes),
            Self::Number(number) | Self::Id(number) | Self::Count(number) | Self::Size(number) => {
                number.to_string()
            }
            Self::Decimal(number) => format!("{number:.1}"),
            Self::Millis(duration) => duration.as_millis().to_string(),
            Self::Micros(duration) => duration.as_micros().to_string(),
        }
    }

    /// Returns the text for a table.
    fn table(&self) -> String {
        match self {
            Self::Count(number) => grouped(*number),
            Self::Size(bytes) => size(*bytes),
            Self::Millis(duration) => rounded(*duration),
            Self::Micros(duration) => milliseconds(*duration),
            other => other.plain(),
        }
    }

    fn is_number(&self) -> bool {
        use Value::*;
        matches!(
            self,
            Number(_) | Id(_) | Count(_) | Size(_) | Decimal(_) | Micros(_)
        )
    }
}

/// Where a field appears.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Everywhere,
    /// Everywhere, except in a table of several records.
    Details,
    Table,
    Json,
}

#[derive(Clone, Debug, PartialEq)]
struct Field {
    name: &'static str,
    value: Value,
    place: Place,
    /// The name in a table, if it is not made from `name`.
    title: Option<&'static str>,
    /// The text in a table, if it is not made from `value`.
    shown: Option<String>,
    tone: Tone,
    /// Whether the column is the last one.
    last: bool,
    /// If a table is too wide, columns with the lowest rank are omitted first; 0 is always shown.
    rank: u8,
}

impl Field {
    fn title(&self) -> String {
        if let Some(title) = self.title {
            return title.to_owned();
        }
        let units = ["_ms", "_us", "_bytes"];
        let name = units.iter().find_map(|unit| self.name.strip_suffix(unit));
        name.unwrap_or(self.name).replace('_', " ")
    }

    fn text(&self) -> String {
        self.shown.clone().unwrap_or_else(|| self.value.table())
    }

    fn has_text(&self) -> bool {
        let nested = matches!(self.value, Value::Records(_) | Value::Json(_));
        self.shown.is_some() || (self.value != Value::None && !nested)
    }
}

/// A list of named fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Record {
    fields: Vec<Field>,
    /// The JSON form, if it is not made from the fields.
    json: Option<serde_json::Value>,
}

impl Record {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Adds a field. The methods below change the field that was added last.
    pub(crate) fn field(self, name: &'static str, value: impl Into<Value>) -> Self {
        self.add(name, value.into(), Place::Everywhere)
    }

    /// Adds a field that a table of several records does not show.
    pub(crate) fn detail(self, name: &'static str, value: impl Into<Value>) -> Self {
        self.add(name, value.into(), Place::Details)
    }

    /// Adds a field that only tables show.
    pub(crate) fn table(self, name: &'static str, value: impl Into<Value>) -> Self {
        self.add(name, value.into(), Place::Table)
    }

    /// Adds a field that only JSON has.
    pub(crate) fn json(self, name: &'static str, value: impl Into<Value>) -> Self {
        self.add(name, value.into(), Place::Json)
    }

    /// Adds a field that only JSON has, and that is null without a value. Programs for f312b31 expect
    /// that. New fields use [`Record::json`].
    pub(crate) fn nullable(self, name: &'static str, value: impl Into<Value>) -> Self {
        match value.into() {
            Value::None => self.json(name, serde_json::Value::Null),
            value => self.json(name, value),
        }
    }

    fn add(mut self, name: &'static str, value: Value, place: Place) -> Self {
        self.fields.push(Field {
            name,
            value,
            place,
            title: None,
            shown: None,
            tone: Tone::Normal,
            last: false,
            rank: 0,
        });
        self
    }

    fn change(mut self, change: impl FnOnce(&mut Field)) -> Self {
        if let Some(field) = self.fields.last_mut() {
            change(field);
        }
        self
    }

    /// Names the field in tables.
    pub(crate) fn title(self, title: &'static str) -> Self {
        self.change(|field| field.title = Some(title))
    }

    /// Shows this text in tables, if there is one.
    pub(crate) fn shown(self, text: impl Into<Option<String>>) -> Self {
        self.change(|field| field.shown = text.into())
    }

    pub(crate) fn tone(self, tone: Tone) -> Self {
        self.change(|field| field.tone = tone)
    }

    /// Makes the field the last column, for text that may be long.
    pub(crate) fn last(self) -> Self {
        self.change(|field| field.last = true)
    }

    /// Omits the column if the table is too wide, those with a lower rank first.
    pub(crate) fn rank(self, rank: u8) -> Self {
        self.change(|field| field.rank = rank)
    }

    /// Adds the fields of another record.
    pub(crate) fn extend(mut self, other: Self) -> Self {
        self.fields.extend(other.fields);
        self
    }

    /// Uses the JSON form that the HTTP API has, too.
    pub(crate) fn with_json(mut self, value: &impl Serialize) -> Self {
        self.json = serde_json::to_value(value).ok();
        self
    }

    /// Returns the records inside this one, list by list.
    fn nested(&self) -> impl Iterator<Item = &[Self]> {
        self.fields.iter().filter_map(|field| match &field.value {
            Value::Records(records) if field.place != Place::Json => Some(&records[..]),
            _ => None,
        })
    }

    /// Returns the lines of plain output.
    pub(crate) fn plain(&self) -> String {
        let fields: Vec<String> = self
            .fields
            .iter()
            .filter(|field| matches!(field.place, Place::Everywhere | Place::Details))
            .filter(|field| !matches!(field.value, Value::Records(_)))
            .map(|field| field.value.plain())
            .collect();
        let mut lines = fields.join("\t");
        if !fields.is_empty() {
            lines.push('\n');
        }
        lines.extend(self.nested().flatten().map(Self::plain));
        lines
    }

    fn in_text(&self, details: bool) -> impl Iterator<Item = &Field> {
        self.fields.iter().filter(move |field| {
            let shown = field.place != Place::Json && (details || field.place != Place::Details);
            shown && field.has_text()
        })
    }

    /// Returns a line for each field, with the values aligned.
    pub(crate) fn lines(&self, style: Style) -> String {
        let fields: Vec<(String, &Field)> = self
            .in_text(true)
            .map(|field| (field.title().trim().to_lowercase(), field))
            .collect();
        let widths = fields.iter().map(|(title, _)| measure_text_width(title));
        let width = widths.max().unwrap_or(0) + GAP;
        let line = |(title, field): &(String, &Field)| {
            let title = Tone::Dim.paint(&format!("{title:<width$}"), style.color);
            format!("{title}{}\n", field.text())
        };
        fields.iter().map(line).collect()
    }

    /// Returns the fields in one line: `revision 1200  version 1`.
    pub(crate) fn summary(&self) -> String {
        let fields = self.in_text(false);
        let fields: Vec<String> = fields
            .map(|field| format!("{} {}", field.title(), field.text()))
            .collect();
        fields.join("  ")
    }

    /// Returns the records inside this one as tables.
    pub(crate) fn tables(&self, style: Style) -> String {
        let lists = self.nested().filter(|records| !records.is_empty());
        let tables = lists.map(|records| Table::default().part(records, style));
        tables.collect::<Vec<_>>().join("\n")
    }
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Some(json) = &self.json {
            return json.serialize(serializer);
        }
        let mut map = serializer.serialize_map(None)?;
        let fields = self.fields.iter();
        for field in fields.filter(|field| field.place != Place::Table) {
            let name = field.name;
            match &field.value {
                Value::None => {}
                Value::Text(text) => map.serialize_entry(name, text)?,
                Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
                    Ok(text) => map.serialize_entry(name, text)?,
                    Err(_) => map.serialize_entry(&format!("{name}_b64"), &base64(bytes))?,
                },
                Value::Id(id) => map.serialize_entry(name, &id.to_string())?,
                Value::Number(number) | Value::Count(number) | Value::Size(number) => {
                    map.serialize_entry(name, number)?;
                }
                Value::Decimal(number) => map.serialize_entry(name, number)?,
                Value::Millis(duration) => map.serialize_entry(name, &duration.as_millis())?,
                Value::Micros(duration) => map.serialize_entry(name, &duration.as_micros())?,
                Value::Records(records) => map.serialize_entry(name, records)?,
                Value::Json(value) => map.serialize_entry(name, value)?,
            }
        }
        map.end()
    }
}

/// A table that is printed in parts. Columns keep their width from one part to the next and only
/// grow. The heading is printed again when a column is added.
#[derive(Debug, Default)]
pub(crate) struct Table {
    columns: Vec<Column>,
    /// The columns before some were omitted for lack of space, as indexes of fields.
    wanted: Vec<usize>,
    /// For records that come one at a time: shows all columns, at least this wide.
    widths: Option<&'static [usize]>,
}

#[derive(Debug)]
struct Column {
    index: usize,
    title: String,
    is_number: bool,
    width: usize,
    rank: u8,
}

impl Table {
    /// Creates a table for records that come one at a time.
    pub(crate) fn streaming(widths: &'static [usize]) -> Self {
        Self {
            widths: Some(widths),
            ..Self::default()
        }
    }

    /// Formats further records. All records of a table have the same fields.
    pub(crate) fn part(&mut self, records: &[Record], style: Style) -> String {
        let Some(first) = records.first() else {
            return String::new();
        };
        let any = |index: usize, test: fn(&Field) -> bool| {
            let mut fields = records.iter().filter_map(|record| record.fields.get(index));
            fields.any(test)
        };
        let mut wanted: Vec<usize> = (0..first.fields.len())
            .filter(|index| {
                let place = first.fields[*index].place;
                matches!(place, Place::Everywhere | Place::Table)
                    && (self.widths.is_some()
                        || self.wanted.contains(index)
                        || any(*index, Field::has_text))
            })
            .collect();
        wanted.sort_by_key(|index| first.fields[*index].last);
        let is_new = wanted != self.wanted;
        if is_new {
            let least = |position: usize| self.widths.and_then(|widths| widths.get(position));
            let column = |(position, index): (usize, &usize)| {
                let field = &first.fields[*index];
                let title = field.title().to_uppercase();
                Column {
                    index: *index,
                    width: measure_text_width(&title).max(least(position).copied().unwrap_or(0)),
                    title,
                    is_number: self.widths.is_none()
                        && any(*index, |field| field.value.is_number()),
                    rank: field.rank,
                }
            };
            self.columns = wanted.iter().enumerate().map(column).collect();
            self.wanted = wanted;
        }
        for column in &mut self.columns {
            let fields = records
                .iter()
                .filter_map(|record| record.fields.get(column.index));
            let widths = fields.map(|field| measure_text_width(&field.text()));
            column.width = column.width.max(widths.max().unwrap_or(0));
        }
        self.fit(style.width.unwrap_or(usize::MAX));
        let mut lines = String::new();
        if is_new {
            let titles = self.columns.iter().map(|column| column.title.clone());
            self.line(
                &mut lines,
                titles.map(|title| (title, Tone::Heading)),
                style,
            );
        }
        for record in records {
            let fields = self
                .columns
                .iter()
                .map(|column| &record.fields[column.index]);
            let cells = fields.map(|field| match field.text() {
                text if text == "-" => (text, Tone::Dim),
                text => (text, field.tone),
            });
            self.line(&mut lines, cells, style);
        }
        lines
    }

    /// Omits columns until a line fits into the terminal.
    fn fit(&mut self, width: usize) {
        let total = |columns: &[Column]| columns.iter().map(|it| it.width + GAP).sum::<usize>();
        while total(&self.columns) > width.saturating_add(GAP) {
            let ranked = self.columns.iter().filter(|column| column.rank > 0);
            let Some(least) = ranked.map(|column| column.rank).min() else {
                return;
            };
            self.columns.retain(|column| column.rank != least);
        }
    }

    /// Appends a line, cut at the edge of the terminal.
    fn line(&self, lines: &mut String, cells: impl Iterator<Item = (String, Tone)>, style: Style) {
        let mut left = style.width.unwrap_or(usize::MAX);
        // Spaces are written before the next text, so that no line ends with one.
        let mut spaces = 0;
        for (column, (text, tone)) in self.columns.iter().zip(cells) {
            let padding = column.width.saturating_sub(measure_text_width(&text));
            let (before, after) = if column.is_number {
                (padding, 0)
            } else {
                (0, padding)
            };
            spaces += before;
            if !text.is_empty() {
                if spaces >= left {
                    break;
                }
                let text = truncate_str(&text, left - spaces, "\u{2026}");
                left -= spaces + measure_text_width(&text);
                lines.push_str(&" ".repeat(spaces));
                lines.push_str(&tone.paint(&text, style.color));
                spaces = 0;
            }
            spaces += after + GAP;
        }
        lines.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &'static [u8], ttl: Option<Duration>, revision: u64) -> Record {
        Record::new()
            .json("namespace", "default")
            .field("key", &Bytes::from_static(key))
            .field("value", "one\ntwo")
            .last()
            .field("revision", Value::Id(revision))
            .detail("create_revision", Value::Id(3))
            .field("ttl_ms", ttl.map(Value::Millis))
            .field("keys", Value::Count(1200))
    }

    #[test]
    fn one_list_of_fields_makes_all_formats() {
        let ttl = Some(Duration::from_millis(1_798_500));
        let entries = [entry(b"a\tb", None, 7), entry(b"\xff", ttl, 1200)];
        let plain: String = entries.iter().map(Record::plain).collect();
        assert_eq!(
            plain,
            "a\\tb\tone\\ntwo\t7\t3\t-\t1200\n\\xff\tone\\ntwo\t1200\t3\t1798500\t1200\n"
        );
        assert_eq!(
            serde_json::to_string(&entries[1]).unwrap(),
            r#"{"namespace":"default","key_b64":"/w==","value":"one\ntwo","revision":"1200","create_revision":"3","ttl_ms":1798500,"keys":1200}"#
        );
        assert_eq!(
            Table::default().part(&entries, Style::PLAIN),
            "KEY   REVISION  TTL       KEYS  VALUE\n\
             a\\tb         7  -        1 200  one\\ntwo\n\
             \\xff      1200  29m 58s  1 200  one\\ntwo\n"
        );
        assert_eq!(
            entries[0].lines(Style::PLAIN),
            "key              a\\tb\nvalue            one\\ntwo\nrevision         7\n\
             create revision  3\nkeys             1 200\n"
        );
        assert_eq!(
            entries[0].summary(),
            "key a\\tb  value one\\ntwo  revision 7  keys 1 200"
        );
    }

    #[test]
    fn a_column_appears_with_its_first_value() {
        let mut table = Table::default();
        let part = table.part(&[entry(b"a", None, 7)], Style::PLAIN);
        assert_eq!(
            part,
            "KEY  REVISION   KEYS  VALUE\na           7  1 200  one\\ntwo\n"
        );
        let ttl = Some(Duration::from_secs(5));
        let part = table.part(&[entry(b"b", ttl, 8)], Style::PLAIN);
        assert!(
            part.starts_with("KEY  REVISION  TTL   KEYS  VALUE\n"),
            "{part}"
        );
        let part = table.part(&[entry(b"c", None, 9)], Style::PLAIN);
        assert_eq!(part, "c           9  -    1 200  one\\ntwo\n");
    }

    #[test]
    fn a_narrow_terminal_omits_columns_and_then_cuts_lines() {
        let record = Record::new()
            .field("name", "n1")
            .field("store", "memory")
            .rank(1)
            .field("lag", Value::Count(0))
            .rank(2)
            .field("health", "ok \u{6f22}");
        let shown = |width| {
            let style = Style {
                width: Some(width),
                ..Style::PLAIN
            };
            Table::default().part(std::slice::from_ref(&record), style)
        };
        let all = "NAME  STORE   LAG  HEALTH\nn1    memory    0  ok \u{6f22}\n";
        assert_eq!(shown(25), all);
        assert_eq!(shown(24), "NAME  LAG  HEALTH\nn1      0  ok \u{6f22}\n");
        assert_eq!(shown(12), "NAME  HEALTH\nn1    ok \u{6f22}\n");
        assert_eq!(shown(8), "NAME  H\u{2026}\nn1    o\u{2026}\n");
    }

    #[test]
    fn records_inside_a_record_follow_it() {
        let change = |key: &str| Record::new().field("key", key);
        let record = Record::new()
            .field("deleted", Value::Count(2))
            .field("previous", vec![change("a"), change("b")]);
        assert_eq!(record.plain(), "2\na\nb\n");
        assert_eq!(record.tables(Style::PLAIN), "KEY\na\nb\n");
        assert_eq!(
            serde_json::to_string(&record).unwrap(),
            r#"{"deleted":2,"previous":[{"key":"a"},{"key":"b"}]}"#
        );
    }
}
