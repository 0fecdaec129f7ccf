//! Describes what a reload would change, and guards against accidentally removing a class, a DNS name or many
//! endpoints.
//!
//! Every key is compared (see `facts`). Widenings, where traffic may be served somewhere new, are also listed
//! separately for the operator to review: a larger permitted set, requests that get another class or service, a
//! redirect, a DNS name that leads to more countries, or a region, endpoint or client group in another jurisdiction.

mod batches;
mod followers;
mod names;
mod overlaps;
mod reassigned;
mod removed_limits;

pub use removed_limits::removed_limits;

use crate::diagnostic::{Diagnostic, Severity};
use crate::facts::{self, endpoint_fact, facts};
use crate::redirects;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tidegate_domain::{Bps, ClassIx, ClassMatch, Cluster, Fleet, IpNet, Jurisdiction, Permitted, Route, Service};

/// Largest share of endpoints that a reload may remove without `--yes-remove`.
const REMOVE_MAX_BPS: u64 = 2_500;

/// The differences between two fleets, by name because their indexes differ.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Change {
    /// Whether the two have the same revision.
    pub same: bool,
    /// Removed classes, as `service/class`.
    pub dropped_classes: Vec<String>,
    /// New classes, as `service/class`.
    pub added_classes: Vec<String>,
    /// Number of endpoints in the old fleet.
    pub endpoints_before: usize,
    /// Endpoints whose address is not in the new fleet, as `name (host:port)`.
    pub removed_endpoints: Vec<String>,
    /// Endpoints whose address was not in the old fleet.
    pub added_endpoints: Vec<String>,
    /// Workers, batches and workloads with volumes that are removed from a cluster, as `workload in cluster`. Their pods
    /// would keep running unobserved.
    pub abandoned_workers: Vec<String>,
    /// DNS names that are removed, or whose zone is. The records that lead clients to them still exist.
    pub dropped_dns_names: Vec<String>,
    /// Messages describing traffic that may now be served somewhere new.
    pub widenings: Vec<String>,
    /// Messages describing traffic that may no longer be served somewhere.
    pub narrowings: Vec<String>,
    /// Other new objects, such as `Region aws/us-east-1`.
    pub added: Vec<String>,
    /// Other removed objects.
    pub removed: Vec<String>,
    /// Changed keys, such as `class payroll/eu priority: 0 -> 1`.
    pub changes: Vec<String>,
}

impl Change {
    /// The share of the old endpoints that is removed.
    #[must_use]
    pub fn removed_share(&self) -> Bps {
        if self.endpoints_before == 0 {
            return Bps::ZERO;
        }
        Bps::clamped((self.removed_endpoints.len() as u64 * 10_000).div_ceil(self.endpoints_before as u64))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.same {
            return writeln!(f, "no change");
        }
        for (prefix, lines) in [
            ("WIDENS  ", &self.widenings),
            ("narrows ", &self.narrowings),
            ("drops   ", &self.dropped_classes),
            ("adds    ", &self.added_classes),
            ("removes ", &self.removed_endpoints),
            ("adds    ", &self.added_endpoints),
            ("removes ", &self.removed),
            ("adds    ", &self.added),
            ("changes ", &self.changes),
        ] {
            for line in lines {
                writeln!(f, "{prefix}{}", tidegate_process::terminal::escape(line))?;
            }
        }
        Ok(())
    }
}

/// Compares two validated fleets.
#[must_use]
pub fn compare(old: &Fleet, new: &Fleet) -> Change {
    let before = classes(old);
    let after = classes(new);
    let mut change =
        Change { same: old.has_same_configuration(new), endpoints_before: old.endpoints.len(), ..Change::default() };
    change.dropped_classes = before.keys().filter(|k| !after.contains_key(*k)).cloned().collect();
    change.added_classes = after.keys().filter(|k| !before.contains_key(*k)).cloned().collect();
    for (name, old_set) in &before {
        if let Some(new_set) = after.get(name) {
            compare_permitted(name, old_set, new_set, &mut change);
        }
    }
    let before = addresses(old);
    let after = addresses(new);
    change.removed_endpoints = before.iter().filter(|(k, _)| !after.contains_key(*k)).map(|(_, v)| v.clone()).collect();
    change.added_endpoints = after.iter().filter(|(k, _)| !before.contains_key(*k)).map(|(_, v)| v.clone()).collect();
    for service in &new.services {
        if let Some(known) = old.service(&service.name) {
            let was = FleetService { fleet: old, service: &old.services[known.at()] };
            compare_requests(was, FleetService { fleet: new, service }, &mut change);
        }
    }
    reassigned::compare_hosts(old, new, &mut change);
    reassigned::compare_endpoints(old, new, &mut change);
    names::compare_names(old, new, &mut change);
    names::compare_edge_addresses(old, new, &mut change);
    followers::compare_followers(old, new, &mut change);
    compare_sidecars(old, new, &mut change);
    compare_redirects(old, new, &mut change);
    change.abandoned_workers = abandoned_workers(old, new);
    batches::compare_batches(old, new, &mut change);
    change.dropped_dns_names = names::dropped_names(old, new);
    compare_jurisdictions(old, new, &mut change);
    all_keys(old, new, &mut change);
    let nothing_listed = Change { same: change.same, endpoints_before: change.endpoints_before, ..Change::default() };
    if !change.same && change == nothing_listed {
        // An empty result would look like no change. The facts cover every key, so only the order can differ.
        change.changes.push(format!("the order of declarations (revision {} -> {})", old.revision, new.revision));
    }
    change
}

/// A service, and the fleet to which its indexes refer.
#[derive(Clone, Copy)]
struct FleetService<'a> {
    fleet: &'a Fleet,
    service: &'a Service,
}

impl<'a> FleetService<'a> {
    /// Whether a request whose token is not verified can get a wider class than the token selects.
    fn loses_class_without_token(self) -> bool {
        let Self { fleet, service } = self;
        let is_exposed = |class: ClassIx| {
            let has_wider_fallback = service.unmatched.is_some_and(|other| !fleet.is_class_within(other, class));
            has_wider_fallback || fleet.wider_class_without_header(class).is_some()
        };
        let is_selected_by_token =
            |class: &ClassIx| matches!(fleet.classes[class.at()].matched_by, ClassMatch::Claim { .. });
        service.classes.iter().copied().filter(is_selected_by_token).any(is_exposed)
    }

    /// The cookie for which proxies refuse such a request.
    fn guarded_cookie(self) -> Option<&'a str> {
        let cookie = self.service.jwt.as_ref()?.cookie.as_deref()?;
        self.loses_class_without_token().then_some(cookie)
    }

    /// The cookie whose token proxies verify.
    fn token_cookie(self) -> Option<&'a str> {
        self.service.jwt.as_ref()?.from.cookie.as_deref()
    }

    /// The query parameter whose token proxies verify.
    fn token_param(self) -> Option<&'a str> {
        self.service.jwt.as_ref()?.from.query_param.as_deref()
    }

    fn classes_by_selector(self) -> BTreeMap<ClassMatch, ClassIx> {
        self.service.classes.iter().map(|c| (self.fleet.classes[c.at()].matched_by.clone(), *c)).collect()
    }

    /// How the service treats the requests that select `class`, or that select none.
    fn treatment(self, class: Option<ClassIx>) -> Treatment {
        let class = class.or(self.service.unmatched);
        Treatment {
            class: class.map(|class| self.fleet.class_name(class)),
            permitted: permitted_for_request(self.fleet, self.service, class),
        }
    }
}

/// The class of one kind of request, and where it may be served.
struct Treatment {
    class: Option<String>,
    permitted: Permitted,
}

impl fmt::Display for Treatment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let countries = facts::permitted(&self.permitted);
        match (&self.class, &self.permitted) {
            (Some(name), _) => write!(f, "served as {name} ({countries})"),
            (None, Permitted::Only(set)) if set.is_empty() => write!(f, "refused"),
            (None, _) => write!(f, "served where every class may be ({countries})"),
        }
    }
}

/// Compares where each kind of request may be served, because it may now match another class.
fn compare_requests(old: FleetService, new: FleetService, change: &mut Change) {
    let name = &new.service.name;
    let before = old.classes_by_selector();
    let after = new.classes_by_selector();
    let selectors: BTreeSet<&ClassMatch> = before.keys().chain(after.keys()).collect();
    for selector in selectors {
        let requests = format!("{name}: requests with {}", facts::matched(selector));
        let was = old.treatment(class_for(&before, selector));
        let is = new.treatment(class_for(&after, selector));
        compare_treatment(&requests, &was, &is, change);
    }
    let requests = format!("{name}: requests that match no class");
    compare_treatment(&requests, &old.treatment(None), &new.treatment(None), change);
    overlaps::compare(old, new, change);
    reassigned::compare_backends(old, new, change);
    let selects_by_header = after.keys().any(|by| matches!(by, ClassMatch::Header { .. }));
    if selects_by_header && let Some(sender) = newly_trusted(old.service, new.service) {
        change.widenings.push(format!("{name}: {sender} may now set the class header"));
    }
    compare_guarded_cookie(old, new, change);
    compare_token_locations(old, new, change);
}

/// The class that the requests with `selector` select.
fn class_for(classes: &BTreeMap<ClassMatch, ClassIx>, selector: &ClassMatch) -> Option<ClassIx> {
    let including = || classes.iter().find(|(own, _)| own.includes(selector)).map(|(_, class)| class);
    classes.get(selector).or_else(including).copied()
}

/// Finds the cookie whose requests got a wider class than their token selects, and that proxies now refuse.
fn compare_guarded_cookie(old: FleetService, new: FleetService, change: &mut Change) {
    let Some(cookie) = new.guarded_cookie() else { return };
    let was_ignored = ![old.guarded_cookie(), old.token_cookie()].contains(&Some(cookie));
    if was_ignored && old.loses_class_without_token() {
        let name = &new.service.name;
        change.narrowings.push(format!("{name}: a token in the cookie `{cookie}` is now refused, and was ignored"));
    }
}

/// Finds the cookies and query parameters whose tokens proxies now ignore, so that their requests get a wider class.
fn compare_token_locations(old: FleetService, new: FleetService, change: &mut Change) {
    if !new.loses_class_without_token() && !overlaps::has_unequal_token_classes(new) {
        return;
    }
    let name = &new.service.name;
    let mut report = |location: String, was: &str| {
        change.widenings.push(format!("{name}: a token in the {location} is now ignored, and was {was}"));
    };
    for (cookie, was) in [(old.guarded_cookie(), "refused"), (old.token_cookie(), "verified")] {
        if let Some(cookie) = cookie
            && ![new.guarded_cookie(), new.token_cookie()].contains(&Some(cookie))
        {
            report(format!("cookie `{cookie}`"), was);
        }
    }
    // Proxies refuse an `access_token` that they do not verify.
    if let Some(param) = old.token_param()
        && ![new.token_param(), Some("access_token")].contains(&Some(param))
    {
        report(format!("query parameter `{param}`"), "verified");
    }
}

/// The first sender whose class header only the new listener trusts.
fn newly_trusted(old: &Service, new: &Service) -> Option<String> {
    if old.listener.settings.lets_anyone_set_class() {
        return None;
    }
    if new.listener.settings.lets_anyone_set_class() {
        return Some("any client".to_owned());
    }
    let old_hops = old.listener.settings.trusted_hops.as_ref()?;
    let new_hops = new.listener.settings.trusted_hops.as_ref()?;
    let is_added = |range: &&IpNet| !old_hops.ranges.iter().any(|known| known.contains(*range));
    new_hops.ranges.iter().find(is_added).map(ToString::to_string)
}

/// Compares the class of the requests that a sidecar sends to each service.
fn compare_sidecars(old: &Fleet, new: &Fleet, change: &mut Change) {
    for old_sidecar in &old.sidecars {
        let Some(new_sidecar) = new.sidecars.iter().find(|sidecar| sidecar.name == old_sidecar.name) else { continue };
        for before in &old_sidecar.outbound {
            let Some(after) = new_sidecar.outbound.iter().find(|after| after.port == before.port) else { continue };
            let from = FleetService { fleet: old, service: &old.services[before.service.at()] };
            let to = FleetService { fleet: new, service: &new.services[after.service.at()] };
            let requests = format!("sidecar {}: requests to port {}", new_sidecar.name, after.port);
            compare_treatment(&requests, &from.treatment(before.class), &to.treatment(after.class), change);
        }
    }
}

/// Finds new or changed redirects that take a restricted class to a wider one, or out of the fleet.
fn compare_redirects(old: &Fleet, new: &Fleet, change: &mut Change) {
    for leak in redirects::leaks(new) {
        let service = &new.services[leak.service.at()];
        let route = &service.routes[leak.route];
        let is_same = |other: &Route| other.covers(route) && other.redirects() == route.redirects();
        let existed = old.service(&service.name).is_some_and(|was| old.services[was.at()].routes.iter().any(is_same));
        if !existed {
            change.widenings.push(leak.describe(new));
        }
    }
}

/// Compares the old and new class of one kind of request. If the class is the same, its own entry reports any widening.
fn compare_treatment(requests: &str, before: &Treatment, after: &Treatment, change: &mut Change) {
    if before.class.is_some() && before.class == after.class {
        return;
    }
    let line = format!("{requests} are now {after} and were {before}");
    if !after.permitted.is_within(&before.permitted) {
        change.widenings.push(line);
    } else if !before.permitted.is_within(&after.permitted) {
        change.narrowings.push(line);
    }
}

/// Where a request of `class` may be served; without a class, the intersection over all classes of the service.
pub(crate) fn permitted_for_request(fleet: &Fleet, service: &Service, class: Option<ClassIx>) -> Permitted {
    let permitted = |c: &ClassIx| fleet.classes[c.at()].permitted.clone();
    match class {
        Some(class) => permitted(&class),
        None => service.classes.iter().map(permitted).fold(Permitted::Anywhere, |all, next| match (all, next) {
            (Permitted::Anywhere, other) | (other, Permitted::Anywhere) => other,
            (Permitted::Only(a), Permitted::Only(b)) => Permitted::Only(a.intersection(&b).copied().collect()),
        }),
    }
}

/// Finds regions, client groups and clusters whose jurisdiction changed, and classes that clients may now choose.
fn compare_jurisdictions(old: &Fleet, new: &Fleet, change: &mut Change) {
    let mut report = |subject: String, before: Option<Jurisdiction>, after: Jurisdiction| {
        if let Some(before) = before.filter(|before| *before != after) {
            change.widenings.push(format!("{subject} jurisdiction is now {after} and was {before}"));
        }
    };
    for region in &new.regions {
        let before = old.region(&region.name).map(|r| old.regions[r.at()].jurisdiction);
        report(format!("{}: its", region.name), before, region.jurisdiction);
    }
    for group in &new.groups {
        let before = old.group(&group.name).map(|g| old.groups[g.at()].jurisdiction);
        report(format!("clients of {}: their", group.name), before, group.jurisdiction);
    }
    let country = |fleet: &Fleet, cluster: &Cluster| fleet.regions[cluster.region.at()].jurisdiction;
    for cluster in &new.kubernetes.clusters {
        let before = old.kubernetes.clusters.iter().find(|c| c.name == cluster.name).map(|c| country(old, c));
        report(format!("cluster {}: its", cluster.name), before, country(new, cluster));
    }
    let client_can_set = |fleet: &Fleet| -> BTreeMap<String, bool> {
        (0..fleet.classes.len()).map(|i| (fleet.class_name(i.into()), fleet.classes[i].client_can_set)).collect()
    };
    let before = client_can_set(old);
    for (name, can_set) in client_can_set(new) {
        if can_set && before.get(&name) == Some(&false) {
            change.widenings.push(format!("{name}: a client may now choose this class by itself"));
        }
    }
}

/// Compares every key of every object, so that no difference is missed.
fn all_keys(old: &Fleet, new: &Fleet, change: &mut Change) {
    let mut before = facts(old);
    let mut after = facts(new);
    // Classes and endpoints have lists of their own.
    let listed: BTreeSet<String> = [old, new].into_iter().flat_map(facts::class_and_endpoint_objects).collect();
    let other = |object: &&String| !listed.contains(*object);
    change.removed = before.keys().filter(|k| !after.contains_key(*k)).filter(other).cloned().collect();
    change.added = after.keys().filter(|k| !before.contains_key(*k)).filter(other).cloned().collect();
    // "adds Access" would not tell a reviewer who becomes an admin, so its keys are listed even if one fleet lacks it.
    before.entry(facts::ACCESS_OBJECT.to_owned()).or_default();
    after.entry(facts::ACCESS_OBJECT.to_owned()).or_default();
    for (object, keys) in &after {
        let Some(old_keys) = before.get(object) else { continue };
        // Changes to a permitted set are reported as widenings or narrowings.
        let names: BTreeSet<&String> = keys.keys().chain(old_keys.keys()).collect();
        for key in names.into_iter().filter(|key| *key != "permitted") {
            let old_value = old_keys.get(key).map_or("none", String::as_str);
            let value = keys.get(key).map_or("none", String::as_str);
            if old_value != value {
                change.changes.push(format!("{object} {key}: {old_value} -> {value}"));
            }
        }
    }
}

/// Rejects a reload that removes a class, a DNS name, a worker's cluster, or more than 25 % of the endpoints, unless
/// `yes_remove` is set. Returns every violation.
pub fn guard(change: &Change, yes_remove: bool) -> Result<(), Vec<Diagnostic>> {
    let mut violations = Vec::new();
    let mut refuse = |key: &str, what: String| {
        let hint = "restore it, or repeat with --yes-remove".to_owned();
        let severity = Severity::Error;
        violations.push(Diagnostic { file: String::new(), line: None, key: key.to_owned(), what, hint, severity });
    };
    for class in &change.dropped_classes {
        refuse(class, "the reload drops this residency class".to_owned());
    }
    for name in &change.dropped_dns_names {
        refuse(name, "the reload removes this DNS name or its zone, so its clients would find no edge".to_owned());
    }
    for worker in &change.abandoned_workers {
        refuse(worker, "replicas there would keep running unobserved: drain the cluster first".to_owned());
    }
    let limit = Bps::clamped(REMOVE_MAX_BPS);
    if change.removed_share() > limit {
        let removed = change.removed_endpoints.len();
        let all = change.endpoints_before;
        refuse("endpoints", format!("the reload removes {removed} of {all} endpoints, more than {limit}"));
    }
    if violations.is_empty() || yes_remove { Ok(()) } else { Err(violations) }
}

/// See [`Change::abandoned_workers`].
fn abandoned_workers(old: &Fleet, new: &Fleet) -> Vec<String> {
    let remaining: BTreeSet<_> = new.pools().map(|(pool, _)| new.pool_key(pool)).collect();
    let removed = old.pools().map(|(pool, _)| pool).filter(|pool| {
        let worker = old.placement_of(*pool);
        let runs_in_one_cluster = worker.is_worker() || worker.volumes.is_some();
        if !runs_in_one_cluster || !old.permits(worker.classes[0], old.cluster_of(*pool).region) {
            return false;
        }
        let is_cluster_removed = !remaining.contains(&old.pool_key(*pool));
        is_cluster_removed && new.kubernetes.placements.iter().any(|placement| placement.name == worker.name)
    });
    removed.map(|pool| old.pool_name(pool)).collect()
}

fn classes(fleet: &Fleet) -> BTreeMap<String, Permitted> {
    (0..fleet.classes.len()).map(|i| (fleet.class_name(i.into()), fleet.classes[i].permitted.clone())).collect()
}

/// Endpoints keyed by address, since names may be derived from list positions.
fn addresses(fleet: &Fleet) -> BTreeMap<String, String> {
    let shown = |e: &tidegate_domain::Endpoint| match e.is_discovered() {
        true => format!("{} (discovered pods)", e.name),
        false => format!("{} ({}:{})", e.name, e.host, e.port),
    };
    fleet.endpoints.iter().map(|e| (endpoint_fact(e, fleet), shown(e))).collect()
}

fn compare_permitted(name: &str, before: &Permitted, after: &Permitted, change: &mut Change) {
    let join = |set: &BTreeSet<_>| facts::permitted(&Permitted::Only(set.clone()));
    match (before, after) {
        (Permitted::Anywhere, Permitted::Anywhere) => {}
        (Permitted::Only(_), Permitted::Anywhere) => change.widenings.push(format!("{name}: now permitted anywhere")),
        (Permitted::Anywhere, Permitted::Only(set)) => {
            change.narrowings.push(format!("{name}: now permitted in {} only", join(set)));
        }
        (Permitted::Only(before), Permitted::Only(after)) => {
            let added: BTreeSet<_> = after.difference(before).copied().collect();
            let removed: BTreeSet<_> = before.difference(after).copied().collect();
            if !added.is_empty() {
                change.widenings.push(format!("{name}: now permitted in {} too", join(&added)));
            }
            if !removed.is_empty() {
                change.narrowings.push(format!("{name}: no longer permitted in {}", join(&removed)));
            }
        }
    }
}
