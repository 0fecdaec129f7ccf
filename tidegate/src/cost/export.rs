//! `cost export`: downloads a server's history one day at a time. The files get their final names only when both are
//! complete.

use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{now_ms, out, show};
use serde_json::json;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

const DAY_MS: i64 = 86_400_000;
/// Length of the last, open-ended range. It ends by the server's clock, so it is short enough to stay under a day
/// despite skew.
const OPEN_MS: i64 = 3_600_000;

pub(super) async fn export(client: &Client, out: Output, dir: &Path, last_ms: u64) -> Result<u8, Failure> {
    let last = i64::try_from(last_ms).ok().filter(|ms| *ms <= 400 * DAY_MS);
    let last = last.ok_or_else(|| Failure::usage("--last is more than 400 days", "use 400d or less"))?;
    let files =
        ["costs", "readings"].map(|what| (what, dir.join(format!("{what}.csv")), dir.join(format!(".{what}.part"))));
    if let Some((_, there, _)) = files.iter().find(|(_, file, _)| file.exists()) {
        return Err(Failure::usage(format!("{} already exists", there.display()), "use another directory"));
    }
    let unwritten = |e: std::io::Error| Failure::new(format!("{}: {e}", dir.display()), "use a writable directory");
    fs::create_dir_all(dir).map_err(unwritten)?;
    let spans = spans(now_ms(), last);
    let mut rows = [0, 0];
    for ((what, _, part), rows) in files.iter().zip(&mut rows) {
        let mut file = File::create(part).map_err(unwritten)?;
        for (i, span) in spans.iter().enumerate() {
            let mut csv = Vec::new();
            client.download(&format!("/v1/cost/export/{what}?{span}"), |piece| csv.write_all(piece)).await?;
            let mut lines = csv.split_inclusive(|byte| *byte == b'\n');
            let header = lines.next().filter(|_| i > 0).map_or(0, <[u8]>::len);
            file.write_all(&csv[header..]).map_err(unwritten)?;
            *rows += lines.count();
        }
    }
    files.iter().try_for_each(|(_, file, part)| fs::rename(part, file)).map_err(unwritten)?;
    show(out, &json!({"api_version": tidegate_api::VERSION, "costs": rows[0], "readings": rows[1]}), |_| {
        files.iter().zip(rows).for_each(|((_, file, _), rows)| out!("{}: {rows} rows", file.display()));
    })
}

/// Adjacent time ranges covering the `last` milliseconds, as query strings.
fn spans(now: i64, last: i64) -> Vec<String> {
    let open = now - last.min(OPEN_MS);
    let days =
        (now - last..open).step_by(DAY_MS as usize).map(|from| format!("from={from}&to={}", open.min(from + DAY_MS)));
    days.chain([format!("from={open}")]).collect()
}
