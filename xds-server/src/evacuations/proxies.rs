//! Remembers the proxies, and which narrowings and drains each has not confirmed.
//!
//! A proxy that loses its servers, or rejects an update, keeps its routes. So one that is absent stays listed until it
//! returns or an admin attests that it has stopped. A narrowing is confirmed only when the proxy's open streams are
//! known to have ended too.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::evacuations::{EvacuationItem, ItemAction, ItemKind, ItemState};
use tidegate_controller::Now;
use tidegate_domain::{Fleet, Millis, Mono};
use tidegate_store::VALUE_MAX;
use tidegate_xds::server::StreamSummary;

/// How long an absent proxy is remembered, unless an evacuation lists it.
const REMEMBERED_FOR: Millis = Millis::HOUR;
/// A report or an export of statistics that arrives this long after an acknowledgement was made after it.
const REPORT_DELAY: Millis = Millis(2_000);
/// A proxy that has sent neither this long after its acknowledgement sends none.
const REPORT_TIMEOUT: Millis = Millis(20_000);
/// The most characters of a proxy's name, which the proxy chooses.
const NAME_CHARS_MAX: usize = 100;
/// The most proxies that an item names, and the most groups without a proxy that are named for one class.
const NAMES_MAX: usize = 3;

/// The observations of proxies other than their xDS streams.
pub(crate) trait ProxyEvidence {
    /// When the proxy last reported its open streams, and whether any may still lead to a forbidden country.
    fn streams(&self, proxy: &str, is_envoy: bool) -> Option<(Mono, bool)>;
    /// Whether an absent proxy was seen to shut down. A sidecar's only client ends with it.
    fn has_shut_down(&self, proxy: &str, is_sidecar: bool) -> bool;
}

/// A stream of a proxy that is connected to any server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connected<'a> {
    name: &'a str,
    group: &'a str,
    /// Whether it has acknowledged the current plan.
    is_synced: bool,
    /// Whether a narrowing leaves its open streams alone. Only a changed listener ends them.
    keeps_streams: bool,
    is_envoy: bool,
    is_sidecar: bool,
    /// The time since it started, if this is its first stream.
    uptime: Option<Millis>,
}

impl<'a> Connected<'a> {
    pub(super) fn of(stream: &StreamSummary<'a>, generation: u64) -> Self {
        let is_current = stream.has_subscription && stream.synced_tag.unwrap_or(0) >= generation;
        Self {
            name: stream.node,
            group: stream.region,
            is_synced: is_current && stream.nack_message.is_none(),
            keeps_streams: !stream.takes_listeners || stream.user_agent.starts_with("gRPC"),
            is_envoy: stream.user_agent.starts_with("envoy"),
            // Sidecars and gRPC clients get a variant of their group's resources.
            is_sidecar: tidegate_translate::subsets::base_variant(stream.variant).contains('/'),
            uptime: stream.is_first_stream.then_some(Millis(stream.age_ms)),
        }
    }
}

/// The stored state of one proxy. Stored as JSON, so only add fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Unconfirmed {
    group: String,
    /// The narrowed classes.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    classes: BTreeSet<String>,
    /// When the last of them was seen, in Unix milliseconds.
    at_ms: i64,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    drains: BTreeSet<u64>,
    /// It closed its stream as a proxy does that shuts down. That suffices for a drain, but not for residency.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_shut_down: bool,
}

impl Unconfirmed {
    fn is_listed(&self) -> bool {
        !self.classes.is_empty() || !self.drains.is_empty()
    }
}

/// How far a proxy is with the narrowings. The worst comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    /// It has started since the last narrowing, or there was none.
    Current,
    /// Its own report shows that its streams have ended.
    Confirmed,
    EndingStreams,
    NotAcknowledged,
    SharesName,
    Unreported,
    KeepsStreams,
    Absent,
}

impl Progress {
    fn state(self) -> ItemState {
        match self {
            Self::Current | Self::Confirmed => ItemState::Gone,
            Self::EndingStreams | Self::NotAcknowledged => ItemState::Moving,
            Self::SharesName | Self::Unreported | Self::KeepsStreams | Self::Absent => ItemState::Unknown,
        }
    }

    fn problem(self) -> &'static str {
        match self {
            Self::Current | Self::Confirmed => "has confirmed",
            Self::SharesName => {
                "has several processes, as during a hot restart, and their reports cannot be told apart"
            }
            Self::EndingStreams => "has not shown that its streams to a forbidden country have ended",
            Self::NotAcknowledged => "has not acknowledged a narrowing",
            Self::Unreported => "does not report its open streams; generate its bootstrap again, and restart it",
            Self::KeepsStreams => "may have kept streams open since a narrowing, which only a restart ends",
            Self::Absent => "is not connected, and had not acknowledged a narrowing or ended its streams",
        }
    }
}

#[derive(Debug)]
struct Known {
    unconfirmed: Unconfirmed,
    last_connected: Mono,
    is_sidecar: bool,
    /// Since when it has had the last narrowing.
    synced_since: Option<Mono>,
    /// That of its worst stream in this round. During a hot restart, two processes have one name.
    progress: Option<Progress>,
    /// Whether all its streams of this round have the current plan.
    is_synced: bool,
}

impl Known {
    fn new(unconfirmed: Unconfirmed, now: Mono) -> Self {
        Self {
            unconfirmed,
            last_connected: now,
            is_sidecar: false,
            synced_since: None,
            progress: None,
            is_synced: false,
        }
    }

    fn progress_of(&mut self, proxy: Connected<'_>, evidence: &dyn ProxyEvidence, now: Now) -> Progress {
        if self.unconfirmed.classes.is_empty() {
            return Progress::Current;
        }
        if proxy.is_synced {
            self.synced_since.get_or_insert(now.mono);
        }
        let Some(synced_since) = self.synced_since else { return Progress::NotAcknowledged };
        let started_ms = proxy.uptime.map(|up| now.wall.0.saturating_sub_unsigned(up.0));
        if proxy.is_synced && started_ms.is_some_and(|at| at > self.unconfirmed.at_ms) {
            return Progress::Current;
        }
        if proxy.keeps_streams {
            return Progress::KeepsStreams;
        }
        let later_report =
            evidence.streams(proxy.name, proxy.is_envoy).filter(|(at, _)| *at >= synced_since + REPORT_DELAY);
        match later_report {
            Some((_, false)) if proxy.is_synced => Progress::Confirmed,
            None if now.mono.since(synced_since) > REPORT_TIMEOUT => Progress::Unreported,
            Some(_) | None => Progress::EndingStreams,
        }
    }

    fn progress(&self) -> Progress {
        self.progress.unwrap_or(Progress::Absent)
    }
}

/// An active drain, as far as it concerns the proxies.
#[derive(Debug, Clone)]
pub(super) struct DrainTraffic {
    pub(super) id: u64,
    /// Set for the drain of one client group, which concerns no other's proxies.
    pub(super) group: Option<String>,
    /// Whether its traffic had left before this round, and whether it has now.
    pub(super) had_left: bool,
    pub(super) has_left: bool,
}

/// The proxies that have acknowledged a plan. A round is `begin`, then `observe` for each stream, then `end`.
#[derive(Debug, Default)]
pub(super) struct ProxyWatch {
    by_name: BTreeMap<String, Known>,
    /// The latest narrowings. A proxy that is first seen after them may have been connected before.
    recent: Unconfirmed,
}

impl ProxyWatch {
    /// Continues from the result of [`Self::saved`].
    pub(super) fn resume(saved: &[u8], now: Mono) -> Self {
        let proxies: Vec<(String, Unconfirmed)> = serde_json::from_slice(saved).unwrap_or_default();
        let known = proxies.into_iter().map(|(name, unconfirmed)| (name, Known::new(unconfirmed, now)));
        Self { by_name: known.collect(), ..Self::default() }
    }

    /// As many proxies as fit one value of the store: first those that an evacuation lists, and sidecars last.
    pub(super) fn saved(&self) -> Vec<u8> {
        let mut all = Vec::from_iter(&self.by_name);
        all.sort_by_key(|(_, known)| (!known.unconfirmed.is_listed(), known.is_sidecar));
        let mut proxies = Vec::from_iter(all.into_iter().map(|(name, known)| (name, &known.unconfirmed)));
        while !proxies.is_empty() {
            match serde_json::to_vec(&proxies) {
                Ok(value) if value.len() <= VALUE_MAX => return value,
                _ => proxies.truncate(proxies.len() * 3 / 4),
            }
        }
        Vec::new()
    }

    pub(super) fn narrow(&mut self, classes: &BTreeSet<String>, now: Now) {
        self.recent.classes.extend(classes.iter().cloned());
        self.recent.at_ms = now.wall.0;
        for known in self.by_name.values_mut() {
            known.unconfirmed.classes.extend(classes.iter().cloned());
            known.unconfirmed.at_ms = now.wall.0;
            known.synced_since = None;
        }
    }

    pub(super) fn begin(&mut self, now: Now) {
        if now.wall.0.saturating_sub_unsigned(REMEMBERED_FOR.0) > self.recent.at_ms {
            self.recent = Unconfirmed::default();
        }
        for known in self.by_name.values_mut() {
            known.progress = None;
            known.is_synced = false;
        }
    }

    pub(super) fn observe(&mut self, proxy: Connected<'_>, evidence: &dyn ProxyEvidence, now: Now) {
        if proxy.is_synced && !self.by_name.contains_key(proxy.name) {
            self.by_name.insert(proxy.name.to_owned(), Known::new(self.recent.clone(), now.mono));
        }
        let Some(known) = self.by_name.get_mut(proxy.name) else { return };
        proxy.group.clone_into(&mut known.unconfirmed.group);
        known.unconfirmed.has_shut_down = false;
        known.last_connected = now.mono;
        known.is_sidecar = proxy.is_sidecar;
        known.is_synced = proxy.is_synced && (known.is_synced || known.progress.is_none());
        let progress = known.progress_of(proxy, evidence, now);
        known.progress = Some(match known.progress.map(|other| other.max(progress)) {
            Some(Progress::Confirmed) => Progress::SharesName,
            worst => worst.unwrap_or(progress),
        });
    }

    pub(super) fn end(&mut self, drains: &[DrainTraffic], evidence: &dyn ProxyEvidence, now: Mono) {
        for (name, known) in &mut self.by_name {
            let progress = known.progress();
            let unconfirmed = &mut known.unconfirmed;
            if progress.state() == ItemState::Gone {
                unconfirmed.classes.clear();
                unconfirmed.at_ms = 0;
            }
            unconfirmed.has_shut_down |= progress == Progress::Absent && evidence.has_shut_down(name, known.is_sidecar);
            let awaits_it = |drain: &&DrainTraffic| {
                let is_concerned = drain.group.as_ref().is_none_or(|group| *group == unconfirmed.group);
                let was_awaited = unconfirmed.drains.contains(&drain.id) || (is_concerned && !drain.had_left);
                was_awaited && !unconfirmed.has_shut_down && !(drain.has_left && known.is_synced)
            };
            let awaiting = drains.iter().filter(awaits_it).map(|drain| drain.id).collect();
            unconfirmed.drains = awaiting;
        }
        self.by_name
            .retain(|_, known| known.unconfirmed.is_listed() || now.since(known.last_connected) < REMEMBERED_FOR);
    }

    /// The proxies that may still send to a drained location unseen, by client group.
    pub(super) fn drain_items(&self, drain: &DrainTraffic) -> Vec<EvacuationItem> {
        let is_unseen = |known: &Known| drain.has_left || known.progress() == Progress::Absent;
        let listed =
            self.by_name.iter().filter(|(_, known)| known.unconfirmed.drains.contains(&drain.id) && is_unseen(known));
        let problem = "was not seen with the drain's routes or to shut down, so it may still send there";
        items(listed.map(|(name, known)| Listed { name, known, state: ItemState::Unknown, problem }))
    }

    /// The proxies that have not confirmed a narrowing.
    pub(super) fn narrowing_items(&self) -> Vec<EvacuationItem> {
        let listed = self.by_name.iter().filter(|(_, known)| !known.unconfirmed.classes.is_empty());
        items(listed.map(|(name, known)| {
            let progress = known.progress();
            Listed { name, known, state: progress.state(), problem: progress.problem() }
        }))
    }

    /// Carries out the attestation of an item, which is that of the `drain` or else of residency.
    pub(super) fn attest(&mut self, item: &str, drain: Option<u64>) {
        for known in self.by_name.values_mut().filter(|known| group_item_id(known) == item) {
            if let Some(id) = drain {
                if known.unconfirmed.drains.remove(&id) {
                    known.unconfirmed.has_shut_down = known.progress() == Progress::Absent;
                }
            } else if known.progress().state() == ItemState::Unknown {
                known.unconfirmed.classes.clear();
                known.unconfirmed.has_shut_down = known.progress() == Progress::Absent;
            }
        }
        // Otherwise the next narrowing would list the same stopped proxies again.
        self.by_name.retain(|_, known| {
            group_item_id(known) != item || !known.unconfirmed.has_shut_down || known.unconfirmed.is_listed()
        });
    }

    /// For each class, the groups that declare demand and have no proxy: there, nothing follows the plan. A class that
    /// declares none needs a proxy in any group.
    pub(super) fn unproxied(&self, fleet: &Fleet) -> Vec<(String, String)> {
        let proxied: BTreeSet<&str> = self.by_name.values().map(|known| known.unconfirmed.group.as_str()).collect();
        let mut doubts = Vec::new();
        for (index, class) in fleet.classes.iter().enumerate() {
            if proxied.is_empty() && class.demand.iter().all(|demand| demand.load.0 == 0) {
                doubts.push((fleet.class_name(index.into()), "none of its proxies had connected".to_owned()));
            }
            let demands = class.demand.iter().filter(|demand| demand.load.0 > 0);
            let served = demands.filter(|demand| fleet.permits_group(index.into(), demand.group));
            let groups = served.map(|demand| fleet.groups[demand.group.at()].name.as_str());
            for group in groups.filter(|group| !proxied.contains(group)).take(NAMES_MAX) {
                let why = format!("group {group} declares demand, but none of its proxies had connected");
                doubts.push((fleet.class_name(index.into()), why));
            }
        }
        doubts
    }
}

struct Listed<'a> {
    name: &'a String,
    known: &'a Known,
    state: ItemState,
    problem: &'static str,
}

fn group_item_id(known: &Known) -> String {
    format!("proxies:{}", known.unconfirmed.group)
}

/// One item for the proxies that are moving, and one for the unknown ones of each client group. A fleet can have
/// thousands of proxies.
fn items<'a>(listed: impl Iterator<Item = Listed<'a>>) -> Vec<EvacuationItem> {
    let mut by_id: BTreeMap<String, Vec<Listed<'a>>> = BTreeMap::new();
    for proxy in listed {
        let id = if proxy.state == ItemState::Unknown { group_item_id(proxy.known) } else { "proxies".to_owned() };
        by_id.entry(id).or_default().push(proxy);
    }
    let item = |(id, proxies): (String, Vec<Listed<'_>>)| {
        let describe = |proxy: &Listed<'_>| {
            format!("proxy {} {}", proxy.name.chars().take(NAME_CHARS_MAX).collect::<String>(), proxy.problem)
        };
        let mut details = Vec::from_iter(proxies.iter().take(NAMES_MAX).map(describe));
        if proxies.len() > NAMES_MAX {
            details.push(format!("and {} more", proxies.len() - NAMES_MAX));
        }
        let state = proxies.iter().map(|proxy| proxy.state).min().unwrap_or(ItemState::Unknown);
        let classes: BTreeSet<&String> = proxies.iter().flat_map(|proxy| &proxy.known.unconfirmed.classes).collect();
        EvacuationItem {
            classes: classes.into_iter().cloned().collect(),
            action: (state == ItemState::Unknown).then_some(ItemAction::Attest),
            ..EvacuationItem::new(id, ItemKind::Proxies, state, details.join("; "))
        }
    };
    by_id.into_iter().map(item).collect()
}

#[cfg(test)]
#[path = "proxies_tests.rs"]
mod tests;
