//! Derives from Envoy's load reports the requests that clients abandoned at an endpoint that answers nothing.
//!
//! Envoy counts such a request as issued, but neither as a success nor as an error. So a hang looks healthy if clients
//! give up before the route's timeout. Clients also leave healthy endpoints, and a response that has begun ends
//! without being counted again. So only an endpoint's silence is evidence, and one success cancels it.

use envoy_types::pb::envoy::config::endpoint::v3::{ClusterStats, UpstreamEndpointStats};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Requests count once their endpoint has answered none in this many earlier reports, which is over a second.
const SILENT_REPORTS_MIN: u32 = 2;

/// An endpoint that has requests waiting, and has answered none since the first of them.
#[derive(Debug, Clone, Copy)]
struct Silence {
    reports: u32,
    waiting: u64,
    /// This includes responses that began earlier and still go on.
    open: u64,
}

/// The silent endpoints of one cluster.
type Silences = BTreeMap<SocketAddr, Silence>;

/// The state of one stream of reports.
#[derive(Debug, Default)]
pub(super) struct Abandoned(BTreeMap<String, Silences>);

impl Abandoned {
    /// Adds the abandoned requests to the errors of a report's `wanted` clusters. Returns their number for each cluster.
    pub(super) fn add_to_errors(&mut self, report: &mut [ClusterStats], wanted: impl Fn(&str) -> bool) -> Vec<u64> {
        let mut earlier = std::mem::take(&mut self.0);
        let count = |cluster: &mut ClusterStats| {
            if cluster.upstream_locality_stats.is_empty() || !wanted(&cluster.cluster_name) {
                return 0;
            }
            let (abandoned, silences) = in_cluster(cluster, &earlier.remove(&cluster.cluster_name).unwrap_or_default());
            if !silences.is_empty() {
                self.0.insert(cluster.cluster_name.clone(), silences);
            }
            abandoned
        };
        report.iter_mut().map(count).collect()
    }
}

fn in_cluster(cluster: &mut ClusterStats, earlier: &Silences) -> (u64, Silences) {
    let mut silences = Silences::new();
    let mut sum = 0_u64;
    for locality in &mut cluster.upstream_locality_stats {
        for row in locality.upstream_endpoint_stats.iter_mut().filter(|row| row.total_successful_requests == 0) {
            let Some(address) = row.address.clone().and_then(super::lrs::socket) else { continue };
            let (abandoned, silence) = at_endpoint(row, earlier.get(&address).copied());
            row.total_error_requests = row.total_error_requests.saturating_add(abandoned);
            locality.total_error_requests = locality.total_error_requests.saturating_add(abandoned);
            sum = sum.saturating_add(abandoned);
            if silence.waiting > 0 {
                silences.insert(address, silence);
            }
        }
    }
    (sum, silences)
}

fn at_endpoint(row: &UpstreamEndpointStats, earlier: Option<Silence>) -> (u64, Silence) {
    let open = row.total_requests_in_progress;
    let Silence { reports, waiting, open: open_before } =
        earlier.unwrap_or(Silence { reports: 0, waiting: 0, open: 0 });
    let unanswered = waiting.saturating_add(row.total_issued_requests).saturating_sub(row.total_error_requests);
    let ended = open_before.saturating_add(row.total_issued_requests).saturating_sub(open);
    let without_result = ended.saturating_sub(row.total_error_requests).min(unanswered);
    let abandoned = if reports >= SILENT_REPORTS_MIN { without_result } else { 0 };
    (abandoned, Silence { reports: reports.saturating_add(1), waiting: unanswered - without_result, open })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message;
    use envoy_types::pb::envoy::config::core::v3::{Address, SocketAddress, address, socket_address};
    use envoy_types::pb::envoy::config::endpoint::v3::UpstreamLocalityStats;

    /// The abandoned requests in each of one endpoint's reports of (issued, successful, errors, open).
    fn abandoned(reports: &[(u64, u64, u64, u64)]) -> Vec<u64> {
        let port_specifier = Some(socket_address::PortSpecifier::PortValue(80));
        let socket = message!(SocketAddress { address: "10.0.0.1".to_owned(), port_specifier });
        let address = message!(Address { address: Some(address::Address::SocketAddress(socket)) });
        let mut stream = Abandoned::default();
        let count = |&(issued, successful, errors, open): &(u64, u64, u64, u64)| {
            let row = message!(UpstreamEndpointStats {
                address: Some(address.clone()),
                total_issued_requests: issued,
                total_successful_requests: successful,
                total_error_requests: errors,
                total_requests_in_progress: open,
            });
            let locality = message!(UpstreamLocalityStats { upstream_endpoint_stats: vec![row] });
            stream.add_to_errors(&mut [message!(ClusterStats { upstream_locality_stats: vec![locality] })], |_| true)[0]
        };
        reports.iter().map(count).collect()
    }

    #[test]
    fn clients_that_give_up_on_a_hang_count() {
        assert_eq!(abandoned(&[(5, 0, 0, 5), (5, 0, 0, 10), (5, 0, 0, 10), (0, 0, 2, 3)]), [0, 0, 5, 5]);
    }

    #[test]
    fn impatient_clients_and_ending_streams_do_not_count() {
        let cases = [
            ("other requests are answered", [(5, 1, 0, 4), (5, 1, 0, 4), (5, 1, 0, 4), (5, 1, 0, 4)]),
            ("each client leaves at once", [(5, 0, 0, 0), (5, 0, 0, 0), (5, 0, 0, 0), (5, 0, 0, 0)]),
            ("streams end", [(50, 50, 0, 50), (0, 0, 0, 50), (0, 0, 0, 50), (0, 0, 0, 0)]),
            ("a slow page is answered", [(1, 0, 0, 1), (0, 0, 0, 1), (0, 0, 0, 1), (0, 1, 0, 0)]),
        ];
        for (case, reports) in cases {
            assert_eq!(abandoned(&reports), [0; 4], "{case}");
        }
    }
}
