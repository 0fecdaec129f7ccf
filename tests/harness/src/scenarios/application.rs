//! The steps of the scenarios that move a whole application, which `pod_scenarios::application` sets up.

use std::time::Duration;

/// Also the scenario's subdirectory of a run.
pub const APPLICATION_MOVE: &str = "application-move";
/// The provider of [`crate::fleet_dir::clusters::SOURCE`].
pub(crate) const SOURCE_PROVIDER: &str = "aws";
/// The name of the class, and of the Deployment that proxies send requests to.
pub(crate) const FRONTEND: &str = "web";
/// The backend that needs [`SLOW_START_SECONDS`] to start. All other pods are ready at once.
pub(crate) const SLOW_BACKEND: &str = "catalog";
pub const SLOW_START_SECONDS: u32 = 10;
/// Time allowed for anything that must happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// A step of the application's scenarios.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplicationStep {
    /// Waits until a write through the proxy's writer route is acknowledged.
    AwaitWrites,
    /// Kills the source's cluster, probers and database member, and waits for the verdict.
    LoseCloud,
    /// Waits until the receiver's frontend is ready and fails a direct request, because a backend is not. Without that
    /// state, moving the frontend alone would pass too.
    AwaitFrontendAlone,
    /// Promotes the standby as its owner would, and checks that writes continue and none was lost.
    PromoteByHand,
    /// Waits until the receiver has all traffic and nothing is shed.
    AwaitServed,
    /// Checks that the receiver failed no request of a proxy.
    CheckReceiver,
}
