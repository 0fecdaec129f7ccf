//! Separates a narrowing of residency from the rest of a configuration change, so that it can be committed first.
//!
//! Servers rebuild the fleet from its stored files, so the result is the old files with the narrowing written in.

use crate::bundle::is_bundle_file;
use crate::compare::permitted_for_request;
use crate::read::has_extension;
use crate::tree::{Node, Value};
use crate::{Loaded, load_documents, parse};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{ClassIx, ClassMatch, Fleet, Permitted, Service};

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
        let mut found = Self { policy, ..Self::default() };
        let permitted = |class: ClassIx| &new.classes[class.at()].permitted;
        let is_stricter = |was: &Service, before: Option<ClassIx>, after: Option<ClassIx>| {
            after.is_some_and(|after| {
                before.map(|class| old.class_name(class)) != Some(new.class_name(after))
                    && !permitted_for_request(old, was, before).is_within(permitted(after))
            })
        };
        for is in &new.services {
            let Some(service) = old.service(&is.name) else { continue };
            let was = &old.services[service.at()];
            for class in &is.classes {
                let before = old.class_of(service, new.classes[class.at()].name.as_str());
                if before.is_some_and(|before| !old.classes[before.at()].permitted.is_within(permitted(*class))) {
                    found.restricted.insert(is.name.to_string());
                }
            }
            let selectors = [(old, was), (new, is)].into_iter().flat_map(|(fleet, service)| {
                service.classes.iter().map(|class| Some(&fleet.classes[class.at()].matched_by))
            });
            if selectors.chain([None]).any(|by| is_stricter(was, selected(old, was, by), selected(new, is, by))) {
                found.reclassified.insert(is.name.to_string());
            }
        }
        for is in &new.sidecars {
            let before = old.sidecars.iter().filter(|was| was.name == is.name).flat_map(|was| &was.outbound);
            let mut ports = before.filter_map(|was| Some((was, is.outbound.iter().find(|is| is.port == was.port)?)));
            if ports.any(|(before, after)| {
                let was = &old.services[before.service.at()];
                is_stricter(was, before.class.or(was.unmatched), after.class)
            }) {
                found.sidecars.insert(is.name.to_string());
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
        [false, true].into_iter().find_map(|may_widen| {
            let loaded = load_documents(self.rewrite(old, new, may_widen)?).ok()?;
            Self::between(&loaded.fleet, new.0, false).is_none().then_some(loaded)
        })
    }

    fn rewrite(&self, old: Sources, new: Sources, may_widen: bool) -> Option<Vec<(String, String)>> {
        let (old_fleet, old_files) = old;
        let (new_fleet, new_files) = new;
        let mut files = Vec::new();
        let mut wanted = BTreeMap::new();
        for (path, bytes) in new_files {
            let text = String::from_utf8_lossy(bytes);
            if !is_policy_file(path) {
                wanted.extend(documents(&text));
            } else if self.policy {
                files.push((path.clone(), text.into_owned()));
            }
        }
        let policies = wanted.iter().filter(|((kind, _), _)| self.policy && kind == "Policy");
        files.extend(policies.map(|((_, name), text)| (format!("policy-{name}.narrowed.yaml"), text.clone())));
        for (path, bytes) in old_files {
            let text = String::from_utf8_lossy(bytes).into_owned();
            if is_policy_file(path) {
                if !self.policy {
                    files.push((path.clone(), text));
                }
                continue;
            }
            let mut kept = Vec::new();
            for (id, text) in documents(&text) {
                let kind = id.0.as_str();
                let name = id.1.as_str();
                let keys: &[&str] = match kind {
                    "Policy" if self.policy => continue,
                    "Sidecar" if self.sidecars.contains(name) => &["outbound"],
                    "Service" if self.reclassified.contains(name) => &["classes", "unmatched"],
                    "Service" if self.restricted.contains(name) => &[],
                    _ => {
                        kept.push(text);
                        continue;
                    }
                };
                let mut document = Node::parse(&text)?;
                let source = Node::parse(wanted.get(&id)?)?;
                let spec = document.get_mut("spec")?;
                let source = source.get("spec")?;
                keys.iter().for_each(|key| spec.set(key, source.get(key).cloned()));
                if kind == "Service" {
                    restrict(spec, source, name, old_fleet, new_fleet, may_widen)?;
                }
                kept.push(document.to_document());
            }
            if !kept.is_empty() {
                files.push((path.clone(), kept.join("---\n")));
            }
        }
        Some(files)
    }
}

fn is_policy_file(path: &str) -> bool {
    has_extension(path, "rego") || is_bundle_file(path)
}

/// The class of the requests that match only `selector`, or nothing.
fn selected(fleet: &Fleet, service: &Service, selector: Option<&ClassMatch>) -> Option<ClassIx> {
    let matches = |class: &ClassIx| {
        let matched_by = &fleet.classes[class.at()].matched_by;
        *matched_by == ClassMatch::All || Some(matched_by) == selector
    };
    service.classes.iter().copied().find(matches).or(service.unmatched)
}

/// The documents of a file, by kind and name.
fn documents(text: &str) -> impl Iterator<Item = ((String, String), String)> + use<> {
    parse::split(text).into_iter().map(|(_, text)| {
        let (_, kind) = parse::top_level(&text, "kind").unwrap_or_default();
        let (_, name) = parse::top_level(&text, "name").unwrap_or_default();
        ((kind, name), text)
    })
}

/// Limits each class of a service's `spec` to the countries that both fleets permit.
fn restrict(spec: &mut Node, source: &Node, service: &str, old: &Fleet, new: &Fleet, may_widen: bool) -> Option<()> {
    if spec.get("classes").is_none() {
        spec.set("classes", source.get("classes").cloned());
    }
    let Value::List(classes) = &mut spec.get_mut("classes")?.value else { return None };
    for class in classes {
        let name = class.get("name")?.text()?;
        let permitted = |fleet: &Fleet| {
            let class = fleet.class_of(fleet.service(&tidegate_domain::Name::new(service).ok()?)?, name)?;
            Some(fleet.classes[class.at()].permitted.clone())
        };
        let (Some(before), Some(after)) = (permitted(old), permitted(new)) else { continue };
        let own = old.endpoints.iter().filter(|e| old.services[e.service.at()].name.as_str() == service);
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
        class.set("permitted", Node::parse(&format!("{countries:?}")));
    }
    Some(())
}
