//! The log on stderr. Its level can change at run time, and the latest events stay in memory for
//! `raftctl debug bundle`.
//!
//! A process has one log, because tracing has one subscriber.

use std::{
    collections::VecDeque,
    io::{self, IsTerminal},
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use clap::ValueEnum;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing_appender::non_blocking::NonBlocking;
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    fmt::{
        self, MakeWriter,
        writer::{BoxMakeWriter, MakeWriterExt},
    },
    layer::SubscriberExt,
    reload::{self, Handle},
    util::SubscriberInitExt,
};

/// How many events are kept.
const MAX_RECENT: usize = 2000;

/// The most bytes that are kept of an event.
const MAX_EVENT_BYTES: usize = 2048;

static FILTER: OnceLock<Filter> = OnceLock::new();

static RECENT: Mutex<VecDeque<Box<str>>> = Mutex::new(VecDeque::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    /// One JSON object per line.
    Json,
}

struct Filter {
    /// The level of the settings.
    level: String,
    handle: Handle<EnvFilter, Registry>,
    /// The number of changes. A change with a time limit does not undo a later one.
    changes: AtomicU64,
}

/// Parses a level or a list of directives. Audit lines are always on.
fn parse(level: &str) -> Result<EnvFilter, String> {
    // Such a directive would take precedence over the one for audit lines.
    if level.contains('[') {
        return Err("filters by span or field are not supported; use TARGET=LEVEL".to_owned());
    }
    let directives = match level.contains(['=', ',']) {
        true => format!("{},audit=info", in_every_crate(level)),
        // A target is a prefix, so this includes all crates of the daemon.
        false => format!("warn,audit=info,raftnode={level},openraft=error,tarpc=off"),
    };
    EnvFilter::try_new(directives).map_err(|error| error.to_string())
}

/// Repeats each directive about a layer for all crates of the daemon. Users name a layer as in
/// `raftnoded::raft=debug`, but the target of an event starts with the name of its crate.
fn in_every_crate(directives: &str) -> String {
    let mut all = directives.to_owned();
    for directive in directives.split(',').map(str::trim) {
        if let Some(layer) = directive.strip_prefix("raftnoded::") {
            all += &format!(",raftnoded_base::{layer},raftnoded_state::{layer}");
        }

        // The layer `raft` is a whole crate, so its targets do not repeat its name.
        for name in ["raftnoded::raft", "raftnoded_raft::raft"] {
            if let Some(rest) = directive.strip_prefix(name) {
                all += &format!(",raftnoded_raft{rest}");
            }
        }
    }
    all
}

/// Starts the log, and returns its format.
///
/// # Errors
/// If `level` is not valid.
pub fn start(
    level: &str,
    format: Option<LogFormat>,
    stderr: NonBlocking,
) -> Result<LogFormat, String> {
    let (filter, handle) = reload::Layer::new(parse(level)?);
    let is_terminal = io::stderr().is_terminal();
    let writer = if super::failpoint::is_armed() {
        // A failpoint must be logged before it kills the process.
        BoxMakeWriter::new(io::stderr)
    } else {
        BoxMakeWriter::new(stderr)
    };
    let layer = fmt::layer()
        .with_writer(writer.and(Recent))
        .log_internal_errors(false)
        .with_target(false);
    let format = format.unwrap_or(match is_terminal {
        true => LogFormat::Text,
        false => LogFormat::Json,
    });
    let layer = match format {
        LogFormat::Text => layer.with_ansi(is_terminal).boxed(),
        LogFormat::Json => layer.json().flatten_event(true).boxed(),
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(layer)
        .init();
    let _ = FILTER.set(Filter {
        level: level.to_owned(),
        handle,
        changes: AtomicU64::new(0),
    });
    Ok(format)
}

/// Changes the level. After `duration`, or without a new level, that of the settings returns.
///
/// # Errors
/// If the level is not valid.
pub fn set_level(level: Option<&str>, duration: Option<Duration>) -> Result<(), String> {
    let filter = FILTER.get().ok_or("this process has no log")?;
    let apply = |level: &str| -> Result<u64, String> {
        let parsed = parse(level).map_err(|error| format!("log level {level:?}: {error}"))?;
        let reloaded = filter.handle.reload(parsed);
        reloaded.map_err(|error| error.to_string())?;
        tracing::warn!(level, "log level changed");
        Ok(filter.changes.fetch_add(1, Ordering::Relaxed) + 1)
    };
    let change = apply(level.unwrap_or(&filter.level))?;
    if let Some(duration) = duration.filter(|_| level.is_some()) {
        common::task::spawn(async move {
            tokio::time::sleep(duration).await;
            if filter.changes.load(Ordering::Relaxed) == change {
                // It was valid at the start.
                let _ = set_level(None, None);
            }
        });
    }
    Ok(())
}

/// Returns the latest events, oldest first.
pub fn recent() -> Vec<String> {
    let recent = RECENT.lock();
    recent.iter().map(|event| event.to_string()).collect()
}

/// Keeps events in memory. Each is one call of `write`.
struct Recent;

impl MakeWriter<'_> for Recent {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self
    }
}

impl io::Write for Recent {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let kept = &event[..event.len().min(MAX_EVENT_BYTES)];
        let text = String::from_utf8_lossy(kept);
        let mut recent = RECENT.lock();
        if recent.len() == MAX_RECENT {
            recent.pop_front();
        }
        recent.push_back(text.trim_end().into());
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled, subscriber::with_default};

    use super::*;

    #[test]
    fn a_directive_names_a_layer_without_its_crate() {
        let filter = parse("warn,raftnoded::process=debug,raftnoded::raft::peer=off").unwrap();
        with_default(tracing_subscriber::registry().with(filter), || {
            assert!(enabled!(Level::DEBUG));
            assert!(!enabled!(target: "raftnoded_base::wal", Level::DEBUG));
            assert!(!enabled!(target: "raftnoded_raft::peer::table", Level::WARN));
            assert!(enabled!(target: "raftnoded_raft::core", Level::WARN));
        });
    }
}
