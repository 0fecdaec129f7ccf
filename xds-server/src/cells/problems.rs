//! The alarms about cells, for `status`, metrics and alerts.

use super::render::{self, Snapshot};
use crate::app::App;
use crate::runtime::lock;
use tidegate_cells::{DRAINS_MAX, Phase};
use tidegate_controller::{CELL_REACHABLE_WITHIN, Model};
use tidegate_domain::{Backends, ClassIx, Drain, Fleet, RegionIx};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ProblemKind {
    Silent,
    NotEnforced,
    QuotaLent,
    DrainConflict,
    NotActive,
}

impl ProblemKind {
    pub(crate) const ALL: [Self; 5] =
        [Self::Silent, Self::NotEnforced, Self::QuotaLent, Self::DrainConflict, Self::NotActive];

    /// The metric's label, and the alert.
    pub(crate) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Silent => ("silent", "TidegateCellSilent"),
            Self::NotEnforced => ("not_enforced", "TidegateNotEnforced"),
            Self::QuotaLent => ("quota_lent", "TidegateQuotaLent"),
            Self::DrainConflict => ("drain_conflict", "TidegateDrainConflict"),
            Self::NotActive => ("not_active", "TidegateCellNotActive"),
        }
    }
}

pub(crate) fn all(app: &App, model: &Model) -> Vec<(ProblemKind, String)> {
    let unusable = lock(&app.cells.unusable).clone();
    let unusable =
        unusable.map(|why| (ProblemKind::NotActive, format!("this cell cannot follow the global store: {why}")));
    let Some(snapshot) = Snapshot::of(model) else { return unusable.into_iter().collect() };
    let state = snapshot.state;
    let mut problems = Vec::from_iter(unusable);
    problems.extend(not_active(&snapshot).map(|why| (ProblemKind::NotActive, why)));
    for (name, _) in state.others().filter(|(name, _)| snapshot.silence(name) >= CELL_REACHABLE_WITHIN) {
        let errors = lock(&app.cells.link_errors);
        let urls = model.fleet.cell(name).into_iter().flat_map(|cell| &cell.servers);
        let cause = urls.filter_map(|url| Some(format!(" ({url}: {})", errors.get(url)?))).next().unwrap_or_default();
        problems.push((ProblemKind::Silent, format!("cell {name} is silent{cause}")));
    }
    let ahead = state.others().filter(|(_, report)| report.is_some_and(|report| report.head > state.head.sequence));
    problems.extend(ahead.map(|(name, _)| {
        (
            ProblemKind::NotEnforced,
            format!("cell {name} has a newer change than this cell has read in the global store"),
        )
    }));
    if !state.may_publish() {
        return problems;
    }
    let revision = (format!("revision {}", model.fleet.revision), snapshot.revision());
    let denies =
        snapshot.denies().into_iter().map(|deny| (format!("deny {} of {}", deny.id, deny.country), deny.enforcement));
    for (what, enforcement) in denies.chain([revision]).filter(|(_, enforcement)| !enforcement.enforced) {
        let message = format!("{what} is not enforced: waiting for cell {}", enforcement.waiting_for.join(", "));
        problems.push((ProblemKind::NotEnforced, message));
    }
    let mut lent: Vec<_> = snapshot.quotas().into_iter().filter(|quota| quota.lent_milli_rps > 0).collect();
    lent.dedup_by(|a, b| a.region == b.region);
    problems.extend(lent.into_iter().map(|quota| {
        let message = format!(
            "the quotas of {} exceed its safe utilisation by {}",
            quota.region,
            render::rps(quota.lent_milli_rps)
        );
        (ProblemKind::QuotaLent, message)
    }));
    problems.extend(conflicts(&model.fleet, &model.intents.drains).map(|why| (ProblemKind::DrainConflict, why)));
    if model.intents.drains.len() >= DRAINS_MAX {
        let message =
            format!("{DRAINS_MAX} drains are active; any more that other cells have made wait until one ends");
        problems.push((ProblemKind::DrainConflict, message));
    }
    problems
}

fn not_active(Snapshot { state, .. }: &Snapshot) -> Option<String> {
    let awaited = state.awaited().join(", ");
    let why = match state.phase {
        _ if state.may_publish() => return None,
        Phase::Undeclared => "the committed configuration does not declare it".to_owned(),
        Phase::Joining if state.own.version.incarnation == 0 => {
            "other servers may be running under its name; check --cell and --store".to_owned()
        }
        Phase::Joining if !awaited.is_empty() => {
            format!("it has yet to hear cell {awaited}; evict a cell that is gone")
        }
        Phase::Joining => "it has yet to register in the global store".to_owned(),
        Phase::Active | Phase::Standalone => "its first plan waits for quota from the other cells".to_owned(),
    };
    Some(format!("cell {} publishes no routes: {why}", state.name))
}

/// The classes for which the drains of several cells cover every permitted region. No cell would have accepted them all.
fn conflicts<'a>(fleet: &'a Fleet, drains: &'a [Drain]) -> impl Iterator<Item = String> + 'a {
    let backends = Backends::of(fleet);
    let classes = (0..fleet.classes.len()).map(ClassIx::from).filter(|_| drains.len() > 1);
    classes.filter_map(move |class| {
        let hosts = backends
            .members(fleet)
            .filter(|(_, e, backend)| *backend == backends.of_class(class) && fleet.permits(class, e.region));
        let covering =
            |region: RegionIx| drains.iter().find(|d| d.covers(fleet, fleet.classes[class.at()].service, region));
        let mut ids = hosts.map(|(_, e, _)| covering(e.region).map(|drain| drain.id)).collect::<Option<Vec<u64>>>()?;
        ids.sort_unstable();
        ids.dedup();
        let named: Vec<String> = ids.iter().map(|id| format!("#{id}")).collect();
        (ids.len() > 1).then(|| {
            format!(
                "drains {} leave {} no region, so its traffic stays; restore one",
                named.join(" and "),
                fleet.class_name(class)
            )
        })
    })
}
