//! Finds the proxies that may still route by permitted sets that have since been narrowed.
//!
//! A proxy that loses its servers, or rejects an update, keeps its routes. The plan then does not show where its
//! requests go. One that was shut down looks the same as one that is cut off, so both are listed for a while.

use super::uses::Uses;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::{Fleet, Millis, Mono};
use tidegate_store::record::{CountryUse, UseKind};
use tidegate_xds::server::StreamSummary;

/// How long a proxy is remembered after it was last connected.
const REMEMBERED_FOR: Millis = Millis::HOUR;
/// The most characters of a proxy's name, which the proxy chooses.
const NAME_CHARS_MAX: usize = 100;

/// A proxy that is connected to any server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connected<'a> {
    name: &'a str,
    /// Whether it has acknowledged the current plan.
    is_synced: bool,
}

impl<'a> Connected<'a> {
    pub(super) fn of(stream: &StreamSummary<'a>, generation: u64) -> Self {
        let is_current = stream.has_subscription && stream.synced_tag.unwrap_or(0) >= generation;
        Self { name: stream.node, is_synced: is_current && stream.nack_message.is_none() }
    }
}

#[derive(Debug)]
struct Known {
    /// The fleet of the last plan that it was seen to acknowledge.
    fleet: Arc<Fleet>,
    last_connected: Mono,
}

/// The proxies that have acknowledged a plan, by name.
#[derive(Debug, Default)]
pub(super) struct ProxyWatch(BTreeMap<String, Known>);

impl ProxyWatch {
    pub(super) fn observe(&mut self, proxy: Connected<'_>, fleet: &Arc<Fleet>, now: Mono) {
        if let Some(known) = self.0.get_mut(proxy.name) {
            known.last_connected = now;
            if proxy.is_synced {
                known.fleet = Arc::clone(fleet);
            }
        } else if proxy.is_synced {
            self.0.insert(proxy.name.to_owned(), Known { fleet: Arc::clone(fleet), last_connected: now });
        }
    }

    /// Forgets the proxies that have not been observed for [`REMEMBERED_FOR`].
    pub(super) fn forget_absent(&mut self, now: Mono) {
        self.0.retain(|_, known| now.since(known.last_connected) < REMEMBERED_FOR);
    }

    /// Adds requests in an unknown country to each class that `fleet` permits less than a proxy's routes do.
    pub(super) fn add_outdated(&self, fleet: &Arc<Fleet>, uses: &mut Uses) {
        // Most proxies share a fleet, so each fleet is compared once, and its first proxy represents the others.
        let mut compared = vec![fleet];
        for (name, known) in &self.0 {
            if compared.iter().any(|other| Arc::ptr_eq(other, &known.fleet)) {
                continue;
            }
            compared.push(&known.fleet);
            let proxy: String = name.chars().take(NAME_CHARS_MAX).collect();
            let name = format!("proxy {proxy}, and perhaps others, had not acknowledged a narrowing");
            for class in narrowed_classes(&known.fleet, fleet) {
                let listed = uses.entry(class).or_default();
                if listed.iter().all(|used| used.kind != UseKind::Requests) {
                    let name = name.clone();
                    listed.push(CountryUse { kind: UseKind::Requests, country: None, is_foreign_node: false, name });
                }
            }
        }
    }
}

/// The names of the classes that have lost a country.
fn narrowed_classes(before: &Fleet, after: &Fleet) -> Vec<String> {
    let mut narrowed = Vec::new();
    for (index, class) in before.classes.iter().enumerate() {
        let service = after.service(&before.services[class.service.at()].name);
        let Some(same) = service.and_then(|service| after.class_of(service, class.name.as_str())) else { continue };
        if !class.permitted.is_within(&after.classes[same.at()].permitted) {
            narrowed.push(before.class_name(index.into()));
        }
    }
    narrowed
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
        let now = Mono(0) + Millis(hours * Millis::HOUR.0);
        if let Some(is_synced) = is_synced {
            watch.observe(Connected { name: "e1", is_synced }, fleet, now);
        }
        watch.forget_absent(now);
        let mut uses = Uses::new();
        watch.add_outdated(fleet, &mut uses);
        uses.len()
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
