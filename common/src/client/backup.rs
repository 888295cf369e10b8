//! Backups: their download from a member, and those that schedules keep in external storage.
//!
//! [`Backup`] downloads the state of one member, part by part.
//!
//! The methods of [`Client`] that take a [`Route`] ask one member, for example to take a snapshot or to check a
//! storage. Each opens a separate connection to the control service of that member, and sends its request once. The
//! methods without a route are ordinary reads and writes of schedules, which go to the leader.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tarpc::{client::RpcError, context::Context};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::{Client, Route, link};
use crate::{
    error::Error,
    protocol::{
        ChangeKeptLog, CheckStorage, ControlClient, KeptLogChange, ListKeptLogs, ShipLog, Shipped,
        StorageCheck,
    },
    transport::{Credentials, context_until},
    types::{
        BackupFile, CloseBackupRequest, Consistency, KeptLog, OpenBackupReply, OpenBackupRequest,
        ReadBackupRequest, RestorablePeriod, Schedule, ScheduleSettings, TriggerSnapshotReply,
        VerifyBackupReply, VerifyBackupRequest,
    },
};

/// The longest time to connect. The request itself may take much longer, but a member that is down should fail soon.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A backup of one revision, as a stream in the format of [`crate::snapshot`].
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use raftnode::{client::Backup, types::Consistency};
/// use std::time::Duration;
///
/// let (member, timeout) = ("127.0.0.1:7420", Duration::from_secs(5));
/// let client = raftnode::connect(member).await?;
/// let backup = Backup::open(&client, member, Consistency::Linearizable, timeout).await?;
/// println!("revision {}", backup.about().revision);
/// let mut bytes = Vec::new();
/// backup.write_to(&mut bytes).await?;
/// raftnode::snapshot::verify(&bytes[..])?;
/// # Ok(())
/// # }
/// ```
///
/// Verify a backup before you rely on it, with [`crate::snapshot::verify`].
pub struct Backup {
    control: link::Control,
    /// The way to the member, to connect again with a new token.
    route: Route,
    credentials: Option<Credentials>,
    about: OpenBackupReply,
    /// The number of bytes read so far.
    offset: u64,
    /// The time limit for each request.
    timeout: Duration,
}

/// Why a backup was not written.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The member failed, or cannot be reached.
    #[error(transparent)]
    Source(#[from] Error),
    /// The output failed.
    #[error("cannot write the backup: {0}")]
    Write(#[from] std::io::Error),
}

impl Backup {
    /// Opens a backup at any member, with the credentials of a client. `timeout` applies to this call, including the
    /// connection, and to each later read.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if a linearizable backup finds no leader, [`Error::Overloaded`] if the
    /// member has too many open backups, or why it cannot be reached.
    pub async fn open(
        client: &Client,
        route: impl Into<Route>,
        consistency: Consistency,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let deadline = Instant::now() + timeout;
        let route = route.into();
        let control = link::control(&route, client.credentials(), timeout).await?;

        let request = OpenBackupRequest { consistency };
        let opened = control
            .client
            .open_backup(context_until(deadline), request)
            .await;

        Ok(Self {
            about: reply(opened, timeout)?,
            control,
            route,
            credentials: client.credentials().cloned(),
            offset: 0,
            timeout,
        })
    }

    /// Describes the backup.
    pub fn about(&self) -> &OpenBackupReply {
        &self.about
    }

    /// Returns the number of bytes read so far.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the next part, of about 1 MiB, or `None` at the end.
    ///
    /// # Errors
    /// [`Error::BackupNotFound`] if the backup was unused for too long, or why the member cannot be
    /// reached. Then start another backup.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let read = self.read().await;

        // The token may be rotated during a long backup. Connect with the new one, and continue at the same offset.
        if let (Err(Error::Unauthenticated { .. }), Some(credentials)) = (&read, &self.credentials)
            && credentials
                .await_reload(self.control.token.as_ref(), Instant::now() + self.timeout)
                .await
        {
            self.control = link::control(&self.route, Some(credentials), self.timeout).await?;
            return self.read().await;
        }
        read
    }

    /// Requests the part at the current offset. An empty part is the end.
    async fn read(&mut self) -> Result<Option<Bytes>, Error> {
        let context = context_until(Instant::now() + self.timeout);
        let request = ReadBackupRequest {
            backup: self.about.backup,
            offset: self.offset,
        };
        let read = self.control.client.read_backup(context, request).await;
        let bytes = reply(read, self.timeout)?.bytes;

        self.offset += bytes.len() as u64;
        Ok(Some(bytes).filter(|bytes| !bytes.is_empty()))
    }

    /// Writes the rest, flushes the output, and closes the backup. Returns the total size.
    ///
    /// # Errors
    /// [`BackupError`]. Discard what was written.
    pub async fn write_to(
        mut self,
        output: &mut (impl AsyncWrite + Unpin),
    ) -> Result<u64, BackupError> {
        while let Some(bytes) = self.next().await? {
            output.write_all(&bytes).await?;
        }
        output.flush().await?;

        let bytes = self.offset;
        self.close().await;
        Ok(bytes)
    }

    /// Closes the backup. The member closes an unused backup after
    /// [`BACKUP_IDLE`](crate::types::BACKUP_IDLE).
    pub async fn close(self) {
        let context = context_until(Instant::now() + self.timeout);
        let request = CloseBackupRequest {
            backup: self.about.backup,
        };
        if let Ok(Err(error)) = self.control.client.close_backup(context, request).await {
            tracing::debug!(%error, "the backup is closed already");
        }
    }
}

/// Returns the reply of a member, or an error that says why there is none.
pub(super) fn reply<T>(
    replied: Result<Result<T, Error>, RpcError>,
    timeout: Duration,
) -> Result<T, Error> {
    match replied {
        Ok(reply) => reply,
        Err(RpcError::DeadlineExceeded) => Err(Error::DeadlineExceeded { timeout }),
        Err(error) => Err(Error::Unreachable {
            reason: format!("the connection to the member broke ({error})"),
        }),
    }
}

impl Client {
    /// Makes a member take a snapshot and compact its log, and waits for it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn trigger_snapshot_of(
        &self,
        route: impl Into<Route>,
        timeout: Duration,
    ) -> Result<TriggerSnapshotReply, Error> {
        let (control, context) = self.control(route, timeout).await?;
        reply(control.trigger_snapshot(context).await, timeout)
    }

    /// Tests whether a member can use external storage. It writes a small file below the URL, reads it back, and tries
    /// to delete it.
    ///
    /// # Errors
    /// [`Error::StorageFailed`], or why the member cannot be reached.
    pub async fn test_storage_from(
        &self,
        route: impl Into<Route>,
        url: &str,
        timeout: Duration,
    ) -> Result<(), Error> {
        let (control, context) = self.control(route, timeout).await?;
        reply(control.test_storage(context, url.to_owned()).await, timeout)
    }

    /// Lists the backups of a schedule, as a member sees them in external storage.
    ///
    /// # Errors
    /// [`Error::StorageFailed`], or why the member cannot be reached.
    pub async fn list_backups_from(
        &self,
        route: impl Into<Route>,
        schedule: &str,
        timeout: Duration,
    ) -> Result<Vec<BackupFile>, Error> {
        let (control, context) = self.control(route, timeout).await?;
        let listed = control.list_backups(context, schedule.to_owned()).await;
        reply(listed, timeout)
    }

    /// Creates or replaces a schedule that also stores the log. Each revision of the last `keep_log` can then be restored.
    /// The first backup starts at once. [`ScheduleChange::Set`](crate::types::ScheduleChange::Set) makes the schedule
    /// a plain one again.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn set_continuous_schedule(
        &self,
        name: &str,
        settings: ScheduleSettings,
        keep_log: Duration,
    ) -> Result<Schedule, Error> {
        let request = ChangeKeptLog {
            name: name.to_owned(),
            change: KeptLogChange::Set {
                settings,
                keep: keep_log,
            },
        };
        Ok(*self.write(Box::new(request)).await?)
    }

    /// Lists the schedules that keep the log, ordered by name.
    ///
    /// # Errors
    /// See [`Client::read`].
    pub async fn kept_logs(&self) -> Result<Vec<KeptLog>, Error> {
        self.read(ListKeptLogs, Consistency::Linearizable).await
    }

    /// Lists the periods that the storage of a schedule can restore, newest first, as a member sees them. There are none
    /// without a stored log.
    ///
    /// # Errors
    /// [`Error::StorageFailed`], or why the member cannot be reached.
    pub async fn list_periods_from(
        &self,
        route: impl Into<Route>,
        schedule: &str,
        timeout: Duration,
    ) -> Result<Vec<RestorablePeriod>, Error> {
        let (control, context) = self.control(route, timeout).await?;
        let listed = control.list_periods(context, schedule.to_owned());
        reply(listed.await, timeout)
    }

    /// Asks a member what the storage of a schedule lacks. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn check_storage_from(
        &self,
        route: impl Into<Route>,
        request: CheckStorage,
        timeout: Duration,
    ) -> Result<StorageCheck, Error> {
        let (control, context) = self.control(route, timeout).await?;
        reply(control.check_storage(context, request).await, timeout)
    }

    /// Makes a member list or continue the stored log of a schedule. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn ship_log_from(
        &self,
        route: impl Into<Route>,
        request: ShipLog,
        timeout: Duration,
    ) -> Result<Shipped, Error> {
        let (control, context) = self.control(route, timeout).await?;
        reply(control.ship_log(context, request).await, timeout)
    }

    /// Makes a member read and verify a backup in external storage.
    ///
    /// # Errors
    /// [`Error::StorageFailed`], or why the member cannot be reached.
    pub async fn verify_backup_from(
        &self,
        route: impl Into<Route>,
        request: VerifyBackupRequest,
        timeout: Duration,
    ) -> Result<VerifyBackupReply, Error> {
        let (control, context) = self.control(route, timeout).await?;
        reply(control.verify_backup(context, request).await, timeout)
    }

    /// Connects to the control service of a member. It also returns the context for a request, whose `timeout` includes
    /// the time to connect.
    async fn control(
        &self,
        route: impl Into<Route>,
        timeout: Duration,
    ) -> Result<(ControlClient, Context), Error> {
        let deadline = Instant::now() + timeout;
        let route = route.into();
        let connecting = link::control(&route, self.credentials(), timeout.min(CONNECT_TIMEOUT));
        Ok((connecting.await?.client, context_until(deadline)))
    }
}
