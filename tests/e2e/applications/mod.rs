//! Whole applications: followers, external databases, GitOps, generated installations and savings.

mod agent;
#[cfg(feature = "slow")]
mod bad_followers;
#[cfg(feature = "slow")]
mod config;
#[cfg(feature = "slow")]
mod demo;
#[cfg(feature = "slow")]
mod external;
#[cfg(feature = "slow")]
mod gitops;
#[cfg(feature = "slow")]
mod install;
