//! Finds the requests whose country the plan does not show.
//!
//! A proxy that loses its servers, or rejects an update, keeps its routes. One that was shut down looks the same as one
//! that is cut off, so both are listed for a while. A proxy with its own listeners keeps its open streams even after an
//! update. And where no proxy has connected, nothing follows the plan at all.

use super::uses::Uses;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_controller::Now;
use tidegate_domain::{Fleet, Millis, Mono};
use tidegate_store::VALUE_MAX;
use tidegate_store::record::{CountryUse, UseKind};
use tidegate_xds::server::StreamSummary;

/// How long a proxy is remembered after it was last connected.
const REMEMBERED_FOR: Millis = Millis::HOUR;
/// How long one is still recognised on its return, if it may have kept streams open across a narrowing.
const RECOGNISED_FOR: Millis = Millis(7 * 24 * Millis::HOUR.0);
/// The most characters of a proxy's name, which the proxy chooses.
const NAME_CHARS_MAX: usize = 100;
/// The most groups without a proxy that are named for one class.
const GROUPS_MAX: usize = 3;

/// A stream of a proxy that is connected to any server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connected<'a> {
    name: &'a str,
    group: &'a str,
    /// Whether it has acknowledged the current plan.
    is_synced: bool,
    /// Whether a narrowing leaves its open streams alone. Only a changed listener ends them.
    keeps_streams: bool,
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
            uptime: stream.is_first_stream.then_some(Millis(stream.age_ms)),
        }
    }

    fn confirms(&self, narrowing: &Unconfirmed, now: Now) -> bool {
        let started_later = self.uptime.is_some_and(|up| now.wall.0.saturating_sub_unsigned(up.0) > narrowing.at_ms);
        self.is_synced && (started_later || !self.keeps_streams)
    }
}

/// The narrowings that one proxy has not confirmed. Stored as JSON, so only add fields.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Unconfirmed {
    classes: BTreeSet<String>,
    /// When the last of them was seen, in Unix milliseconds.
    at_ms: i64,
}

#[derive(Debug)]
struct Known {
    group: String,
    last_connected: Mono,
    keeps_streams: bool,
    unconfirmed: Unconfirmed,
    /// Whether all its streams of this round confirm. During a hot restart, two processes have one name.
    confirms: Option<bool>,
}

impl Known {
    fn new(unconfirmed: Unconfirmed, now: Mono) -> Self {
        Self { group: String::new(), last_connected: now, keeps_streams: false, unconfirmed, confirms: None }
    }
}

/// The proxies that have acknowledged a plan. A round is `begin`, then `observe` for each stream, then `end`.
#[derive(Debug, Default)]
pub(super) struct ProxyWatch {
    /// The fleet of the last round.
    fleet: Option<Arc<Fleet>>,
    by_name: BTreeMap<String, Known>,
    /// Those that are no longer listed, but may return with open streams.
    absent: BTreeMap<String, Known>,
}

impl ProxyWatch {
    /// Continues from the result of [`Self::saved`].
    pub(super) fn resume(saved: &[u8], now: Mono) -> Self {
        let proxies: Vec<(String, Unconfirmed)> = serde_json::from_slice(saved).unwrap_or_default();
        let known = proxies.into_iter().map(|(name, unconfirmed)| (name, Known::new(unconfirmed, now)));
        Self { by_name: known.collect(), ..Self::default() }
    }

    /// As many proxies with unconfirmed narrowings as fit one value of the store. Empty if there is none.
    pub(super) fn saved(&self) -> Vec<u8> {
        let all = self.by_name.iter().map(|(name, known)| (name, &known.unconfirmed));
        let mut proxies: Vec<_> = all.filter(|(_, unconfirmed)| !unconfirmed.classes.is_empty()).collect();
        while !proxies.is_empty() {
            match serde_json::to_vec(&proxies) {
                Ok(value) if value.len() <= VALUE_MAX => return value,
                _ => proxies.truncate(proxies.len() / 2),
            }
        }
        Vec::new()
    }

    pub(super) fn begin(&mut self, fleet: &Arc<Fleet>, now: Now) {
        let before = self.fleet.replace(Arc::clone(fleet)).filter(|before| !Arc::ptr_eq(before, fleet));
        let narrowed = before.map(|before| narrowed_classes(&before, fleet)).unwrap_or_default();
        if narrowed.is_empty() {
            return;
        }
        for known in self.by_name.values_mut() {
            known.unconfirmed.classes.extend(narrowed.iter().cloned());
            known.unconfirmed.at_ms = now.wall.0;
        }
    }

    pub(super) fn observe(&mut self, proxy: Connected<'_>, now: Now) {
        self.by_name.extend(self.absent.remove_entry(proxy.name));
        if proxy.is_synced && !self.by_name.contains_key(proxy.name) {
            self.by_name.insert(proxy.name.to_owned(), Known::new(Unconfirmed::default(), now.mono));
        }
        let Some(known) = self.by_name.get_mut(proxy.name) else { return };
        proxy.group.clone_into(&mut known.group);
        known.last_connected = now.mono;
        known.keeps_streams = proxy.keeps_streams;
        known.confirms = Some(known.confirms != Some(false) && proxy.confirms(&known.unconfirmed, now));
    }

    pub(super) fn end(&mut self, now: Mono) {
        let expired = self.by_name.extract_if(.., |_, known| now.since(known.last_connected) >= REMEMBERED_FOR);
        self.absent.extend(expired.filter(|(_, known)| known.keeps_streams && !known.unconfirmed.classes.is_empty()));
        self.absent.retain(|_, known| now.since(known.last_connected) < RECOGNISED_FOR);
        for known in self.by_name.values_mut() {
            if known.confirms.take() == Some(true) {
                known.unconfirmed = Unconfirmed::default();
            }
        }
    }

    /// Adds requests in an unknown country to each class with a narrowing that some proxy has not confirmed.
    pub(super) fn add_outdated(&self, uses: &mut Uses) {
        let mut listed = BTreeSet::new();
        for (name, known) in &self.by_name {
            for class in known.unconfirmed.classes.iter().filter(|class| listed.insert(*class)) {
                let proxy: String = name.chars().take(NAME_CHARS_MAX).collect();
                let why = if known.keeps_streams {
                    "may have kept streams open since a narrowing, which only a restart ends"
                } else {
                    "had not acknowledged a narrowing"
                };
                add_unknown(uses, class.clone(), format!("proxy {proxy}, and perhaps others, {why}"));
            }
        }
    }

    /// Adds requests in an unknown country for each group that declares demand and has no proxy. A class that
    /// declares none needs a proxy in any group.
    pub(super) fn add_unproxied(&self, fleet: &Fleet, uses: &mut Uses) {
        let proxied: BTreeSet<&str> = self.by_name.values().map(|known| known.group.as_str()).collect();
        for (index, class) in fleet.classes.iter().enumerate() {
            if proxied.is_empty() && class.demand.iter().all(|demand| demand.load.0 == 0) {
                add_unknown(uses, fleet.class_name(index.into()), "none of its proxies had connected".to_owned());
            }
            let demands = class.demand.iter().filter(|demand| demand.load.0 > 0);
            let served = demands.filter(|demand| fleet.permits_group(index.into(), demand.group));
            let groups = served.map(|demand| fleet.groups[demand.group.at()].name.as_str());
            for group in groups.filter(|group| !proxied.contains(group)).take(GROUPS_MAX) {
                let why = format!("group {group} declares demand, but none of its proxies had connected");
                add_unknown(uses, fleet.class_name(index.into()), why);
            }
        }
    }
}

fn add_unknown(uses: &mut Uses, class: String, name: String) {
    let unknown = CountryUse { kind: UseKind::Requests, country: None, is_foreign_node: false, name };
    uses.entry(class).or_default().push(unknown);
}

/// The names of the classes that have lost a country or their service, or whose requests now get a stricter class.
fn narrowed_classes(before: &Fleet, after: &Fleet) -> Vec<String> {
    tidegate_config::restore_limits(before, after).classes().into_iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{Jurisdiction, Permitted};

    fn permitting(countries: &[&str]) -> Arc<Fleet> {
        let mut fleet = tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet;
        let countries = countries.iter().map(|code| Jurisdiction::new(code).unwrap());
        fleet.classes[0].permitted = Permitted::Only(countries.collect());
        Arc::new(fleet)
    }

    /// Observes one proxy, which is absent if `is_synced` is `None`, and counts the classes that are then listed.
    fn listed(watch: &mut ProxyWatch, is_synced: Option<bool>, fleet: &Arc<Fleet>, hours: u64) -> usize {
        let proxy = is_synced.map(|is_synced| Connected { is_synced, ..PROXY });
        round(watch, proxy.as_slice(), fleet, hours)
    }

    const PROXY: Connected = Connected { name: "e1", group: "g", is_synced: true, keeps_streams: false, uptime: None };

    fn round(watch: &mut ProxyWatch, streams: &[Connected], fleet: &Arc<Fleet>, hours: u64) -> usize {
        let elapsed = Millis(hours * Millis::HOUR.0);
        let now = Now { mono: Mono(0) + elapsed, wall: tidegate_domain::Wall(0) + elapsed };
        watch.begin(fleet, now);
        for stream in streams {
            watch.observe(*stream, now);
        }
        watch.end(now.mono);
        let mut uses = Uses::new();
        watch.add_outdated(&mut uses);
        uses.len()
    }

    #[test]
    fn proxy_with_own_listeners_confirms_only_by_a_restart_even_if_the_server_restarts() {
        let narrow = permitting(&["DE"]);
        let old = Connected { keeps_streams: true, ..PROXY };
        let restarted = Connected { uptime: Some(Millis(1_000)), ..old };
        let mut watch = ProxyWatch::default();
        assert_eq!(round(&mut watch, &[old], &permitting(&["DE", "NL"]), 0), 0);
        assert_eq!(round(&mut watch, &[restarted], &narrow, 1), 1, "it started before the narrowing");
        let mut watch = ProxyWatch::resume(&watch.saved(), Mono(0));
        assert_eq!(round(&mut watch, &[old], &narrow, 2), 1);
        assert_eq!(round(&mut watch, &[], &narrow, 3), 0, "it may be gone");
        assert_eq!(round(&mut watch, &[old, restarted], &narrow, 3), 1, "the old process still drains");
        assert_eq!(round(&mut watch, &[restarted], &narrow, 3), 0);
        assert!(watch.saved().is_empty());
    }

    #[test]
    fn proxy_is_listed_from_a_narrowing_until_it_acknowledges_or_is_forgotten() {
        let narrow = permitting(&["DE"]);
        let wide = permitting(&["DE", "NL"]);
        let mut watch = ProxyWatch::default();
        assert_eq!(listed(&mut watch, Some(true), &narrow, 0), 0);
        assert_eq!(listed(&mut watch, None, &wide, 0), 0, "a missed widening does no harm");
        assert_eq!(listed(&mut watch, Some(true), &wide, 0), 0);
        assert_eq!(listed(&mut watch, None, &narrow, 0), 1);
        assert_eq!(listed(&mut watch, Some(false), &narrow, 5), 1, "a connected proxy is not forgotten");
        assert_eq!(listed(&mut watch, Some(true), &narrow, 5), 0);
        assert_eq!(listed(&mut watch, Some(true), &wide, 5), 0);
        assert_eq!(listed(&mut watch, None, &narrow, 6), 0);
    }
}
