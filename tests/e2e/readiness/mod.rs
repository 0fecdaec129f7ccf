//! A loss is called protected only when its prerequisites were checked. Also drills, and reports for auditors.

#[cfg(feature = "slow")]
mod claim;
mod cli;
#[cfg(feature = "slow")]
mod clusters;
#[cfg(feature = "slow")]
mod control;
#[cfg(feature = "slow")]
mod drill;
#[cfg(feature = "slow")]
mod journal;
#[cfg(feature = "slow")]
mod model;
#[cfg(feature = "slow")]
mod report;
