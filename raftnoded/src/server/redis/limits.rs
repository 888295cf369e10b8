//! The sizes and times that several layers share.

use std::time::Duration;

/// How long a read may take, for example while there is no leader. A write waits for as long as its client does.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// How often a request checks for a client that has left. Most requests end before that.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(20);

/// The maximum number of steps in a request, unless one command has more.
pub(super) const MAX_STEPS: usize = 1000;

/// The maximum size of the steps in a request, unless those of one command are larger.
pub(super) const MAX_BYTES: usize = 256 * 1024;

/// The memory that an argument can need as a step, as a result and in a reply, without its bytes.
pub(super) const ARGUMENT_BYTES: usize = 400;
