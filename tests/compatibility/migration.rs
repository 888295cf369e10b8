//! Directories and backups of f312b31.
