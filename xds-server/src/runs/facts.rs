//! Describes each cluster as a candidate for a batch's runs.
//!
//! A pod is priced like a worker's replica: as one instance or, in a fleet without pools, as one request a second.

use super::reports::{AgentReport, Reports, SILENCE};
use super::{NodeCountries, wire};
use tidegate_controller::{Model, Now};
use tidegate_domain::{Batch, ClusterIx, Health, Millis, Mono, MoveKind, PathFrom, PicoDollars, RegionIx};
use tidegate_planner::cost::InstancePrice;
use tidegate_proto::v1::job_report::Phase;
use tidegate_runs::{ClusterFacts, Facts, Rates};

const MILLIGRAMS_PER_TONNE: u64 = 1_000_000_000;
/// How long after its start a server waits for the agent of a better cluster.
const RECONNECT_WAIT: Millis = Millis(5_000);

/// The sources of the facts.
pub(super) struct Sources<'a> {
    pub(super) model: &'a Model,
    pub(super) reports: &'a Reports,
    pub(super) nodes: &'a dyn NodeCountries,
    pub(super) now: Now,
    /// Since when agents could report to this server.
    pub(super) listening_since: Mono,
}

impl Sources<'_> {
    pub(super) fn facts(&self, batch: &Batch, incarnation: u64) -> Facts {
        let clusters = (0..self.model.fleet.kubernetes.clusters.len()).map(ClusterIx::from);
        Facts {
            now_ms: self.now.wall.0,
            incarnation,
            observing: self.model.fleet.is_observing(),
            safe_to_run_twice: batch.safe_to_run_twice,
            just_started: self.now.mono.since(self.listening_since) < RECONNECT_WAIT,
            clusters: clusters.map(|index| self.cluster(batch, index)).collect(),
        }
    }

    fn cluster(&self, batch: &Batch, index: ClusterIx) -> ClusterFacts {
        let Model { fleet, mask, intents, state, .. } = self.model;
        let cluster = &fleet.kubernetes.clusters[index.at()];
        let region = cluster.region;
        let country = fleet.regions[region.at()].jurisdiction;
        let agent = self.reports.fresh(&cluster.name, self.now.mono);
        let report = agent.and_then(|agent| agent.cron_job(&batch.cron_job));

        let allows = |kind: MoveKind| fleet.permits(batch.class, region) && mask.allows(batch.class, country, kind);
        // A withheld country keeps its running Jobs, and gets no new ones.
        let is_withheld = mask.withholds(batch.class, country);
        let may_stay = is_withheld || MoveKind::ALL.iter().any(|kind| allows(*kind));

        let has_left = agent.is_some_and(|agent| !agent.is_connected);
        let lacks_access = !fleet.is_observing() && report.is_some_and(|report| !report.access_error.is_empty());
        let is_impaired = state.apis.iter().any(|impairment| impairment.provider == fleet.provider_of(region));

        let service = fleet.classes[batch.class.at()].service;
        let mut drains = intents.drains.iter().filter(|drain| drain.is_active(self.now.wall));
        ClusterFacts {
            name: cluster.name.to_string(),
            region: fleet.regions[region.at()].name.to_string(),
            country: country.to_string(),
            permitted: batch.clusters.contains(&index) && may_stay,
            denied_by_policy: is_withheld || !allows(MoveKind::Safety),
            has_forbidden_node: self.has_forbidden_node(batch, index),
            healthy: !(self.has_down_verdict(region) || is_impaired || has_left || lacks_access),
            down: agent.is_none() && self.may_replace_runs_in(region),
            drained: drains.any(|drain| drain.covers(fleet, service, region)),
            room: agent.map(|agent| self.room(batch, index, agent)),
            over_carbon_ceiling: self.may_exceed_ceiling(batch, region),
            rates: self.rates(region),
            deleted_with_pods: report.map(|report| report.deleted_with_pods.clone()).unwrap_or_default(),
            report: report.filter(|report| report.is_current).map(wire::report),
        }
    }

    fn has_forbidden_node(&self, batch: &Batch, cluster: ClusterIx) -> bool {
        let fleet = &self.model.fleet;
        let permitted = &fleet.classes[batch.class.at()].permitted;
        self.nodes.in_cluster(fleet, cluster).into_iter().any(|country| !permitted.contains(country))
    }

    fn has_down_verdict(&self, region: RegionIx) -> bool {
        let state = &self.model.state;
        let provider = self.model.fleet.provider_of(region);
        let verdicts = [state.regions.get(region.at()), state.providers.get(provider.at())];
        verdicts.into_iter().flatten().any(|(health, _)| *health == Health::Down)
    }

    /// Whether the planner would replace `safeToRunTwice` workers of a silent cluster in `region`.
    fn may_replace_runs_in(&self, region: RegionIx) -> bool {
        let paths = &self.model.state.paths;
        let is_cut_off = paths.iter().any(|path| path.to == region && matches!(path.from, PathFrom::Group(_)));
        let has_listened = self.now.mono.since(self.listening_since) >= SILENCE;
        let is_automatic = self.model.intents.automation.safety.is_on(self.now.wall);
        has_listened && is_automatic && (is_cut_off || self.has_down_verdict(region))
    }

    /// The pods that fit under `podsMax` and, unless the cluster adds nodes, within the agent's headroom.
    fn room(&self, batch: &Batch, index: ClusterIx, agent: &AgentReport) -> u32 {
        // A cell's own fleet may have only its share of the cluster.
        let cluster = &self.model.whole_fleet.kubernetes.clusters[index.at()];
        let pools = self.model.fleet.pools().filter(|(_, pool)| pool.cluster == index);
        let replicas = pools.filter_map(|(pool, _)| self.model.pods.pools.get(pool.at())).map(|pool| pool.replicas);
        let jobs = agent.cron_jobs.iter().flat_map(|report| &report.jobs);
        let job_pods = jobs.filter(|job| job.phase() == Phase::Running).map(|job| job.parallelism);
        let unclaimed = replicas.chain(job_pods).fold(cluster.pods_max, u32::saturating_sub);
        match agent.cron_job(&batch.cron_job).and_then(|report| report.headroom) {
            Some(headroom) if !cluster.node_autoscaling => unclaimed.min(headroom),
            _ => unclaimed,
        }
    }

    /// The last known milligrams per kWh, because an outage may take the feed with it.
    fn intensity(&self, region: RegionIx) -> Option<u64> {
        let pool = self.model.fleet.economics.as_ref()?.pool(region)?;
        let reading = self.model.economy.quotes.get(region.at()).and_then(|quote| quote.carbon);
        reading.map(|reading| reading.value).or(pool.carbon)
    }

    fn may_exceed_ceiling(&self, batch: &Batch, region: RegionIx) -> bool {
        let workload = self.model.fleet.economics.as_ref().and_then(|economics| economics.workload(batch.class));
        let Some(ceiling) = workload.and_then(|workload| workload.carbon_ceiling) else { return false };
        self.intensity(region).is_none_or(|milligrams| milligrams > ceiling)
    }

    fn rates(&self, region: RegionIx) -> Rates {
        let fleet = &self.model.fleet;
        let Some(economics) = fleet.economics.as_ref().filter(|economics| !economics.pools.is_empty()) else {
            let hourly = fleet.regions[region.at()].cost_per_million.mul_div(3_600, 1_000_000);
            return Rates { microdollars_per_pod_hour: microdollars(hourly), ..Rates::default() };
        };
        let Some(pool) = economics.pool(region) else { return Rates::default() };
        let quote = self.model.economy.quotes.get(region.at()).copied().unwrap_or_default();
        let price = InstancePrice::of(economics, pool, &quote);
        let hourly = price.now() + economics.carbon_price.mul_div(price.carbon, MILLIGRAMS_PER_TONNE);
        let intensity = self.intensity(region);
        Rates {
            microdollars_per_pod_hour: if price.until > self.now.wall { microdollars(hourly) } else { None },
            milligrams_per_pod_hour: (intensity.is_some() && pool.watts > 0).then_some(price.carbon),
            grams_per_kwh: intensity.and_then(|milligrams| u32::try_from(milligrams / 1_000).ok()),
        }
    }
}

fn microdollars(price: PicoDollars) -> Option<u64> {
    u64::try_from(price.0 / 1_000_000).ok()
}
