//! Times the steps of a long command, so that its log shows where the time goes.

use anyhow::Result;
use std::time::Instant;

/// Runs one step, and prints its duration.
pub(crate) fn timed<T>(name: &str, step: impl FnOnce() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    let result = step();
    let outcome = if result.is_ok() { "took" } else { "failed after" };
    eprintln!("step: {name} {outcome} {} s", began.elapsed().as_secs());
    result
}

/// Runs two steps at once, and returns both results once both have ended.
pub(crate) fn together<A, B: Send>(
    first: impl FnOnce() -> Result<A>,
    second: impl FnOnce() -> Result<B> + Send,
) -> Result<(A, B)> {
    std::thread::scope(|scope| {
        let second = scope.spawn(second);
        let first = first();
        let second = second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok((first?, second?))
    })
}
