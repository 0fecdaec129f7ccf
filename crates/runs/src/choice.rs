//! Chooses a run's cluster, and says why each other one lost.

use crate::facts::{ClusterFacts, Rates};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Choice {
    pub cluster: String,
    pub region: String,
    pub country: String,
    /// The pods that are expected to run at once.
    pub pods: u32,
    pub rates: Rates,
    pub reason: Reason,
    pub rejected: Vec<Rejected>,
}

/// The winner's advantage over the next best cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    OnlyCandidate,
    MostRoom,
    UnderCarbonCeiling,
    Cheapest,
    Tie,
    /// The Job was found started.
    NotChosen,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rejected {
    pub cluster: String,
    pub why: Rejection,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rejection {
    Forbidden,
    DeniedByPolicy,
    ForbiddenNode,
    Unhealthy,
    Drained,
    Silent,
    NoCopy,
    LessRoom,
    OverCarbonCeiling,
    NoPrice,
    MoreExpensive,
    Tie,
}

/// Lower is better, and earlier fields count first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank<'a> {
    pods_without_room: u32,
    over_carbon_ceiling: bool,
    price: u64,
    grams_per_kwh: u32,
    name: &'a str,
}

fn rank(cluster: &ClusterFacts, pods: u32) -> Rank<'_> {
    Rank {
        pods_without_room: cluster.room.map_or(0, |room| pods.saturating_sub(room)),
        over_carbon_ceiling: cluster.over_carbon_ceiling,
        price: cluster.rates.microdollars_per_pod_hour.unwrap_or(u64::MAX),
        grams_per_kwh: cluster.rates.grams_per_kwh.unwrap_or(u32::MAX),
        name: &cluster.name,
    }
}

/// Why a cluster can take no run now.
#[must_use]
pub fn exclusion(cluster: &ClusterFacts) -> Option<Rejection> {
    if !cluster.permitted {
        Some(Rejection::Forbidden)
    } else if cluster.denied_by_policy {
        Some(Rejection::DeniedByPolicy)
    } else if cluster.has_forbidden_node {
        Some(Rejection::ForbiddenNode)
    } else if cluster.down || !cluster.healthy {
        Some(Rejection::Unhealthy)
    } else if cluster.drained {
        Some(Rejection::Drained)
    } else if cluster.report.is_none() {
        Some(Rejection::Silent)
    } else {
        None
    }
}

/// The cluster that a scheduled run of `pods` would go to now.
#[must_use]
pub fn choose(clusters: &[ClusterFacts], pods: u32) -> Option<Choice> {
    choose_among(clusters, pods, |cluster| cluster.cron_job().is_some_and(|cron_job| !cron_job.suspended))
}

pub(crate) fn choose_among(
    clusters: &[ClusterFacts],
    pods: u32,
    has_copy: impl Fn(&ClusterFacts) -> bool,
) -> Option<Choice> {
    let mut candidates = Vec::new();
    let mut rejected = Vec::new();
    for cluster in clusters {
        match exclusion(cluster).or_else(|| (!has_copy(cluster)).then_some(Rejection::NoCopy)) {
            Some(why) => rejected.push(Rejected { cluster: cluster.name.clone(), why }),
            None => candidates.push(cluster),
        }
    }
    candidates.sort_by_key(|&cluster| rank(cluster, pods));
    let (winner, losers) = candidates.split_first()?;
    let best = rank(winner, pods);
    let why = |loser: &ClusterFacts| disadvantage(&rank(loser, pods), &best);
    rejected.extend(losers.iter().map(|loser| Rejected { cluster: loser.name.clone(), why: why(loser) }));
    let reason = match losers.first().copied().map(why) {
        None => Reason::OnlyCandidate,
        Some(Rejection::LessRoom) => Reason::MostRoom,
        Some(Rejection::OverCarbonCeiling) => Reason::UnderCarbonCeiling,
        Some(Rejection::MoreExpensive | Rejection::NoPrice) => Reason::Cheapest,
        Some(_) => Reason::Tie,
    };
    // A full cluster runs the Job once it has grown, so no room must not mean no cost.
    let fitting = winner.room.filter(|room| *room > 0).map_or(pods, |room| room.min(pods));
    Some(Choice { reason, rejected, ..Choice::found_in(winner, fitting) })
}

fn disadvantage(loser: &Rank<'_>, winner: &Rank<'_>) -> Rejection {
    if loser.pods_without_room != winner.pods_without_room {
        Rejection::LessRoom
    } else if loser.over_carbon_ceiling != winner.over_carbon_ceiling {
        Rejection::OverCarbonCeiling
    } else if loser.price == winner.price {
        Rejection::Tie
    } else if loser.price == u64::MAX {
        Rejection::NoPrice
    } else {
        Rejection::MoreExpensive
    }
}

impl Choice {
    pub(crate) fn found_in(cluster: &ClusterFacts, pods: u32) -> Self {
        Self {
            cluster: cluster.name.clone(),
            region: cluster.region.clone(),
            country: cluster.country.clone(),
            pods,
            rates: cluster.rates,
            reason: Reason::NotChosen,
            rejected: Vec::new(),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OnlyCandidate => "the only cluster that could take it",
            Self::MostRoom => "the most room",
            Self::UnderCarbonCeiling => "under the carbon ceiling",
            Self::Cheapest => "the cheapest candidate",
            Self::Tie => "no candidate was better",
            Self::NotChosen => "found started",
        })
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Forbidden => "forbidden by residency",
            Self::DeniedByPolicy => "denied by policy",
            Self::ForbiddenNode => "a node in a forbidden country",
            Self::Unhealthy => "unhealthy",
            Self::Drained => "drained",
            Self::Silent => "no report from its agent",
            Self::NoCopy => "no unstarted Job",
            Self::LessRoom => "less room",
            Self::OverCarbonCeiling => "over the carbon ceiling",
            Self::NoPrice => "no known price",
            Self::MoreExpensive => "more expensive",
            Self::Tie => "no better",
        })
    }
}
