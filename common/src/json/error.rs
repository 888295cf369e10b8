//! Errors of JSON input, in words that are safe for a log.

/// Returns the message of an error without its position, and without the value that serde has found.
pub fn cause(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let cause = message
        .rsplit_once(" at line ")
        .map_or(&*message, |(cause, _)| cause);
    match cause.rsplit_once(", expected ") {
        Some((_, expected)) => format!("expected {expected}"),
        None => cause.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::cause;

    #[test]
    fn the_cause_of_an_error_has_no_position_and_no_value() {
        let error = serde_json::from_str::<serde_json::Value>("{\"a\" 1}").unwrap_err();
        assert_eq!(cause(&error), "expected `:`");

        let error = serde_json::from_str::<bool>("\"s3cret, expected at line 1\"").unwrap_err();
        assert_eq!(cause(&error), "expected a boolean");
    }
}
