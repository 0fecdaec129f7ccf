//! The stories of a control plane that outlives its own cloud: three servers and three members of an etcd, one of each in
//! every provider.

use super::{Fault, RAMP, Step, Story, VERDICT, s};
use std::time::Duration;

/// The provider that holds the server that drives and carries most of the traffic.
const HOME: &str = "aws";
/// Patience for another server to drive.
const TAKEOVER: Duration = Duration::from_secs(10);

/// The ways in which a whole cloud dies.
pub(crate) const WAYS: [Fault; 4] = [Fault::Refused, Fault::Hung, Fault::BlackHoled, Fault::Erring];

/// The cloud dies that holds the server that drives, and the leader of the store if `store_leads`.
pub(crate) fn dead_cloud(way: Fault, store_leads: bool) -> Story {
    let headline = match way {
        Fault::Refused => "The cloud dies in which the driving server stands: every process is gone",
        Fault::Hung => "The cloud hangs in which the driving server stands: nothing answers",
        Fault::Erring => {
            "The cloud errs in which the driving server stands: 503 to requests, resets to servers and store"
        }
        _ => "The cloud falls silent in which the driving server stands: every packet is dropped",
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

/// The server that drives is killed, and nothing else is wrong.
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
        headline: "The server that drives is killed: another one does, and nobody notices",
        short: false,
        steps,
    }
}

/// Name of [`dead_driver`].
pub(crate) const DEAD_DRIVER: &str = "driver-killed";

/// Every server and every member of the store is renewed, one after the other.
pub(crate) fn rolling_upgrade() -> Story {
    let steps = vec![
        Step::DriveFrom { provider: HOME, store_leads: true },
        Step::Before,
        Step::Act("every member of the etcd and every server is renewed, one after the other"),
        Step::RenewAll,
        Step::Watch(s(3)),
        Step::SharesSame,
    ];
    Story {
        name: ROLLING_UPGRADE,
        headline: "All servers and all members of their store are renewed under load: nobody notices",
        short: false,
        steps,
    }
}

/// Name of [`rolling_upgrade`].
pub(crate) const ROLLING_UPGRADE: &str = "rolling-upgrade";
