//! Stored access tokens, which `tidegate token` manages and all servers accept.
//!
//! Their hashes are in the global store, so cells share them. Each server polls that store and authenticates from its
//! cache, which outlasts an outage of the store. The cache is not saved to disk: a server that restarted with an old
//! copy could accept a token that was revoked while it was down.
//!
//! A server that is cut off from the store drops out of the member list, but still accepts what it has cached. So each
//! server lists itself in the global store before it caches a token, and a revocation needs all that are listed.
//!
//! All servers that share the global store accept the same tokens, even those of different groups. A server that starts
//! during its outage accepts no stored token until it has read the store.
//!
//! `--restore` and `--restore-global` suspend the tokens of the store that they fill, and of no other. Tokens created
//! after the backup are lost, and the restored audit log lacks the later revocations.

mod files;
mod service;
mod storage;
mod survey;
#[cfg(test)]
mod tests;

pub(crate) use files::{file_check, file_lines};
pub(crate) use storage::Committed;
pub(crate) use survey::{ServerAddress, Survey};
pub(crate) use tidegate_access::stored_tokens::{create, draft, resume, revoke};

use crate::flags::Serve;
use crate::runtime::server_client::ServerDialer;
use crate::runtime::{clock, lock, random_id};
use anyhow::Context;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_access::stored_tokens::{Cache, Change, NewCredential, SECRET_PREFIX, Table, TokenState};
use tidegate_api::access::Principal;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::render::counted;
use tidegate_api::stored_tokens::StoredTokenLine;
use tidegate_api::tokens::Tokens;
use tidegate_api::{ApiError, Code};
use tidegate_domain::{Name, Wall};
use tidegate_global::{GlobalStore, incarnation};
use tidegate_identity::Identity;
use tidegate_proto::v1::{TokenSyncReply, TokenSyncRequest};
use tidegate_store::StoreError;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Interval between reads of the tokens' version. Changes do not wait for it, because their server announces them.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a read of the API waits for the store or for other servers. The CLI tries another server after 3 s.
const READ_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a change waits for the servers' confirmations.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// The cached tokens, for the API.
#[derive(Debug)]
pub(crate) struct Listing {
    pub(crate) tokens: Vec<StoredTokenLine>,
    /// Why they may be incomplete or out of date.
    pub(crate) error: Option<String>,
}

#[derive(Debug)]
pub(crate) struct StoredTokens {
    /// This server, as [`server_name`] writes it.
    server: String,
    /// This server's advertised gRPC URL.
    url: String,
    global: Arc<dyn GlobalStore>,
    dialer: ServerDialer,
    cache: Mutex<Cache>,
    /// Whether the server is shutting down. It is held during each reload, so that none overtakes another.
    has_left: Mutex<bool>,
}

/// `NAME`, or `CELL/NAME`, because servers of different cells may have the same name.
pub(crate) fn server_name(cell: Option<&Name>, name: &str) -> String {
    match cell {
        Some(cell) => format!("{cell}/{name}"),
        None => name.to_owned(),
    }
}

/// Generates the ID and the secret of a new token.
pub(crate) fn generate_credential() -> anyhow::Result<NewCredential> {
    let mut random = [0_u8; 24];
    SystemRandom::new().fill(&mut random).ok().context("cannot read the system's random source")?;
    Ok(NewCredential::new(random_id()?, random))
}

impl StoredTokens {
    /// Reads nothing until [`Self::run`] is spawned.
    pub(crate) fn new(flags: &Serve, identity: Option<Arc<Identity>>, global: Arc<dyn GlobalStore>) -> Self {
        Self {
            server: server_name(flags.cell.as_ref(), &flags.name),
            url: flags.me(None).grpc,
            global,
            dialer: ServerDialer { identity, insecure_plaintext: flags.insecure_plaintext },
            cache: Mutex::default(),
            has_left: Mutex::default(),
        }
    }

    /// Authenticates from the cache. `None` if `token` does not have the form of a stored token.
    pub(crate) fn admit(&self, token: &str, now: Wall) -> Option<Result<Principal, Box<ApiError>>> {
        if !token.starts_with(SECRET_PREFIX) {
            return None;
        }
        Some(lock(&self.cache).admit(token, now))
    }

    /// Keeps the cache current. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.reload().await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn reload(self: &Arc<Self>) {
        let tokens = Arc::clone(self);
        // This fails only if the runtime is shutting down.
        let _ = spawn_blocking(move || tokens.reload_blocking()).await;
    }

    fn reload_blocking(&self) {
        let has_left = lock(&self.has_left);
        if *has_left {
            return;
        }
        let cached = lock(&self.cache).table.clone();
        let read = self.read_unless_current(cached);
        let mut cache = lock(&self.cache);
        match read {
            Ok(table) => {
                cache.table = Some(table);
                cache.error = None;
            }
            // Other tasks already warn about an unavailable store.
            Err(error) => cache.error = Some(error.to_string()),
        }
    }

    fn read_unless_current(&self, cached: Option<Arc<Table>>) -> Result<Arc<Table>, StoreError> {
        let store = &*self.global;
        // A fleet without stored tokens costs one read, and no write.
        let Some(version) = storage::version(store)? else { return Ok(Arc::new(Table::empty())) };
        if let Some(cached) = cached
            && cached.version.as_ref() == Some(&version)
            && cached.incarnation == incarnation(store)?
        {
            return Ok(cached);
        }
        // A revocation is stored first, and then reads the list of servers. In this order, either it finds this server
        // in the list, or this server finds the revocation.
        storage::register(store, &self.server, &self.url)?;
        storage::read(store).map(Arc::new)
    }

    /// Stops accepting stored tokens, so that later revocations need no confirmation from this server.
    pub(crate) async fn leave(self: Arc<Self>) {
        let leaving = spawn_blocking(move || {
            let mut has_left = lock(&self.has_left);
            *has_left = true;
            let table = lock(&self.cache).table.take();
            if table.is_some_and(|table| table.version.is_some())
                && let Err(error) = storage::unregister(&*self.global, &self.server, &self.url)
            {
                tracing::warn!("revocations of tokens will name this server until it starts again: {error}");
            }
        });
        let _ = timeout(READ_TIMEOUT, leaving).await;
    }

    /// Stores the change that `decide` makes to the present tokens. No cache has it until [`Self::announce`].
    pub(crate) async fn commit(
        &self,
        decide: impl Fn(&Table) -> Result<Change, Box<ApiError>> + Send + 'static,
    ) -> Result<Committed, Box<ApiError>> {
        self.with_store(move |store| storage::commit(store, decide)).await
    }

    /// The servers that may have tokens in their cache.
    pub(crate) async fn caching_servers(&self) -> Result<Vec<ServerAddress>, Box<ApiError>> {
        self.with_store(|store| {
            storage::registered(store).map_err(|error| {
                let why = format!("the list of the servers that cache tokens cannot be read: {error}");
                Box::new(ApiError::new(Code::StoreUnavailable, why, "try again when the store works").retryable())
            })
        })
        .await
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn GlobalStore) -> Result<T, Box<ApiError>> + Send + 'static,
    ) -> Result<T, Box<ApiError>> {
        let store = Arc::clone(&self.global);
        match spawn_blocking(move || work(&*store)).await {
            Ok(result) => result,
            Err(error) => Err(Box::new(ApiError::new(Code::Internal, error.to_string(), "check the server log"))),
        }
    }

    /// Applies a committed change here and at `servers`, and collects their confirmations.
    pub(crate) async fn announce(self: &Arc<Self>, request: &TokenSyncRequest, servers: &[ServerAddress]) -> Survey {
        let own = self.confirm(request).await;
        Survey::run(&self.dialer, own, servers, request, CONFIRM_TIMEOUT).await
    }

    /// Collects the token files of `servers`. `own_file` is this server's.
    pub(crate) async fn survey_files(&self, own_file: &Tokens, servers: &[ServerAddress]) -> Survey {
        let own = TokenSyncReply { server: self.server.clone(), error: String::new(), file: files::entries(own_file) };
        let request = TokenSyncRequest { include_file: true, ..TokenSyncRequest::default() };
        Survey::run(&self.dialer, own, servers, &request, READ_TIMEOUT).await
    }

    /// Applies an announced change to the cache. The reply has no token file.
    async fn confirm(self: &Arc<Self>, request: &TokenSyncRequest) -> TokenSyncReply {
        lock(&self.cache).refuse(&request.revoked);
        if !request.activated.is_empty() {
            self.reload().await;
        }
        let now = clock::wall();
        let cache = lock(&self.cache);
        let accepts_all = request.activated.iter().all(|id| cache.accepts(id, now));
        let error = match &cache.error {
            _ if accepts_all => String::new(),
            Some(error) => format!("it cannot read the tokens: {error}"),
            None => "it does not find the token active: compare its clock and its --global-store".to_owned(),
        };
        TokenSyncReply { server: self.server.clone(), error, file: Vec::new() }
    }

    /// Lists the tokens as the store has them, or as they are cached if it does not respond in time.
    pub(crate) async fn list(self: &Arc<Self>) -> Listing {
        // Reloads wait for each other, so requests must not add more while each one takes until its timeout.
        let is_failing = lock(&self.cache).error.is_some();
        let is_slow = !is_failing && timeout(READ_TIMEOUT, self.reload()).await.is_err();
        let now = clock::wall();
        let cache = lock(&self.cache);
        let tokens = cache.table.as_ref().map(|table| table.lines(table.tokens(), now)).unwrap_or_default();
        let slow = is_slow.then(|| format!("the store did not respond within {READ_TIMEOUT:?}"));
        Listing { tokens, error: cache.error.clone().or(slow) }
    }

    /// Warns while a restore has tokens suspended.
    pub(crate) fn check(&self, now: Wall) -> Option<Condition> {
        let table = lock(&self.cache).table.clone()?;
        let suspended = table.tokens().filter(|token| token.state(table.incarnation, now) == TokenState::Suspended);
        let count = suspended.count();
        if count == 0 {
            return None;
        }
        let evidence = format!("a restore from a backup has suspended {}", counted(count, "token"));
        let fix = "resume or revoke each one; `tidegate token list` shows them";
        Some(Condition::warning(Kind::TokensSuspended, evidence).with_fix(fix))
    }
}
