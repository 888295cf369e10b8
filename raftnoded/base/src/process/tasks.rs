//! Supervises background tasks, so that none ends unnoticed.
//!
//! tokio only ends the task that panics. The member would look healthy and, for example, never make
//! a backup again. So each task that outlives a request is one of two kinds:
//!
//! - [`essential`]: consensus or a port depends on it. After a panic, the member exits.
//! - [`restarting`]: it has no state that others need. After a panic, it starts again. An exit could
//!   be worse, because the same input would end all members.
//!
//! Every panic causes an alarm, also that of a single request.

use std::{
    panic::{AssertUnwindSafe, resume_unwind},
    sync::LazyLock,
    time::Duration,
};

use common::types::{Problem, ProblemCode};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::failure::Failure;

/// The pause before a restart. It doubles, up to the maximum.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// How long the alarm stays after the last panic. It outlasts the delay of the alert.
const ALARM_FOR: Duration = Duration::from_secs(15 * 60);

/// The supervisor of this process. It is global, like the panic hook that reports to it.
static SUPERVISOR: LazyLock<Supervisor> = LazyLock::new(Supervisor::default);

/// Spawns a task that the member cannot work without.
pub fn essential<F>(name: &'static str, task: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    common::task::spawn(watched(name, task))
}

/// Makes a future essential, for callers that spawn it themselves.
pub fn watched<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    SUPERVISOR.watched(name, task)
}

/// Spawns a task that starts again after a panic, with a new clone of `subject`. It ends when it returns or the handle
/// is dropped.
pub fn restarting<T: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
    name: &'static str,
    subject: &T,
    task: impl Fn(T) -> F + Send + 'static,
) -> AbortOnDropHandle<()> {
    let subject = subject.clone();
    let start: Box<dyn FnMut() -> _ + Send> = Box::new(move || task(subject.clone()).boxed());
    AbortOnDropHandle::new(common::task::spawn(SUPERVISOR.restarting(name, start)))
}

/// Notes a panic anywhere in the process.
pub fn note_panic() {
    SUPERVISOR.note("a task or request");
}

/// Reports a recent panic.
pub fn problem() -> Option<Problem> {
    SUPERVISOR.problem()
}

/// Waits until an essential task has panicked.
pub async fn failure() -> Failure {
    SUPERVISOR.failure().await
}

#[derive(Default)]
struct Supervisor {
    /// The name and time of the last panic.
    last: Mutex<Option<(String, Instant)>>,
    /// The first essential task that panicked.
    lost: watch::Sender<Option<&'static str>>,
}

impl Supervisor {
    fn watched<F: Future>(&self, name: &'static str, task: F) -> impl Future<Output = F::Output> {
        AssertUnwindSafe(task).catch_unwind().map(move |result| {
            result.unwrap_or_else(|panic| {
                self.lost.send_modify(|lost| *lost = lost.or(Some(name)));
                resume_unwind(panic)
            })
        })
    }

    async fn restarting<F: Future<Output = ()>>(&self, name: &str, mut start: impl FnMut() -> F) {
        let mut pause = MIN_PAUSE;
        while AssertUnwindSafe(start()).catch_unwind().await.is_err() {
            tracing::error!(task = name, ?pause, "a task failed, and restarts");
            self.note(&format!("the task for {name}, which restarts,"));
            sleep(pause).await;
            pause = MAX_PAUSE.min(pause * 2);
        }
    }

    fn note(&self, what: &str) {
        *self.last.lock() = Some((what.to_owned(), Instant::now()));
    }

    fn problem(&self) -> Option<Problem> {
        let last = self.last.lock();
        let (what, at) = last.as_ref().filter(|(_, at)| at.elapsed() < ALARM_FOR)?;
        let seconds = at.elapsed().as_secs();
        let message = format!("{what} failed {seconds} s ago because of a bug");
        Some(Problem::new(ProblemCode::TaskFailed, message))
    }

    async fn failure(&self) -> Failure {
        let mut lost = self.lost.subscribe();
        let name = lost.wait_for(Option::is_some).await.ok();
        let name = name.and_then(|name| *name).unwrap_or_default();
        let message = format!(
            "the task for {name} failed because of a bug; acknowledged writes are safe. Restart the \
             member, and please report the panic in its log"
        );
        Failure::new(1, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_restarts_with_an_alarm_that_ends() {
        let supervisor = Supervisor::default();
        let (began, mut starts) = (Instant::now(), Vec::new());
        let start = || {
            starts.push(began.elapsed().as_secs());
            let fails = starts.len() < 4;
            async move { assert!(!fails) }
        };
        supervisor.restarting("backups", start).await;
        assert_eq!(starts, [0, 1, 3, 7]);
        let alarm = supervisor.problem().unwrap().message;
        assert!(
            alarm.contains("backups, which restarts, failed 4 s ago"),
            "{alarm}"
        );
        assert!(supervisor.failure().now_or_never().is_none());
        sleep(ALARM_FOR).await;
        assert_eq!(supervisor.problem(), None);
    }

    #[tokio::test]
    async fn the_panic_of_an_essential_task_is_a_failure() {
        let supervisor: &'static Supervisor = Box::leak(Box::default());
        assert_eq!(supervisor.watched("the clock", async { 7 }).await, 7);
        assert!(supervisor.failure().now_or_never().is_none());
        let task = tokio::spawn(supervisor.watched("writes", async { panic!("a bug") }));
        let ended: Result<(), _> = task.await;
        assert!(ended.unwrap_err().is_panic());
        let failure = supervisor.failure().await;
        assert_eq!(failure.exit_code, 1);
        assert!(failure.to_string().starts_with("the task for writes"));
    }
}
