//! The names and steps of the cost scenarios, which `cost_scenarios` sets up.

pub(crate) const SPIKE: &str = "price-spike";
pub(crate) const STORM: &str = "eviction-storm";
pub(crate) const PAYROLL: &str = "payroll";
pub(crate) const PAYROLL_KUBERNETES: &str = "payroll-kubernetes";
/// Each name is also the run's subdirectory for that scenario's raw files.
pub(crate) const NAMES: [&str; 4] = [SPIKE, STORM, PAYROLL, PAYROLL_KUBERNETES];

/// The class shown on screen, and the pool that initially carries most of it.
pub(crate) const CLASS: &str = "payroll/eu";
pub(crate) const POOL: &str = "azure/westeurope";

/// A step specific to cost scenarios.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CostStep {
    /// Waits until every pool has fresh data.
    AwaitPrices,
    /// Sets Azure's spot prices to this multiple of their normal value.
    AzurePrice(u64),
    /// Waits until [`CLASS`] has left [`POOL`].
    AwaitMove,
    /// Runs `tidegate` with these arguments and prints its output.
    Show(&'static str),
    /// Sends eviction notices to instances of [`POOL`] at these seconds, and kills each when its notice expires.
    Storm(&'static [u64]),
    /// Kills everything in the first region of [`crate::fleet_dir::US_REGIONS`] and waits for traffic to leave.
    KillRegion,
    /// Waits until another database member accepts writes.
    AwaitPromotion,
    /// Explains and replays the decision that responded to the outage.
    Explain,
}

/// Whether the scenario has a database whose primary fails with us-east-1.
pub(crate) fn has_database(name: &str) -> bool {
    [PAYROLL, PAYROLL_KUBERNETES].contains(&name)
}
