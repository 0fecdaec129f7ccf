//! Runs clients through the proxies, and waits for what they record.

use super::cloud::Cloud;
use super::fleet::{Fleet, OUTSIDE, Proxy};
use super::python;
use super::records::Records;
use anyhow::{Context, Result, ensure};
use std::future::ready;
use std::time::Duration;
use tidegate_harness::clock::now_ns;
use tidegate_harness::{Process, until_every};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Each attempt reads all records again.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Traffic has settled once it has stayed in place, without a failure, for this long.
const SETTLED_NS: u64 = 10_000_000_000;

/// Clients that each do one operation after another, and reconnect after a failure, until this is dropped.
pub(super) struct Users {
    names: Vec<String>,
    process: Process,
}

impl Users {
    /// Starts each client once for each proxy.
    pub(super) fn repeating(fleet: &Fleet, proxies: &[Proxy], clients: &[&str]) -> Result<Self> {
        let names = proxies.iter().flat_map(|proxy| clients.iter().map(|client| proxy.user(client))).collect();
        Ok(Self { names, process: spawn(fleet, proxies, clients, &["--repeat"])? })
    }

    /// Runs each client once for each proxy, all at the same time. Only the records say whether they succeeded.
    pub(super) async fn run_once(fleet: &Fleet, proxies: &[Proxy], clients: &[&str]) -> Result<()> {
        python::wait_for_success(spawn(fleet, proxies, clients, &[])?).await
    }

    /// Waits until each user has begun another operation and finished it, well or not. All earlier ones are then in the
    /// records.
    pub(super) async fn complete_an_operation(&self, fleet: &Fleet) -> Result<()> {
        self.keep_working_for(fleet, Duration::ZERO).await
    }

    pub(super) async fn keep_working_for(&self, fleet: &Fleet, duration: Duration) -> Result<()> {
        let end_ns = now_ns() + u64::try_from(duration.as_nanos())?;
        self.wait(fleet, "the users go on working", |records| self.check_active_since(records, end_ns)).await
    }

    /// Waits until the last operation of each user has succeeded in `clouds`.
    pub(super) async fn wait_until_served_by(&self, fleet: &Fleet, clouds: &[Cloud]) -> Result<()> {
        let are_served = |records: &Records| {
            for name in &self.names {
                let last = records.last_of(name)?;
                ensure!(last.succeeded_in(clouds), "{last}");
            }
            Ok(())
        };
        self.wait(fleet, "the users are served", are_served).await
    }

    /// Waits until only `clouds` serve, and nothing fails. Returns since when that is so, which is `since_ns` or later.
    pub(super) async fn settle_in(&self, fleet: &Fleet, clouds: &[Cloud], since_ns: u64) -> Result<u64> {
        let has_settled = |records: &Records| {
            let Some(last) = records.last_not_served_by(clouds).filter(|last| last.ended_ns > since_ns) else {
                return self.check_active_since(records, since_ns + SETTLED_NS).map(|()| since_ns);
            };
            self.check_active_since(records, last.ended_ns + SETTLED_NS).with_context(|| last.to_string())?;
            Ok(last.ended_ns)
        };
        self.wait(fleet, "the traffic settles", has_settled).await
    }

    fn check_active_since(&self, records: &Records, since_ns: u64) -> Result<()> {
        for name in &self.names {
            ensure!(records.last_of(name)?.began_ns >= since_ns, "still waiting for {name}");
        }
        Ok(())
    }

    async fn wait<T>(&self, fleet: &Fleet, what: &str, check: impl Fn(&Records) -> Result<T>) -> Result<T> {
        let attempt = || ready(fleet.records().and_then(|records| check(&records)));
        let result = until_every(POLL_INTERVAL, what, TIMEOUT, attempt).await;
        if result.is_err() {
            eprintln!("{}\n{}\n{}", fleet.records()?, self.process.log_tail(), fleet.describe().await?);
        }
        result
    }
}

fn spawn(fleet: &Fleet, proxies: &[Proxy], clients: &[&str], flags: &[&str]) -> Result<Process> {
    let mut args = vec!["clients".to_owned(), format!("--records={}", fleet.operations_file().display())];
    args.extend(flags.iter().map(ToString::to_string));
    for client in clients {
        let (application, _) = client.split_once('.').context("a client's name starts with its application")?;
        for proxy in proxies {
            args.push(format!("{}={}", proxy.user(client), fleet.listener(*proxy, application)?));
        }
    }
    fleet.testbed.spawn(&python::module(&fleet.testbed.paths, "clients", OUTSIDE, args))
}
