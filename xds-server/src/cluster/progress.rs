//! The acknowledgements of one generation, by the proxies and DNS servers of all reachable servers.

use tidegate_xds::server::Progress;

/// DNS servers are waited for like proxies, but are not counted as proxies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GenerationProgress {
    /// The number of proxies that have acknowledged the generation.
    pub acked: usize,
    /// The names of the proxies that have not, and then those of the DNS servers that have not.
    pub outstanding: Vec<String>,
    proxies_behind: usize,
}

impl GenerationProgress {
    pub(super) fn new(proxies: Progress, dns_servers_behind: impl IntoIterator<Item = String>) -> Self {
        let Progress { acked, mut outstanding } = proxies;
        let proxies_behind = outstanding.len();
        outstanding.extend(dns_servers_behind);
        Self { acked, outstanding, proxies_behind }
    }

    /// The number of proxies that have not acknowledged the generation.
    #[must_use]
    pub fn proxies_behind(&self) -> usize {
        self.proxies_behind
    }

    /// Whether no proxy or DNS server is outstanding. That is also so when none is connected.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.outstanding.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_server_is_awaited_but_not_counted_as_a_proxy() {
        let progress = GenerationProgress::new(Progress::default(), ["dns-server ns1".to_owned()]);
        assert!(!progress.is_complete());
        assert_eq!(progress.proxies_behind(), 0);
    }
}
