//! Startup: opens the store and turns configurations into candidates for the controller.

use crate::backup::{layout, residency};
use crate::flags::Serve;
use crate::runtime::clock;
use anyhow::{Context, Result, bail};
use prometheus::IntCounter;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_api::tokens::{Tokens, hex};
use tidegate_config::Loaded;
use tidegate_controller::policy::{Bundle, DecisionLogEntry, MaskOutcome};
use tidegate_controller::{Candidate, LoadedState, persist};
use tidegate_detector::gossip::Signing;
use tidegate_domain::{Fleet, PolicyAnswer, Revision};
use tidegate_global::GlobalStore;
use tidegate_identity::{ComponentRole, Identity};
use tidegate_store::record::BackupHeader;
use tidegate_store::{Embedded, Options, Store};

/// Loads this server's certificates. Returns `None` if plaintext is configured and allowed.
pub(crate) fn identity(flags: &Serve) -> Result<Option<Arc<Identity>>> {
    tidegate_identity::refuse_plain_text(&flags.exposed(), flags.insecure_plaintext)?;
    flags.paging.check(flags.insecure_plaintext)?;
    flags.opa.check(flags.insecure_plaintext)?;
    let identity = Identity::open(&flags.tls, ComponentRole::Server, None)?;
    if flags.require_signed_reports && identity.is_none() {
        bail!("--require-signed-reports needs certificates to verify with: pass --tls-cert and --tls-ca");
    }
    if let Some(own) = &identity {
        if let Some(file) = &flags.store_access.certificate {
            own.track_expiry("store", file);
        }
        if let Some(file) = &flags.global.global_store_cert {
            own.track_expiry("global-store", file);
        }
    }
    Ok(identity)
}

/// A server with certificates verifies reports, also while it does not require signatures.
pub(crate) fn signing(flags: &Serve, identity: Option<Arc<Identity>>) -> Signing {
    match identity {
        Some(identity) => Signing::Verify { identity, is_required: flags.require_signed_reports },
        None => Signing::Off,
    }
}

/// Opens the store that the flags name.
pub(crate) async fn store(flags: &Serve) -> Result<Arc<dyn Store>> {
    let location =
        flags.store.clone().context("--store is required: the directory or etcd where decisions are recorded")?;
    if let Some(remote) = location.to_str().filter(|p| p.starts_with("etcd://")) {
        return on_etcd(remote, flags).await;
    }
    tokio::task::spawn_blocking(move || open(&location)).await?
}

async fn on_etcd(location: &str, flags: &Serve) -> Result<Arc<dyn Store>> {
    let mut location: tidegate_store_etcd::EtcdLocation = location.parse()?;
    location.access = flags.store_access.clone();
    location.access.insecure_plaintext = flags.insecure_plaintext;
    let unusable = format!("the store {location} cannot be used");
    Ok(Arc::new(tidegate_store_etcd::Etcd::wait_for(location).await.context(unusable)?))
}

pub(crate) fn open(dir: &Path) -> Result<Arc<dyn Store>> {
    std::fs::create_dir_all(dir).with_context(|| format!("store directory {}", dir.display()))?;
    // The server keeps its state in memory and the kernel caches the file, so a larger cache would mostly hold old
    // journal pages.
    let options = Options { cache_bytes: 1 << 20, ..Options::default() };
    let store = Embedded::open(dir, options, Arc::new(clock::mono))
        .with_context(|| format!("the store in {} cannot be used", dir.display()))?;
    Ok(Arc::new(store))
}

/// Backs up a store of an earlier layout, and a separate global store with it. A single server then migrates its store,
/// and updates `loaded`. A shared one is migrated by the first server of this version that leads.
///
/// Call this after every check that can refuse the start, so that the earlier release can still be started instead.
pub(crate) async fn prepare_store(
    flags: &Serve,
    store: Arc<dyn Store>,
    global: Arc<dyn GlobalStore>,
    mut loaded: LoadedState,
) -> Result<LoadedState> {
    let folder = flags.store_backups_dir();
    let separate_global = flags.global.is_given().then_some(global);
    tokio::task::spawn_blocking(move || {
        let head = BackupHeader { at: clock::wall(), version: env!("CARGO_PKG_VERSION").to_owned() };
        let failure = || format!("cannot write the backup for this upgrade to {} (--store-backups)", folder.display());
        for file in layout::back_up(&*store, separate_global.as_deref(), &folder, &head).with_context(failure)? {
            tracing::info!(file = %file.display(), "wrote a backup from before the upgrade");
        }
        if !store.is_shared() {
            layout::migrate(&*store).context("cannot migrate the store to this version's layout")?;
            loaded.term = persist::term(&*store)?;
        }
        Ok(loaded)
    })
    .await?
}

/// Restores a backup into the empty store named by the flags.
pub(crate) async fn restore(flags: Serve, backup: PathBuf) -> Result<()> {
    // Files that cannot be used are reported while the store is still empty.
    if let Some(dir) = &flags.config
        && !flags.confirm_residency
        && let Err(errors) = tidegate_config::load_dir(dir)
    {
        bail!("nothing was restored, because the configuration in {} cannot be used: {errors}", dir.display());
    }
    let store = store(&flags).await?;
    tokio::task::spawn_blocking(move || {
        let restored = crate::backup::restore_from(&backup, &*store, clock::wall(), env!("CARGO_PKG_VERSION"));
        let summary = restored.with_context(|| format!("{} cannot be restored", backup.display()))?;
        if flags.confirm_residency {
            residency::confirm(&*store)?;
        }
        if residency::has_cells(&*store)? {
            println!(
                "a cell takes its countries from the global store; if that is lost too, give --restore-global your \
                 current files as --config"
            );
        } else if let Some(dir) = &flags.config {
            for line in residency::compare_with_files(&*store, dir, clock::wall())? {
                println!("{line}");
            }
        } else if !flags.confirm_residency {
            println!("the first server to start will withhold each country that its --config does not permit");
        }
        println!("{summary}");
        Ok(())
    })
    .await?
}

/// Names and contents.
type Documents = Vec<(String, Vec<u8>)>;

/// Reads the stored configuration. After a restore, it is first limited by the one in `dir`.
pub(crate) fn committed_documents(store: &dyn Store, dir: &Path) -> Result<Option<Documents>> {
    for line in residency::compare_with_files(store, dir, clock::wall())? {
        tracing::warn!("after the restore: {line}");
    }
    Ok(persist::documents(store)?)
}

/// Reads the token file, which must not be accessible to other users.
pub(crate) fn tokens(path: &Path) -> Result<Tokens> {
    let text = tidegate_process::secret::read(path).context("the token file cannot be used")?;
    Tokens::parse(&text).map_err(|error| anyhow::anyhow!("token file {}: {error}", path.display()))
}

/// Builds a candidate from validated documents. The policy must compile and evaluate for every query of this fleet.
/// Results are logged, and those that would widen the configuration's permissions are counted.
pub(crate) fn candidate(loaded: Loaded, widenings_refused: &IntCounter) -> Result<Candidate, Vec<String>> {
    let loaded = loaded.with_stated_hops().map_err(|errors| vec![errors.to_string()])?;
    let bundle = Bundle::compile(loaded.policy).map_err(|e| vec![e.to_string()])?;
    let outcome = evaluate_policy(&bundle, &loaded.fleet)?;
    let hash = hex(&bundle.hash());
    for entry in &outcome.decisions {
        let DecisionLogEntry { class, answer: PolicyAnswer { allow, reason }, widening_refused, .. } = entry;
        let question = hex(&entry.input_hash);
        let location = entry.country.to_string();
        let kind = entry.kind.as_str();
        widenings_refused.inc_by(u64::from(*widening_refused));
        tracing::info!(target: "tidegate::policy", bundle = hash, question, class, place = location, kind, allow, widening_refused, reason);
    }
    for warning in tidegate_config::policy_warnings(&loaded.fleet, &outcome.mask) {
        tracing::warn!(target: "tidegate::policy", bundle = hash, "{}", warning.what);
    }
    Ok(Candidate { fleet: Arc::new(loaded.fleet), bundle: Arc::new(bundle), sources: loaded.sources })
}

/// Builds a candidate from the file names and contents of a configuration that some server has committed.
pub(crate) fn committed_candidate(
    documents: Vec<(String, String)>,
    widenings_refused: &IntCounter,
) -> Result<Candidate> {
    let loaded = tidegate_config::load_documents(documents)
        .map_err(|errors| anyhow::anyhow!("the committed configuration cannot be read: {errors}"))?;
    candidate(loaded, widenings_refused)
        .map_err(|errors| anyhow::anyhow!("the committed policy cannot be used: {}", errors.join("; ")))
}

/// Evaluates the policy for every query of this fleet, or returns all evaluation errors.
fn evaluate_policy(bundle: &Bundle, fleet: &Fleet) -> Result<MaskOutcome, Vec<String>> {
    let outcome = bundle.mask(fleet, None);
    if outcome.errors.is_empty() {
        return Ok(outcome);
    }
    let errors = outcome.errors.iter();
    Err(errors.map(|f| format!("{} to {} ({} move): {}", f.class, f.country, f.kind.as_str(), f.message)).collect())
}

/// Selects the startup configuration: the last committed one, or the directory's if the store is empty. Changes must go
/// through a reload and its safety checks, so a restart cannot bypass them.
pub(crate) fn initial_candidate(
    dir: &Path,
    committed: Option<Vec<(String, Vec<u8>)>>,
    named: Option<&str>,
    widenings_refused: &IntCounter,
) -> Result<Candidate> {
    let from_dir = tidegate_config::load_dir(dir).map_err(|errors| anyhow::anyhow!("{errors}"));
    for warning in from_dir.iter().flat_map(|loaded| &loaded.warnings) {
        tracing::warn!("{warning}");
    }
    let to_candidate = |loaded| {
        candidate(loaded, widenings_refused).map_err(|errors| anyhow::anyhow!("the policy: {}", errors.join("; ")))
    };
    let Some(documents) = committed else {
        let unusable = || format!("the configuration in {} cannot be used", dir.display());
        let admitted = from_dir.and_then(refuse_faults).and_then(refuse_untranslatable);
        return admitted.and_then(to_candidate).with_context(unusable);
    };
    let texts = documents.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned())).collect();
    let loaded = tidegate_config::load_documents(texts).map_err(|errors| anyhow::anyhow!("{errors}"));
    let active = match loaded.and_then(to_candidate) {
        Ok(active) => active,
        Err(why) => {
            let from_dir = from_dir.and_then(refuse_untranslatable).and_then(to_candidate);
            return fallback_candidate(dir, from_dir, named, &why);
        }
    };
    if let Some(differs) = differs(dir, from_dir, &active.fleet, &active.bundle) {
        let remedy = "the committed configuration stays active until you run `tidegate config reload --reason ...`";
        tracing::error!("{differs}; {remedy}");
    }
    Ok(active)
}

/// An empty store has no revision from which the files could inherit a fault.
fn refuse_faults(loaded: Loaded) -> Result<Loaded> {
    Ok(loaded.refuse_faults()?)
}

fn refuse_untranslatable(loaded: Loaded) -> Result<Loaded> {
    if let Some(fault) = crate::faults::translation_fault(&loaded.fleet) {
        bail!("{fault}");
    }
    Ok(loaded)
}

/// Falls back to `dir` when this version rejects the committed configuration, but only if its revision is `named`. This
/// skips the reload safety checks, and an old directory may permit more than the committed configuration did.
fn fallback_candidate(
    dir: &Path,
    from_dir: Result<Candidate>,
    named: Option<&str>,
    why: &anyhow::Error,
) -> Result<Candidate> {
    let why = format!("this version cannot use the committed configuration: {why:#}");
    let hint = "start the previous version and apply a configuration that both versions accept";
    let dir = dir.display();
    let from_dir = from_dir.with_context(|| format!("{why}\n{hint}; the one in {dir} cannot be used either"))?;
    let revision = from_dir.fleet.revision;
    if named != Some(revision.to_string().as_str()) {
        bail!(
            "{why}\n{hint}; or review the one in {dir} and pass --take-revision {revision} to use it without the reload safety checks, which undoes any narrowing of residency that it lacks"
        );
    }
    tracing::error!("{why}; using the one in {dir} because of --take-revision");
    Ok(from_dir)
}

/// Describes how the configuration in `dir` differs from the active revision and policy. Returns `None` if they match,
/// however the active one was applied. An OPA bundle is no difference, because a reload keeps it.
pub(crate) fn differs(
    dir: &Path,
    from_dir: Result<Loaded, impl Display>,
    active: &Fleet,
    active_policy: &Bundle,
) -> Option<String> {
    describe_difference(dir, compare(from_dir, active, active_policy), active.revision)
}

/// Like [`other_revision`], for files that may not have loaded.
pub(crate) fn compare(
    from_dir: Result<Loaded, impl Display>,
    active: &Fleet,
    active_policy: &Bundle,
) -> Result<Option<Revision>, String> {
    let successor = from_dir.map_err(on_one_line)?.succeeding(active).map_err(on_one_line)?;
    other_revision(successor, active, active_policy)
}

fn on_one_line(errors: impl Display) -> String {
    errors.to_string().trim_end().replace('\n', ", ")
}

/// Puts the result of [`compare`] into words.
pub(crate) fn describe_difference(
    dir: &Path,
    other: Result<Option<Revision>, String>,
    active_revision: Revision,
) -> Option<String> {
    let dir = dir.display();
    match other {
        Ok(None) => None,
        Ok(Some(revision)) => {
            let what = if revision == active_revision { "policy" } else { "configuration" };
            Some(format!("the {what} in {dir} (revision {revision}) is not the active one"))
        }
        Err(why) => Some(format!("the configuration in {dir} cannot be used: {why}")),
    }
}

/// The revision of `loaded`, unless it and its policy are the active ones. Fails if its policy cannot be used.
fn other_revision(loaded: Loaded, active: &Fleet, active_policy: &Bundle) -> Result<Option<Revision>, String> {
    let loaded = loaded.or_bundle_of(active_policy.files());
    let bundle = Bundle::compile(loaded.policy).map_err(|error| format!("the policy: {error}"))?;
    if loaded.fleet.has_same_configuration(active) && bundle.hash() == active_policy.hash() {
        return Ok(None);
    }
    evaluate_policy(&bundle, &loaded.fleet).map_err(|errors| format!("the policy: {}", errors.join("; ")))?;
    Ok(Some(loaded.fleet.revision))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_controller::persist::{number_start, resolved, save_resolved};
    use tidegate_translate::ResolvedHosts;

    #[test]
    fn unusable_committed_configuration_requires_take_revision() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let refused = IntCounter::new("refused", "none")?;
        for (name, text) in tidegate_config::example_payroll() {
            let file = dir.path().join(name);
            std::fs::create_dir_all(file.parent().context("a folder")?)?;
            std::fs::write(file, text)?;
        }
        let start = |documents: &str, named: Option<&str>| {
            let committed = vec![("fleet.yaml".to_owned(), documents.as_bytes().to_vec())];
            let took = initial_candidate(dir.path(), Some(committed), named, &refused);
            took.map(|took| took.fleet.revision.to_string()).map_err(|error| format!("{error:#}"))
        };
        let dir_revision = initial_candidate(dir.path(), None, None, &refused)?.fleet.revision.to_string();
        let of_another_version = "apiVersion: tidegate/v1\nkind: NotKnownHere";
        for named in [None, Some("000000000000")] {
            let why = start(of_another_version, named).expect_err("the directory is not used automatically");
            for expected in ["NotKnownHere", "start the previous version", &format!("--take-revision {dir_revision}")] {
                assert!(why.contains(expected), "{expected}: {why}");
            }
        }
        assert_eq!(start(of_another_version, Some(&dir_revision)), Ok(dir_revision));
        Ok(())
    }

    #[test]
    fn incarnation_increases_per_server() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let store = open(&dir.path().join("store"))?;
        let number = |name| number_start(&*store, name, |last| last.map_or(5, |last| last + 1));
        assert_eq!([number("a")?, number("a")?, number("b")?, number("a")?], [5, 6, 5, 7]);
        Ok(())
    }

    #[test]
    fn resolved_addresses_survive_restart() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let addresses = vec!["192.0.2.1".parse()?, "2001:db8::1".parse()?];
        let found: ResolvedHosts = [("db.example".to_owned(), addresses), ("lost.example".to_owned(), vec![])].into();
        let store = open(&dir.path().join("store"))?;
        assert_eq!(resolved(&*store), ResolvedHosts::new());
        save_resolved(&*store, &found, None)?;
        drop(store);
        assert_eq!(resolved(&*open(&dir.path().join("store"))?), found);
        Ok(())
    }
}
