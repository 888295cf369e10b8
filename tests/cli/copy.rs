//! `raftctl cp` and `mv`.
