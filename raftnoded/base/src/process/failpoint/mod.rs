//! Failpoints: places in the code where a test kills the process, injects an error or delays it.
//!
//! Without the feature `failpoints`, `failpoint!` and `bug!` expand to nothing. With it, they still do nothing
//! until they are armed, so that tests need only one build of the daemon. A simulation arms them,
//! and so does the program `raftnoded-faulty`, from the variable `RAFTNODED_FAILPOINTS`:
//!
//! ```text
//! wal.sync.before=eio@10; log.vote.after=kill; apply.before=delay(200ms); wal.unsynced
//! ```
//!
//! - A point (see `names.rs`) has an action. With `@N`, it acts only when the place is reached for
//!   the N-th time. It logs `failpoint reached` when it first acts.
//! - A switch changes the behaviour of the process, or enables a deliberate bug.
//!
//! Unknown names are an error. The crate `fail` ignores them, and a fault that is never injected
//! proves nothing.

#[cfg(any(test, feature = "failpoints"))]
mod names;
#[cfg(any(test, feature = "failpoints"))]
mod settings;

#[cfg(feature = "failpoints")]
pub use enabled::*;

#[cfg(not(feature = "failpoints"))]
pub(crate) fn is_armed() -> bool {
    false
}

/// Marks a point in a function that returns a `Result`. The second argument converts an
/// [`io::Error`](std::io::Error). With `async`, a delay blocks only the task.
#[macro_export]
macro_rules! failpoint {
    ($point:ident) => {
        #[cfg(feature = "failpoints")]
        $crate::process::failpoint::reach($crate::process::failpoint::Point::$point)?;
    };
    ($point:ident, $error:expr) => {
        #[cfg(feature = "failpoints")]
        $crate::process::failpoint::reach($crate::process::failpoint::Point::$point)
            .map_err($error)?;
    };
    (async $point:ident) => {
        #[cfg(feature = "failpoints")]
        $crate::process::failpoint::reach_waiting($crate::process::failpoint::Point::$point)
            .await?;
    };
}

/// Plants a deliberate bug: runs a statement if its switch is on.
#[macro_export]
macro_rules! bug {
    ($switch:ident, $mistake:expr) => {
        #[cfg(feature = "failpoints")]
        if $crate::process::failpoint::is_on($crate::process::failpoint::Switch::$switch) {
            $mistake;
        }
    };
}

#[cfg(feature = "failpoints")]
mod enabled {
    use std::{io, sync::OnceLock, time::Duration};

    use rustix::process::{Signal, getpid, kill_process};

    pub use super::names::{Point, Switch};
    use super::settings::{Action, Settings, SettingsError};

    static SETTINGS: OnceLock<Settings> = OnceLock::new();

    /// Is called at each point, so that a simulation can aim its faults. It may return a delay.
    pub static OBSERVER: OnceLock<fn(Point) -> Option<Duration>> = OnceLock::new();

    /// Arms the failpoints and switches that `text` names.
    pub fn arm(text: &str) -> Result<(), SettingsError> {
        let _ = SETTINGS.set(Settings::parse(text)?);
        Ok(())
    }

    pub(crate) fn is_armed() -> bool {
        SETTINGS.get().is_some()
    }

    pub fn is_on(switch: Switch) -> bool {
        SETTINGS.get().is_some_and(|settings| settings.has(switch))
    }

    /// Kills the process, delays it, or returns an error, if the point says so.
    pub fn reach(point: Point) -> io::Result<()> {
        if let Some(delay) = delay(point)? {
            std::thread::sleep(delay);
        }
        Ok(())
    }

    /// [`reach`] in an asynchronous task.
    pub async fn reach_waiting(point: Point) -> io::Result<()> {
        if let Some(delay) = delay(point)? {
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }

    fn delay(point: Point) -> io::Result<Option<Duration>> {
        if let delay @ Some(_) = OBSERVER.get().and_then(|observe| observe(point)) {
            return Ok(delay);
        }
        let Some(hit) = SETTINGS.get().and_then(|settings| settings.hit(point)) else {
            return Ok(None);
        };
        if hit.first {
            tracing::warn!(
                point = point.name(),
                action = %hit.action,
                time = hit.time,
                "failpoint reached"
            );
        }
        match hit.action {
            Action::Kill => die(),
            Action::Fail(error) => Err(error.into()),
            Action::Delay(delay) => Ok(Some(delay)),
        }
    }

    /// SIGKILL: no destructor runs, no buffer is written out.
    fn die() -> ! {
        let _ = kill_process(getpid(), Signal::KILL);
        std::process::abort()
    }
}
