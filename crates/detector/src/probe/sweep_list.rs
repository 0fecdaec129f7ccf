//! A prober's share of the swept endpoints, in the order in which it probes them.

use crate::probe::hash::hash_name;
use crate::probe::target::{ProbeKind, Target};
use tidegate_domain::{CheckKind, HealthCheck};
use tidegate_proto::v1;

/// The settings that the endpoints of one service have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SweptGroup {
    check: HealthCheck,
    /// The user path as a check of its own.
    user_path: Option<HealthCheck>,
    tls: Option<v1::VerifiedTls>,
}

impl SweptGroup {
    pub(crate) fn new(check: HealthCheck, tls: Option<v1::VerifiedTls>) -> Self {
        Self { user_path: check.user_path_check(), check, tls }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SweptEndpoint {
    /// A hash of the name. Sorting by it spreads each region and service evenly over the sweep, and gives an endpoint
    /// the same place in every revision.
    pub(crate) order: u64,
    /// The index among the fleet's endpoints.
    pub(crate) index: u32,
    group: u32,
    name: Box<str>,
    host: Box<str>,
    port: u16,
}

impl SweptEndpoint {
    pub(crate) fn new(index: u32, group: u32, name: &str, host: &str, port: u16) -> Self {
        Self { order: hash_name(name), index, group, name: name.into(), host: host.into(), port }
    }

    fn sort_key(&self) -> (u64, &str) {
        (self.order, &*self.name)
    }
}

/// The validated sweep of a target list. An endpoint's *position* is its place in the order of the sweep.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SweepList {
    /// Probes per second, including those at the full rate.
    pub(crate) budget: u32,
    /// The gRPC URLs of all cells' servers, which need the results.
    pub servers: Vec<String>,
    pub(crate) endpoints: Vec<SweptEndpoint>,
    groups: Vec<SweptGroup>,
    /// The positions, sorted by the endpoints' indexes.
    by_index: Vec<u32>,
}

impl SweepList {
    /// Fails with the name of an endpoint whose name or index is not unique.
    pub(crate) fn new(
        budget: u32,
        servers: Vec<String>,
        groups: Vec<SweptGroup>,
        mut endpoints: Vec<SweptEndpoint>,
    ) -> Result<Self, String> {
        endpoints.sort_unstable_by(|a, b| a.sort_key().cmp(&b.sort_key()));
        if let Some(pair) = endpoints.windows(2).find(|pair| pair[0].name == pair[1].name) {
            return Err(pair[0].name.to_string());
        }
        let index_at = |position: u32| endpoints[position as usize].index;
        let mut by_index: Vec<u32> = (0..endpoints.len() as u32).collect();
        by_index.sort_unstable_by_key(|position| index_at(*position));
        if let Some(pair) = by_index.windows(2).find(|pair| index_at(pair[0]) == index_at(pair[1])) {
            return Err(endpoints[pair[0] as usize].name.to_string());
        }
        Ok(Self { budget, servers, endpoints, groups, by_index })
    }

    /// The number of endpoints.
    #[must_use]
    pub fn count(&self) -> usize {
        self.endpoints.len()
    }

    /// Each endpoint's IP address or host name.
    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().map(|endpoint| &*endpoint.host)
    }

    fn group(&self, position: usize) -> &SweptGroup {
        &self.groups[self.endpoints[position].group as usize]
    }

    /// The kinds of probe that an endpoint gets, its health check first.
    pub(crate) fn kinds(&self, position: usize) -> &'static [ProbeKind] {
        match self.group(position).user_path {
            Some(_) => &[ProbeKind::Health, ProbeKind::UserPath],
            None => &[ProbeKind::Health],
        }
    }

    pub(crate) fn check(&self, position: usize, kind: ProbeKind) -> &HealthCheck {
        let group = self.group(position);
        match (kind, &group.user_path) {
            (ProbeKind::UserPath, Some(user_path)) => user_path,
            _ => &group.check,
        }
    }

    /// The position of the endpoint with this index in the fleet.
    pub(crate) fn position_of_index(&self, index: u32) -> Option<usize> {
        let found = self.by_index.binary_search_by_key(&index, |position| self.endpoints[*position as usize].index);
        Some(self.by_index[found.ok()?] as usize)
    }

    /// The position here of the endpoint at `position` in `other`, if it is probed in the same way in both.
    pub(crate) fn position_of_same(&self, other: &Self, position: usize) -> Option<usize> {
        let theirs = &other.endpoints[position];
        let found = self.endpoints.binary_search_by(|ours| ours.sort_key().cmp(&theirs.sort_key())).ok()?;
        let ours = &self.endpoints[found];
        let is_same_address = ours.host == theirs.host && ours.port == theirs.port;
        // Like a target at the full rate, an endpoint keeps its state when only its TLS files change.
        (is_same_address && self.group(found).check == other.group(position).check).then_some(found)
    }

    /// The endpoint as a server would describe it in the sample, so that both get the same request.
    pub(crate) fn target(&self, position: usize) -> Target {
        let SweptEndpoint { name, host, port, .. } = &self.endpoints[position];
        let group = self.group(position);
        let mut check = group.check.clone();
        if let CheckKind::Http { host: sent, .. } | CheckKind::Grpc { host: sent, .. } = &mut check.kind {
            sent.get_or_insert_with(|| host.to_string());
        }
        if let Some(user_path) = &mut check.user_path {
            user_path.host.get_or_insert_with(|| host.to_string());
        }
        Target {
            endpoint: name.to_string(),
            host: host.to_string(),
            port: *port,
            check,
            assigned: true,
            sample: Vec::new(),
            tls: group.tls.clone(),
        }
    }
}
