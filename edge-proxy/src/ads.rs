//! The xDS subscription: validates each response, ACKs or NACKs it, applies it and persists the result.
//!
//! A single task owns the state. While all servers are unreachable, the edge keeps its current configuration.

use crate::listen::{BoundSocket, Listeners};
use crate::preflight::{self, Rejections};
use crate::shared::Shared;
use crate::state::State;
use crate::state_writer::StateWriter;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tidegate_identity::explain_tls_error;
use tidegate_xds::TypeUrl;
use tidegate_xds::client::{AdsClient, ClientConfig, ClientError, ClientEvent, NodeIdentity, Update};
use tokio::sync::mpsc::Receiver;
use tokio::sync::watch;

/// Interval for rewriting a state that the server still confirms, so its timestamp on disk reflects the last contact.
const REWRITE_INTERVAL: Duration = Duration::from_secs(30);

/// The owner of the accepted state.
pub(crate) struct Subscriber {
    pub(crate) shared: Arc<Shared>,
    pub(crate) listeners: Arc<Listeners>,
    pub(crate) state: State,
    /// Sockets that accept no connections yet, because their listener's routes or endpoints have not arrived.
    pub(crate) waiting: Vec<BoundSocket>,
    pub(crate) writer: StateWriter,
    pub(crate) group: String,
    pub(crate) server: String,
    /// The bind errors that were last logged.
    pub(crate) bind_errors: Vec<String>,
    /// Types for which this connection has delivered a fully accepted response.
    pub(crate) answered: BTreeSet<TypeUrl>,
    /// The next response may be of an older generation.
    pub(crate) accept_older: bool,
    /// Destination of load reports: the server of the subscription.
    pub(crate) reports_to: watch::Sender<Option<String>>,
}

/// Client settings for this edge: its subscriptions and the versions it already holds.
pub(crate) fn client_config(servers: Vec<String>, node: &str, group: &str, state: &State) -> ClientConfig {
    let identity = NodeIdentity {
        id: node.to_owned(),
        cluster: "edge-proxy".to_owned(),
        region: group.to_owned(),
        zone: String::new(),
        user_agent: "tidegate-edge".to_owned(),
        user_agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        features: vec![tidegate_xds::REFUSES_OLDER.to_owned()],
    };
    let mut config = ClientConfig::new(servers, identity);
    config.backoff_max = Duration::from_secs(2);
    let names = |type_url| state.wanted(type_url).into_iter().collect::<Vec<String>>();
    let subscriptions = TypeUrl::ALL.map(|type_url| (type_url, names(type_url)));
    config.subscriptions = subscriptions.into_iter().filter(|(_, names)| !names.is_empty()).collect();
    config.known = state.known();
    config
}

impl Subscriber {
    pub(crate) async fn run(mut self, client: AdsClient, mut events: Receiver<ClientEvent>) {
        let mut retries = ticks(Duration::from_millis(200));
        let mut rewrites = ticks(REWRITE_INTERVAL);
        loop {
            tokio::select! {
                event = events.recv() => match event {
                    None => return,
                    Some(ClientEvent::Connected { server, .. }) => self.connected(server),
                    Some(ClientEvent::Disconnected { server, reason }) => self.disconnected(&server, &reason),
                    Some(ClientEvent::Update(update)) => {
                        if self.update(&client, update).await.is_err() {
                            return;
                        }
                    }
                },
                _ = retries.tick() => self.listen(),
                _ = rewrites.tick() => self.persist_if_confirmed(),
            }
        }
    }

    fn connected(&mut self, server: String) {
        tracing::info!(server, "subscribed");
        self.answered.clear();
        self.shared.metrics.ads_connected.set(1);
        self.server.clone_from(&server);
        self.reports_to.send_replace(Some(server.clone()));
        self.shared.update_origin(|origin| origin.server = Some(server));
    }

    fn disconnected(&mut self, server: &str, reason: &str) {
        let reason = explain_tls_error(reason);
        tracing::warn!(server, reason, "control plane unreachable; serving the last good state");
        // The state was valid until now, however long ago it last changed.
        self.persist_if_confirmed();
        self.answered.clear();
        self.shared.metrics.ads_connected.set(0);
        self.reports_to.send_replace(None);
        self.shared.update_origin(|origin| origin.server = None);
    }

    /// Whether this connection's server has sent its initial responses. Clusters and listeners are the types to wait
    /// for: they are subscribed to by wildcard, which a server always answers, even if it has nothing to send.
    fn is_confirmed(&self) -> bool {
        [TypeUrl::Cds, TypeUrl::Lds].iter().all(|t| self.answered.contains(t))
    }

    fn persist_if_confirmed(&self) {
        if self.is_confirmed() {
            self.persist();
        }
    }

    /// Persists the state only if it is complete, so the edge never starts from one captured between two responses.
    fn persist(&self) {
        if self.state.is_complete() {
            self.writer.write(self.state.save(&self.group, &self.server, self.shared.origin().generation));
        }
    }

    /// Binds the sockets that the accepted state requires. If an address is in use (briefly by a predecessor, or
    /// permanently by another program), that is logged once, shown in the status and retried. Other listeners do not
    /// wait for it.
    fn listen(&mut self) {
        let (bound, unbound) = self.listeners.bind(&self.state.listeners, &self.waiting);
        self.serve_ready_listeners(bound);
        if self.bind_errors == unbound {
            return;
        }
        for why in unbound.iter().filter(|why| !self.bind_errors.contains(why)) {
            tracing::error!(why, "retrying until the address is available");
        }
        self.shared.metrics.unbound.set(i64::try_from(unbound.len()).unwrap_or(i64::MAX));
        self.shared.update_origin(|origin| origin.unbound.clone_from(&unbound));
        self.bind_errors = unbound;
    }

    fn serve_ready_listeners(&mut self, bound: Vec<BoundSocket>) {
        let state = &self.state;
        let waiting = std::mem::take(&mut self.waiting);
        // A later binding of the same listener replaces the one that waits.
        let is_replaced = |socket: &BoundSocket| bound.iter().any(|newer| newer.name() == socket.name());
        let stays = |socket: &BoundSocket| state.listeners.contains_key(socket.name()) && !is_replaced(socket);
        let mut all: Vec<BoundSocket> = waiting.into_iter().filter(stays).collect();
        all.extend(bound);
        let (warm, cold) = all.into_iter().partition(|b| state.is_warm(b.name()));
        self.listeners.reconcile(&state.listeners, warm);
        self.listeners.update_settings(state.listeners.values().filter(|spec| state.has_routes(spec)));
        self.waiting = cold;
    }

    async fn update(&mut self, client: &AdsClient, update: Update) -> Result<(), ClientError> {
        let type_url = update.token.type_url;
        let updates = self.shared.metrics.updates.clone();
        let count = |answer: &str| updates.with_label_values(&[type_url.short(), answer]).inc();
        if let Some(why) = self.reason_to_refuse_older(&update) {
            count("nack");
            self.shared.metrics.older_refused.inc();
            tracing::error!(server = self.server, why, "disconnecting from a server whose state is older than ours");
            self.shared.update_origin(|origin| origin.last_refusal = Some(why.clone()));
            client.nack(&update.token, &why).await?;
            return client.leave(&update.token, &why).await;
        }
        let before = [TypeUrl::Eds, TypeUrl::Ecds, TypeUrl::Rds].map(|t| (t, self.state.wanted(t)));
        let refused = self.preflight(&update).await;
        let refused = self.apply(&update, refused);
        // A failover takes the ACK as proof that no session to the old primary is left, so close them first.
        self.shared.relays.cuts_done().await;
        if refused.is_empty() {
            count("ack");
            client.ack(&update.token).await?;
        } else {
            count("nack");
            let why = refused.values().map(ToString::to_string).collect::<Vec<_>>().join("; ");
            tracing::error!(r#type = %type_url, why, "rejected resources from the control plane; keeping their last good versions");
            self.shared.update_origin(|origin| origin.last_refusal = Some(why.clone()));
            client.nack_partial(&update.token, refused.into_keys().collect(), &why).await?;
        }
        for (type_url, before) in before {
            let after = self.state.wanted(type_url);
            let difference = |a: &BTreeSet<String>, b: &BTreeSet<String>| a.difference(b).cloned().collect::<Vec<_>>();
            let new = difference(&after, &before);
            let removed = difference(&before, &after);
            if !new.is_empty() {
                client.subscribe(type_url, new).await?;
            }
            if !removed.is_empty() {
                client.unsubscribe(type_url, removed).await?;
            }
        }
        Ok(())
    }

    /// Returns the reason to reject a response from an older generation. A server whose store lags or was restored
    /// would undo later decisions, including drains.
    fn reason_to_refuse_older(&mut self, update: &Update) -> Option<String> {
        let accept_older = std::mem::replace(&mut self.accept_older, false);
        let offered = update.tag?;
        let held = self.shared.origin().generation?;
        if offered >= held {
            return None;
        }
        if accept_older {
            let server = &self.server;
            tracing::warn!(offered, held, server, "accepting an older generation because of --accept-older");
            return None;
        }
        Some(format!(
            "generation {offered} is older than {held}, which this edge holds (if the store was restored on purpose, \
             restart the edge with --accept-older)"
        ))
    }

    async fn preflight(&self, update: &Update) -> Rejections {
        match update.token.type_url {
            // Rejecting a server's first response could leave the edge with nothing to serve.
            type_url if !self.answered.contains(&type_url) => Rejections::new(),
            TypeUrl::Lds => preflight::listeners(&update.added, &self.state, &self.listeners),
            TypeUrl::Cds => preflight::clusters(&update.added, &self.shared).await,
            TypeUrl::Eds | TypeUrl::Rds | TypeUrl::Sds | TypeUrl::Ecds => Rejections::new(),
        }
    }

    /// Applies the valid resources of a response, except those already `refused`. Returns all that are rejected.
    fn apply(&mut self, update: &Update, mut refused: Rejections) -> Rejections {
        let added = &update.added;
        let others: Vec<_> = added.iter().filter(|resource| !refused.contains_key(&resource.name)).cloned().collect();
        let mut change = self.state.validate(update.token.type_url, &others, &update.removed);
        refused.append(&mut change.refused);
        let all_refused = !added.is_empty() && refused.len() == added.len();
        if all_refused && update.removed.is_empty() {
            return refused;
        }
        self.state.commit(change, &self.shared);
        self.listen();
        if refused.is_empty() {
            self.answered.insert(update.token.type_url);
        }
        let metrics = &self.shared.metrics;
        let now = SystemTime::now();
        metrics.last_update.set(unix_seconds(now));
        if let Some(generation) = update.tag {
            metrics.ads_generation.set(i64::try_from(generation).unwrap_or(i64::MAX));
        }
        let complete = self.state.is_complete();
        let confirmed = self.is_confirmed();
        self.shared.update_origin(|origin| {
            origin.accepted_at = Some(now);
            origin.generation = update.tag.or(origin.generation);
            origin.ready |= complete;
            if confirmed {
                origin.disk_good_at = None;
            }
        });
        if confirmed {
            metrics.from_disk.set(0);
        }
        self.persist();
        refused
    }
}

pub(crate) fn ticks(period: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks
}

pub(crate) fn unix_seconds(at: SystemTime) -> i64 {
    at.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |d| i64::try_from(d.as_secs()).unwrap_or(i64::MAX))
}
