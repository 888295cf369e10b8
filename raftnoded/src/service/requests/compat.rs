//! The handling of writes that only old clients, and clusters at old feature levels, need.

use common::{
    Error,
    protocol::{
        ChangeKeptLog, Command, Feature, KeptLogChange, ListKeptLogs, Outcome, Query, QueryReply,
        Undo,
    },
    types::{ChangeSchedule, Consistency, ScheduleChange},
};
use raftnoded_state::state_machine::{self, Class};

use crate::service::{Call, Replica, Service};

/// The bytes of a log file that cannot hold an entry, rounded up.
const SEGMENT_OVERHEAD: usize = 8 << 10;

impl Service {
    /// Changes a schedule for a client that knows no kept logs. New settings would end the log, which that client can
    /// neither mean nor notice. So the schedule keeps it.
    pub(crate) async fn change_schedule_for_old_client(
        &self,
        call: &Call,
        change: &ChangeSchedule,
    ) -> Result<Outcome, Error> {
        let mut command = Command::ChangeSchedule(change.clone());

        if let ScheduleChange::Set(settings) = &change.change
            && self.replica()?.consensus.has(Feature::KeptLogs)
            && let QueryReply::KeptLogs(logs) = self
                .read(
                    call,
                    Consistency::Linearizable,
                    &Query::KeptLogs(ListKeptLogs),
                )
                .await?
            && let Some(log) = logs.iter().find(|log| log.schedule == change.name)
        {
            command = Command::ChangeKeptLog(Box::new(ChangeKeptLog {
                name: change.name.clone(),
                change: KeptLogChange::Set {
                    settings: settings.clone(),
                    keep: log.keep,
                },
            }));
        }
        self.write(call, &command).await
    }

    /// Rejects an undo that a cluster without [`Feature::SafeUndo`] cannot apply safely.
    pub(crate) async fn check_level1_undo(
        &self,
        replica: &Replica,
        undo: &Undo,
    ) -> Result<(), Error> {
        if replica.consensus.has(Feature::SafeUndo) {
            return Ok(());
        }
        // It may be large, so it gets nothing from the overdraft.
        replica.consensus.free_space().accepts(Class::Data)?;
        let checking = self.budget.scans.run(|| {
            let (view, undo) = (replica.engine.snapshot(), undo.clone());
            move || state_machine::check_level1_undo(&*view, &undo)
        });
        checking.await?
    }

    /// Rejects a log entry that is larger than a log file. It would stop the members of raftnode 0.1.
    pub(crate) fn check_log_segment(&self, replica: &Replica, size: usize) -> Result<(), Error> {
        let limit = (self.node.config.log_segment.0 as usize).saturating_sub(SEGMENT_OVERHEAD);
        if size > limit && !replica.consensus.has(Feature::LargeEntries) {
            return Err(Error::too_large("request", size, limit, "--log-segment"));
        }
        Ok(())
    }
}
