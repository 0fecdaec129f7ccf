//! Keeps the keys of token issuers current, for sign-in and for services with `jwt.jwksUri` or `jwt.discovery`.
//!
//! Every server fetches, so a rotation needs neither a leader nor the store. Servers share the newest set through the
//! store, where a server that restarts or cannot fetch finds it. No decision depends on the keys, so they are not in
//! the journal, and a rotation makes no revision and no generation.
//!
//! Every server fetches when it starts, when a configuration names a new source, and then every `refreshInterval`.
//! After a failure it tries again every 5 s. Any 4xx that a proxy gives by itself brings the next fetch forward, to at
//! most one every 10 s, and so does `tidegate config reload`. Envoy reports refusals every 5 s, and only with a
//! bootstrap from 0.4.0 on.
//!
//! If `config apply` refuses a source without keys, a narrowing of residency in the same change is still applied. If
//! the narrowing needs the other changes, all of them are applied, with a warning. A server also starts without keys.
//! The issuer's tokens then get 401, and are never treated as absent.
//!
//! An older set never replaces a newer one in the store. Each cell fetches for itself, and backups leave the keys out.
//! A server that has reached neither the store nor the issuer for 10 s turns away proxies that arrive with other keys,
//! so that it cannot undo a revocation.
//!
//! A rotation closes no connection, and open connections use the new keys from their next request. A WebSocket is
//! verified only when it opens. Envoy does drain a listener when it gets its first service with fetched keys, or loses
//! its last. `edge-proxy` saves the keys with its last good state.

mod fetch;
mod stored;
mod table;

use crate::runtime::{InputSender, ModelWatch, Task, clock, lock};
use anyhow::Result;
use fetch::{Fetched, Source};
use futures::{FutureExt, StreamExt};
use reqwest::Url;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use table::{Intervals, KeyTable};
use tidegate_api::conditions::{Condition, Kind};
use tidegate_controller::Input;
use tidegate_domain::access::Oidc;
use tidegate_domain::{Fleet, Millis, RemoteKeys};
use tidegate_identity::jwks::KeySet;
use tidegate_store::{Store, StoreError};
use tidegate_translate::TokenKeys;
use tidegate_xds::server::Engine;
use tokio::task::JoinSet;

/// Interval between searches for fetches that are due.
const SCHEDULE_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between reads of the store.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the leader deletes the stored sets that no service uses.
const CLEANUP_INTERVAL: Millis = Millis(60_000);
/// How long a start or a new configuration waits for issuers. A slow one must not hold up a failover.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);
/// Most fetches at a time. The others wait.
const FETCHES_MAX: usize = 16;

/// The server components that the key sets depend on.
pub(crate) struct IssuerKeysDependencies {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) model: ModelWatch,
    pub(crate) inputs: InputSender,
    pub(crate) engine: Engine,
}

/// The key sets of all issuers that the fleet names.
pub(crate) struct IssuerKeys {
    deps: IssuerKeysDependencies,
    table: Mutex<KeyTable>,
    /// The table's version in the last publication.
    published_version: AtomicU64,
}

/// The keys for one publication.
pub(crate) struct KeysToPublish {
    pub(crate) keys: TokenKeys,
    version: u64,
}

impl IssuerKeys {
    pub(crate) fn new(deps: IssuerKeysDependencies) -> Self {
        Self { deps, table: Mutex::default(), published_version: AtomicU64::new(0) }
    }

    pub(crate) fn tasks(self: &Arc<Self>) -> [Task; 2] {
        [Arc::clone(self).fetch_when_due().boxed(), Arc::clone(self).follow_store().boxed()]
    }

    /// Fetches the sets that `fleet` needs and that are not published yet. Otherwise proxies would get no keys at
    /// first, or stored ones that the issuer has since revoked. Returns a warning for each failure.
    pub(crate) async fn prepare(self: &Arc<Self>, fleet: &Fleet) -> Vec<String> {
        let sources = self.add_unpublished(fleet);
        if sources.is_empty() {
            return Vec::new();
        }
        self.read_store_off_runtime(sources.clone()).await;
        let fetches = futures::stream::iter(sources.clone())
            .for_each_concurrent(FETCHES_MAX, |source| Arc::clone(self).refresh(source))
            .boxed();
        if tokio::time::timeout(PREPARE_TIMEOUT, fetches).await.is_err() {
            tracing::warn!("an issuer's keys have not arrived yet; continuing without waiting for them");
        }
        let table = lock(&self.table);
        sources.iter().filter_map(|source| table.failure(source)).collect()
    }

    /// Whether `new` adds a source that has never given keys. Call [`Self::prepare`] first.
    pub(crate) fn lacks_new_keys(&self, active: &Fleet, new: &Fleet) -> bool {
        !self.new_without_keys(active, new).is_empty()
    }

    /// Fetches such sources again, and allows a slow issuer the full time. Returns a message for each that fails.
    pub(crate) async fn require_new_keys(self: &Arc<Self>, active: &Fleet, new: &Fleet) -> Vec<String> {
        let fetches = futures::stream::iter(self.new_without_keys(active, new))
            .for_each_concurrent(FETCHES_MAX, |source| Arc::clone(self).refresh(source))
            .boxed();
        fetches.await;
        let sources = self.new_without_keys(active, new);
        let table = lock(&self.table);
        sources.iter().filter_map(|source| table.failure(source)).collect()
    }

    fn new_without_keys(&self, active: &Fleet, new: &Fleet) -> Vec<Source> {
        lock(&self.table).new_without_keys(&intervals(&[active]), &intervals(&[new]))
    }

    /// Reads the sets that the leader has stored for `fleet`, before a follower publishes it. Blocks.
    pub(crate) fn load(&self, fleet: &Fleet) {
        let sources = self.add_unpublished(fleet);
        if let Err(error) = self.read_store(&sources) {
            tracing::debug!("cannot read the issuers' keys: {error}");
        }
    }

    /// Returns the keys for `fleets`, which are about to be published. Only their sources are refreshed from now on.
    pub(crate) fn select(&self, fleets: &[&Fleet]) -> KeysToPublish {
        let mut table = lock(&self.table);
        table.set_published(&intervals(fleets), clock::mono());
        table.only_for_sign_in = fleets.iter().filter_map(|fleet| fleet.oidc()).map(Source::of_provider).collect();
        let mut keys = TokenKeys::default();
        for fleet in fleets {
            for (issuer, remote) in remote_keys(fleet) {
                let source = Source::new(issuer, remote);
                table.only_for_sign_in.remove(&source);
                if let Some(record) = table.record(&source) {
                    keys.insert(issuer, remote, record.json.clone());
                }
            }
        }
        KeysToPublish { keys, version: table.version }
    }

    /// The keys of the provider at which users sign in, if any have arrived.
    pub(crate) fn provider_keys(&self, oidc: &Oidc) -> Option<Arc<KeySet>> {
        lock(&self.table).keys(&Source::of_provider(oidc))
    }

    /// Fetches the keys that proxies use early, but no more often than the table allows.
    pub(crate) fn request_fetches(&self) {
        let mut table = lock(&self.table);
        for source in table.published() {
            if !table.only_for_sign_in.contains(&source) {
                table.request_fetch(&source);
            }
        }
    }

    /// Fetches the provider's keys early, but no more often than the table allows.
    pub(crate) fn request_provider_fetch(&self, oidc: &Oidc) {
        lock(&self.table).request_fetch(&Source::of_provider(oidc));
    }

    /// The provider's token endpoint, if this server has fetched its discovery document.
    pub(crate) fn provider_token_endpoint(&self, oidc: &Oidc) -> Option<Url> {
        lock(&self.table).token_endpoint(&Source::of_provider(oidc))
    }

    pub(crate) fn mark_published(&self, published: &KeysToPublish) {
        self.published_version.store(published.version, Ordering::SeqCst);
    }

    /// Whether a set has changed since the last publication.
    pub(crate) fn has_changed(&self) -> bool {
        lock(&self.table).version != self.published_version.load(Ordering::SeqCst)
    }

    /// Whether the published sets are at least as new as the stored ones. Blocks.
    pub(crate) fn are_current(&self) -> bool {
        let sources = lock(&self.table).published();
        self.read_store(&sources).is_ok() && !self.has_changed()
    }

    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let table = lock(&self.table);
        let sources = table.published();
        let messages = sources.iter().filter_map(|source| table.failure(source));
        let fix = "try the URL from this server's host; the server tries again every few seconds";
        messages.map(|message| Condition::failed(Kind::TokenKeysFailing, message).with_fix(fix)).collect()
    }

    /// Renders the metrics in Prometheus text format.
    pub(crate) fn page(&self) -> String {
        let gauge = |name: &str, help: &str, value: usize| {
            format!("# HELP tidegate_{name} {help}\n# TYPE tidegate_{name} gauge\ntidegate_{name} {value}\n")
        };
        let failing = self.conditions().len();
        let missing = lock(&self.table).missing();
        [
            gauge("token_keys_failing", "Key sets of token issuers whose last fetch failed.", failing),
            gauge("token_keys_missing", "Key sets that never arrived, so that their tokens are refused.", missing),
        ]
        .concat()
    }

    /// Adds the sources of `fleet` that are not published to the table, and returns them.
    fn add_unpublished(&self, fleet: &Fleet) -> Vec<Source> {
        let mut table = lock(&self.table);
        let published = table.published();
        let sources: Vec<Source> = intervals(&[fleet]).into_keys().filter(|s| !published.contains(s)).collect();
        for source in &sources {
            table.add(source, clock::mono());
        }
        sources
    }

    /// Starts each fetch when it is due. Never waits for the store, and returns only if a fetch panics.
    async fn fetch_when_due(self: Arc<Self>) -> Result<()> {
        let mut fetches: JoinSet<Source> = JoinSet::new();
        let mut in_flight: BTreeSet<Source> = BTreeSet::new();
        loop {
            tokio::time::sleep(SCHEDULE_INTERVAL).await;
            while let Some(finished) = fetches.try_join_next() {
                in_flight.remove(&finished?);
            }
            let now = clock::mono();
            let may_be_outdated = lock(&self.table).may_be_outdated(now);
            self.deps.engine.set_extensions_outdated(may_be_outdated);
            let due = lock(&self.table).due(now);
            for source in due {
                if in_flight.len() < FETCHES_MAX && in_flight.insert(source.clone()) {
                    let refresh = Arc::clone(&self).refresh(source.clone());
                    fetches.spawn(refresh.map(move |()| source));
                }
            }
        }
    }

    /// Fetches a set, stores it and has it published.
    async fn refresh(self: Arc<Self>, source: Source) {
        let before = lock(&self.table).record(&source).cloned();
        let began = clock::wall();
        let Fetched { keys, token_endpoint } = match fetch::key_set(&source).await {
            Ok(fetched) => fetched,
            Err(error) => {
                let error = format!("{error:#}");
                let is_new = lock(&self.table).fetch_failed(&source, &error, clock::mono());
                if is_new {
                    tracing::warn!(issuer = source.issuer, "cannot fetch the issuer's keys: {error}");
                }
                return;
            }
        };
        lock(&self.table).set_token_endpoint(&source, token_endpoint);
        let skipped = lock(&self.table).newly_skipped(&source, keys.skipped());
        if !skipped.is_empty() {
            tracing::warn!(issuer = source.issuer, ?skipped, "some of the issuer's keys cannot verify tokens");
        }
        let json = keys.to_json();
        let fetched = table::record_of_fetch(before.as_ref(), &json, began);
        // A set that arrived from another server during the fetch may be newer than this response.
        let is_overtaken = lock(&self.table).record(&source) != before.as_ref();
        if !is_overtaken {
            if before.as_ref() != Some(&fetched) {
                tracing::info!(issuer = source.issuer, "fetched new keys");
            }
            self.store_and_take(&source, fetched).await;
        }
        lock(&self.table).fetch_succeeded(&source, &json, clock::mono());
    }

    /// The store comes first, so that a proxy which moves to another server finds keys that are at least as new. If the
    /// store fails, the keys are published all the same, because a revocation must not wait for it.
    async fn store_and_take(&self, source: &Source, fetched: stored::KeyRecord) {
        let store = Arc::clone(&self.deps.store);
        let stored_source = source.clone();
        let own = Some(fetched.clone());
        let exchanged = tidegate_store::off_runtime(store, move |store| stored::exchange(store, &stored_source, own));
        let newest = exchanged.await.unwrap_or(Some(fetched));
        lock(&self.table).confirm(source, newest, clock::mono());
        self.wake_main_loop();
    }

    /// Takes the sets that other servers have stored, and repeats failed writes. Returns only after a panic.
    async fn follow_store(self: Arc<Self>) -> Result<()> {
        let mut cleanup_at = clock::mono() + CLEANUP_INTERVAL;
        loop {
            tokio::time::sleep(READ_INTERVAL).await;
            let published = lock(&self.table).published();
            if !published.is_empty() {
                self.read_store_off_runtime(published).await;
            }
            if clock::mono() >= cleanup_at {
                cleanup_at = clock::mono() + CLEANUP_INTERVAL;
                let this = Arc::clone(&self);
                tokio::task::spawn_blocking(move || this.forget_unused()).await?;
            }
        }
    }

    /// Blocks.
    fn forget_unused(&self) {
        lock(&self.table).forget_unused(clock::mono());
        // Before its first publication, a leader may not know yet which sources the fleet has.
        if self.deps.model.leader_term().is_none() || self.deps.engine.tag().is_none() {
            return;
        }
        let sources = lock(&self.table).sources();
        if let Err(error) = stored::retain(&*self.deps.store, &sources) {
            tracing::debug!("cannot delete the keys of unused issuers: {error}");
        }
    }

    async fn read_store_off_runtime(self: &Arc<Self>, sources: Vec<Source>) {
        let this = Arc::clone(self);
        let read = tokio::task::spawn_blocking(move || this.read_store(&sources)).await;
        // An unavailable store has its own alarm, and the keys stay as they are.
        if let Ok(Err(error)) = read {
            tracing::debug!("cannot read the issuers' keys: {error}");
        }
    }

    /// Makes the table and the store agree on the newest set of each source. Blocks.
    fn read_store(&self, sources: &[Source]) -> Result<(), StoreError> {
        for source in sources {
            let own = lock(&self.table).record(source).cloned();
            let newest = stored::exchange(&*self.deps.store, source, own)?;
            lock(&self.table).confirm(source, newest, clock::mono());
        }
        self.wake_main_loop();
        Ok(())
    }

    /// The main loop publishes changed keys at its next step. If its queue is full, that step is about to happen.
    fn wake_main_loop(&self) {
        if self.has_changed() {
            let _ = self.deps.inputs.try_send(Input::Tick);
        }
    }
}

/// The issuer and the settings of each service whose keys are fetched.
fn remote_keys(fleet: &Fleet) -> impl Iterator<Item = (&str, &RemoteKeys)> {
    let providers = fleet.services.iter().filter_map(|service| service.jwt.as_ref());
    providers.filter_map(|jwt| Some((jwt.issuer.as_str(), jwt.remote_keys.as_ref()?)))
}

fn intervals(fleets: &[&Fleet]) -> Intervals {
    let mut intervals = Intervals::new();
    let mut add = |issuer: &str, remote: &RemoteKeys| {
        let shortest = intervals.entry(Source::new(issuer, remote)).or_insert(remote.refresh_interval);
        *shortest = remote.refresh_interval.min(*shortest);
    };
    for fleet in fleets {
        for (issuer, remote) in remote_keys(fleet) {
            add(issuer, remote);
        }
        if let Some(oidc) = fleet.oidc() {
            add(&oidc.issuer, &oidc.remote_keys());
        }
    }
    intervals
}
