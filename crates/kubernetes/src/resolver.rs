//! Periodic DNS resolution of a load balancer's hostname.

use arc_swap::ArcSwapOption;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

const REFRESH: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Resolves one name until it is dropped.
#[derive(Debug)]
pub(crate) struct Resolver {
    answer: Arc<ArcSwapOption<BTreeSet<IpAddr>>>,
    _task: AbortOnDropHandle<()>,
}

impl Resolver {
    pub(crate) fn start(hostname: String, changed: Arc<Notify>) -> Self {
        let answer = Arc::new(ArcSwapOption::empty());
        let latest = Arc::clone(&answer);
        let task = tokio::spawn(async move {
            loop {
                let lookup = tokio::net::lookup_host((hostname.as_str(), 0));
                let ips: BTreeSet<IpAddr> = match tokio::time::timeout(TIMEOUT, lookup).await {
                    Ok(Ok(addresses)) => addresses.map(|address| address.ip()).collect(),
                    Ok(Err(_)) | Err(_) => BTreeSet::new(),
                };
                if let Some(next) = next_answer(latest.load().as_deref(), ips) {
                    tracing::info!(hostname, addresses = ?next, "gateway resolved");
                    latest.store(Some(Arc::new(next)));
                    changed.notify_one();
                }
                tokio::time::sleep(REFRESH).await;
            }
        });
        Self { answer, _task: AbortOnDropHandle::new(task) }
    }

    /// The last good answer; empty if there never was one, and `None` during the first lookup.
    pub(crate) fn answer(&self) -> Option<Arc<BTreeSet<IpAddr>>> {
        self.answer.load_full()
    }
}

/// The answer to store after a lookup, if it changes. IPv6 is used only where there is no IPv4.
fn next_answer(last: Option<&BTreeSet<IpAddr>>, mut found: BTreeSet<IpAddr>) -> Option<BTreeSet<IpAddr>> {
    if found.iter().any(IpAddr::is_ipv4) {
        found.retain(IpAddr::is_ipv4);
    }
    match last {
        // A failed lookup finds nothing, and must not replace the last good answer.
        Some(last) if found.is_empty() || *last == found => None,
        Some(_) | None => Some(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_lookup_keeps_the_last_good_answer() {
        let ips = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<BTreeSet<IpAddr>>();
        let last = ips(&["192.0.2.1"]);
        assert_eq!(next_answer(None, ips(&[])), Some(ips(&[])));
        assert_eq!(next_answer(Some(&last), ips(&[])), None);
        assert_eq!(next_answer(Some(&last), ips(&["192.0.2.2", "2001:db8::1"])), Some(ips(&["192.0.2.2"])));
    }
}
