//! How proxies report the requests of their clients.
//!
//! The counts of a load report (LRS) are tries: a retry counts again, and a request that no endpoint took may be
//! missing. Detection needs exactly that, so what clients saw travels beside those counts. A proxy says how in its
//! node's `client_features`. One that has neither feature reports only tries.

use crate::v1::RequestRow;
use std::fmt::Write;

/// The feature of a proxy whose load reports have [`METADATA_KEY`], as those of `edge-proxy` do.
pub const FEATURE_METADATA: &str = "tidegate.requests_in_metadata";
/// The feature of an Envoy that exports its clusters' request statistics over OTLP.
pub const FEATURE_STATISTICS: &str = "tidegate.requests_in_statistics";
/// The key in a load report's node metadata for the requests since the previous report. See [`encode`].
pub const METADATA_KEY: &str = "tidegate.requests";

/// Writes one line for each row: class, region, requests, failed, timed, milliseconds, redirects, client errors and the
/// three counts of detours, with tabs between them. The region is empty for requests that no endpoint took.
#[must_use]
pub fn encode(rows: &[RequestRow]) -> String {
    let mut text = String::new();
    for row in rows {
        let RequestRow { class, region, requests, failed, timed, took_ms, redirects, client_errors, .. } = row;
        // Writing to a string cannot fail.
        let _ =
            write!(text, "{class}\t{region}\t{requests}\t{failed}\t{timed}\t{took_ms}\t{redirects}\t{client_errors}");
        let _ =
            writeln!(text, "\t{}\t{}\t{}", row.detours_for_connections, row.detours_for_reads, row.detours_for_writes);
    }
    text
}

/// Reads the output of [`encode`]. Skips malformed lines, and any columns that a later version adds.
pub fn decode(text: &str) -> impl Iterator<Item = RequestRow> {
    text.lines().filter_map(decode_line)
}

fn decode_line(line: &str) -> Option<RequestRow> {
    let mut columns = line.split('\t');
    Some(RequestRow {
        class: columns.next()?.to_owned(),
        region: columns.next()?.to_owned(),
        requests: columns.next()?.parse().ok()?,
        failed: columns.next()?.parse().ok()?,
        timed: columns.next()?.parse().ok()?,
        took_ms: columns.next()?.parse().ok()?,
        redirects: columns.next()?.parse().ok()?,
        client_errors: columns.next()?.parse().ok()?,
        detours_for_connections: columns.next().unwrap_or("0").parse().ok()?,
        detours_for_reads: columns.next().unwrap_or("0").parse().ok()?,
        detours_for_writes: columns.next().unwrap_or("0").parse().ok()?,
        ..RequestRow::default()
    })
}
