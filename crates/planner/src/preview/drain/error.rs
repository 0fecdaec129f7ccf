//! The refusals of a drain, each with its reason and its remedy.

use std::fmt;
use tidegate_domain::Bps;

/// The reason a drain is refused. Nothing was changed. `class` is `service/class`, and `group` names a client group.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DrainError {
    NoPlan,
    NoRegionLeft {
        class: String,
        group: String,
    },
    HealthUnknown {
        class: String,
        group: String,
    },
    /// The other regions have no Down verdict, but probers see each of them failing.
    OthersFailing {
        class: String,
        group: String,
        regions: String,
    },
    TooFewRegions {
        class: String,
        required: usize,
        left: usize,
    },
    /// `left_bps` basis points of the split's weights could not move without shedding.
    DoesNotFit {
        class: String,
        group: String,
        left_bps: u32,
    },
    NoWholeCluster {
        class: String,
    },
    /// A rule or an operator is blocking all paced moves.
    Held {
        reason: String,
    },
    LastEndpoint {
        service: String,
        region: String,
    },
    OverShareCap {
        class: String,
        share: Bps,
        cap: Bps,
    },
    NotInDns {
        group: String,
    },
    LastEdge {
        name: String,
        group: String,
    },
    ClientsCannotMove {
        name: String,
        reason: String,
    },
}

impl DrainError {
    /// Describes what prevents the drain, without a full stop.
    #[must_use]
    pub fn reason(&self) -> String {
        match self {
            Self::NoPlan => "there is no plan yet".to_owned(),
            Self::NoRegionLeft { class, group } => {
                format!("{class} for {group} would have no healthy, permitted region left")
            }
            Self::HealthUnknown { class, group } => {
                format!("no other region of {class} for {group} is known to be healthy: too few probers are reporting")
            }
            Self::OthersFailing { class, group, regions } => {
                format!("{class} for {group} would have no working region left: probers see {regions} failing")
            }
            Self::TooFewRegions { class, required, left } => {
                format!("{class} must keep {required} serving regions and would keep {left}")
            }
            Self::DoesNotFit { class, group, left_bps } => format!(
                "the other regions cannot hold {class} for {group}: {}.{:02} % would stay behind",
                left_bps / 100,
                left_bps % 100
            ),
            Self::NoWholeCluster { class } => {
                format!("{class} has local data and moves only as a whole, but no other cluster can take it now")
            }
            Self::Held { reason } => format!("voluntary moves are blocked: {reason}"),
            Self::LastEndpoint { service, region } => {
                format!("no other endpoint of {service} in {region} is alive and undrained")
            }
            Self::OverShareCap { class, share, cap } => {
                format!("without the endpoint, {share} of {class} would move at once, and `shareCap` is {cap}")
            }
            Self::NotInDns { group } => format!("this drain would move no clients off {group}"),
            Self::LastEdge { name, group } => format!("{group} is the last usable group of {name}"),
            Self::ClientsCannotMove { name, reason } => format!("the clients of {name} cannot move: {reason}"),
        }
    }

    /// Describes what the operator can do, without a full stop.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::NoPlan => "retry after the first health verdicts".to_owned(),
            Self::NoRegionLeft { .. } => "restore a drained region, or wait until another one is healthy".to_owned(),
            Self::HealthUnknown { .. } => "retry when more probers report".to_owned(),
            Self::OthersFailing { .. } => "retry when another region has recovered".to_owned(),
            Self::TooFewRegions { .. } => "restore another region or lower `minRegionsOn`".to_owned(),
            Self::DoesNotFit { .. } => "add capacity, lower the demand or drain less".to_owned(),
            Self::NoWholeCluster { .. } => {
                "check in `tidegate workloads` that one is healthy, runs every follower and has the capacity, and \
                 that no freeze or pause is active"
                    .to_owned()
            }
            Self::Held { .. } => "retry when that has ended".to_owned(),
            Self::LastEndpoint { service, region } => {
                format!("drain the region with `tidegate drain {region} --service {service} --reason \"...\"`")
            }
            Self::OverShareCap { .. } => "drain its region, which moves traffic in steps".to_owned(),
            Self::NotInDns { .. } => "list the group in a DnsName, or drain it for all services".to_owned(),
            Self::LastEdge { .. } => "restore another group, or add one to the name".to_owned(),
            Self::ClientsCannotMove { .. } => "add capacity, or retry when its other groups are healthy".to_owned(),
        }
    }
}

impl fmt::Display for DrainError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.reason(), self.remedy())
    }
}
