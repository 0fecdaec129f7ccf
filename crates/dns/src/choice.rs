//! Chooses the edges and addresses with which a name answers.
//!
//! Every choice is among the name's members, so it is always permitted. It is empty only if the name has no member.

use crate::table::{Edge, Member, NameEntry, Table, Target};
use std::collections::BTreeMap;
use std::net::IpAddr;
use tidegate_domain::EdgeStatus;

/// 100%, in basis points.
const FULL: u64 = 10_000;
/// The order in which edges are used where the plan's shares give no answer.
const PREFERENCE: [EdgeStatus; 4] = [EdgeStatus::Usable, EdgeStatus::Drained, EdgeStatus::NoRoute, EdgeStatus::Down];
/// The order in which live edges replace one that fails this instance's probes. A live edge with the status `Down` has
/// recovered since the plan was made. One without a route would only refuse its clients, so it replaces nothing.
const REPLACEMENTS: [EdgeStatus; 3] = [EdgeStatus::Usable, EdgeStatus::Down, EdgeStatus::Drained];

/// The result of this instance's own probes of a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reachability {
    /// Not probed yet, or this host cannot probe it.
    #[default]
    Unknown,
    Passing,
    Failing,
}

/// This instance's own probe results, by group and host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProbeResults(BTreeMap<String, BTreeMap<String, Reachability>>);

impl ProbeResults {
    pub fn set(&mut self, group: &str, host: &str, reachability: Reachability) {
        self.0.entry(group.to_owned()).or_default().insert(host.to_owned(), reachability);
    }

    #[must_use]
    pub fn get(&self, group: &str, host: &str) -> Reachability {
        self.0.get(group).and_then(|hosts| hosts.get(host)).copied().unwrap_or_default()
    }

    /// An edge passes if any target does. Unknown targets do not keep it from failing, because a host without IPv6
    /// never learns about an edge's IPv6 addresses.
    fn of_edge(&self, edge: &Edge) -> Reachability {
        let has = |wanted| edge.targets.iter().any(|target| self.get(&edge.group, &target.host) == wanted);
        if has(Reachability::Passing) {
            Reachability::Passing
        } else if has(Reachability::Failing) {
            Reachability::Failing
        } else {
            Reachability::Unknown
        }
    }
}

/// An edge with which a name answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    /// Position in [`Table::edges`].
    pub edge: usize,
    /// Its weight in the draw, in basis points. At least 1.
    pub share: u32,
}

/// The edges with which `name` answers. `own` is `None` while the plan of a leader is followed.
///
/// Own probes change the choice only if an edge that the plan uses fails them. If no other edge is alive, the plan
/// stays: the likeliest cause is that this instance is cut off.
#[must_use]
pub fn choose(table: &Table, name: &NameEntry, own: Option<&ProbeResults>) -> Vec<Choice> {
    let planned = planned(name);
    let Some(own) = own else { return planned };
    if planned.iter().all(|choice| own.of_edge(&table.edges[choice.edge]) != Reachability::Failing) {
        return planned;
    }
    let replacements = best_tier(name, &REPLACEMENTS, |member| is_alive(table, member, Some(own)));
    if replacements.is_empty() { planned } else { replacements }
}

/// The plan's shares. A plan has none for a name if it predates the name, or if all its edges in use are forbidden.
fn planned(name: &NameEntry) -> Vec<Choice> {
    let all = name.members.iter().map(|member| Choice { edge: member.edge, share: u32::from(member.share.get()) });
    let with_share: Vec<Choice> = all.filter(|choice| choice.share > 0).collect();
    if with_share.is_empty() { best_tier(name, &PREFERENCE, |_| true) } else { with_share }
}

fn is_alive(table: &Table, member: &Member, own: Option<&ProbeResults>) -> bool {
    match own.map_or(Reachability::Unknown, |own| own.of_edge(&table.edges[member.edge])) {
        Reachability::Passing => true,
        Reachability::Failing => false,
        Reachability::Unknown => member.status != EdgeStatus::Down,
    }
}

/// The first tier of the candidates that have the first of `statuses`, by their configured weights.
fn best_tier(name: &NameEntry, statuses: &[EdgeStatus], is_candidate: impl Fn(&Member) -> bool) -> Vec<Choice> {
    for status in statuses {
        let mut members: Vec<&Member> = name.members.iter().filter(|member| member.status == *status).collect();
        members.retain(|member| is_candidate(member));
        let Some(tier) = members.iter().map(|member| member.tier).min() else { continue };
        members.retain(|member| member.tier == tier);
        let total: u64 = members.iter().map(|member| u64::from(member.weight)).sum();
        let share = |member: &Member| (u64::from(member.weight) * FULL / total).max(1) as u32;
        return members.into_iter().map(|member| Choice { edge: member.edge, share: share(member) }).collect();
    }
    Vec::new()
}

/// The type of address that a query is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    pub(crate) fn includes(self, address: IpAddr) -> bool {
        address.is_ipv4() == (self == Self::V4)
    }
}

/// The addresses of `edge` that an answer gives out: the live ones, or all if none is live.
///
/// IPv6 is different. If only an edge's IPv6 addresses are dead, it gives out none, so that clients use IPv4.
pub(crate) fn addresses(edge: &Edge, family: Family, own: Option<&ProbeResults>) -> Vec<IpAddr> {
    let live = live_addresses(edge, family, own);
    let can_use_ipv4 = family == Family::V6 && !live_addresses(edge, Family::V4, own).is_empty();
    if !live.is_empty() || can_use_ipv4 {
        return live;
    }
    edge.targets.iter().filter_map(|target| target.address).filter(|address| family.includes(*address)).collect()
}

fn live_addresses(edge: &Edge, family: Family, own: Option<&ProbeResults>) -> Vec<IpAddr> {
    // An edge that fails as a whole is in use only because the name fails open, which means as planned.
    let own = own.filter(|own| own.of_edge(edge) != Reachability::Failing);
    let is_live = |target: &&Target| match own.map_or(Reachability::Unknown, |own| own.get(&edge.group, &target.host)) {
        Reachability::Passing => true,
        Reachability::Failing => false,
        Reachability::Unknown => !target.excluded,
    };
    let live = edge.targets.iter().filter(is_live).filter_map(|target| target.address);
    live.filter(|address| family.includes(*address)).collect()
}

/// Narrows a choice to the edges that have an address of `family`, so that no draw gives an empty answer. An edge
/// with a host name is assumed to have one.
///
/// If none has a live IPv4 address, another member replaces them, because many clients have no IPv6. That is not done
/// for IPv6: clients prefer it, so most of them would go to an edge that is drained or in reserve.
pub(crate) fn for_family(
    table: &Table,
    name: &NameEntry,
    chosen: &[Choice],
    family: Family,
    own: Option<&ProbeResults>,
) -> Vec<Choice> {
    let has_hostname = |edge: usize| table.edges[edge].hostname().is_some();
    let has_any = |edge: usize| has_hostname(edge) || !addresses(&table.edges[edge], family, own).is_empty();
    let has_live = |edge: usize| has_hostname(edge) || !live_addresses(&table.edges[edge], family, own).is_empty();
    let with_any: Vec<Choice> = chosen.iter().copied().filter(|choice| has_any(choice.edge)).collect();
    let with_live: Vec<Choice> = chosen.iter().copied().filter(|choice| has_live(choice.edge)).collect();
    if !with_live.is_empty() {
        return with_live;
    }
    if family == Family::V6 {
        return with_any;
    }
    let replacements = best_tier(name, &REPLACEMENTS, |member| has_live(member.edge) && is_alive(table, member, own));
    if !replacements.is_empty() {
        return replacements;
    }
    if with_any.is_empty() { best_tier(name, &PREFERENCE, |member| has_any(member.edge)) } else { with_any }
}

/// The edges to which a CNAME leads. A resolver uses one CNAME for every type of query, so it must lead to a live IPv4
/// address if the name has one.
pub(crate) fn for_cname(table: &Table, name: &NameEntry, own: Option<&ProbeResults>) -> Vec<Choice> {
    let chosen = choose(table, name, own);
    let with_ipv4 = for_family(table, name, &chosen, Family::V4, own);
    if with_ipv4.is_empty() { chosen } else { with_ipv4 }
}

/// Reweights a choice for the clients in `area`, who get the edges there if any is in use.
///
/// A drain or a failback changes an edge's share in steps. If the area's clients ignored that, they would all move in
/// one step. So an edge that has only a part of its configured share keeps only that part of them.
pub(crate) fn for_area(table: &Table, name: &NameEntry, chosen: &[Choice], area: &str) -> Vec<Choice> {
    let is_near = |choice: &Choice| table.edges[choice.edge].area == area;
    let near: Vec<Choice> = chosen.iter().copied().filter(is_near).collect();
    let far: Vec<Choice> = chosen.iter().copied().filter(|choice| !is_near(choice)).collect();
    let staying = near.iter().map(|choice| part_of_configured_share(name, *choice)).max().unwrap_or(0);
    let mut weighted = scaled(&near, staying);
    weighted.extend(scaled(&far, FULL - staying));
    weighted
}

/// The edge's share as a part of the share that it has when its whole tier is in use, in basis points.
fn part_of_configured_share(name: &NameEntry, choice: Choice) -> u64 {
    let Some(member) = name.members.iter().find(|member| member.edge == choice.edge) else { return FULL };
    let tier = name.members.iter().filter(|other| other.tier == member.tier);
    let total: u64 = tier.map(|other| u64::from(other.weight)).sum();
    let configured = (u64::from(member.weight) * FULL / total).max(1);
    (u64::from(choice.share) * FULL / configured).min(FULL)
}

/// Scales the shares so that they sum to about `total`.
fn scaled(choices: &[Choice], total: u64) -> Vec<Choice> {
    if total == 0 {
        return Vec::new();
    }
    let sum: u64 = choices.iter().map(|choice| u64::from(choice.share)).sum();
    let scale = |choice: &Choice| Choice { share: (u64::from(choice.share) * total / sum).max(1) as u32, ..*choice };
    choices.iter().map(scale).collect()
}
