//! An empty library, so that another package can turn on the feature `simulation`. The tests start in `main.rs`.
