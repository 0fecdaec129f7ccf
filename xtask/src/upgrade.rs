//! `cargo xtask bench upgrade`: an older Tidegate beside this one in one control plane.
//!
//! Owns the building of the older one, in a worktree of its own. Refuses to judge: the story in `tests/e2e/upgrade.rs` does.

use crate::run::ALL;
use crate::shell::{command, output, root, run, run_with};
use anyhow::{Context, Result, bail};
use std::fs;
use std::path::{Path, PathBuf};

/// What is taken for the version before as long as nothing was released: servers on one etcd hear each other since, and parts do not
/// speak TLS yet.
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
        (Some(rev), _) => (rev.to_owned(), "as asked"),
        (None, Some(tag)) => (tag, "the last tag before this version"),
        (None, None) => (FIRST.to_owned(), "there is no tag before this version; `--from REV` takes another"),
    };
    let commit = output("git", &["rev-parse", "--verify", "--quiet", &format!("{rev}^{{commit}}")])
        .with_context(|| format!("`{rev}` is no commit of this repository: name one with --from"))?;
    let commit = commit.trim();
    if from.is_none() {
        output("git", &["merge-base", "--is-ancestor", commit, "HEAD"])
            .with_context(|| format!("`{rev}` does not come before this version: name a commit with --from"))?;
    }
    println!(
        "the version before: {} ({why})",
        output("git", &["log", "-1", "--format=%h %ad %s", "--date=short", commit])?.trim()
    );
    let programs = older(commit)?.display().to_string();
    run("cargo", &[&["build"], ALL, &["--bins"]].concat())?;
    let story = ["--test", "e2e", "two_versions", "--", "--nocapture"];
    let env = [("TIDEGATE_REAL_PARTS", "required"), ("TIDEGATE_BEFORE", programs.as_str())];
    run_with("cargo", &[&["test"], ALL, &story].concat(), &env)
}

/// The last tag before this version, by the answers of `git describe --tags`.
fn last_tag(describe: impl Fn(&[&str]) -> Option<String>) -> Option<String> {
    // A tag on this very commit names this version: it would be compared with itself.
    let since = if describe(&["--exact-match", "HEAD"]).is_some() { "HEAD^" } else { "HEAD" };
    describe(&["--abbrev=0", since]).map(|tag| tag.trim().to_owned())
}

/// The folder with the programs of that commit; built if they are not there yet.
fn older(commit: &str) -> Result<PathBuf> {
    let home = root().join("target/upgrade").join(commit);
    if PROGRAMS.iter().all(|name| home.join(name).is_file()) {
        return Ok(home);
    }
    let source = root().join("target/upgrade/source");
    let shown = source.display().to_string();
    // One that was broken off left its worktree behind.
    let _ = command("git", &["worktree", "remove", "--force", &shown]).output();
    run("git", &["worktree", "add", "--force", "--detach", &shown, commit])?;
    let built = build(&source, &home);
    run("git", &["worktree", "remove", "--force", &shown])?;
    built.map(|()| home)
}

/// In a target folder of its own: cargo tells what is fresh by the times of files, and would take one version's rooms for the other's.
fn build(source: &Path, home: &Path) -> Result<()> {
    let manifest = source.join("Cargo.toml").display().to_string();
    let target = root().join("target/upgrade/target");
    // Only what every version has: today's features are not all known there.
    let mut all =
        vec!["build", "--locked", "--manifest-path", &manifest, "--workspace", "--features", "xds-server/etcd"];
    all.extend(PROGRAMS.iter().flat_map(|name| ["--bin", name]));
    run_with("cargo", &all, &[("CARGO_TARGET_DIR", &target.display().to_string())])?;
    fs::create_dir_all(home)?;
    for name in PROGRAMS {
        let part = home.join(format!("{name}.part"));
        fs::copy(target.join("debug").join(name), &part).with_context(|| format!("the older {name}"))?;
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
