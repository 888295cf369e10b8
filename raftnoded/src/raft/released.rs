//! The bytes that 3b6a2a9 sends to members and stores in its log.
