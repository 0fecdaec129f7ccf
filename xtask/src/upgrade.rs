//! `cargo xtask bench upgrade`: runs an older Tidegate next to this one in one control plane.
//!
//! This file builds the older version in its own worktree. The checks are in `tests/e2e/upgrade.rs`.

use crate::run::ALL;
use crate::shell::{command, output, root, run, run_with};
use anyhow::{Context, Result, bail};
use std::fs;
use std::path::{Path, PathBuf};

/// The baseline commit until there is a release. It has peering between servers on one etcd, but no TLS between
/// components.
const FIRST: &str = "d57a9303dcbcd97daf1c7f5c280af09b3e59322c";
const PROGRAMS: [&str; 4] = ["xds-server", "health-prober", "edge-proxy", "tidegate"];

pub(crate) fn bench(args: &[String]) -> Result<()> {
    let from = match args {
        [] => None,
        [flag, rev] if flag == "--from" => Some(rev.as_str()),
        _ => bail!("`cargo xtask bench upgrade` takes --from REV and nothing else"),
    };
    let describe = |args: &[&str]| output("git", &[&["describe", "--tags"], args].concat()).ok();
    let (rev, why) = match (from, last_tag(describe)) {
        (Some(rev), _) => (rev.to_owned(), "as requested"),
        (None, Some(tag)) => (tag, "the last tag before this version"),
        (None, None) => (FIRST.to_owned(), "there is no tag before this version; use `--from REV` to choose another"),
    };
    let commit = output("git", &["rev-parse", "--verify", "--quiet", &format!("{rev}^{{commit}}")])
        .with_context(|| format!("`{rev}` is not a commit of this repository: name one with --from"))?;
    let commit = commit.trim();
    if from.is_none() {
        output("git", &["merge-base", "--is-ancestor", commit, "HEAD"])
            .with_context(|| format!("`{rev}` does not come before this version: name a commit with --from"))?;
    }
    println!(
        "the version before: {} ({why})",
        output("git", &["log", "-1", "--format=%h %ad %s", "--date=short", commit])?.trim()
    );
    let programs = older(commit, "debug", &PROGRAMS)?.display().to_string();
    run("cargo", &[&["build"], ALL, &["--bins"]].concat())?;
    let test_args = ["--test", "e2e", "two_versions", "--", "--nocapture"];
    let env = [("TIDEGATE_REAL_PARTS", "required"), ("TIDEGATE_BEFORE", programs.as_str())];
    run_with("cargo", &[&["test"], ALL, &test_args].concat(), &env)
}

/// The last tag before this version, according to `git describe --tags`.
fn last_tag(describe: impl Fn(&[&str]) -> Option<String>) -> Option<String> {
    // A tag on this commit names this version, which must not be compared with itself.
    let since = if describe(&["--exact-match", "HEAD"]).is_some() { "HEAD^" } else { "HEAD" };
    describe(&["--abbrev=0", since]).map(|tag| tag.trim().to_owned())
}

/// The directory with that commit's programs, in the `debug` or `release` profile. Builds them if needed.
pub(crate) fn older(commit: &str, profile: &str, programs: &[&str]) -> Result<PathBuf> {
    let home = root().join("target/upgrade").join(commit).join(profile);
    if programs.iter().all(|name| home.join(name).is_file()) {
        return Ok(home);
    }
    let source = root().join("target/upgrade/source");
    let shown = source.display().to_string();
    // Remove the worktree that an interrupted run may have left.
    let _ = command("git", &["worktree", "remove", "--force", &shown]).output();
    run("git", &["worktree", "add", "--force", "--detach", &shown, commit])?;
    let built = build(&source, &home, profile, programs);
    run("git", &["worktree", "remove", "--force", &shown])?;
    built.map(|()| home)
}

/// Builds in a separate target directory, because cargo uses file times and would confuse the two versions' crates.
fn build(source: &Path, home: &Path, profile: &str, programs: &[&str]) -> Result<()> {
    let manifest = source.join("Cargo.toml").display().to_string();
    let target = root().join("target/upgrade/target");
    // Use only features that every version has.
    let mut all =
        vec!["build", "--locked", "--manifest-path", &manifest, "--workspace", "--features", "xds-server/etcd"];
    all.extend((profile == "release").then_some("--release"));
    all.extend(programs.iter().flat_map(|name| ["--bin", name]));
    run_with("cargo", &all, &[("CARGO_TARGET_DIR", &target.display().to_string())])?;
    fs::create_dir_all(home)?;
    for name in programs {
        let part = home.join(format!("{name}.part"));
        fs::copy(target.join(profile).join(name), &part).with_context(|| format!("the older {name}"))?;
        fs::rename(part, home.join(name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::last_tag;

    #[test]
    fn a_release_is_not_compared_with_itself() {
        let tag = |name: &str| Some(format!("{name}\n"));
        let released = |args: &[&str]| match args {
            ["--exact-match" | "--abbrev=0", "HEAD"] => tag("0.3.0"),
            ["--abbrev=0", "HEAD^"] => tag("0.2.0"),
            _ => None,
        };
        assert_eq!(last_tag(released).as_deref(), Some("0.2.0"));
        let later = |args: &[&str]| if args == ["--abbrev=0", "HEAD"] { tag("0.3.0") } else { None };
        assert_eq!(last_tag(later).as_deref(), Some("0.3.0"));
        let first = |args: &[&str]| if args.contains(&"HEAD") { tag("0.1.0") } else { None };
        assert_eq!(last_tag(first), None, "nothing was released before it");
    }
}
