//! Flags and output fields of the releases.
