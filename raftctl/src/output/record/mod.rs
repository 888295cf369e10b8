//! Records: lists of named fields, from which every output format is made.
//!
//! - A table shows the fields of several records as columns, and those of a single one as lines.
//!   Columns without any value are omitted.
//! - Plain output is a line for each record, with tabs between the fields. A missing one is `-`.
//! - JSON is an object for each record. Missing fields are absent, unless they are nullable.
//!
//! Records inside a record are an array in JSON. In the other formats they follow it.

mod table;
mod value;

use dialoguer::console::measure_text_width;
use serde::{Serialize, Serializer, ser::SerializeMap};

use super::{Style, Tone, text::base64};
pub(crate) use table::Table;
pub(crate) use value::Value;

/// The space between two columns.
const GAP: usize = 2;

/// The name of a JSON object whose fields belong to the record.
const FLATTENED: &str = "";

/// Where a field appears.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Visibility {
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
    visibility: Visibility,
    /// The name in a table, if it is not made from `name`.
    title: Option<&'static str>,
    /// The text in a table, if it is not made from `value`.
    shown: Option<String>,
    tone: Tone,
    /// Whether the column is the last one.
    last: bool,
    /// Whether the start of the text is enough in a table that is too wide.
    may_cut: bool,
    /// If a table is too wide, columns with the lowest rank are omitted first; 0 is always shown.
    rank: u8,
    in_json: bool,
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
        self.add(name, value.into(), Visibility::Everywhere)
    }

    /// Adds a field that a table of several records does not show.
    pub(crate) fn detail(self, name: &'static str, value: impl Into<Value>) -> Self {
        self.add(name, value.into(), Visibility::Details)
    }

    /// Adds a field that only tables show.
    pub(crate) fn table(self, name: &'static str, value: impl Into<Value>) -> Self {
        self.add(name, value.into(), Visibility::Table)
    }

    /// Adds a field that only JSON has.
    pub(crate) fn json(self, name: &'static str, value: impl Into<Value>) -> Self {
        self.add(name, value.into(), Visibility::Json)
    }

    fn add(mut self, name: &'static str, value: Value, visibility: Visibility) -> Self {
        self.fields.push(Field {
            name,
            value,
            visibility,
            title: None,
            shown: None,
            tone: Tone::Normal,
            last: false,
            may_cut: false,
            rank: 0,
            in_json: true,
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

    /// Cuts the text of the last column, rather than omit other columns for all of it.
    pub(crate) fn may_cut(self) -> Self {
        self.change(|field| field.may_cut = true)
    }

    /// Omits the column if the table is too wide, those with a lower rank first.
    pub(crate) fn rank(self, rank: u8) -> Self {
        self.change(|field| field.rank = rank)
    }

    /// Omits the field from JSON, which has it in a nested object.
    pub(crate) fn not_json(self) -> Self {
        self.change(|field| field.in_json = false)
    }

    /// Adds the fields of another record.
    pub(crate) fn extend(mut self, other: Self) -> Self {
        self.fields.extend(other.fields);
        self
    }

    /// Adds the fields of an object to the JSON form.
    pub(crate) fn flatten(self, object: &impl Serialize) -> Self {
        let object = serde_json::to_value(object).unwrap_or_default();
        self.add(FLATTENED, Value::Json(object), Visibility::Json)
    }

    /// Uses the JSON form that the HTTP API has, too.
    pub(crate) fn with_json(mut self, value: &impl Serialize) -> Self {
        self.json = serde_json::to_value(value).ok();
        self
    }

    /// Returns the records inside this one, list by list.
    fn nested(&self) -> impl Iterator<Item = &[Self]> {
        self.fields.iter().filter_map(|field| match &field.value {
            Value::Records(records) if field.visibility != Visibility::Json => Some(&records[..]),
            _ => None,
        })
    }

    /// Returns the lines of plain output.
    pub(crate) fn plain(&self) -> String {
        let fields: Vec<String> = self
            .fields
            .iter()
            .filter(|field| {
                matches!(
                    field.visibility,
                    Visibility::Everywhere | Visibility::Details
                )
            })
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
            let shown = field.visibility != Visibility::Json
                && (details || field.visibility != Visibility::Details);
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
        for field in fields.filter(|field| field.in_json && field.visibility != Visibility::Table) {
            let name = field.name;
            match &field.value {
                Value::None => {}
                Value::Text(text) => map.serialize_entry(name, text)?,

                // A JSON string cannot hold arbitrary bytes, so those get another name and base64.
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

                // The fields of a flattened object become fields of the record.
                Value::Json(object) if name == FLATTENED => {
                    for (name, value) in object.as_object().into_iter().flatten() {
                        map.serialize_entry(name, value)?;
                    }
                }
                Value::Json(value) => map.serialize_entry(name, value)?,
            }
        }

        map.end()
    }
}

#[cfg(test)]
mod tests;
