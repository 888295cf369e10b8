//! Tells a test the instant at which a member reaches a place in its code, or delays the member there.

use std::{ptr, thread, time::Duration};

use daemon::program::simulated::Point;
use parking_lot::Mutex;
use simulator::Machine;
use tokio::sync::oneshot;

static TRAP: Mutex<Option<(Point, oneshot::Sender<&Machine>)>> = Mutex::new(None);

static APPLY_TIMES: Mutex<Vec<(&Machine, Duration)>> = Mutex::new(Vec::new());

/// Returns the next machine that reaches a point. Its thread stays there until the clock advances.
pub(crate) async fn trap(point: Point) -> &'static Machine {
    let (sender, caught) = oneshot::channel();
    *TRAP.lock() = Some((point, sender));
    caught.await.expect("only one trap is set")
}

/// Makes each batch of entries take this long to apply, from now on. Otherwise a member would never lag behind a commit.
pub(crate) fn set_apply_time(machine: &'static Machine, time: Duration) {
    let mut times = APPLY_TIMES.lock();
    times.retain(|(other, _)| !ptr::eq(*other, machine));
    times.extend((!time.is_zero()).then_some((machine, time)));
}

/// Springs the trap, if it is at this point. Returns how long the member must wait there.
pub(super) fn observe(point: Point) -> Option<Duration> {
    let machine = Machine::current()?;
    let sprung = TRAP.lock().take_if(|it| it.0 == point);
    if sprung.is_some_and(|(_, test)| test.send(machine).is_ok()) {
        thread::sleep(Duration::from_millis(1));
    }

    let times = APPLY_TIMES.lock();
    let (_, time) = times.iter().find(|(other, _)| ptr::eq(*other, machine))?;
    (point == Point::ApplyBefore).then_some(*time)
}
