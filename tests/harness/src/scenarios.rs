//! Scenario definitions: the steps of each and what must be observed. They are executed by the scenario runner.

pub mod application;
pub(crate) mod cost;
mod outlive;
pub(crate) mod pods;

use crate::topology::ControlPlane;
pub use outlive::{
    DEAD_CLOUD, LEADER_KILLED, PROVIDER_FAILURE_MODES, ROLLING_UPGRADE, dead_cloud, leader_killed, rolling_upgrade,
};
use std::time::Duration;

/// Failure mode of a provider or region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureMode {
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

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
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
    /// Waits until the server reports every failed provider as down.
    Verdict(Duration),
    /// Waits until all proxies and subscribers acknowledge a plan without the failed providers.
    Acked(Duration),
    /// Lets the load run for this long, and notes whether any weight moves.
    Watch(Duration),
    /// Keeps the load running and checks that no probe fails and nothing is marked unhealthy.
    CheckAllHealthy(Duration),
    /// Checks that nothing healthy was marked unhealthy since the fault.
    CheckNoFalsePositives,
    /// Undoes all faults and restarts the processes that were killed.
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
    /// Asks the server to drain this provider or region.
    Drain(&'static str),
    /// Waits until the drained location carries no traffic.
    DrainDone(&'static str, Duration),
    /// Ends the drain of this provider or region.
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
    /// Sets demand slightly above the limits that remain without this provider.
    DemandOver(&'static str),
    /// Pauses all processes at once.
    Pause(Duration),
    /// Kills the only server with SIGKILL.
    KillServer,
    /// Restarts the server, which must serve its committed plan.
    ServerBack(Duration),
    /// Restarts the edge while no server is running.
    RestartEdge,
    /// Changes prices, evicts instances or waits for a cost decision.
    Cost(cost::CostStep),
    /// Checks or prints the pods of the Kubernetes clusters.
    Pods(pods::PodStep),
    /// Breaks, repairs or checks an application of several Deployments.
    Application(application::ApplicationStep),
    /// Runs a whole scenario of cells.
    Cells(crate::cells::CellScenario),
    /// Starts the control run, which has no residency rules and so must record forbidden requests.
    Control,
    /// Checks that the shares have not changed since `Before`.
    SharesSame,
    /// Checks whether a region serves any traffic of a class.
    Carries { class: &'static str, region: &'static str, expected: bool },
    /// Waits until a region serves some traffic of a class.
    CarriesWithin { class: &'static str, region: &'static str, limit: Duration },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DemoScenario {
    /// Name in the JSON output.
    pub name: &'static str,
    /// Title shown in the timeline.
    pub headline: &'static str,
    /// Whether it is part of the short demo.
    pub short: bool,
    pub steps: Vec<Step>,
}

impl DemoScenario {
    /// A scenario that is not part of the short demo.
    pub(crate) fn new(name: &'static str, headline: &'static str, steps: Vec<Step>) -> Self {
        Self { name, headline, short: false, steps }
    }
    /// The control plane that the scenario needs.
    pub(crate) fn control(&self) -> ControlPlane {
        let several = self.steps.iter().any(|step| matches!(step, Step::MoveLeader { .. }));
        if several { ControlPlane::EachProvider } else { ControlPlane::Single }
    }
}

impl FailureMode {
    /// Name used on the command line and in output.
    pub fn name(self) -> &'static str {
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
/// After several outages in a row, a ramp can wait up to 300 s for the bound on moves that undo each other.
pub(crate) const RAMP_TIMEOUT: Duration = Duration::from_secs(420);
/// A region removed by passive health checks is retried after a minute, and then refills by the slow ramp.
const RETRY_AND_RAMP_TIMEOUT: Duration = Duration::from_secs(540);
/// The region that carries most of the traffic from the proxies in DE.
const DEGRADED_REGION: &str = "aws/eu-central-1";

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// One of the four outages, without recovery. The benchmark repeats these.
pub(crate) fn outage(name: &'static str, headline: &'static str, fault: FailureMode) -> DemoScenario {
    DemoScenario::new(name, headline, outage_steps(fault, &["aws"], secs(10)))
}

/// Fails `providers`, waits until traffic has left them, and prints the splits after watching for `watch`.
fn outage_steps(fault: FailureMode, providers: &'static [&'static str], watch: Duration) -> Vec<Step> {
    let (verdict, acked) = (Step::Verdict(VERDICT_TIMEOUT), Step::Acked(VERDICT_TIMEOUT));
    vec![Step::Before, Step::Fault(fault, providers), verdict, acked, Step::Watch(watch), Step::After]
}

pub fn outages() -> Vec<DemoScenario> {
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
        scenario.steps.extend([Step::Watch(secs(15)), Step::Repair, Step::Watch(secs(8))]);
    }
    out
}

/// With emulated latency: distance causes no false positives, and a real outage is still detected.
pub fn far() -> DemoScenario {
    let steps = vec![
        Step::Before,
        Step::CheckAllHealthy(secs(30)),
        Step::Fault(FailureMode::Refused, &["aws"]),
        Step::Verdict(VERDICT_TIMEOUT),
        Step::Acked(VERDICT_TIMEOUT),
        Step::Watch(secs(10)),
        Step::CheckNoFalsePositives,
        Step::After,
    ];
    let headline = "Regions are continents apart: latency causes no false alarms, and an outage is still detected";
    DemoScenario { short: true, ..DemoScenario::new(FAR, headline, steps) }
}

/// Name of [`far`].
pub const FAR: &str = "far-places";

fn drain() -> DemoScenario {
    let steps = vec![
        Step::Before,
        Step::Act("an operator drains AWS, which takes two steps because each step may move only a limited share"),
        Step::Drain("aws"),
        Step::DrainDone("aws", secs(90)),
        Step::After,
        Step::Watch(secs(2)),
        Step::Restore("aws"),
        Step::SharesBack(RAMP_TIMEOUT),
    ];
    let headline = "An operator takes AWS out of service, and puts it back";
    DemoScenario { short: true, ..DemoScenario::new("operator-drain", headline, steps) }
}

fn forbidden() -> DemoScenario {
    const BELGIUM: &str = "gcp/europe-west1";
    let carries = |class, expected| Step::Carries { class, region: BELGIUM, expected };
    let steps = vec![
        Step::Before,
        Step::Act("Belgium's price is set to $0"),
        Step::Cheapest { region: BELGIUM, unrestricted: false },
        // Longer than the demo's dwell time, so any cost-driven move would have happened.
        Step::Watch(secs(23)),
        Step::After,
        carries("eu", false),
        carries("us", false),
        carries("open", true),
        Step::Control,
        Step::Before,
        Step::Act("for comparison, the same price is set with the residency rule removed"),
        Step::Cheapest { region: BELGIUM, unrestricted: true },
        Step::CarriesWithin { class: "eu", region: BELGIUM, limit: secs(40) },
        Step::Watch(secs(3)),
        Step::After,
        Step::RestoreConfig,
    ];
    let headline = "The cheapest region is one where the data is not allowed";
    DemoScenario { short: true, ..DemoScenario::new("forbidden-cheapest", headline, steps) }
}

/// All scenarios, in running order. With `cannot_drop_packets`, the short demo uses a hung provider instead of a
/// black-holed one.
pub fn all(cannot_drop_packets: bool) -> Vec<DemoScenario> {
    let mut out = outages();
    // The short demo runs a black-holed provider, its recovery, the drain, and the forbidden region.
    let silent = if cannot_drop_packets { "provider-hung" } else { "provider-blackholed" };
    for scenario in &mut out {
        scenario.short = scenario.name == silent;
    }
    let steps = vec![Step::Before, Step::Act("AWS is back"), Step::Repair, Step::SharesBack(RAMP_TIMEOUT), Step::After];
    let recovery = DemoScenario::new("recovery", "AWS recovers, and its traffic returns", steps);
    out.insert(3, DemoScenario { short: true, ..recovery });
    let gray = "A region fails 12 % of its requests and is slow, while its health checks return 200";
    let shallow = "A region returns 503 for all data requests, while its health checks return 200";
    out.extend([drain(), forbidden(), degraded("gray", gray, FailureMode::Gray)]);
    out.extend([degraded("shallow-check", shallow, FailureMode::Shallow), capacity_cascade(), two_providers()]);
    out.extend([all_down(), machine_stall(), control_plane_death(), bad_rollout()]);
    // These run with a server in each provider; see `DemoScenario::control`.
    out.push(dead_cloud(if cannot_drop_packets { FailureMode::Hung } else { FailureMode::BlackHoled }, true));
    out.extend([leader_killed(), rolling_upgrade()]);
    out
}

/// A degraded region that passes health checks, so only the edges' own requests reveal it.
fn degraded(name: &'static str, headline: &'static str, fault: FailureMode) -> DemoScenario {
    let steps = vec![
        Step::Before,
        // Measure healthy latency as the baseline.
        Step::Watch(secs(3)),
        Step::Degrade(fault, DEGRADED_REGION),
        Step::AwaitZeroWeight(DEGRADED_REGION, secs(30)),
        // Failures are counted until 30 s after the region is empty.
        Step::Watch(secs(31)),
        Step::After,
        Step::Repair,
        Step::SharesBack(RETRY_AND_RAMP_TIMEOUT),
        // Long enough for a relapse to show.
        Step::Watch(secs(12)),
    ];
    DemoScenario::new(name, headline, steps)
}

fn capacity_cascade() -> DemoScenario {
    // Shedding follows the measured load, which takes up to 12 s to show the higher demand.
    let mut steps = vec![Step::DemandOver("aws"), Step::Watch(secs(13))];
    steps.extend(outage_steps(FailureMode::Refused, &["aws"], secs(12)));
    steps.extend([Step::Demand(100), Step::Repair, Step::SharesBack(RAMP_TIMEOUT)]);
    let headline = "The largest provider fails at peak demand: the remaining regions cannot carry it all";
    DemoScenario::new("capacity-cascade", headline, steps)
}

fn two_providers() -> DemoScenario {
    let mut steps = outage_steps(FailureMode::Refused, &["aws", "azure"], secs(12));
    steps.extend([Step::Repair, Step::SharesBack(RAMP_TIMEOUT)]);
    let headline = "AWS and Azure die together: one cloud is left";
    DemoScenario::new("two-providers", headline, steps)
}

fn all_down() -> DemoScenario {
    let steps = vec![
        Step::Before,
        Step::Act("a wrong health-check path is pushed"),
        Step::HealthPath("/no-such-path"),
        Step::AllSeenDown(secs(30)),
        Step::Watch(secs(10)),
        Step::SharesSame,
        Step::RestoreConfig,
        Step::SharesBack(RAMP_TIMEOUT),
    ];
    let headline = "A wrong health-check path is pushed everywhere: every endpoint looks down, but none is";
    DemoScenario::new("all-down", headline, steps)
}

fn machine_stall() -> DemoScenario {
    let steps = vec![
        Step::Before,
        // Endpoints that serve now must still serve afterwards.
        Step::Watch(secs(3)),
        Step::Act("every process pauses"),
        Step::Pause(secs(2)),
        Step::Watch(secs(10)),
        Step::SharesSame,
    ];
    let headline = "Every process pauses for 2 s at once, which is not an outage";
    DemoScenario::new("machine-stall", headline, steps)
}

fn control_plane_death() -> DemoScenario {
    let steps = vec![
        Step::Before,
        Step::KillServer,
        Step::Watch(secs(3)),
        Step::Fault(FailureMode::Refused, &["aws"]),
        Step::Watch(secs(6)),
        Step::RestartEdge,
        Step::Watch(secs(4)),
        Step::ServerBack(secs(30)),
        Step::Verdict(secs(20)),
        Step::Acked(secs(20)),
        Step::Repair,
        Step::SharesBack(RAMP_TIMEOUT),
    ];
    let headline = "The server dies, then AWS, then an edge restarts: the data plane is on its own";
    DemoScenario::new("control-plane-death", headline, steps)
}

fn bad_rollout() -> DemoScenario {
    let steps = vec![
        Step::Before,
        // Collect healthy request statistics as the canary's baseline.
        Step::Watch(secs(3)),
        Step::Act("an operator gives the service a new domain and omits the one that clients use"),
        Step::Apply { replace: true },
        Step::Watch(secs(5)),
        Step::SharesSame,
        Step::Apply { replace: false },
        Step::Watch(secs(3)),
        Step::RestoreConfig,
    ];
    let headline = "A wrong configuration passes every check: only the canary edge receives it";
    DemoScenario::new(BAD_ROLLOUT, headline, steps)
}

/// Name of [`bad_rollout`].
pub(crate) const BAD_ROLLOUT: &str = "bad-rollout";

/// Parses the value of `--failure-mode`.
pub fn parse_failure_mode(text: &str) -> Result<FailureMode, String> {
    let mode = PROVIDER_FAILURE_MODES.into_iter().find(|mode| mode.name() == text);
    mode.ok_or_else(|| format!("expected one of {}", PROVIDER_FAILURE_MODES.map(FailureMode::name).join(", ")))
}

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
