//! `cost export`: downloads a server's history one day at a time. The files get their final names only when both are
//! complete.

use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{now_ms, out, show};
use serde_json::json;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

const DAY_MS: i64 = 86_400_000;
/// Length of the last range. It has no end, so it runs until the server's present time. An hour leaves room for that
/// clock to be ahead of ours before the range exceeds a day.
const OPEN_MS: i64 = 3_600_000;

/// One of the exported files.
struct Download {
    /// Its name in the API.
    name: &'static str,
    path: PathBuf,
    /// Where it is written until both files are complete.
    partial: PathBuf,
    rows: usize,
}

impl Download {
    fn new(dir: &Path, name: &'static str) -> Self {
        Self { name, path: dir.join(format!("{name}.csv")), partial: dir.join(format!(".{name}.part")), rows: 0 }
    }
}

pub(super) async fn export(client: &Client, out: Output, dir: &Path, last_ms: u64) -> Result<u8, Failure> {
    let last = i64::try_from(last_ms).ok().filter(|ms| *ms <= 400 * DAY_MS);
    let last = last.ok_or_else(|| Failure::usage("--last is more than 400 days", "use 400d or less"))?;
    let mut files = [Download::new(dir, "costs"), Download::new(dir, "readings")];
    if let Some(existing) = files.iter().find(|file| file.path.exists()) {
        return Err(Failure::usage(format!("{} already exists", existing.path.display()), "use another directory"));
    }
    let write_error = |e: std::io::Error| Failure::new(format!("{}: {e}", dir.display()), "use a writable directory");
    fs::create_dir_all(dir).map_err(write_error)?;
    let spans = spans(now_ms(), last);
    for download in &mut files {
        let mut file = File::create(&download.partial).map_err(write_error)?;
        for (i, span) in spans.iter().enumerate() {
            let mut csv = Vec::new();
            client.download(&format!("/v1/cost/export/{}?{span}", download.name), |piece| csv.write_all(piece)).await?;
            // Every response starts with the header, which the file needs only once.
            let mut lines = csv.split_inclusive(|byte| *byte == b'\n');
            let header = lines.next().unwrap_or_default();
            let skipped = if i == 0 { 0 } else { header.len() };
            file.write_all(&csv[skipped..]).map_err(write_error)?;
            download.rows += lines.count();
        }
    }
    files.iter().try_for_each(|file| fs::rename(&file.partial, &file.path)).map_err(write_error)?;
    let [costs, readings] = &files;
    show(out, &json!({"api_version": tidegate_api::VERSION, "costs": costs.rows, "readings": readings.rows}), |_| {
        files.iter().for_each(|file| out!("{}: {} rows", file.path.display(), file.rows));
    })
}

/// Adjacent time ranges covering the `last` milliseconds, as query strings.
fn spans(now: i64, last: i64) -> Vec<String> {
    let open = now - last.min(OPEN_MS);
    let days =
        (now - last..open).step_by(DAY_MS as usize).map(|from| format!("from={from}&to={}", open.min(from + DAY_MS)));
    days.chain([format!("from={open}")]).collect()
}
