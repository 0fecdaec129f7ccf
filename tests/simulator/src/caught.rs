//! A panic of what runs in here becomes a sentence: where it was, and what it said.
//!
//! Owns the hook that hears it. Refuses to hide any other thread's: they go on to whoever listened before.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

static HOOK: Once = Once::new();
thread_local! {
    static LISTENS: Cell<bool> = const { Cell::new(false) };
    static SAID: RefCell<String> = const { RefCell::new(String::new()) };
}

/// What `run` returns; or where it panicked and why. Whoever catches uses nothing that it may have left half done but to tell of it.
pub(crate) fn caught<T>(run: impl FnOnce() -> T) -> Result<T, String> {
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
        assert_eq!(caught(|| 7), Ok(7));
        let said = caught(|| assert_eq!(1, 2, "no {}", "such")).unwrap_err();
        assert!(said.starts_with("panicked at ") && said.contains("caught.rs:") && said.contains("no such"), "{said}");
    }
}
