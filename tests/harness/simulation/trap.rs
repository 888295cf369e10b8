//! Tells a test the instant at which a member reaches a place in its code.

use std::{thread, time::Duration};

use daemon::program::simulated::Point;
use parking_lot::Mutex;
use simulator::Machine;
use tokio::sync::oneshot;

static TRAP: Mutex<Option<(Point, oneshot::Sender<&Machine>)>> = Mutex::new(None);

/// Returns the next machine that reaches a point. Its thread stays there until the clock advances.
pub(crate) async fn trap(point: Point) -> &'static Machine {
    let (sender, caught) = oneshot::channel();
    *TRAP.lock() = Some((point, sender));
    caught.await.expect("only one trap is set")
}

pub(super) fn observe(point: Point) {
    let Some(machine) = Machine::current() else {
        return;
    };
    let sprung = TRAP.lock().take_if(|it| it.0 == point);
    if sprung.is_some_and(|(_, test)| test.send(machine).is_ok()) {
        thread::sleep(Duration::from_millis(1));
    }
}
