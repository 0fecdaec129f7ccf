//! Scenario definitions: the steps of each and what must be observed. They are executed by the scenario runner.

mod outlive;

use crate::topology::ControlPlane;
pub(crate) use outlive::{
    DEAD_CLOUD, LEADER_KILLED, PROVIDER_FAILURE_MODES, ROLLING_UPGRADE, dead_cloud, leader_killed, rolling_upgrade,
};
use std::time::Duration;

/// Failure mode of a provider or region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FailureMode {
    /// Every process is killed: connections are refused.
    Refused,
    /// Every process is paused: connections open, but nothing responds.
    Hung,
    /// Every packet in and out is dropped.
    BlackHoled,
    /// Every backend returns 503, including for health checks.
    ReturnsErrors,
    /// Some data requests fail and some are slow, while health checks pass.
    Gray,
    /// Every data request gets a 503, while health checks pass.
    Shallow,
}

/// One step of a scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Records the current splits for later comparison.
    Before,
    /// Prints the recorded and current splits side by side.
    After,
    /// Fails these providers. The scenario's clock starts at the first fault.
    Fault(FailureMode, &'static [&'static str]),
    /// Degrades a region without failing its health checks, and starts the scenario's clock.
    Degrade(FailureMode, &'static str),
    /// Waits until this region's weight is zero.
    AwaitZeroWeight(&'static str, Duration),
    /// Announces an action and starts the clock, without a fault.
    Act(&'static str),
    /// Waits for a verdict on everything that failed.
    Verdict(Duration),
    /// Waits until all proxies and subscribers acknowledge a plan without the failed providers.
    Acked(Duration),
    /// Keeps the load running.
    Watch(Duration),
    /// Keeps the load running and checks that no probe fails and nothing is marked unhealthy.
    CheckAllHealthy(Duration),
    /// Checks that nothing healthy was marked unhealthy since the fault.
    CheckNoFalsePositives,
    /// Repairs all faults.
    Repair,
    /// Makes the server in this provider the leader. `store_leads` puts the etcd leader there too.
    MoveLeader { provider: &'static str, store_leads: bool },
    /// Kills the leader and starts the scenario's clock.
    KillLeader,
    /// Waits until another server is leader.
    TakenOver(Duration),
    /// Waits until all servers are back and agree on the leader.
    AwaitSingleLeader(Duration),
    /// Restarts every etcd member and server in turn.
    RollingRestart,
    /// Waits until the original shares are restored.
    SharesBack(Duration),
    /// An operator's drain.
    Drain(&'static str),
    /// Waits until the drained location carries no traffic.
    DrainDone(&'static str, Duration),
    /// An operator's restore.
    Restore(&'static str),
    /// Sets a region's cost to zero. `unrestricted` also removes all residency restrictions.
    Cheapest { region: &'static str, unrestricted: bool },
    /// Restores the initial configuration.
    RestoreConfig,
    /// Adds a domain to the service with `tidegate config apply`. `replace` also removes the domain that clients use.
    Apply { replace: bool },
    /// Changes the health check path of all services.
    HealthPath(&'static str),
    /// Waits until every endpoint is reported down.
    AllSeenDown(Duration),
    /// Sets load and declared demand, as a percentage of normal.
    Demand(u64),
    /// Sets load and declared demand slightly above the capacity that remains without this provider.
    DemandOver(&'static str),
    /// Pauses all processes at once.
    Pause(Duration),
    /// Kills the server.
    KillServer,
    /// Restarts the server, which must serve its committed plan.
    ServerBack(Duration),
    /// Restarts the edge while no server is running.
    RestartEdge,
    /// A step of a cost scenario.
    Cost(crate::cost_scenarios::CostStep),
    /// A step that concerns Kubernetes clusters.
    Pods(crate::pod_scenarios::PodStep),
    /// Starts the control run, which must trip the forbidden-request counter.
    Control,
    /// Checks that the shares have not changed since `Before`.
    SharesSame,
    /// Checks whether a region serves any traffic of a class.
    Carries { class: &'static str, region: &'static str, expected: bool },
    /// Waits until a region serves some traffic of a class.
    CarriesWithin { class: &'static str, region: &'static str, bound: Duration },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DemoScenario {
    /// Name in the JSON output.
    pub name: &'static str,
    /// Title shown in the timeline.
    pub headline: &'static str,
    /// Whether it is part of the short demo.
    pub short: bool,
    pub steps: Vec<Step>,
}

impl DemoScenario {
    /// The control plane that the scenario needs.
    pub(crate) fn control(&self) -> ControlPlane {
        let several = self.steps.iter().any(|step| matches!(step, Step::MoveLeader { .. }));
        if several { ControlPlane::EachProvider } else { ControlPlane::Single }
    }
}

impl FailureMode {
    /// Name used on the command line and in output.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Hung => "hung",
            Self::BlackHoled => "black-holed",
            Self::ReturnsErrors => "erring",
            Self::Gray => "gray",
            Self::Shallow => "shallow",
        }
    }
}

const VERDICT_TIMEOUT: Duration = Duration::from_secs(10);
const RAMP_TIMEOUT: Duration = Duration::from_secs(120);
/// A region removed by passive health checks is retried after a minute, and then refills by the slow ramp.
const RETRY_AND_RAMP_TIMEOUT: Duration = Duration::from_secs(240);
/// The region that carries most of the traffic from the proxies in DE.
const DEGRADED_REGION: &str = "aws/eu-central-1";

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// One of the four outages, without recovery. The benchmark repeats these.
pub(crate) fn outage(name: &'static str, headline: &'static str, fault: FailureMode) -> DemoScenario {
    let steps = vec![
        Step::Before,
        Step::Fault(fault, &["aws"]),
        Step::Verdict(VERDICT_TIMEOUT),
        Step::Acked(VERDICT_TIMEOUT),
        Step::Watch(s(10)),
        Step::After,
    ];
    DemoScenario { name, headline, short: false, steps }
}

/// The four outages.
pub(crate) fn outages() -> Vec<DemoScenario> {
    vec![
        outage("provider-refused", "AWS dies: every process is gone, connections are refused", FailureMode::Refused),
        outage("provider-hung", "AWS hangs: connections open, but nothing responds", FailureMode::Hung),
        outage("provider-blackholed", "AWS is black-holed: every packet is dropped", FailureMode::BlackHoled),
        outage("provider-erring", "AWS returns errors: every response is a 503", FailureMode::ReturnsErrors),
    ]
}

/// The outages for a static proxy alone, with no verdict to wait for.
pub(crate) fn rehearsal() -> Vec<DemoScenario> {
    let mut out = outages();
    for scenario in &mut out {
        scenario.steps.retain(|step| matches!(step, Step::Fault(..)));
        scenario.steps.extend([Step::Watch(s(15)), Step::Repair, Step::Watch(s(8))]);
    }
    out
}

/// With emulated latency: distance causes no false positives, and a real outage is still detected.
pub(crate) fn far() -> DemoScenario {
    let steps = vec![
        Step::Before,
        Step::CheckAllHealthy(s(30)),
        Step::Fault(FailureMode::Refused, &["aws"]),
        Step::Verdict(VERDICT_TIMEOUT),
        Step::Acked(VERDICT_TIMEOUT),
        Step::Watch(s(10)),
        Step::CheckNoFalsePositives,
        Step::After,
    ];
    DemoScenario {
        name: FAR,
        headline: "Regions are continents apart: latency causes no false alarms, and an outage is still detected",
        short: true,
        steps,
    }
}

/// Name of [`far`].
pub(crate) const FAR: &str = "far-places";

fn drain() -> DemoScenario {
    let steps = vec![
        Step::Before,
        Step::Act("an operator drains AWS, in two steps because of the share cap"),
        Step::Drain("aws"),
        Step::DrainDone("aws", s(90)),
        Step::After,
        Step::Watch(s(2)),
        Step::Restore("aws"),
        Step::SharesBack(RAMP_TIMEOUT),
    ];
    DemoScenario {
        name: "operator-drain",
        headline: "An operator takes AWS out of service, and puts it back",
        short: true,
        steps,
    }
}

fn forbidden() -> DemoScenario {
    const BELGIUM: &str = "gcp/europe-west1";
    let carries = |class, expected| Step::Carries { class, region: BELGIUM, expected };
    let steps = vec![
        Step::Before,
        Step::Act("Belgium's price is set to $0"),
        Step::Cheapest { region: BELGIUM, unrestricted: false },
        // Longer than the demo's dwell time, so any cost-driven move would have happened.
        Step::Watch(s(23)),
        Step::After,
        carries("eu", false),
        carries("us", false),
        carries("open", true),
        Step::Control,
        Step::Before,
        Step::Act("control run: the same with the residency rule removed"),
        Step::Cheapest { region: BELGIUM, unrestricted: true },
        Step::CarriesWithin { class: "eu", region: BELGIUM, bound: s(40) },
        Step::Watch(s(3)),
        Step::After,
        Step::RestoreConfig,
    ];
    DemoScenario {
        name: "forbidden-cheapest",
        headline: "The cheapest region is one where the data is not allowed",
        short: true,
        steps,
    }
}

/// All scenarios, in running order. With `cannot_drop_packets`, the short demo uses a hung provider instead of a
/// black-holed one.
pub(crate) fn all(cannot_drop_packets: bool) -> Vec<DemoScenario> {
    let scenario = |name, headline, short, steps| DemoScenario { name, headline, short, steps };
    let mut out = outages();
    // The short demo runs a black-holed provider, its recovery, the drain, and the forbidden region.
    let silent = if cannot_drop_packets { "provider-hung" } else { "provider-blackholed" };
    for scenario in &mut out {
        scenario.short = scenario.name == silent;
    }
    out.insert(
        3,
        scenario(
            "recovery",
            "AWS recovers, and traffic ramps back slowly",
            true,
            vec![Step::Before, Step::Act("AWS is back"), Step::Repair, Step::SharesBack(RAMP_TIMEOUT), Step::After],
        ),
    );
    out.push(drain());
    out.push(forbidden());
    out.push(degraded(
        "gray",
        "A region fails 12 % of its requests and is slow, while its health checks return 200",
        FailureMode::Gray,
    ));
    out.push(degraded(
        "shallow-check",
        "A region returns 503 for all data requests, while its health checks return 200",
        FailureMode::Shallow,
    ));
    out.push(capacity_cascade());
    out.push(two_providers());
    out.push(all_down());
    out.push(machine_stall());
    out.push(control_plane_death());
    out.push(bad_rollout());
    // These run with a server in each provider; see `DemoScenario::control`.
    out.push(dead_cloud(if cannot_drop_packets { FailureMode::Hung } else { FailureMode::BlackHoled }, true));
    out.push(leader_killed());
    out.push(rolling_upgrade());
    out
}

/// A degraded region that passes health checks, so only the edges' own requests reveal it.
fn degraded(name: &'static str, headline: &'static str, fault: FailureMode) -> DemoScenario {
    let steps = vec![
        Step::Before,
        // Measure healthy latency as the baseline.
        Step::Watch(s(3)),
        Step::Degrade(fault, DEGRADED_REGION),
        Step::AwaitZeroWeight(DEGRADED_REGION, s(30)),
        // Failures are counted until 30 s after the region is empty.
        Step::Watch(s(31)),
        Step::After,
        Step::Repair,
        Step::SharesBack(RETRY_AND_RAMP_TIMEOUT),
        // Long enough for a relapse to show.
        Step::Watch(s(12)),
    ];
    DemoScenario { name, headline, short: false, steps }
}

fn capacity_cascade() -> DemoScenario {
    DemoScenario {
        name: "capacity-cascade",
        headline: "The largest provider fails at peak demand: the remaining regions cannot carry it all",
        short: false,
        steps: vec![
            Step::DemandOver("aws"),
            Step::Watch(s(4)),
            Step::Before,
            Step::Fault(FailureMode::Refused, &["aws"]),
            Step::Verdict(VERDICT_TIMEOUT),
            Step::Acked(VERDICT_TIMEOUT),
            Step::Watch(s(12)),
            Step::After,
            Step::Demand(100),
            Step::Repair,
            Step::SharesBack(RAMP_TIMEOUT),
        ],
    }
}

fn two_providers() -> DemoScenario {
    DemoScenario {
        name: "two-providers",
        headline: "AWS and Azure die together: one cloud is left",
        short: false,
        steps: vec![
            Step::Before,
            Step::Fault(FailureMode::Refused, &["aws", "azure"]),
            Step::Verdict(VERDICT_TIMEOUT),
            Step::Acked(VERDICT_TIMEOUT),
            Step::Watch(s(12)),
            Step::After,
            Step::Repair,
            Step::SharesBack(RAMP_TIMEOUT),
        ],
    }
}

fn all_down() -> DemoScenario {
    DemoScenario {
        name: "all-down",
        headline: "A wrong health-check path is pushed everywhere: every endpoint looks down, but none is",
        short: false,
        steps: vec![
            Step::Before,
            Step::Act("a wrong health-check path is pushed"),
            Step::HealthPath("/no-such-path"),
            Step::AllSeenDown(s(30)),
            Step::Watch(s(10)),
            Step::SharesSame,
            Step::RestoreConfig,
            Step::SharesBack(RAMP_TIMEOUT),
        ],
    }
}

fn machine_stall() -> DemoScenario {
    DemoScenario {
        name: "machine-stall",
        headline: "Every process pauses for 2 s at once, which is not an outage",
        short: false,
        steps: vec![
            Step::Before,
            // Endpoints that serve now must still serve afterwards.
            Step::Watch(s(3)),
            Step::Act("every process pauses"),
            Step::Pause(s(2)),
            Step::Watch(s(10)),
            Step::SharesSame,
        ],
    }
}

fn control_plane_death() -> DemoScenario {
    DemoScenario {
        name: "control-plane-death",
        headline: "The server dies, then AWS, then an edge restarts: the data plane is on its own",
        short: false,
        steps: vec![
            Step::Before,
            Step::KillServer,
            Step::Watch(s(3)),
            Step::Fault(FailureMode::Refused, &["aws"]),
            Step::Watch(s(6)),
            Step::RestartEdge,
            Step::Watch(s(4)),
            Step::ServerBack(s(30)),
            Step::Verdict(s(20)),
            Step::Acked(s(20)),
            Step::Repair,
            Step::SharesBack(RAMP_TIMEOUT),
        ],
    }
}

fn bad_rollout() -> DemoScenario {
    let steps = vec![
        Step::Before,
        // Collect healthy request statistics as the canary's baseline.
        Step::Watch(s(3)),
        Step::Act("an operator gives the service a new domain and omits the one that clients use"),
        Step::Apply { replace: true },
        Step::Watch(s(5)),
        Step::SharesSame,
        Step::Apply { replace: false },
        Step::Watch(s(3)),
        Step::RestoreConfig,
    ];
    DemoScenario {
        name: BAD_ROLLOUT,
        headline: "A wrong configuration passes every check: only the canary edge receives it",
        short: false,
        steps,
    }
}

/// Name of [`bad_rollout`].
pub(crate) const BAD_ROLLOUT: &str = "bad-rollout";

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_published_scenario_appears_once() {
        let names: Vec<&str> = all(false).iter().map(|s| s.name).collect();
        let expected = [
            "provider-refused",
            "provider-hung",
            "provider-blackholed",
            "recovery",
            "provider-erring",
            "operator-drain",
            "forbidden-cheapest",
            "gray",
            "shallow-check",
            "capacity-cascade",
            "two-providers",
            "all-down",
            "machine-stall",
            "control-plane-death",
            "bad-rollout",
            "server-in-dead-cloud",
            "driver-killed",
            "rolling-upgrade",
        ];
        assert_eq!(names, expected);
        for (cannot_drop_packets, silent) in [(false, "provider-blackholed"), (true, "provider-hung")] {
            let all = all(cannot_drop_packets);
            let short: BTreeSet<&str> = all.iter().filter(|s| s.short).map(|s| s.name).collect();
            assert_eq!(short, BTreeSet::from([silent, "recovery", "operator-drain", "forbidden-cheapest"]));
        }
    }
    #[test]
    fn scenarios_have_at_most_one_fault_and_repair() {
        for scenario in all(false) {
            let faults = scenario.steps.iter().filter(|s| matches!(s, Step::Fault(..) | Step::Degrade(..))).count();
            let repairs = scenario.steps.iter().filter(|s| matches!(s, Step::Repair)).count();
            assert!(faults <= 1 && repairs <= 1, "{}", scenario.name);
        }
    }
}
