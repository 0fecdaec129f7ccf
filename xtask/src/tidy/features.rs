//! Checks that `tests/features` gives every crate the features that it has in a build of the whole workspace.
//!
//! If one differed, `cargo xtask test FILTER` would compile that crate and all that use it a second time.

use crate::build::FEATURES_PACKAGE;
use crate::shell::output;
use anyhow::Result;
use std::collections::BTreeSet;

pub(super) fn check(violations: &mut Vec<String>) -> Result<()> {
    for features in [&[][..], &["--all-features"]] {
        let whole = crates(&[&["--workspace"], features].concat())?;
        let partial = crates(&[&["--package", FEATURES_PACKAGE], features].concat())?;
        // A package that nothing uses, such as `xtask`, cannot cause a second build.
        for missing in whole.difference(&partial).filter(|line| is_used(line, &partial)) {
            violations
                .push(format!("tests/features/Cargo.toml does not lead to `{missing}`: add the dependency or feature"));
        }
    }
    Ok(())
}

/// One line for each crate that Cargo compiles, with its version and features.
fn crates(selection: &[&str]) -> Result<BTreeSet<String>> {
    let tree = output("cargo", &[&["tree", "--locked", "--prefix=none", "--format={p} [{f}]"], selection].concat())?;
    Ok(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}

fn is_used(line: &str, partial: &BTreeSet<String>) -> bool {
    let Some((name_and_version, _)) = line.split_once('[') else { return false };
    partial.iter().any(|other| other.starts_with(name_and_version))
}
