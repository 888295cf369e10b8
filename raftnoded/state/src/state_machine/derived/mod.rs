pub(super) mod cache;
pub(super) mod erasure;
pub(super) mod events;
pub(super) mod expiry;
pub(super) mod history;
pub mod notifications;
pub(super) mod parts;
pub(super) mod quota;
