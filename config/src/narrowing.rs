//! Separates a narrowing of residency from the rest of a configuration change, so that it can be committed first.
//!
//! Servers rebuild the fleet from its stored files, so the result is the old files with the narrowing written in.
//!
//! Each kind of narrowing applies this first:
//!
//! - A class's `permitted` loses a country: the countries that both configurations permit. If none of them has an
//!   endpoint, the new list.
//! - Requests get another class with fewer countries: the service's `classes` and `unmatched`, or the sidecar's
//!   `outbound`.
//! - The policy denies a move that it allowed: the whole new policy.
//!
//! The narrowing becomes a revision of its own, which stays if the rest fails. If it cannot be separated, failing
//! probes are only warnings.

use crate::bundle::is_bundle_file;
use crate::compare::permitted_for_request;
use crate::document::{Document, documents};
use crate::hosts::DomainIndex;
use crate::read::has_extension;
use crate::{Loaded, load_documents};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{ClassIx, ClassMatch, Fleet, Jurisdiction, Permitted, RestoreLimits, Service};
use tidegate_yaml::Node;

/// A fleet and the files that it was loaded from.
type Sources<'a> = (&'a Fleet, &'a [(String, Vec<u8>)]);

/// The parts of a change that take a country away from some requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Narrowing {
    /// Services with a class that loses a country.
    restricted: BTreeSet<String>,
    /// Services and sidecars that give some requests a class with fewer countries.
    reclassified: BTreeSet<String>,
    sidecars: BTreeSet<String>,
    /// DNS names whose `classes` gain one that forbids an edge.
    dns_names: BTreeSet<String>,
    /// Whether the new policy denies a move that the old one allows.
    policy: bool,
}

impl Narrowing {
    /// Finds the narrowing between two fleets, if any. Only the caller can evaluate whether the `policy` narrows.
    ///
    /// Requests that merely lose their class are not a narrowing. That is what a mistyped `match` looks like, and a
    /// canary must be able to catch it.
    #[must_use]
    pub fn between(old: &Fleet, new: &Fleet, policy: bool) -> Option<Self> {
        let mut found = Self { policy, dns_names: narrowed_dns_names(old, new), ..Self::default() };
        let permitted = |class: ClassIx| &new.classes[class.at()].permitted;
        // Whether requests move from the class `before` to another class, `after`, that lacks one of its countries.
        let is_stricter = |old_service: &Service, before: Option<ClassIx>, after: Option<ClassIx>| {
            let Some(after) = after else { return false };
            let is_same_class = before.is_some_and(|before| old.class_name(before) == new.class_name(after));
            !is_same_class && !permitted_for_request(old, old_service, before).is_within(permitted(after))
        };
        for new_service in &new.services {
            let Some(service) = old.service(&new_service.name) else { continue };
            let old_service = &old.services[service.at()];
            for class in &new_service.classes {
                let before = old.class_of(service, new.classes[class.at()].name.as_str());
                if before.is_some_and(|before| !old.classes[before.at()].permitted.is_within(permitted(*class))) {
                    found.restricted.insert(new_service.name.to_string());
                }
            }
            let selectors = [(old, old_service), (new, new_service)].into_iter().flat_map(|(fleet, service)| {
                service.classes.iter().map(|class| Some(&fleet.classes[class.at()].matched_by))
            });
            let gets_stricter_class = |selector| {
                is_stricter(old_service, selected(old, old_service, selector), selected(new, new_service, selector))
            };
            // `None` stands for the requests that match no selector.
            if selectors.chain([None]).any(gets_stricter_class) {
                found.reclassified.insert(new_service.name.to_string());
            }
        }
        for sidecar in &new.sidecars {
            let old_sidecars = old.sidecars.iter().filter(|other| other.name == sidecar.name);
            for before in old_sidecars.flat_map(|other| &other.outbound) {
                let Some(after) = sidecar.outbound.iter().find(|after| after.port == before.port) else { continue };
                let old_service = &old.services[before.service.at()];
                if is_stricter(old_service, before.class.or(old_service.unmatched), after.class) {
                    found.sidecars.insert(sidecar.name.to_string());
                }
            }
        }
        (found != Self::default()).then_some(found)
    }

    /// Returns the old configuration with only this narrowing applied. `None` if that is not a valid configuration,
    /// for example because the remaining countries have only new endpoints.
    #[must_use]
    pub fn apply(&self, old: Sources, new: Sources) -> Option<Loaded> {
        // A class normally keeps only the countries that both fleets permit. If it trades all of its usable countries
        // for others, that would leave it unserved, so a second attempt gives it the new countries at once.
        let (new_fleet, _) = new;
        [false, true].into_iter().find_map(|may_widen| {
            let files = self.rewrite(old, new, may_widen)?;
            let loaded = load_documents(files).ok()?;
            let remaining_narrowing = Self::between(&loaded.fleet, new_fleet, false);
            remaining_narrowing.is_none().then_some(loaded)
        })
    }

    /// The old files as (path, text), with the narrowed documents and policy taken from the new ones.
    fn rewrite(&self, old: Sources, new: Sources, may_widen: bool) -> Option<Vec<(String, String)>> {
        let (old_fleet, old_files) = old;
        let (new_fleet, new_files) = new;
        let mut files = Vec::new();
        let mut new_documents = BTreeMap::new();
        for (path, bytes) in new_files {
            let text = String::from_utf8_lossy(bytes);
            if !is_policy_file(path) {
                new_documents.extend(documents(&text).map(|document| (kind_and_name(&document), document.text)));
            } else if self.policy {
                files.push((path.clone(), text.into_owned()));
            }
        }
        let policies = new_documents.iter().filter(|((kind, _), _)| self.policy && kind == "Policy");
        files.extend(policies.map(|((_, name), text)| (format!("policy-{name}.narrowed.yaml"), text.clone())));
        for (path, bytes) in old_files {
            let text = String::from_utf8_lossy(bytes).into_owned();
            if is_policy_file(path) {
                if !self.policy {
                    files.push((path.clone(), text));
                }
                continue;
            }
            let mut rewritten = Vec::new();
            for mut document in documents(&text) {
                let id = kind_and_name(&document);
                let kind = id.0.as_str();
                let name = id.1.as_str();
                // The keys to copy from the new document. A restricted service copies none: `restrict` edits it below.
                let keys: &[&str] = match kind {
                    "Policy" if self.policy => continue,
                    "Sidecar" if self.sidecars.contains(name) => &["outbound"],
                    "DnsName" if self.dns_names.contains(name) => &["classes"],
                    "Service" if self.reclassified.contains(name) => &["classes", "unmatched"],
                    "Service" if self.restricted.contains(name) => &[],
                    _ => {
                        rewritten.push(document.text);
                        continue;
                    }
                };
                let source = tidegate_yaml::parse(new_documents.get(&id)?).ok()?;
                let spec = document.root.get_mut("spec")?;
                let source = source.get("spec")?;
                keys.iter().for_each(|key| spec.set(key, source.get(key).cloned()));
                if kind == "Service" {
                    restrict(spec, source, name, old_fleet, new_fleet, may_widen)?;
                }
                rewritten.push(document.root.to_document());
            }
            if !rewritten.is_empty() {
                files.push((path.clone(), rewritten.join("---\n")));
            }
        }
        Some(files)
    }
}

/// Finds what the fleet of a `backup` permits beyond that of the `files`. Both must have their policy applied.
#[must_use]
pub fn restore_limits(backup: &Fleet, files: &Fleet) -> RestoreLimits {
    let places = countries_in_both(backup, files);
    let domains = DomainIndex::of(files);
    let mut limits = RestoreLimits::default();
    for (index, class) in backup.classes.iter().enumerate() {
        let name = backup.class_name(index.into());
        let services = succeeding_services(&backup.services[class.service.at()], files, &domains);
        if services.is_empty() {
            limits.unknown.insert(name);
            continue;
        }
        let successors: Vec<ClassIx> =
            services.into_iter().flat_map(|service| successors(backup, index.into(), files, service)).collect();
        for (country, in_files) in places.iter().filter(|(country, _)| class.permitted.contains(*country)) {
            if successors.iter().any(|successor| !files.classes[successor.at()].permitted.contains(*in_files)) {
                limits.withheld.insert((name.clone(), *country));
            }
        }
    }
    limits
}

/// The country of each region and group that `old` uses, and its country in `new`, which may have corrected it.
fn countries_in_both(old: &Fleet, new: &Fleet) -> BTreeSet<(Jurisdiction, Jurisdiction)> {
    let mut pairs = BTreeSet::new();
    let serving = old.regions.iter().filter(|region| !region.vantage_only);
    for region in serving.chain(old.storage_regions().map(|region| &old.regions[region.at()])) {
        let same = new.regions.iter().find(|other| other.name == region.name).unwrap_or(region);
        pairs.insert((region.jurisdiction, same.jurisdiction));
    }
    for group in &old.groups {
        let same = new.groups.iter().find(|other| other.name == group.name).unwrap_or(group);
        pairs.insert((group.jurisdiction, same.jurisdiction));
    }
    pairs
}

/// The service of `new` with the name of `old`, or else those that now receive its domains: at its listener's address if
/// any does, and otherwise at any.
fn succeeding_services<'a>(old: &'a Service, new: &'a Fleet, domains: &DomainIndex<'a>) -> Vec<&'a Service> {
    if let Some(service) = new.service(&old.name) {
        return vec![&new.services[service.at()]];
    }
    let mut found = Vec::new();
    for domain in &old.domains {
        match domains.receiver(&old.listener.address, old.listener.port, domain) {
            Some(service) => found.push(service),
            None => found.extend(new.receiving_services(domain).iter().map(|service| &new.services[service.at()])),
        }
    }
    found
}

/// The classes of `new_service` whose countries bound those of `class`: the one with its name or selector, and those that
/// take some of its requests. If none has either, any of them could be it.
fn successors(old: &Fleet, class: ClassIx, new: &Fleet, new_service: &Service) -> Vec<ClassIx> {
    let old_class = &old.classes[class.at()];
    let old_service = &old.services[old_class.service.at()];
    let classes = || new_service.classes.iter().copied();
    let by_name = classes().find(|other| new.classes[other.at()].name == old_class.name);
    let by_selector = classes().find(|other| new.classes[other.at()].matched_by.includes(&old_class.matched_by));
    let Some(same) = by_name.or(by_selector) else { return new_service.classes.clone() };
    let mut found = vec![same];
    let selectors = new_service.classes.iter().map(|other| Some(&new.classes[other.at()].matched_by));
    for selector in selectors.chain([Some(&old_class.matched_by), None]) {
        if selected(old, old_service, selector) == Some(class) {
            found.extend(selected(new, new_service, selector));
        }
    }
    found
}

/// The names whose `classes` gain one that forbids an edge. A name without that list follows its services, whose own
/// narrowing covers it.
fn narrowed_dns_names(old: &Fleet, new: &Fleet) -> BTreeSet<String> {
    let mut narrowed = BTreeSet::new();
    for (index, before) in old.ingress.names.iter().enumerate().filter(|(_, name)| name.lists_classes) {
        let Some(after) = new.ingress.name(&before.name) else { continue };
        let listed_before: BTreeSet<String> = before.classes.iter().map(|class| old.class_name(*class)).collect();
        let mut added = new.ingress.names[after.at()].classes.clone();
        added.retain(|class| !listed_before.contains(&new.class_name(*class)));
        for edge in before.edges().filter(|edge| old.is_eligible(index.into(), *edge)) {
            let country = old.ingress.edges[edge.at()].jurisdiction;
            if added.iter().any(|class| !new.classes[class.at()].permitted.contains(country)) {
                narrowed.insert(before.name.clone());
            }
        }
    }
    narrowed
}

fn is_policy_file(path: &str) -> bool {
    has_extension(path, "rego") || is_bundle_file(path)
}

/// The class of the requests that match only `selector`, or nothing.
fn selected(fleet: &Fleet, service: &Service, selector: Option<&ClassMatch>) -> Option<ClassIx> {
    let matches = |class: &ClassIx| {
        let matched_by = &fleet.classes[class.at()].matched_by;
        *matched_by == ClassMatch::All || selector.is_some_and(|selector| matched_by.includes(selector))
    };
    service.classes.iter().copied().find(matches).or(service.unmatched)
}

fn kind_and_name(document: &Document) -> (String, String) {
    (document.header_text("kind").to_owned(), document.header_text("name").to_owned())
}

/// Limits each class of a service's `spec` to the countries that both fleets permit.
fn restrict(spec: &mut Node, source: &Node, service: &str, old: &Fleet, new: &Fleet, may_widen: bool) -> Option<()> {
    if spec.get("classes").is_none() {
        spec.set("classes", source.get("classes").cloned());
    }
    for class in spec.get_mut("classes")?.items_mut() {
        let name = class.get("name")?.text()?;
        let permitted = |fleet: &Fleet| {
            let service_index = fleet.service_named(service)?;
            let class = fleet.class_of(service_index, name)?;
            Some(fleet.classes[class.at()].permitted.clone())
        };
        let (Some(before), Some(after)) = (permitted(old), permitted(new)) else { continue };
        let own = old.endpoints_of(old.service_named(service)?);
        let mut serving = own.map(|e| old.regions[e.region.at()].jurisdiction);
        let may_widen = may_widen && !serving.any(|country| before.contains(country) && after.contains(country));
        let countries: Vec<String> = match (&before, &after) {
            (Permitted::Anywhere, Permitted::Anywhere) => continue,
            (_, Permitted::Only(set)) if may_widen && !before.is_within(&after) => {
                set.iter().map(ToString::to_string).collect()
            }
            (Permitted::Only(set), other) | (other, Permitted::Only(set)) => {
                set.iter().filter(|country| other.contains(**country)).map(ToString::to_string).collect()
            }
        };
        class.set("permitted", tidegate_yaml::parse(&format!("{countries:?}")).ok());
    }
    Some(())
}
