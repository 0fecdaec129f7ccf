//! Scenarios in which the control plane survives the loss of its own provider. They use three servers and three etcd
//! members, one of each per provider.

use super::{DemoScenario, FailureMode, RAMP_TIMEOUT, Step, VERDICT_TIMEOUT, secs};
use std::time::Duration;

/// The provider that hosts the leader and carries most of the traffic.
const LEADER_PROVIDER: &str = "aws";
/// Time allowed for another server to become leader.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Failure modes of a whole provider.
pub const PROVIDER_FAILURE_MODES: [FailureMode; 4] =
    [FailureMode::Refused, FailureMode::Hung, FailureMode::BlackHoled, FailureMode::ReturnsErrors];

/// An outage of the provider that hosts the leader and, if `store_leads`, the etcd leader.
pub fn dead_cloud(mode: FailureMode, store_leads: bool) -> DemoScenario {
    let headline = match mode {
        FailureMode::Refused => "The leader's cloud dies: every process is gone",
        FailureMode::Hung => "The leader's cloud hangs: nothing responds",
        FailureMode::ReturnsErrors => {
            "The leader's cloud returns errors: 503 for requests, resets for the server and store"
        }
        _ => "The leader's cloud is black-holed: every packet is dropped",
    };
    let steps = vec![
        Step::MoveLeader { provider: LEADER_PROVIDER, store_leads },
        Step::Before,
        Step::Watch(secs(5)),
        Step::Fault(mode, &[LEADER_PROVIDER]),
        Step::TakenOver(TAKEOVER_TIMEOUT),
        Step::Verdict(VERDICT_TIMEOUT),
        Step::Acked(VERDICT_TIMEOUT),
        Step::Watch(secs(5)),
        Step::After,
        Step::Repair,
        Step::AwaitSingleLeader(RAMP_TIMEOUT),
    ];
    DemoScenario::new(DEAD_CLOUD, headline, steps)
}

/// Name of [`dead_cloud`].
pub const DEAD_CLOUD: &str = "server-in-dead-cloud";

/// The leader is killed while everything else is healthy.
pub fn leader_killed() -> DemoScenario {
    let steps = vec![
        Step::MoveLeader { provider: LEADER_PROVIDER, store_leads: false },
        Step::Before,
        Step::Watch(secs(2)),
        Step::KillLeader,
        Step::TakenOver(TAKEOVER_TIMEOUT),
        Step::Watch(secs(5)),
        Step::SharesSame,
    ];
    let headline = "The leader is killed: another server takes over, and no request fails";
    DemoScenario::new(LEADER_KILLED, headline, steps)
}

/// Name of [`leader_killed`].
pub const LEADER_KILLED: &str = "driver-killed";

/// Every server and etcd member is restarted in turn.
pub fn rolling_upgrade() -> DemoScenario {
    let steps = vec![
        Step::MoveLeader { provider: LEADER_PROVIDER, store_leads: true },
        Step::Before,
        Step::Act("every etcd member and every server is restarted in turn"),
        Step::RollingRestart,
        Step::Watch(secs(3)),
        Step::SharesSame,
    ];
    let headline = "All servers and etcd members are restarted under load: no request fails";
    DemoScenario::new(ROLLING_UPGRADE, headline, steps)
}

/// Name of [`rolling_upgrade`].
pub const ROLLING_UPGRADE: &str = "rolling-upgrade";
