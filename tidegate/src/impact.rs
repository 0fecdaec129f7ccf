//! The lines of `status` that say what clients saw.

use crate::ui::{percent, request_rate};
use tidegate_api::{ImpactLine, ImpactSummary, RequestFigures};

/// The line for the whole fleet.
pub(crate) fn fleet(impact: &ImpactSummary) -> String {
    let seconds = impact.window_ms.div_ceil(1_000);
    let figures = &impact.fleet;
    let statuses = statuses(figures);
    let Some(success_bps) = figures.success_bps else {
        if figures.refused.is_some() {
            return format!("no request reached a backend in the last {seconds} s{statuses}");
        }
        return format!("no proxy has reported a request in the last {seconds} s");
    };
    let success = percent(success_bps);
    let requests = requests(figures);
    let rate = request_rate(figures.milli_rps);
    let latency = figures.mean_latency_ms.map_or(String::new(), |ms| format!(" · mean latency {ms} ms"));
    format!("{success} of {requests} succeeded in the last {seconds} s{statuses} · {rate}{latency}")
}

/// One line for the services, classes or regions. `None` if there are none.
pub(crate) fn list(lines: &[ImpactLine]) -> Option<String> {
    if lines.is_empty() {
        return None;
    }
    Some(lines.iter().map(entry).collect::<Vec<_>>().join(" · "))
}

fn entry(line: &ImpactLine) -> String {
    let success = percent(line.figures.success_bps.unwrap_or(0));
    let latency = line.figures.mean_latency_ms.map_or(String::new(), |ms| format!(", {ms} ms"));
    format!("{} {success} of {}{}{latency}", line.name, requests(&line.figures), statuses(&line.figures))
}

/// The responses that the success rate does not show, in brackets. Empty if there are none.
fn statuses(figures: &RequestFigures) -> String {
    let counts = [
        (figures.redirects, "got 3xx"),
        (figures.client_errors, "got 4xx"),
        (figures.refused, "more refused by proxies"),
    ];
    let parts: Vec<String> =
        counts.into_iter().filter_map(|(count, what)| Some(format!("{} {what}", count?))).collect();
    if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(", ")) }
}

/// The number of requests, with the word that is true of them.
fn requests(figures: &RequestFigures) -> String {
    let noun = match (figures.requests, figures.tries) {
        (1, 0) => "request",
        (_, 0) => "requests",
        (1, _) => "try",
        (requests, tries) if tries >= requests => "tries",
        _ => "requests and retries",
    };
    format!("{} {noun}", figures.requests)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_are_never_called_requests() {
        let figures = RequestFigures {
            requests: 20,
            failed: 1,
            tries: 0,
            milli_rps: 333,
            success_bps: Some(9_500),
            mean_latency_ms: Some(12),
            ..RequestFigures::default()
        };
        let impact = ImpactSummary { window_ms: 60_000, fleet: figures, ..ImpactSummary::default() };
        assert_eq!(fleet(&impact), "95 % of 20 requests succeeded in the last 60 s · 0.3 rps · mean latency 12 ms");
        assert_eq!(requests(&RequestFigures { tries: 20, ..figures }), "20 tries");
        assert_eq!(requests(&RequestFigures { tries: 5, ..figures }), "20 requests and retries");
    }
}
