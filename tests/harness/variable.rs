//! Settings from the environment.

use std::{env, str::FromStr};

/// Returns the value of an environment variable, or the default if it is not set.
pub(crate) fn variable<T: FromStr>(name: &str, default: T) -> T {
    match env::var(name) {
        Ok(given) => match given.parse() {
            Ok(value) => value,
            Err(_) => panic!("{name}={given} is invalid"),
        },
        Err(_) => default,
    }
}
