//! The env file of Docker and kubectl. The value is the rest of the line, with its quotes and spaces.

use super::unix_lines;
use crate::{
    formats::read::{Sink, assignments::Assignments, invalid},
    output::Failure,
};

pub(crate) fn read(text: &str, sink: &mut Sink) -> Result<(), Failure> {
    let text = unix_lines(text);
    Assignments::read(sink, |assignments| {
        for (line, text) in (1..).zip(text.split('\n')) {
            let text = text.strip_suffix('\r').unwrap_or(text).trim_start();
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let Some((name, value)) = text.split_once('=') else {
                let message =
                    "expected NAME=value; Docker would take the value from its environment";
                return Err(invalid(line, message));
            };
            if name.is_empty() || name.contains(char::is_whitespace) {
                return Err(invalid(line, "expected one name directly before `=`"));
            }
            assignments.set(line, name, value.to_owned())?;
        }
        Ok(())
    })
}
