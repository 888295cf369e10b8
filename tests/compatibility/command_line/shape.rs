//! Reduces the output of a command to the facts that are equal in every run.
//!
//! | Fact | Meaning |
//! | --- | --- |
//! | `exit=0`, `lines=2` | the exit code, and the number of lines on stdout |
//! | `.members[].id:string` | the path and type of a JSON field |
//! | `.code="usage"`, `.voter=true` | the value, if it is a word, a boolean or null |
//! | `2.3=voter` | line 2, column 3 of other output, with `_` for a space |
//! | `2.4=$N1` | the column has the value of a variable |
//! | `2.5=*` | the column has a value that varies |
//!
//! A column varies if it has two digits or more, like a revision or a date, or if the command ends with a
//! comment such as `# varies: 5 7`.

use serde_json::Value;

use super::facts::Section;
use crate::harness::cluster::Run;

/// Adds the facts of a run to its step.
pub(super) fn add(step: &mut Section, format: &str, run: &Run, variables: &[(String, String)]) {
    let varying = step
        .heading
        .split("# varies: ")
        .skip(1)
        .flat_map(|list| list.split(' '));
    let varying: Vec<usize> = varying.map(|it| it.parse().expect("column")).collect();
    let stdout = run.text();
    step.add(format, format!("exit={}", run.code));
    step.add(format, format!("lines={}", stdout.lines().count()));
    for (row, line) in (1..).zip(stdout.lines()) {
        if let Some(object) = object(line) {
            add_json(step, format, "", &object);
            continue;
        }
        for (column, cell) in (1..).zip(line.split('\t')) {
            let digits = cell.bytes().filter(u8::is_ascii_digit).count();
            let value = match variables.iter().find(|(_, value)| value == cell) {
                Some((name, _)) => format!("${name}"),
                None if cell != "-" && (digits > 1 || varying.contains(&column)) => "*".to_owned(),
                None => cell.replace(' ', "_"),
            };
            step.add(format, format!("{row}.{column}={value}"));
        }
    }
    for object in run.stderr.lines().filter_map(object) {
        add_json(step, &format!("{format} stderr"), "", &object);
    }
}

fn object(line: &str) -> Option<Value> {
    serde_json::from_str(line).ok().filter(Value::is_object)
}

fn add_json(step: &mut Section, label: &str, path: &str, value: &Value) {
    // A random checksum or id may have no digit.
    let is_word = |text: &str| {
        let is_checksum = text.len() >= 8 && text.bytes().all(|it| it.is_ascii_hexdigit());
        !is_checksum && text.bytes().all(|it| it.is_ascii_lowercase() || it == b'_')
    };
    let kind = match value {
        Value::Object(_) => ":object",
        Value::Array(_) => ":array",
        Value::Number(number) if number.is_f64() => ":decimal",
        Value::Number(_) => ":integer",
        Value::String(text) if !is_word(text) => ":string",
        _ => &format!("={value}"),
    };
    if !path.is_empty() {
        step.add(label, format!("{path}{kind}"));
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        add_json(step, label, &format!("{path}.{name}"), field);
    }
    for item in value.as_array().into_iter().flatten() {
        add_json(step, label, &format!("{path}[]"), item);
    }
}
