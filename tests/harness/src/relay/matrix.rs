//! Parses a CSV of round-trip times in milliseconds, with location names in the first row and column. The simulator's
//! scenarios use the same format.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Longest accepted round trip. Anything above is assumed to be a typo.
const LONGEST_MS: f64 = 10_000.0;

/// Round-trip times by pair of locations.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct LatencyMatrix {
    /// File name for error messages.
    file: String,
    trips: BTreeMap<(String, String), f64>,
}

impl LatencyMatrix {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let file = path.display().to_string();
        let text = std::fs::read_to_string(path).with_context(|| file.clone())?;
        Self::parse(&file, &text)
    }

    /// Parses `text`, naming `file` in errors. Lines starting with `#` are skipped. For a duplicate name, the first row
    /// and column are used.
    pub(crate) fn parse(file: &str, text: &str) -> Result<Self> {
        let mut lines = text.lines().enumerate().filter(|(_, l)| !l.trim().is_empty() && !l.starts_with('#'));
        let (_, head) = lines.next().with_context(|| format!("{file}: missing header row with location names"))?;
        let head: Vec<&str> = head.split(',').map(str::trim).collect();
        let mut trips = BTreeMap::new();
        for (n, line) in lines {
            let cells: Vec<&str> = line.split(',').map(str::trim).collect();
            let (n, from) = (n + 1, cells[0]);
            let (found, expected) = (cells.len(), head.len());
            let row = format!("{file} line {n} (`{from}`)");
            ensure!(
                found == expected,
                "{row}:  {found} cells, but the header has {expected}: give every location a value"
            );
            for (to, cell) in head.iter().zip(&cells).skip(1) {
                let ms = cell.parse().ok().filter(|ms: &f64| (0.0..=LONGEST_MS).contains(ms));
                let ms = ms.with_context(|| format!("{row}, column `{to}`: `{cell}` is not 0 to {LONGEST_MS} ms"))?;
                trips.entry((from.to_owned(), (*to).to_owned())).or_insert(ms);
            }
        }
        Ok(Self { file: file.to_owned(), trips })
    }

    /// Half the round trip between two locations, looked up in either direction.
    pub(crate) fn one_way(&self, from: &str, to: &str) -> Result<Duration> {
        let trip = |a: &str, b: &str| self.trips.get(&(a.to_owned(), b.to_owned()));
        let ms = trip(from, to).or_else(|| trip(to, from)).with_context(|| {
            format!("{}: no round trip from `{from}` to `{to}`; name a row by `--link-name REGION=ROW`", self.file)
        })?;
        Ok(Duration::from_secs_f64(ms / 2_000.0))
    }
}
