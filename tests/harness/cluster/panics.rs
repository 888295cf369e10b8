//! Repeats why a test failed after the output of its members. A log that is cut short keeps only its end.

use std::{cell::RefCell, panic, sync::Once};

thread_local! {
    /// The last panic of this thread.
    static LAST: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Keeps the message of each later panic.
pub(super) fn remember() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let default = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let _ = LAST.try_with(|last| last.replace(panic.to_string()));
            default(panic);
        }));
    });
}

/// Prints the start of the last panic of this thread.
pub(super) fn repeat() {
    let _ = LAST.try_with(|last| eprintln!("--- the test {:.1000}", last.borrow()));
}
