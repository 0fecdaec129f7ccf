//! Catches a panic in simulated code and turns it into a message. Panics on other threads go to the previous hook.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

static HOOK: Once = Once::new();
thread_local! {
    static CAPTURING: Cell<bool> = const { Cell::new(false) };
    static MESSAGE: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs `run` and returns its result, or the panic's location and message. After a panic, callers must only use the
/// state for reporting.
pub(crate) fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    HOOK.call_once(|| {
        let others = take_hook();
        set_hook(Box::new(move |panic| match CAPTURING.get() {
            true => MESSAGE.set(panic.to_string().replace('\n', " ")),
            false => others(panic),
        }));
    });
    let outer = CAPTURING.replace(true);
    let ended = catch_unwind(AssertUnwindSafe(run));
    CAPTURING.set(outer);
    ended.map_err(|_| MESSAGE.take())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_message_has_location_and_cause() {
        assert_eq!(catch_panic(|| 7), Ok(7));
        let message = catch_panic(|| assert_eq!(1, 2, "no {}", "such")).unwrap_err();
        assert!(message.starts_with("panicked at ") && message.contains("panics.rs:"), "{message}");
        assert!(message.contains("no such"), "{message}");
    }
}
