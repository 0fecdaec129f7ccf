//! Test harness that runs Tidegate's demo and scenarios on real processes.
//!
//! Provides backends, load generation, fault injection, networks and raw result files. Only tests and benchmarks may
//! depend on this crate, and it makes no routing decisions.
//!
//! Every set-up is built from the same parts: [`paths`] for its directory and programs, [`ports`], [`Process`],
//! [`until`] and [`skip()`]. One that needs a network of its own builds on [`BaseTestbed`].
//!
//! The modules form layers, and none imports from a later one:
//!
//! 1. Hosts and formats: `network`, `process`, `etcd`, `seaweedfs`, `testbed`, `tls`, `raw` and `schema`.
//! 2. The parts of a fleet: `backend`, `load`, `topology`, `fleet_builder`, `fleet_dir`, `programs` and `kubernetes`.
//! 3. Running fleets: `databases`, `deployment` and `large_fleet`.
//! 4. The steps of `scenarios`, the `runner` that executes them, and the `summary` of their records.
//! 5. Suites: `cost_scenarios`, `pod_scenarios`, `volumes`, `batch`, `readiness`, `evacuation` and `everyday`.
//! 6. The `demo`, and its command line in `args`.

pub mod args;
pub mod backend;
pub mod batch;
pub mod cells;
pub mod clock;
pub mod consul;
mod cost_fixtures;
mod cost_scenarios;
pub mod databases;
pub mod demo;
pub mod deployment;
pub mod disk;
pub mod dns;
pub mod envoy;
pub mod etcd;
pub mod evacuation;
pub mod everyday;
mod expect;
pub mod fleet_builder;
pub mod fleet_dir;
mod grpc;
pub mod interop;
mod kube_client;
pub mod kubernetes;
pub mod large_fleet;
pub mod ledger;
mod load;
pub mod network;
pub mod paths;
pub mod pod_scenarios;
pub mod ports;
pub mod process;
pub mod programs;
pub mod raw;
pub mod readiness;
mod reference;
pub mod relay;
mod run_metadata;
pub mod runner;
pub mod scenarios;
mod schedule;
pub mod schema;
pub mod seaweedfs;
pub mod server_api;
mod skip;
mod starvation;
pub mod subscribers;
pub mod summary;
pub mod testbed;
pub mod timeline;
mod tls;
pub mod topology;
pub mod volumes;
pub mod wait;

pub use deployment::dns as dns_deployment;
pub use process::{Process, log_tails};
pub use skip::{skip, skip_unsupported};
pub use testbed::BaseTestbed;
pub use wait::{until, until_every};

/// A self-signed certificate for `names`, with the type of key that the built-in CA issues.
pub fn self_signed(names: impl Into<Vec<String>>) -> anyhow::Result<rcgen::CertifiedKey<rcgen::KeyPair>> {
    let signing_key = tidegate_identity::ca::generate_key()?;
    let cert = rcgen::CertificateParams::new(names)?.self_signed(&signing_key)?;
    Ok(rcgen::CertifiedKey { cert, signing_key })
}

/// Returns `bytes` random bytes, hex-encoded.
pub fn random_hex(bytes: usize) -> String {
    let mut random = vec![0_u8; bytes];
    rand::fill(random.as_mut_slice());
    hex::encode(random)
}

/// Lets this process and its children open as many files as the hard limit permits. Debian's soft limit is 1,024.
pub(crate) fn raise_open_file_limit() -> nix::Result<()> {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let (_, most_files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most_files, most_files)
}

pub(crate) fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes))
}

/// Locks `mutex`, even if a thread panicked while holding it.
pub(crate) fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// An HTTP client that ignores the proxy settings of the environment.
pub fn http_client(timeout: std::time::Duration) -> reqwest::Result<reqwest::Client> {
    reqwest::Client::builder().timeout(timeout).no_proxy().build()
}
