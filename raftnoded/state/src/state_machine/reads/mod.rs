pub(super) mod browse;
pub mod estimate;
pub(super) mod filter;
pub(super) mod kv;
pub(super) mod past;
pub(super) mod preview;
pub(super) mod usage;
