//! Catches a panic in simulated code and turns it into a message. Panics on other threads go to the previous hook.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

static HOOK: Once = Once::new();
thread_local! {
    static LISTENS: Cell<bool> = const { Cell::new(false) };
    static SAID: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Runs `run` and returns its result, or the panic's location and message. After a panic, callers must only use the
/// state for reporting.
pub(crate) fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    HOOK.call_once(|| {
        let others = take_hook();
        set_hook(Box::new(move |panic| match LISTENS.get() {
            true => SAID.set(panic.to_string().replace('\n', " ")),
            false => others(panic),
        }));
    });
    let outer = LISTENS.replace(true);
    let ended = catch_unwind(AssertUnwindSafe(run));
    LISTENS.set(outer);
    ended.map_err(|_| SAID.take())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_says_where_it_was_and_why() {
        assert_eq!(catch_panic(|| 7), Ok(7));
        let message = catch_panic(|| assert_eq!(1, 2, "no {}", "such")).unwrap_err();
        assert!(
            message.starts_with("panicked at ") && message.contains("caught.rs:") && message.contains("no such"),
            "{message}"
        );
    }
}
