//! The request counts that servers exchange, so that each can say what the clients of all proxies saw.

use tidegate_controller::ClassLoad;
use tidegate_domain::{Millis, Mono};
use tidegate_proto::v1::RequestRow;

/// A load report that covers more than this follows a time without a server. It would look like a burst of traffic.
const INTERVAL_MAX: Millis = Millis(15_000);

/// Request counts from the proxies of another server.
#[derive(Debug)]
pub(crate) struct RemoteRequests {
    /// When that server had them.
    pub(crate) at: Mono,
    pub(crate) rows: Vec<RequestRow>,
}

/// The finished tries in a load report: one row for each region, and one without a region for the whole class.
pub(crate) fn try_rows(classes: &[ClassLoad]) -> Vec<RequestRow> {
    let mut rows = Vec::new();
    for load in classes.iter().filter(|load| load.interval <= INTERVAL_MAX) {
        let mut total = RequestRow { requests: load.dropped, failed: load.dropped, ..RequestRow::default() };
        for region in &load.regions {
            let successful = region.successful.unwrap_or(region.issued.saturating_sub(region.errors));
            let tries = successful.saturating_add(region.errors);
            if tries == 0 {
                continue;
            }
            total.requests = total.requests.saturating_add(tries);
            total.failed = total.failed.saturating_add(region.errors);
            total.timed = total.timed.saturating_add(region.timed);
            total.took_ms = total.took_ms.saturating_add(region.took.0);
            if !region.region.is_empty() {
                rows.push(RequestRow {
                    class: load.class.clone(),
                    region: region.region.clone(),
                    requests: tries,
                    failed: region.errors,
                    tries,
                    timed: region.timed,
                    took_ms: region.took.0,
                    ..RequestRow::default()
                });
            }
        }
        if total.requests > 0 {
            rows.push(RequestRow { class: load.class.clone(), tries: total.requests, ..total });
        }
    }
    rows
}
