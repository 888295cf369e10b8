//! Checks the files that only a restart would read: the snapshot of the memory store, and the log.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    snapshot::{FormatError, SnapshotReader},
    types::{Problem, ProblemCode},
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{
    process::page_cache::Uncached,
    raft::{core::consensus::Consensus, integrity::erase::Eraser, types::blocking::run_blocking},
    state_machine,
};

/// The bytes of a snapshot that are read between two pauses.
const PIECE_BYTES: u64 = 4 << 20;

/// The pause after a piece, as a multiple of its work.
const PAUSE: u32 = 50;

/// Each comparison of the members starts a check. These are the longest pause without one, and the pause after a
/// failure.
const INTERVAL: Duration = Duration::from_secs(900);
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The regular check of this member.
pub(crate) struct FileCheck {
    consensus: Arc<Consensus>,
    eraser: Arc<Eraser>,
    wanted: Notify,
    /// Why the last check could not replace a damaged file.
    failure: Mutex<Option<String>>,
}

impl FileCheck {
    pub(crate) fn new(consensus: &Arc<Consensus>, eraser: &Arc<Eraser>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            eraser: Arc::clone(eraser),
            wanted: Notify::new(),
            failure: Mutex::default(),
        })
    }

    /// Starts the next check at once.
    pub(crate) fn check_soon(&self) {
        self.wanted.notify_one();
    }

    /// Checks the files regularly.
    pub async fn check_files_regularly(self: Arc<Self>) {
        let mut pause = INTERVAL;
        loop {
            let _ = timeout(pause, self.wanted.notified()).await;
            let failure = self.check_files().await.err().map(|it| it.to_string());
            pause = failure.as_ref().map_or(INTERVAL, |_| RETRY_AFTER);
            *self.failure.lock() = failure;
        }
    }

    /// Reports a damaged file that could not be replaced.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let failure = self.failure.lock().clone()?;
        Some(Problem::new(ProblemCode::FileDamaged, failure))
    }

    /// Reads the snapshot and the log, and replaces them if they are damaged.
    async fn check_files(&self) -> io::Result<()> {
        let failed = |damage: &io::Error, error: io::Error| {
            io::Error::other(format!(
                "cannot replace a damaged file ({damage}): {error}; check the disk before a restart"
            ))
        };
        // First, because the log is renewed at the expense of its entries.
        if let Err(damage) = self.verify_snapshot().await {
            tracing::error!(%damage, "a file is damaged: check the disk");
            self.renew_snapshot()
                .await
                .map_err(|it| failed(&damage, it))?;
            tracing::warn!("damaged snapshot replaced");
        }
        if let Err(damage) = self.verify_log().await {
            tracing::error!(%damage, "a file is damaged: check the disk");
            self.eraser
                .renew_log()
                .await
                .map_err(|it| failed(&damage, it))?;
            tracing::warn!("damaged log replaced");
        }
        Ok(())
    }

    async fn verify_snapshot(&self) -> io::Result<()> {
        let files = self.consensus.files().clone();
        let path = files.path();
        let named = |error| io::Error::other(format!("{}: {error}", path.display()));
        let open = move || {
            let read =
                || SnapshotReader::new(Uncached::open(&files.path())?).map_err(io::Error::other);
            files.has_current().then(read).transpose()
        };
        let durable = || self.consensus.progress().durable();
        let before = durable();
        let mut next = run_blocking(open).await?.map_err(named)?;
        // A snapshot that is replaced keeps its disk space while it is open.
        while let Some(reader) = next.take_if(|_| durable() == before) {
            let began = Instant::now();
            let read = run_blocking(move || read_piece(reader)).await?;
            next = read.map_err(io::Error::other).map_err(named)?;
            sleep(began.elapsed() * PAUSE).await;
        }
        // Closing a file that was replaced frees it, which takes time.
        run_blocking(move || drop(next)).await
    }

    async fn renew_snapshot(&self) -> io::Result<()> {
        if !self
            .consensus
            .free_space()
            .has(self.consensus.state_bytes())
        {
            return Err(io::Error::other("the disk has no room for a snapshot"));
        }
        let files = self.consensus.files().clone();
        let view = self.consensus.engine().snapshot();
        let cluster = self.consensus.id().cluster;
        let save = move || {
            let applied = state_machine::applied(&*view).map_err(io::Error::other)?;
            files.save(view, cluster, applied.map_or(0, |it| it.index + 1))
        };
        run_blocking(save).await?.map(drop)
    }

    async fn verify_log(&self) -> io::Result<()> {
        let mut next = Some(0);
        let last = self.consensus.log().active_segment();
        while let Some(segment) = next.filter(|it| *it < last) {
            let log = self.consensus.log().clone();
            let began = Instant::now();
            next = run_blocking(move || log.verify_after(segment)).await??;
            sleep(began.elapsed() * PAUSE).await;
        }
        Ok(())
    }
}

/// Reads the next records. Returns the reader, unless it has reached the end.
fn read_piece<R: io::Read>(
    mut reader: SnapshotReader<R>,
) -> Result<Option<SnapshotReader<R>>, FormatError> {
    let end = reader.offset() + PIECE_BYTES;
    while reader.offset() < end {
        if reader.next().transpose()?.is_none() {
            return Ok(None);
        }
    }
    Ok(Some(reader))
}
