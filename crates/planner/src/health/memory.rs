//! The state machine from the current vote outcome to the verdict: down quickly, up slowly, and Unknown without a
//! quorum.
//!
//! Also aggregates endpoint health into region and provider health.

use super::electorate::Finding;
use tidegate_domain::{EndpointHealth, Health, Millis, Mono, ServiceIx};

/// Sentinel for `EndpointHealth::well_since`: the endpoint is not Healthy only because there was no quorum, or because
/// its region or provider is Down. No quorum ever saw it fail, so it skips the recovery delay.
pub(crate) const PRESUMED_WELL: Mono = Mono(0);

/// Sentinel for `EndpointHealth::well_since`: no quorum has voted on the endpoint since the server learned of it. The
/// first quorum takes effect immediately, but there is no Healthy state yet that fewer votes could maintain.
const NEVER_JUDGED: Mono = Mono(1);

/// The next state of one endpoint, based on its own votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) health: Health,
    pub(super) well_since: Option<Mono>,
    /// When the same votes would give a different result.
    pub(super) wake: Option<Mono>,
}

/// Whether `was` has never been evaluated.
pub(super) fn unjudged(was: &EndpointHealth) -> bool {
    *was == EndpointHealth::default()
}

/// Whether no quorum has ever voted on the endpoint.
pub(super) fn never_judged(health: &EndpointHealth) -> bool {
    health.health == Health::Unknown && (unjudged(health) || health.well_since == Some(NEVER_JUDGED))
}

/// The transition table for one endpoint: (previous verdict, vote outcome) → new verdict.
#[inline]
pub(super) fn step(was: &EndpointHealth, finding: Finding, now: Mono, up_after: Millis) -> Step {
    let unknown = |since: Mono| was.health == Health::Unknown && was.well_since == Some(since);
    let was_well = was.health == Health::Healthy || unknown(PRESUMED_WELL);
    let new = unjudged(was) || unknown(NEVER_JUDGED);
    let presumed = was_well || new;
    let to = |health| Step { health, well_since: None, wake: None };
    match finding {
        // Go down immediately.
        Finding::Down { .. } => to(Health::Down),
        Finding::Thin if was_well => to(Health::Healthy),
        Finding::Open | Finding::Thin => {
            let kept = if was_well { Some(PRESUMED_WELL) } else { new.then_some(NEVER_JUDGED) };
            Step { well_since: kept, ..to(Health::Unknown) }
        }
        Finding::Slow if presumed || was.health == Health::Degraded => to(Health::Degraded),
        // Recovering to Degraded takes as long as recovering to Healthy.
        Finding::Slow => match was.since + up_after {
            due if now >= due => to(Health::Degraded),
            due => Step { wake: Some(due), ..to(was.health) },
        },
        Finding::Well if presumed => to(Health::Healthy),
        // Recover only after being healthy without interruption.
        Finding::Well => {
            let start = was.well_since.unwrap_or(now);
            let due = start + up_after;
            if start == PRESUMED_WELL || now >= due {
                to(Health::Healthy)
            } else {
                Step { health: was.health, well_since: Some(start), wake: Some(due) }
            }
        }
    }
}

/// Counts of one region's endpoints by health.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Census {
    pub(super) all: u32,
    down: u32,
    unknown: u32,
    degraded: u32,
    service: Option<ServiceIx>,
    services: bool,
    down_service: Option<ServiceIx>,
    down_services: bool,
}

/// A region is Down when this percentage of its endpoints is.
pub const REGION_DOWN_PERCENT: u64 = 60;

/// Whether `n` of `all` reaches [`REGION_DOWN_PERCENT`].
pub(super) fn enough(n: u32, all: u32) -> bool {
    all > 0 && u64::from(n) * 100 >= u64::from(all) * REGION_DOWN_PERCENT
}

impl Census {
    pub(super) fn add(&mut self, service: ServiceIx, health: Health) {
        self.all += 1;
        self.services |= *self.service.get_or_insert(service) != service;
        match health {
            Health::Down => {
                self.down += 1;
                self.down_services |= *self.down_service.get_or_insert(service) != service;
            }
            Health::Unknown => self.unknown += 1,
            Health::Degraded => self.degraded += 1,
            Health::Healthy => {}
        }
    }
    /// A region without endpoints has nothing that could fail: Healthy.
    pub(super) fn health(&self) -> Health {
        let fallen = enough(self.down, self.all);
        if fallen && (!self.services || self.down_services) {
            Health::Down
        } else if self.unknown > 0 && !fallen && enough(self.down + self.unknown, self.all) {
            Health::Unknown
        } else if enough(self.degraded, self.all)
            || (self.degraded > 0 && self.degraded + self.down + self.unknown == self.all)
        {
            Health::Degraded
        } else {
            Health::Healthy
        }
    }
}

/// The health of a provider, from its regions that have endpoints. It is Down if two of them are, or all.
pub(super) fn provider_health(regions: impl Iterator<Item = Health>) -> Health {
    let (mut all, mut down, mut unknown, mut degraded) = (0_u32, 0_u32, 0_u32, 0_u32);
    for h in regions {
        all += 1;
        match h {
            Health::Down => down += 1,
            Health::Unknown => unknown += 1,
            Health::Degraded => degraded += 1,
            Health::Healthy => {}
        }
    }
    if down > 0 && down >= all.min(2) {
        Health::Down
    } else if unknown * 2 > all || (unknown > 0 && unknown + down == all) {
        Health::Unknown
    } else if degraded > 0 && degraded + down + unknown == all {
        Health::Degraded
    } else {
        Health::Healthy
    }
}
