//! Stage 5: finds the failures that are no verdict on an endpoint, a region or a provider.

mod api;
pub(crate) mod edges;
mod partition;
mod paths;
mod reachability;
pub(crate) mod unservable;

use crate::inputs::Inputs;
use crate::verdicts::Verdicts;
use crate::voters::Voters;
use crate::votes::Votes;
use crate::votes::views::RegionViews;
use edges::EdgeVerdicts;
use paths::PathFailures;
use tidegate_domain::{ApiImpairment, Partition, PathFailure, SuspectedPath};
use unservable::UnservableClasses;

/// The result of this stage.
#[derive(Debug)]
pub(crate) struct Findings {
    pub(crate) paths: Vec<PathFailure>,
    pub(crate) suspected_paths: Vec<SuspectedPath>,
    pub(crate) ended_paths: Vec<PathFailure>,
    pub(crate) apis: Vec<ApiImpairment>,
    pub(crate) partition: Option<Partition>,
    pub(crate) edges: EdgeVerdicts,
    pub(crate) unservable: UnservableClasses,
}

pub(crate) fn find(
    inputs: &Inputs<'_>,
    voters: &Voters<'_>,
    votes: &Votes<'_>,
    views: &RegionViews,
    verdicts: &Verdicts,
) -> Findings {
    let Verdicts { endpoints, regions, .. } = verdicts;
    let PathFailures { confirmed: mut paths, suspected } = paths::evaluate(inputs, votes, views, regions);
    let unreachable_services = reachability::evaluate(inputs, votes, &voters.own, endpoints, &paths);
    paths.extend(unreachable_services);
    paths.sort_unstable();
    Findings {
        suspected_paths: suspected,
        ended_paths: paths::ended(inputs, &paths),
        apis: api::evaluate(inputs, &voters.all),
        partition: partition::evaluate(inputs, regions),
        edges: edges::evaluate(inputs, &voters.all, &votes.visibility, regions, &paths),
        unservable: UnservableClasses::of(inputs.fleet, endpoints, regions, &votes.idle_pools, |e| {
            votes.endpoints[e].all_healthy
        }),
        paths,
    }
}
