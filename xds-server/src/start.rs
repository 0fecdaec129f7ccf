//! Startup: opens the store and turns configurations into candidates for the controller.

use crate::backup::layout::{self, Brought};
use crate::clock;
use crate::flags::Serve;
use anyhow::{Context, Result, bail};
use prometheus::IntCounter;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_api::tokens::Tokens;
use tidegate_config::Loaded;
use tidegate_controller::Candidate;
use tidegate_controller::policy::{Bundle, MaskOutcome};
use tidegate_domain::{Fleet, Revision};
use tidegate_identity::{Identity, Part};
use tidegate_store::record::BackupHead;
use tidegate_store::{Embedded, Options, Store};

/// Loads this server's certificates. Returns `None` if plaintext is configured and allowed.
pub(crate) fn identity(flags: &Serve) -> Result<Option<Arc<Identity>>> {
    tidegate_identity::refuse_plain_text(&flags.exposed(), flags.insecure_plaintext)?;
    flags.paging.check(flags.insecure_plaintext)?;
    let identity = Identity::open(&flags.tls, Part::Server, None)?;
    #[cfg(feature = "etcd")]
    identity.iter().zip(&flags.store_access.certificate).for_each(|(own, file)| own.tell_of("store", file));
    Ok(identity)
}

/// Opens the store that the flags name.
pub(crate) async fn store(flags: &Serve) -> Result<Arc<dyn Store>> {
    let place = flags.store.clone().context("--store is required: the directory or etcd where decisions are recorded")?;
    if let Some(remote) = place.to_str().filter(|p| p.starts_with("etcd://")) {
        return on_etcd(remote, flags).await;
    }
    tokio::task::spawn_blocking(move || open(&place)).await?
}

#[cfg(feature = "etcd")]
async fn on_etcd(place: &str, flags: &Serve) -> Result<Arc<dyn Store>> {
    let mut place: tidegate_store_etcd::Place = place.parse()?;
    place.access = flags.store_access.clone();
    place.access.insecure_plaintext = flags.insecure_plaintext;
    let unusable = format!("the store {place} cannot be used");
    Ok(Arc::new(tidegate_store_etcd::Etcd::wait_for(place).await.context(unusable)?))
}
#[cfg(not(feature = "etcd"))]
async fn on_etcd(_: &str, _: &Serve) -> Result<Arc<dyn Store>> {
    bail!(
        "this xds-server was built without etcd: build it by `cargo build --release --package xds-server --features etcd`, which needs \
         protoc (on Debian `protobuf-compiler` and `libprotobuf-dev`)"
    )
}

/// Opens the store in `dir`.
pub(crate) fn open(dir: &Path) -> Result<Arc<dyn Store>> {
    std::fs::create_dir_all(dir).with_context(|| format!("store directory {}", dir.display()))?;
    let store = Embedded::open(dir, Options::default(), Arc::new(clock::mono))
        .with_context(|| format!("the store in {} cannot be used", dir.display()))?;
    Ok(Arc::new(store))
}

/// Backs up the store and migrates it to this build's layout, unless a live server could not read the result.
pub(crate) async fn bring_up(flags: &Serve, store: &Arc<dyn Store>) -> Result<()> {
    let behind = crate::cluster::behind(store).await?;
    let beside = flags.store.as_ref().filter(|_| !store.is_shared()).map(|dir| {
        let name = dir.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        dir.with_file_name(format!("{name}-backups"))
    });
    let folder = flags.store_backups.clone().or(beside).filter(|_| behind.is_empty());
    let (store, head) =
        (Arc::clone(store), BackupHead { at: clock::wall(), version: env!("CARGO_PKG_VERSION").to_owned() });
    let brought = tokio::task::spawn_blocking(move || layout::bring_up(&*store, folder.as_deref(), &head)).await?;
    match brought.context("cannot migrate the store to this version's layout")? {
        Brought::Stands => {}
        Brought::Up(from, backup) => {
            tracing::info!(from, backup = %backup.display(), "store backed up and migrated to this version's layout");
        }
        Brought::Left(layout) if behind.is_empty() => {
            tracing::warn!(
                layout,
                "store not migrated: set --store-backups to a directory for the backup"
            );
        }
        Brought::Left(layout) => {
            let behind = behind.join(" and ");
            tracing::warn!(layout, behind, "the store keeps its older layout until the last server is upgraded");
        }
    }
    Ok(())
}

/// Restores a backup into the empty store named by the flags.
pub(crate) async fn restore(flags: Serve, backup: PathBuf) -> Result<()> {
    let store = store(&flags).await?;
    let work = move || {
        let version = env!("CARGO_PKG_VERSION");
        let restored = crate::backup::restore_from(&backup, &*store, clock::wall(), version);
        restored.with_context(|| format!("{} cannot be restored", backup.display()))
    };
    println!("{}", tokio::task::spawn_blocking(work).await??);
    Ok(())
}

/// Reads the token file, which must not be accessible to other users.
pub(crate) fn tokens(path: &Path) -> Result<Tokens> {
    let text = tidegate_process::secret::read(path).context("the token file cannot be used")?;
    Tokens::parse(&text).map_err(|fault| anyhow::anyhow!("token file {}: {fault}", path.display()))
}

/// Builds a candidate from validated documents. The policy must compile and evaluate for every query of this fleet.
/// Results are logged, and those that would widen the configuration's permissions are counted.
pub(crate) fn candidate(loaded: Loaded, widenings_refused: &IntCounter) -> Result<Candidate, Vec<String>> {
    let bundle = Bundle::compile(loaded.policy).map_err(|e| vec![e.to_string()])?;
    let outcome = answers(&bundle, &loaded.fleet)?;
    let hash = tidegate_api::tokens::hex(&bundle.hash());
    for entry in &outcome.decisions {
        let (allow, reason, question) =
            (entry.answer.allow, &entry.answer.reason, tidegate_api::tokens::hex(&entry.input_hash));
        let (place, kind, widening_refused) = (entry.place.to_string(), entry.kind.word(), entry.widening_refused);
        widenings_refused.inc_by(u64::from(widening_refused));
        let class = &entry.class;
        tracing::info!(target: "tidegate::policy", bundle = hash, question, class, place, kind, allow, widening_refused, reason);
    }
    Ok(Candidate { fleet: Arc::new(loaded.fleet), bundle: Arc::new(bundle), sources: loaded.sources })
}

/// Evaluates the policy for every query of this fleet, or returns all evaluation errors.
fn answers(bundle: &Bundle, fleet: &Fleet) -> Result<MaskOutcome, Vec<String>> {
    let outcome = bundle.mask(fleet, None);
    if outcome.faults.is_empty() {
        return Ok(outcome);
    }
    let faults = outcome.faults.iter();
    Err(faults.map(|f| format!("{} to {} ({} move): {}", f.class, f.place, f.kind.word(), f.what)).collect())
}

/// Selects the startup configuration: the last committed one, or the directory's if the store is empty. Changes must go
/// through a reload and its safety checks, so a restart cannot bypass them.
pub(crate) fn first(
    dir: &Path,
    committed: Option<Vec<(String, Vec<u8>)>>,
    named: Option<&str>,
    widenings_refused: &IntCounter,
) -> Result<Candidate> {
    let fresh = tidegate_config::load_dir(dir).map_err(|faults| anyhow::anyhow!("{faults}"));
    if let Ok(loaded) = &fresh {
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }
    }
    let ready = |loaded| {
        candidate(loaded, widenings_refused).map_err(|faults| anyhow::anyhow!("the policy: {}", faults.join("; ")))
    };
    let Some(documents) = committed else {
        let unusable = || format!("the configuration in {} cannot be used", dir.display());
        return fresh.and_then(ready).with_context(unusable);
    };
    let texts = documents.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned())).collect();
    let stood =
        match tidegate_config::load_documents(texts).map_err(|faults| anyhow::anyhow!("{faults}")).and_then(ready) {
            Ok(stood) => stood,
            Err(why) => return instead(dir, fresh.and_then(ready), named, &why),
        };
    if let Some(differs) = differs(dir, fresh, (stood.fleet.revision, stood.bundle.hash())) {
        tracing::error!(
            "{differs}; the committed configuration stays active until you run `tidegate config reload --reason ...`"
        );
    }
    Ok(stood)
}

/// Falls back to `dir` when this version rejects the committed configuration, but only if its revision is `named`. This
/// skips the reload safety checks, and an old directory may permit more than the committed configuration did.
fn instead(dir: &Path, held: Result<Candidate>, named: Option<&str>, why: &anyhow::Error) -> Result<Candidate> {
    let why = format!("this version cannot use the committed configuration: {why:#}");
    let mend = "start the previous version and apply a configuration that both versions accept";
    let dir = dir.display();
    let held = held.with_context(|| format!("{why}\n{mend}; the one in {dir} cannot be used either"))?;
    let revision = held.fleet.revision;
    if named != Some(revision.to_string().as_str()) {
        bail!(
            "{why}\n{mend}; or review the one in {dir} and pass --take-revision {revision} to use it without the reload safety checks"
        );
    }
    tracing::error!("{why}; using the one in {dir} because of --take-revision");
    Ok(held)
}

/// Describes how the configuration in `dir` differs from the active revision and policy hash. Returns `None` if they
/// match, however the active one was applied.
pub(crate) fn differs(dir: &Path, held: Result<Loaded, impl Display>, runs: (Revision, [u8; 32])) -> Option<String> {
    let dir = dir.display();
    let other = held.map_err(|faults| faults.to_string().trim_end().replace('\n', ", ")).and_then(|held| {
        let bundle = Bundle::compile(held.policy).map_err(|fault| format!("the policy: {fault}"))?;
        if (held.fleet.revision, bundle.hash()) == runs {
            return Ok(None);
        }
        answers(&bundle, &held.fleet).map_err(|faults| format!("the policy: {}", faults.join("; ")))?;
        Ok(Some(held.fleet.revision))
    });
    match other {
        Ok(other) => other.map(|revision| {
            let what = if revision == runs.0 { "policy" } else { "configuration" };
            format!("the {what} in {dir} (revision {revision}) is not the active one")
        }),
        Err(why) => Some(format!("the configuration in {dir} cannot be used: {why}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_controller::persist::{keep_resolved, number_start, resolved};
    use tidegate_translate::Resolved;

    #[cfg(not(feature = "etcd"))]
    #[tokio::test]
    async fn a_build_without_etcd_says_all_that_another_one_needs() {
        use clap::Parser;
        let words = ["xds-server", "--store", "etcd://127.0.0.1:1/tidegate"];
        let why = format!("{:#}", store(&crate::flags::Cli::parse_from(words).serve).await.unwrap_err());
        for word in ["etcd://127.0.0.1:1/tidegate", "--features etcd", "protoc ", "protobuf-compiler"] {
            assert!(why.contains(word), "{why}");
        }
    }

    #[test]
    fn a_committed_configuration_that_cannot_be_used_gives_way_to_a_named_one_alone() -> Result<()> {
        let (dir, refused) = (tempfile::tempdir()?, IntCounter::new("refused", "none")?);
        for (name, text) in tidegate_config::example_payroll() {
            let file = dir.path().join(name);
            std::fs::create_dir_all(file.parent().context("a folder")?)?;
            std::fs::write(file, text)?;
        }
        let start = |documents: &str, named: Option<&str>| {
            let committed = vec![("fleet.yaml".to_owned(), documents.as_bytes().to_vec())];
            let took = first(dir.path(), Some(committed), named, &refused);
            took.map(|took| took.fleet.revision.to_string()).map_err(|error| format!("{error:#}"))
        };
        let held = first(dir.path(), None, None, &refused)?.fleet.revision.to_string();
        let of_another_version = "apiVersion: tidegate/v1\nkind: NotKnownHere";
        for named in [None, Some("000000000000")] {
            let why = start(of_another_version, named).expect_err("the directory is not used automatically");
            for word in ["NotKnownHere", "start the previous version", &format!("--take-revision {held}")] {
                assert!(why.contains(word), "{word}: {why}");
            }
        }
        assert_eq!(start(of_another_version, Some(&held)), Ok(held));
        Ok(())
    }

    #[test]
    fn a_start_is_numbered_by_the_last_one() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let store = open(&dir.path().join("store"))?;
        let number = |name| number_start(&*store, name, |last| last.map_or(5, |last| last + 1));
        assert_eq!([number("a")?, number("a")?, number("b")?, number("a")?], [5, 6, 5, 7]);
        Ok(())
    }

    #[test]
    fn addresses_of_host_names_outlive_the_process() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let found: Resolved = [
            ("db.example".to_owned(), vec!["192.0.2.1".parse()?, "2001:db8::1".parse()?]),
            ("lost.example".to_owned(), Vec::new()),
        ]
        .into();
        let store = open(&dir.path().join("store"))?;
        assert_eq!(resolved(&*store), Resolved::new());
        keep_resolved(&*store, &found, None)?;
        drop(store);
        assert_eq!(resolved(&*open(&dir.path().join("store"))?), found);
        Ok(())
    }
}
