//! Checks the files as a restart would find them, and replaces damaged ones while the member still has their content.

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
use raftnoded_base::{
    engine::EngineError,
    process::{failure::Failure, page_cache::Uncached, thresholds::snapshot},
};
use raftnoded_state::state_machine;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::record::{Repaired, Repairs};
use crate::{
    core::consensus::Consensus, integrity::erase::Eraser, membership::handover::Handover,
    types::blocking::run_blocking,
};

/// The bytes of a snapshot that are read between two pauses.
const PIECE_BYTES: u64 = 4 << 20;

/// The pause after a piece, as a multiple of its work.
const PAUSE: u32 = 50;

/// Each comparison of the members starts a check. These are the longest pause without one, and the pause after a
/// failure.
const INTERVAL: Duration = Duration::from_secs(900);
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The pause between two checks of the small files, which take next to no time.
const SMALL_INTERVAL: Duration = Duration::from_secs(3);

/// Writes the small files again that a start needs, such as the identity and the keys, if they are missing or damaged.
/// Returns whether there was one, or why a start would fail. Blocks.
pub type Mend = Arc<dyn Fn() -> Result<bool, Failure> + Send + Sync>;

/// The state of a check that repeats.
#[derive(Default)]
struct Routine {
    wanted: Notify,
    /// Why the last check could not replace a damaged file.
    failure: Mutex<Option<String>>,
}

impl Routine {
    fn has_failed(&self) -> bool {
        self.failure.lock().is_some()
    }

    /// Waits until the next check is due.
    async fn due(&self) {
        let pause = if self.has_failed() {
            RETRY_AFTER
        } else {
            INTERVAL
        };
        let _ = timeout(pause, self.wanted.notified()).await;
    }

    fn finish(&self, result: io::Result<()>) {
        *self.failure.lock() = result.err().map(|it| it.to_string());
    }
}

/// The regular checks of this member.
pub struct FileCheck {
    consensus: Arc<Consensus>,
    eraser: Arc<Eraser>,
    handover: Arc<Handover>,
    /// The files of RocksDB. It reads them all at once, and the long pause after that must not delay the other check.
    store: Routine,
    /// The snapshot of the memory store, and the log.
    rest: Routine,
    /// The files of [`Mend`].
    small: Routine,
    repairs: Mutex<Repairs>,
}

impl FileCheck {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        eraser: &Arc<Eraser>,
        handover: &Arc<Handover>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            eraser: Arc::clone(eraser),
            handover: Arc::clone(handover),
            store: Routine::default(),
            rest: Routine::default(),
            small: Routine::default(),
            repairs: Mutex::new(Repairs::read(consensus.files())),
        })
    }

    /// Starts the next check at once.
    pub(crate) fn check_soon(&self) {
        self.store.wanted.notify_one();
        self.rest.wanted.notify_one();
        self.small.wanted.notify_one();
    }

    /// Checks the files regularly.
    pub async fn check_files_regularly(self: Arc<Self>, mend: Mend) {
        tokio::join!(
            self.check_store_regularly(),
            self.check_rest_regularly(),
            self.check_small_regularly(mend)
        );
    }

    async fn check_small_regularly(&self, mend: Mend) {
        loop {
            self.small.finish(self.check_small(Arc::clone(&mend)).await);

            // This check is the most frequent one, so it publishes the result of all.
            let mut problems = self
                .failure()
                .into_iter()
                .chain(self.consensus.log().problem());
            self.consensus
                .set_can_restart(!problems.any(|problem| problem.code.prevents_restart()));

            let _ = timeout(SMALL_INTERVAL, self.small.wanted.notified()).await;
        }
    }

    async fn check_small(&self, mend: Mend) -> io::Result<()> {
        match run_blocking(move || mend()).await? {
            Ok(true) => self.record_repair().await,
            Ok(false) => Ok(()),
            Err(failure) => Err(io::Error::other(format!("a restart would fail: {failure}"))),
        }
    }

    async fn check_store_regularly(&self) {
        while self.consensus.engine().may_block() {
            self.store.due().await;
            let (result, took) = self.check_store().await;
            self.store.finish(result);
            sleep(took * PAUSE).await;
        }
    }

    async fn check_rest_regularly(&self) {
        let mut damage = self.consensus.log().damage_flag().subscribe();
        if *damage.borrow() {
            damage.mark_changed();
        }
        loop {
            tokio::select! {
                () = self.rest.due() => {}
                _ = damage.changed(), if !self.rest.has_failed() => {}
            }
            self.rest.finish(self.check_snapshot_and_log().await);
            self.read_repairs().await;
        }
    }

    /// Reports the latest repairs, and a damaged file that could not be replaced.
    pub(crate) fn problems(&self, name: &str) -> impl Iterator<Item = Problem> {
        self.failure()
            .into_iter()
            .chain(self.repairs.lock().problem(name))
    }

    fn failure(&self) -> Option<Problem> {
        let routines = [&self.small, &self.store, &self.rest];
        let failure = routines
            .iter()
            .find_map(|routine| routine.failure.lock().clone())?;
        Some(Problem::new(ProblemCode::FileDamaged, failure))
    }

    async fn record_repair(&self) -> io::Result<()> {
        let files = self.consensus.files().clone();
        run_blocking(move || Repairs::add(&files, Repaired::File)).await??;
        self.read_repairs().await;
        Ok(())
    }

    async fn read_repairs(&self) {
        let files = self.consensus.files().clone();
        if let Ok(repairs) = run_blocking(move || Repairs::read(&files)).await {
            *self.repairs.lock() = repairs;
        }
    }

    /// Awaits the `renewal` of a damaged part, and records it.
    async fn replace(
        &self,
        part: &str,
        damage: io::Error,
        renewal: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        tracing::error!(%damage, "a file is damaged: check the disk");
        renewal.await.map_err(|error| {
            io::Error::other(format!(
                "cannot replace a damaged file ({damage}): {error}; check the disk before a restart"
            ))
        })?;
        self.record_repair().await?;
        tracing::warn!("damaged {part} replaced");
        Ok(())
    }

    /// Checks the files of the engine. Also returns how long it took to read them.
    async fn check_store(&self) -> (io::Result<()>, Duration) {
        let engine = Arc::clone(self.consensus.engine());
        let began = Instant::now();
        let verified = run_blocking(move || engine.verify()).await;
        let took = began.elapsed();
        let checked = match verified {
            Ok(Err(damage @ EngineError::Damaged { .. })) => {
                self.replace("store", io::Error::other(damage), self.renew_store())
                    .await
            }
            verified => verified.and_then(|it| it.map_err(io::Error::other)),
        };
        (checked, took)
    }

    /// Copies the store. If a record is lost, the engine notes that, and the member restarts for a repair.
    async fn renew_store(&self) -> io::Result<()> {
        let engine = Arc::clone(self.consensus.engine());
        if !self
            .consensus
            .free_space()
            .has(snapshot::COPY.of(engine.table_bytes()))
        {
            return Err(io::Error::other(
                "the disk has no room for a copy of the store",
            ));
        }
        // No entry is applied during the copy.
        self.handover.hand_over().await;
        run_blocking(move || engine.renew())
            .await?
            .map_err(io::Error::other)
    }

    async fn check_snapshot_and_log(&self) -> io::Result<()> {
        // First, because the log is renewed at the expense of its entries.
        if let Err(damage) = self.verify_snapshot().await {
            self.replace("snapshot", damage, self.save_state()).await?;
        }
        if let Err(damage) = self.verify_log().await {
            self.replace("log", damage, self.eraser.renew_log()).await?;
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

    /// Makes the state survive a restart without the log. It also works after consensus has stopped.
    pub async fn save_state(&self) -> io::Result<()> {
        let engine = Arc::clone(self.consensus.engine());
        if engine.may_block() {
            return run_blocking(move || engine.persist())
                .await?
                .map_err(io::Error::other);
        }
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
