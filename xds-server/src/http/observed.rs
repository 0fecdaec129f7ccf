//! `GET /v1/observed`. Outages and moves come from the journal, and everything else from this server's present state.

use super::auth::Caller;
use super::history::read;
use super::{JsonResult, Shared, task_failed};
use crate::runtime::clock;
use anyhow::Result;
use axum::Json;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_api::incidents::IncidentLine;
use tidegate_api::render::readiness::{abridged, loss_lines};
use tidegate_api::render::short_summary;
use tidegate_api::{
    FleetMode, IntendedMove, ItemKind, ObservedPeriod, ObservedReport, PodLocation, Protection, Readiness,
};
use tidegate_controller::{Model, keys};
use tidegate_domain::{Economics, Fleet, Jurisdiction, Millis, Permitted};
use tidegate_feeds::FeedKind;
use tidegate_store::record::{CountryUse, EntryBody, UseKind, decode_entry};
use tidegate_store::{OPS_MAX, Store};

const MOVES_MAX: usize = 100;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/observed", responses((status = 200, body = ObservedReport))))]
pub(super) async fn observed(_: Caller, app: Shared) -> JsonResult<ObservedReport> {
    let model = app.model()?;
    super::incidents::catch_up(&app).await?;
    let journal = Arc::clone(&app.incidents);
    let (period, moves) = match read(&app, move |store| journal.latest_observation(store, clock::wall().0)).await? {
        Some(observation) => (Some(observation.period), observation.moves),
        None => (None, Vec::new()),
    };
    let omitted_moves = moves.len().saturating_sub(MOVES_MAX);
    let intended_moves = read(&app, move |store| read_moves(store, &moves[omitted_moves..])).await?;
    let mut outages = app.incidents.list(usize::MAX).incidents;
    outages.retain(|incident| period.as_ref().is_some_and(|period| overlaps(incident, period)));
    outages.sort_by_key(|incident| incident.started_ms);

    let assessed = app.readiness().await;
    let readiness = if_acting(&assessed);
    // This visits every pool, which takes too long for an I/O thread.
    let shared_app = Arc::clone(&app.0);
    let shared_model = Arc::clone(&model);
    let uses = tokio::task::spawn_blocking(move || crate::audit::countries_in_use(&shared_app, &shared_model)).await;
    let pods = PodFindings::of(&model.fleet, &uses.map_err(|error| task_failed(&error))?);

    let mode = FleetMode::from(model.fleet.rules.mode);
    let mut report = ObservedReport {
        api_version: tidegate_api::VERSION.to_owned(),
        mode,
        period,
        outages,
        intended_moves,
        omitted_moves,
        intended_runs: crate::run_views::intended_runs(&app.runs.snapshot()),
        has_prices: prices(&model.fleet).is_some(),
        would_have_saved: None,
        withheld_moves: Vec::new(),
        forgone_micros: None,
        unprotected: loss_lines(&readiness, Protection::Unprotected),
        unverified: super::readiness::unverified(&readiness),
        forbidden_pods: pods.forbidden,
        unlocated_pods: pods.unlocated,
        assumptions: assumptions(&model),
    };
    if report.has_prices
        && let Ok(cost) = crate::cost::report(&model)
    {
        report.would_have_saved = cost.would_have_saved;
        let feeds = app.market.feeds(&model).feeds.into_iter();
        let files = feeds.filter(|feed| feed.kind == FeedKind::File.as_str()).map(|feed| feed.name);
        report.assumptions.extend(naming("figures come from a file, which may hold examples, in the feed", files));
        if mode == FleetMode::Failover {
            report.withheld_moves = crate::cost::withheld_moves(&model);
            let forgone = cost.accounts.iter().map(|account| account.forgone_micros);
            report.forgone_micros = Some(forgone.fold(0, i64::saturating_add));
        }
    }
    Ok(Json(report))
}

fn overlaps(incident: &IncidentLine, period: &ObservedPeriod) -> bool {
    incident.started_ms <= period.to_ms && incident.ended_ms.is_none_or(|ended| ended >= period.from_ms)
}

fn read_moves(store: &dyn Store, sequences: &[u64]) -> Result<Vec<IntendedMove>> {
    let mut moves = Vec::new();
    for batch in sequences.chunks(OPS_MAX) {
        let owned_keys: Vec<String> = batch.iter().copied().map(keys::journal).collect();
        let batch_keys: Vec<&str> = owned_keys.iter().map(String::as_str).collect();
        // A missing entry has been pruned a moment ago.
        for row in store.get_all(&batch_keys)?.into_iter().flatten() {
            let EntryBody::Decision(decision) = decode_entry(&row.value)?.body else { continue };
            let summary = short_summary(decision.id, &decision.summary);
            moves.push(IntendedMove { at_ms: decision.at.0, decision: decision.id, summary });
        }
    }
    Ok(moves)
}

/// Leaves out the mode, which fails for every loss and would hide what else each one lacks.
fn if_acting(readiness: &Readiness) -> Readiness {
    let mut readiness = readiness.clone();
    for loss in &mut readiness.losses {
        loss.items.retain(|item| item.kind != ItemKind::Mode);
        loss.protection = Protection::of(&loss.items);
    }
    readiness
}

#[derive(Debug, Default)]
struct PodFindings {
    forbidden: Vec<PodLocation>,
    unlocated: Vec<PodLocation>,
}

impl PodFindings {
    /// `uses` is keyed by the name of the class.
    fn of(fleet: &Fleet, uses: &BTreeMap<String, Vec<CountryUse>>) -> Self {
        let mut findings = Self::default();
        for (index, class) in fleet.classes.iter().enumerate() {
            let name = fleet.class_name(index.into());
            for used in uses.get(&name).into_iter().flatten() {
                findings.add(&name, &class.permitted, used);
            }
        }
        findings
    }

    fn add(&mut self, class: &str, permitted: &Permitted, used: &CountryUse) {
        if used.kind != UseKind::Pods || *permitted == Permitted::Anywhere {
            return;
        }
        let list = match used.country.as_deref().and_then(|code| Jurisdiction::new(code).ok()) {
            Some(country) if permitted.contains(country) => return,
            None if !used.is_foreign_node => &mut self.unlocated,
            Some(_) | None => &mut self.forbidden,
        };
        list.push(PodLocation { class: class.to_owned(), country: used.country.clone(), location: used.name.clone() });
    }
}

/// The cost model, if any class is evaluated by it.
fn prices(fleet: &Fleet) -> Option<&Economics> {
    fleet.economics.as_ref().filter(|economics| !economics.workloads.is_empty())
}

/// Nothing shows whether a configured figure is still one of the examples that `init` wrote, so all are named.
fn assumptions(model: &Model) -> Vec<String> {
    let fleet = &model.fleet;
    let placements = &fleet.kubernetes.placements;
    let mut all = Vec::new();
    let regions = fleet.regions.iter().filter(|region| region.is_estimated);
    let capacities = regions.map(|region| format!("{} ({})", region.name, region.capacity));
    all.extend(naming("`capacity` is an example or an estimate in", capacities));
    let estimated = placements.iter().filter(|placement| placement.is_estimated && !placement.is_follower());
    all.extend(naming("`perPod` is an example or an estimate for", estimated.map(|placement| placement.name.clone())));
    if fleet.is_observing() {
        all.push("without a feed or a declared `demand`, pods are assumed to run at full load".to_owned());
        let starts = placements.iter().map(|placement| format!("{} ({})", placement.name, placement.start_time));
        all.extend(naming("new pods are assumed to be ready after the `startTime` of", starts));
    }
    if let Some(economics) = prices(fleet) {
        all.extend(cost_assumptions(model, economics));
    } else {
        all.push("regions are ranked by `costPerMillion`, for which `init` writes examples".to_owned());
    }
    all
}

fn cost_assumptions(model: &Model, economics: &Economics) -> Vec<String> {
    let fleet = &model.fleet;
    let mut list_prices = Vec::new();
    let mut without_carbon = Vec::new();
    for pool in &economics.pools {
        let region = &fleet.regions[pool.region.at()].name;
        let quote = model.economy.quotes.get(pool.region.at()).copied().unwrap_or_default();
        if quote.on_demand.is_none() {
            list_prices.push(format!("{region} ({})", pool.list_price));
        }
        if quote.carbon.is_none() && pool.carbon.is_none() {
            without_carbon.push(region.to_string());
        }
    }
    let workloads = economics.workloads.iter();
    let sizes = workloads.map(|workload| format!("{} ({})", fleet.class_name(workload.class), workload.per_instance));
    let mut all = Vec::new();
    all.extend(naming("no feed confirms `listPrice`, which may be an example, in", list_prices));
    all.extend(naming("`perInstance` is not measured, and may be an example, for", sizes));
    all.extend(naming("carbon is unknown, and counts as zero, in", without_carbon));
    if economics.hour != Millis::HOUR {
        all.push(format!("this is a rehearsal: {} counts as one hour", economics.hour));
    }
    all
}

/// `statement`, followed by its subjects. `None` if there are none.
fn naming(statement: &str, subjects: impl IntoIterator<Item = String>) -> Option<String> {
    let subjects: Vec<String> = subjects.into_iter().collect();
    (!subjects.is_empty()).then(|| format!("{statement} {}", abridged(&subjects, ", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pods(name: &str, country: Option<&str>, is_foreign_node: bool) -> CountryUse {
        CountryUse { kind: UseKind::Pods, country: country.map(str::to_owned), is_foreign_node, name: name.to_owned() }
    }

    fn locations(pods: &[PodLocation]) -> Vec<&str> {
        pods.iter().map(|pods| pods.location.as_str()).collect()
    }

    #[test]
    fn pods_abroad_are_forbidden_and_those_of_a_silent_cluster_are_unlocated() {
        let germany = Permitted::Only([Jurisdiction::new("DE").unwrap()].into());
        let uses = [
            pods("home", Some("DE"), false),
            pods("abroad", Some("US"), false),
            pods("foreign node", None, true),
            pods("silent", None, false),
        ];
        let mut findings = PodFindings::default();
        for used in &uses {
            findings.add("shop/eu", &germany, used);
            findings.add("shop/public", &Permitted::Anywhere, used);
        }
        assert_eq!(locations(&findings.forbidden), ["abroad", "foreign node"]);
        assert_eq!(locations(&findings.unlocated), ["silent"]);
    }
}
