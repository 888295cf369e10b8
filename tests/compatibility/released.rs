//! Directories, backups and routes of 3b6a2a9.
