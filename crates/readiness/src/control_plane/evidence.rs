//! Observations of the servers, their stores, the probers and the other cells.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_controller::{CELL_REACHABLE_WITHIN, Model};
use tidegate_domain::{Millis, Mono};

/// A fault counts only after this long, so that a restart fails no item.
pub const GRACE: Millis = Millis(8_000);
/// Observations older than this prove nothing.
pub(super) const MAX_AGE: Millis = Millis(10_000);

/// The control plane as one server sees it. The default has no observations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ControlPlaneEvidence {
    /// When everything except the stores was observed.
    pub observed: Option<Mono>,
    /// The servers that share this server's store, including itself.
    pub servers: Vec<Server>,
    /// When a server last appeared or disappeared. One that shuts down leaves `servers` at once.
    pub servers_changed: Mono,
    /// The operator has stated that the only server runs in none of the fleet's regions.
    pub is_outside_fleet: bool,
    pub store: Option<StoreEvidence>,
    /// `None` unless the global store is a separate one.
    pub global_store: Option<StoreEvidence>,
    /// The configured probers. One works if it can vote.
    pub probers: Vec<Member>,
    /// The other cells. One works if it is heard, which needs a leader and a usable store.
    pub cells: Vec<Member>,
    pub duplicates: Vec<DuplicateName>,
}

/// A server, store member, prober or cell.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    /// `HOST:PORT`, or empty.
    pub address: String,
    pub condition: ComponentHealth,
}

impl Member {
    #[must_use]
    pub fn new(name: impl Into<String>, condition: ComponentHealth) -> Self {
        Self { name: name.into(), address: String::new(), condition }
    }

    /// Its name and its problem, unless it works.
    pub(super) fn problem(&self) -> Option<String> {
        Some(format!("{}: {}", self.name, self.condition.problem()?))
    }
}

/// Whether a component could do its job in a failover.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ComponentHealth {
    #[default]
    Working,
    /// It could not be checked, for this reason.
    Unknown(String),
    Broken {
        problem: String,
        since: Mono,
    },
}

impl ComponentHealth {
    #[must_use]
    pub fn broken(problem: impl Into<String>, since: Mono) -> Self {
        Self::Broken { problem: problem.into(), since }
    }

    pub(super) fn works(&self) -> bool {
        *self == Self::Working
    }

    /// Whether it has been broken for longer than a restart takes.
    #[must_use]
    pub fn has_failed(&self, now: Mono) -> bool {
        matches!(self, Self::Broken { since, .. } if now.since(*since) >= GRACE)
    }

    #[must_use]
    pub fn problem(&self) -> Option<&str> {
        match self {
            Self::Working => None,
            Self::Unknown(problem) | Self::Broken { problem, .. } => Some(problem.as_str()),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Server {
    /// It works if it could take over as the leader, whatever its certificates.
    pub member: Member,
    /// Whole days until its first certificate expires, negative if one has. `None` without TLS.
    pub certificate_days: Option<i64>,
    /// Proxies, probers and agents that connected to it with a certificate that has expired since.
    pub expired_clients: Vec<String>,
    /// The names of the store members that do not answer it.
    pub unreachable_store_members: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreEvidence {
    pub observed: Mono,
    /// Whether the store as a whole accepts writes.
    pub condition: ComponentHealth,
    /// The voting members. The embedded store has none.
    pub members: Vec<Member>,
    /// Describes the members whose version is not supported.
    pub outdated: Vec<String>,
}

/// A name that several running processes use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DuplicateName {
    pub name: String,
    /// The address of each process.
    pub addresses: Vec<String>,
    pub since: Mono,
}

impl ControlPlaneEvidence {
    /// The probers and the other cells. The caller adds the servers and stores, and then applies a [`FaultHistory`].
    #[must_use]
    pub fn from_model(model: &Model, now: Mono) -> Self {
        let mut evidence = Self { observed: Some(now), ..Self::default() };
        for (index, vantage) in model.fleet.vantages.iter().enumerate() {
            let reason = model.ineligible_reason(index, now);
            let condition = reason.map_or(ComponentHealth::Working, |reason| ComponentHealth::broken(reason, now));
            evidence.probers.push(Member::new(vantage.name.as_str(), condition));
        }
        let Some(own) = &model.cell else { return evidence };
        for cell in model.fleet.cells.iter().filter(|cell| cell.name.as_str() != own.state.name) {
            let heard = own.heard.get(cell.name.as_str());
            let condition = if heard.is_some_and(|at| now.since(*at) < CELL_REACHABLE_WITHIN) {
                ComponentHealth::Working
            } else {
                ComponentHealth::broken("it is unreachable, or has no leader or no store", now)
            };
            evidence.cells.push(Member::new(cell.name.as_str(), condition));
        }
        evidence
    }
}

/// Remembers when each fault was first observed. A single observation cannot tell a restart from a lasting fault.
#[derive(Debug, Clone, Default)]
pub struct FaultHistory {
    first_seen: BTreeMap<String, Mono>,
    running_servers: BTreeSet<String>,
    servers_changed: Mono,
}

impl FaultHistory {
    /// Dates each fault in `evidence` back to its first observation, and forgets those that have ended.
    pub fn apply(&mut self, evidence: &mut ControlPlaneEvidence, now: Mono) {
        let earlier = std::mem::take(&mut self.first_seen);
        let mut backdate = |key: String, since: &mut Mono| {
            if let Some(first) = earlier.get(&key) {
                *since = (*since).min(*first);
            }
            self.first_seen.insert(key, *since);
        };
        for duplicate in &mut evidence.duplicates {
            backdate(format!("duplicate {}", duplicate.name), &mut duplicate.since);
        }
        let mut backdate_fault = |kind: &str, name: &str, condition: &mut ComponentHealth| {
            if let ComponentHealth::Broken { since, .. } = condition {
                backdate(format!("{kind} {name}"), since);
            }
        };
        for server in &mut evidence.servers {
            backdate_fault("server", &server.member.name, &mut server.member.condition);
        }
        for prober in &mut evidence.probers {
            backdate_fault("prober", &prober.name, &mut prober.condition);
        }
        for cell in &mut evidence.cells {
            backdate_fault("cell", &cell.name, &mut cell.condition);
        }
        for (kind, store) in [("store", &mut evidence.store), ("global-store", &mut evidence.global_store)] {
            let Some(store) = store else { continue };
            backdate_fault(kind, "", &mut store.condition);
            for member in &mut store.members {
                backdate_fault(kind, &member.name, &mut member.condition);
            }
        }

        // The entry of a dead server is deleted after a minute. That is no news, so broken servers are left out.
        let members = evidence.servers.iter().map(|server| &server.member);
        let running = members.filter(|member| !matches!(member.condition, ComponentHealth::Broken { .. }));
        let running: BTreeSet<String> = running.map(|member| member.name.clone()).collect();
        if running != self.running_servers {
            self.running_servers = running;
            self.servers_changed = now;
        }
        evidence.servers_changed = self.servers_changed;
    }
}
