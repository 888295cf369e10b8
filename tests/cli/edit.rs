//! `raftctl edit --prefix`.
