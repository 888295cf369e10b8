//! Backups: those that clients download, and those that the members make on a schedule.
//!
//! | layer | job |
//! | --- | --- |
//! | [`download`] | Serves the backups that clients read. |
//! | [`schedules`] | Makes the backups that are due. |
//! | [`cleanup`] | Deletes old ones afterwards. |
//! | [`verification`] | Reads the stored files on request. |
//! | [`shipping`] | Uploads the log. |
//! | [`monitor`] | Runs the next two for each schedule. |
//! | [`losses`] | Reports what has vanished from a storage. |
//! | [`reach`] | Reports that this member cannot use a storage. |
//! | [`sharing`] | Keeps backups off an empty mount point. |
//! | [`stock`] | Lists a storage, and reads what it should have. |
//! | [`storages`] | Opens the folder of a schedule, and remembers those that this member cannot use. |
//! | [`state`] | Pins the state of this member, and hashes its log. |

pub(super) mod cleanup;
pub(super) mod download;
pub(super) mod losses;
pub(super) mod monitor;
pub(super) mod reach;
pub(super) mod schedules;
pub(super) mod sharing;
pub(super) mod shipping;
pub(super) mod state;
pub(super) mod stock;
pub(super) mod storages;
pub(super) mod verification;
