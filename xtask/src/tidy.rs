//! Checks the repository's own rules. Prints every violation, then fails if there was one.

mod cycles;
mod dependencies;
mod features;
mod fuzz;
mod pages;
mod sources;

use crate::shell::{output, root, run};
use anyhow::{Context, Result, ensure};

pub(crate) fn tidy() -> Result<()> {
    let text = output("cargo", &["metadata", "--format-version", "1", "--locked"])?;
    let metadata: serde_json::Value = serde_json::from_str(&text).context("cargo metadata is not JSON")?;
    let mut violations = Vec::new();
    dependencies::check_crates(&metadata, &mut violations);
    dependencies::check_unused(&root(), &metadata, &mut violations)?;
    features::check(&mut violations)?;
    cycles::check(&root(), &metadata, &mut violations)?;
    sources::check(&root(), &mut violations)?;
    pages::check(&root(), &mut violations)?;
    fuzz::check(&root(), &mut violations)?;
    for violation in &violations {
        println!("tidy: {violation}");
    }
    crate::setup::cargo_deny()?;
    run("cargo-deny", &["--log-level", "error", "--all-features", "--workspace", "check", "licenses", "bans"])?;
    ensure!(violations.is_empty(), "{} violations of the repository's rules", violations.len());
    println!("tidy: no violations");
    Ok(())
}
