//! Scenario definitions: the steps of each and what must be observed. They are executed by the scenario runner.

mod outlive;

use crate::topology::ControlPlane;
pub(crate) use outlive::{DEAD_CLOUD, DEAD_DRIVER, ROLLING_UPGRADE, WAYS, dead_cloud, dead_driver, rolling_upgrade};
use std::time::Duration;

/// Failure mode of a provider or region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// Every process is killed: connections are refused.
    Refused,
    /// Every process is paused: connections open, but nothing responds.
    Hung,
    /// Every packet in and out is dropped.
    BlackHoled,
    /// Every backend returns 503, including for health checks.
    Erring,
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
    Fault(Fault, &'static [&'static str]),
    /// Degrades a region without failing its health checks, and starts the scenario's clock.
    Ail(Fault, &'static str),
    /// Waits until this region's weight is zero.
    Leaves(&'static str, Duration),
    /// Announces an action and starts the clock, without a fault.
    Act(&'static str),
    /// Waits for a verdict on everything that failed.
    Verdict(Duration),
    /// Waits until all proxies and subscribers acknowledge a plan without the failed providers.
    Acked(Duration),
    /// Keeps the load running.
    Watch(Duration),
    /// Keeps the load running and checks that no probe fails and nothing is marked unhealthy.
    AllIsWell(Duration),
    /// Checks that nothing healthy was marked unhealthy since the fault.
    OnlyTheDead,
    /// Repairs all faults.
    Repair,
    /// Makes the server in this provider the leader. `store_leads` puts the etcd leader there too.
    DriveFrom { provider: &'static str, store_leads: bool },
    /// Kills the leader and starts the scenario's clock.
    KillDriver,
    /// Waits until another server is leader.
    TakenOver(Duration),
    /// Waits until all servers are back and agree on the leader.
    OneDrives(Duration),
    /// Restarts every etcd member and server in turn.
    RenewAll,
    /// Waits until the original shares are restored.
    SharesBack(Duration),
    /// An operator's drain.
    Drain(&'static str),
    /// Waits until the drained location carries no traffic.
    DrainDone(&'static str, Duration),
    /// An operator's restore.
    Restore(&'static str),
    /// Sets a region's cost to zero. `lawless` also removes all residency restrictions.
    Cheapest { region: &'static str, lawless: bool },
    /// Restores the initial configuration.
    ConfigBack,
    /// Adds a domain to the service with `tidegate config apply`. `forgets` also removes the domain that clients use.
    Apply { forgets: bool },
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
    Money(crate::priced::Turn),
    /// A step that concerns Kubernetes clusters.
    Pods(crate::pod_scenarios::PodStep),
    /// Starts the control run, which must trip the forbidden-request counter.
    Control,
    /// Checks that the shares have not changed since `Before`.
    SharesSame,
    /// Checks whether a region serves any traffic of a class.
    Carries { class: &'static str, region: &'static str, something: bool },
    /// Waits until a region serves some traffic of a class.
    CarriesWithin { class: &'static str, region: &'static str, bound: Duration },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Story {
    /// Name in the JSON output.
    pub name: &'static str,
    /// Title shown in the timeline.
    pub headline: &'static str,
    /// Whether it is part of the short demo.
    pub short: bool,
    pub steps: Vec<Step>,
}

impl Story {
    /// The control plane that the scenario needs.
    pub(crate) fn control(&self) -> ControlPlane {
        let several = self.steps.iter().any(|step| matches!(step, Step::DriveFrom { .. }));
        if several { ControlPlane::EachProvider } else { ControlPlane::Alone }
    }
}

impl Fault {
    /// Name used on the command line and in output.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Hung => "hung",
            Self::BlackHoled => "black-holed",
            Self::Erring => "erring",
            Self::Gray => "gray",
            Self::Shallow => "shallow",
        }
    }
}

const VERDICT: Duration = Duration::from_secs(10);
const RAMP: Duration = Duration::from_secs(120);
/// A region removed by passive health checks is retried after a minute, and then refills by the slow ramp.
const TRIAL_AND_RAMP: Duration = Duration::from_secs(240);
/// The region that carries most of the traffic from the proxies in DE.
const AILING: &str = "aws/eu-central-1";

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// One of the four outages, without recovery. The benchmark repeats these.
pub(crate) fn outage(name: &'static str, headline: &'static str, fault: Fault) -> Story {
    let steps = vec![
        Step::Before,
        Step::Fault(fault, &["aws"]),
        Step::Verdict(VERDICT),
        Step::Acked(VERDICT),
        Step::Watch(s(10)),
        Step::After,
    ];
    Story { name, headline, short: false, steps }
}

/// The four outages.
pub(crate) fn outages() -> Vec<Story> {
    vec![
        outage("provider-refused", "AWS dies: every process is gone, connections are refused", Fault::Refused),
        outage("provider-hung", "AWS hangs: connections open, but nothing responds", Fault::Hung),
        outage("provider-blackholed", "AWS is black-holed: every packet is dropped", Fault::BlackHoled),
        outage("provider-erring", "AWS returns errors: every response is a 503", Fault::Erring),
    ]
}

/// The outages for a static proxy alone, with no verdict to wait for.
pub(crate) fn rehearsal() -> Vec<Story> {
    let mut out = outages();
    for story in &mut out {
        story.steps.retain(|step| matches!(step, Step::Fault(..)));
        story.steps.extend([Step::Watch(s(15)), Step::Repair, Step::Watch(s(8))]);
    }
    out
}

/// With emulated latency: distance causes no false positives, and a real outage is still detected.
pub(crate) fn far() -> Story {
    let steps = vec![
        Step::Before,
        Step::AllIsWell(s(30)),
        Step::Fault(Fault::Refused, &["aws"]),
        Step::Verdict(VERDICT),
        Step::Acked(VERDICT),
        Step::Watch(s(10)),
        Step::OnlyTheDead,
        Step::After,
    ];
    Story {
        name: FAR,
        headline: "Regions are continents apart: latency causes no false alarms, and an outage is still detected",
        short: true,
        steps,
    }
}

/// Name of [`far`].
pub(crate) const FAR: &str = "far-places";

fn drain() -> Story {
    let steps = vec![
        Step::Before,
        Step::Act("an operator drains AWS, in two steps because of the share cap"),
        Step::Drain("aws"),
        Step::DrainDone("aws", s(90)),
        Step::After,
        Step::Watch(s(2)),
        Step::Restore("aws"),
        Step::SharesBack(RAMP),
    ];
    Story {
        name: "operator-drain",
        headline: "An operator takes AWS out of service, and puts it back",
        short: true,
        steps,
    }
}

fn forbidden() -> Story {
    const BELGIUM: &str = "gcp/europe-west1";
    let carries = |class, something| Step::Carries { class, region: BELGIUM, something };
    let steps = vec![
        Step::Before,
        Step::Act("Belgium costs nothing from now on"),
        Step::Cheapest { region: BELGIUM, lawless: false },
        // Longer than the demo's dwell time, so any cost-driven move would have happened.
        Step::Watch(s(23)),
        Step::After,
        carries("eu", false),
        carries("us", false),
        carries("open", true),
        Step::Control,
        Step::Before,
        Step::Act("control run: the same with the residency rule removed"),
        Step::Cheapest { region: BELGIUM, lawless: true },
        Step::CarriesWithin { class: "eu", region: BELGIUM, bound: s(40) },
        Step::Watch(s(3)),
        Step::After,
        Step::ConfigBack,
    ];
    Story {
        name: "forbidden-cheapest",
        headline: "The cheapest region is one where the data is not allowed",
        short: true,
        steps,
    }
}

/// All scenarios, in running order.
///
/// If packets cannot be dropped (`undroppable`), the short demo uses a hung provider instead of a black-holed one.
pub(crate) fn all(undroppable: bool) -> Vec<Story> {
    let story = |name, headline, short, steps| Story { name, headline, short, steps };
    let mut out = outages();
    // The short demo runs a black-holed provider, its recovery, the drain, and the forbidden region.
    let silent = if undroppable { "provider-hung" } else { "provider-blackholed" };
    for story in &mut out {
        story.short = story.name == silent;
    }
    out.insert(
        3,
        story(
            "recovery",
            "AWS recovers, and traffic ramps back slowly",
            true,
            vec![Step::Before, Step::Act("AWS is back"), Step::Repair, Step::SharesBack(RAMP), Step::After],
        ),
    );
    out.push(drain());
    out.push(forbidden());
    out.push(ailing("gray", "A region fails 12 % of its requests and is slow, while its health checks return 200", Fault::Gray));
    out.push(ailing("shallow-check", "A region returns 503 for all data requests, while its health checks return 200", Fault::Shallow));
    out.push(capacity_cascade());
    out.push(two_providers());
    out.push(all_down());
    out.push(machine_stall());
    out.push(control_plane_death());
    out.push(bad_rollout());
    // These run with a server in each provider; see `Story::control`.
    out.push(dead_cloud(if undroppable { Fault::Hung } else { Fault::BlackHoled }, true));
    out.push(dead_driver());
    out.push(rolling_upgrade());
    out
}

/// A degraded region that passes health checks, so only the edges' own requests reveal it.
fn ailing(name: &'static str, headline: &'static str, fault: Fault) -> Story {
    let steps = vec![
        Step::Before,
        // Measure healthy latency as the baseline.
        Step::Watch(s(3)),
        Step::Ail(fault, AILING),
        Step::Leaves(AILING, s(30)),
        // Failures are counted until 30 s after the region is empty.
        Step::Watch(s(31)),
        Step::After,
        Step::Repair,
        Step::SharesBack(TRIAL_AND_RAMP),
        // Long enough for a relapse to show.
        Step::Watch(s(12)),
    ];
    Story { name, headline, short: false, steps }
}

fn capacity_cascade() -> Story {
    Story {
        name: "capacity-cascade",
        headline: "The largest provider fails at peak demand: the remaining regions cannot carry it all",
        short: false,
        steps: vec![
            Step::DemandOver("aws"),
            Step::Watch(s(4)),
            Step::Before,
            Step::Fault(Fault::Refused, &["aws"]),
            Step::Verdict(VERDICT),
            Step::Acked(VERDICT),
            Step::Watch(s(12)),
            Step::After,
            Step::Demand(100),
            Step::Repair,
            Step::SharesBack(RAMP),
        ],
    }
}

fn two_providers() -> Story {
    Story {
        name: "two-providers",
        headline: "AWS and Azure die together: one cloud is left",
        short: false,
        steps: vec![
            Step::Before,
            Step::Fault(Fault::Refused, &["aws", "azure"]),
            Step::Verdict(VERDICT),
            Step::Acked(VERDICT),
            Step::Watch(s(12)),
            Step::After,
            Step::Repair,
            Step::SharesBack(RAMP),
        ],
    }
}

fn all_down() -> Story {
    Story {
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
            Step::ConfigBack,
            Step::SharesBack(RAMP),
        ],
    }
}

fn machine_stall() -> Story {
    Story {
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

fn control_plane_death() -> Story {
    Story {
        name: "control-plane-death",
        headline: "The server dies, then AWS, then an edge restarts: the data plane is on its own",
        short: false,
        steps: vec![
            Step::Before,
            Step::KillServer,
            Step::Watch(s(3)),
            Step::Fault(Fault::Refused, &["aws"]),
            Step::Watch(s(6)),
            Step::RestartEdge,
            Step::Watch(s(4)),
            Step::ServerBack(s(30)),
            Step::Verdict(s(20)),
            Step::Acked(s(20)),
            Step::Repair,
            Step::SharesBack(RAMP),
        ],
    }
}

fn bad_rollout() -> Story {
    let steps = vec![
        Step::Before,
        // Collect healthy request statistics as the canary's baseline.
        Step::Watch(s(3)),
        Step::Act("an operator gives the service a new domain and omits the one that clients use"),
        Step::Apply { forgets: true },
        Step::Watch(s(5)),
        Step::SharesSame,
        Step::Apply { forgets: false },
        Step::Watch(s(3)),
        Step::ConfigBack,
    ];
    Story {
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
    fn every_published_story_is_there_once() {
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
        for (undroppable, silent) in [(false, "provider-blackholed"), (true, "provider-hung")] {
            let all = all(undroppable);
            let short: BTreeSet<&str> = all.iter().filter(|s| s.short).map(|s| s.name).collect();
            assert_eq!(short, BTreeSet::from([silent, "recovery", "operator-drain", "forbidden-cheapest"]));
        }
    }
    #[test]
    fn what_fails_in_a_story_is_repaired_or_left_for_the_next() {
        for story in all(false) {
            let faults = story.steps.iter().filter(|s| matches!(s, Step::Fault(..) | Step::Ail(..))).count();
            let repairs = story.steps.iter().filter(|s| matches!(s, Step::Repair)).count();
            assert!(faults <= 1 && repairs <= 1, "{}", story.name);
        }
    }
}
