//! Reports that a test, or a part of one, did not run.
//!
//! Rust's test runner cannot skip a test that has started, so such a test returns `Ok`. It first prints a line that
//! starts with `skipped: ` to standard error, and `cargo xtask test` counts it as skipped because of that line.

use anyhow::{Result, ensure};

/// Skips a test that lacks something which can be installed. Fails if `TIDEGATE_REAL_PARTS=required`.
pub fn skip(reason: &str) -> Result<()> {
    let is_required = std::env::var("TIDEGATE_REAL_PARTS").is_ok_and(|value| value == "required");
    report(reason, !is_required)
}

/// Skips a test that lacks something which no setup step can provide, such as root, cgroups or a device. This is
/// allowed even if `TIDEGATE_REAL_PARTS=required`.
pub fn skip_unsupported(reason: &str) -> Result<()> {
    report(reason, true)
}

fn report(reason: &str, is_allowed: bool) -> Result<()> {
    eprintln!("{}", skip_line(reason, is_allowed)?);
    Ok(())
}

fn skip_line(reason: &str, is_allowed: bool) -> Result<String> {
    ensure!(is_allowed, "{reason}; tests may not be skipped when TIDEGATE_REAL_PARTS=required");
    Ok(format!("skipped: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipping_fails_when_real_dependencies_are_required() {
        assert!(skip_line("no Envoy", true).is_ok_and(|line| line == "skipped: no Envoy"));
        assert!(skip_line("no Envoy", false).is_err_and(|error| error.to_string().starts_with("no Envoy")));
    }
}
