//! Scenarios in which the control plane survives the loss of its own provider. They use three servers and three etcd
//! members, one of each per provider.

use super::{Fault, RAMP, Step, Story, VERDICT, s};
use std::time::Duration;

/// The provider that hosts the leader and carries most of the traffic.
const HOME: &str = "aws";
/// Time allowed for another server to become leader.
const TAKEOVER: Duration = Duration::from_secs(10);

/// Failure modes of a whole provider.
pub(crate) const WAYS: [Fault; 4] = [Fault::Refused, Fault::Hung, Fault::BlackHoled, Fault::Erring];

/// An outage of the provider that hosts the leader and, if `store_leads`, the etcd leader.
pub(crate) fn dead_cloud(way: Fault, store_leads: bool) -> Story {
    let headline = match way {
        Fault::Refused => "The leader's cloud dies: every process is gone",
        Fault::Hung => "The leader's cloud hangs: nothing responds",
        Fault::Erring => {
            "The leader's cloud returns errors: 503 for requests, resets for the server and store"
        }
        _ => "The leader's cloud is black-holed: every packet is dropped",
    };
    let steps = vec![
        Step::DriveFrom { provider: HOME, store_leads },
        Step::Before,
        Step::Watch(s(5)),
        Step::Fault(way, &[HOME]),
        Step::TakenOver(TAKEOVER),
        Step::Verdict(VERDICT),
        Step::Acked(VERDICT),
        Step::Watch(s(5)),
        Step::After,
        Step::Repair,
        Step::OneDrives(RAMP),
    ];
    Story { name: DEAD_CLOUD, headline, short: false, steps }
}

/// Name of [`dead_cloud`].
pub(crate) const DEAD_CLOUD: &str = "server-in-dead-cloud";

/// The leader is killed while everything else is healthy.
pub(crate) fn dead_driver() -> Story {
    let steps = vec![
        Step::DriveFrom { provider: HOME, store_leads: false },
        Step::Before,
        Step::Watch(s(2)),
        Step::KillDriver,
        Step::TakenOver(TAKEOVER),
        Step::Watch(s(5)),
        Step::SharesSame,
    ];
    Story {
        name: DEAD_DRIVER,
        headline: "The leader is killed: another server takes over, and no request fails",
        short: false,
        steps,
    }
}

/// Name of [`dead_driver`].
pub(crate) const DEAD_DRIVER: &str = "driver-killed";

/// Every server and etcd member is restarted in turn.
pub(crate) fn rolling_upgrade() -> Story {
    let steps = vec![
        Step::DriveFrom { provider: HOME, store_leads: true },
        Step::Before,
        Step::Act("every etcd member and every server is restarted in turn"),
        Step::RenewAll,
        Step::Watch(s(3)),
        Step::SharesSame,
    ];
    Story {
        name: ROLLING_UPGRADE,
        headline: "All servers and etcd members are restarted under load: no request fails",
        short: false,
        steps,
    }
}

/// Name of [`rolling_upgrade`].
pub(crate) const ROLLING_UPGRADE: &str = "rolling-upgrade";
