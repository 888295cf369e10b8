//! The log and the state machine, as openraft needs them.

pub mod clock;
pub mod log;
pub mod machine;
#[cfg(test)]
mod tests;
