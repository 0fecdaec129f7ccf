//! Reads a CSV matrix of round-trip times, whose first row and column name locations, and maps the fleet's regions onto
//! it.

use crate::scenario::Latency;
use crate::units::{MILLI, Nanos};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;
use std::path::Path;
use tidegate_domain::Fleet;

/// Longer than any path on Earth, to catch cells given in microseconds.
const MS_MAX: f64 = 10_000.0;

/// One-way latency (half the round trip) by pair of regions, smaller index first.
pub(crate) fn read(latency: &Latency, fleet: &Fleet, folder: &Path) -> Result<BTreeMap<(usize, usize), Nanos>> {
    let path = folder.join(&latency.matrix);
    let file = path.display();
    let text = std::fs::read_to_string(&path).with_context(|| file.to_string())?;
    let mut lines = text.lines().enumerate().filter(|(_, l)| !l.trim().is_empty() && !l.starts_with('#'));
    let head: Vec<&str> = lines.next().map(|(_, l)| l.split(',').map(str::trim).collect()).unwrap_or_default();
    ensure!(head.len() > 1, "{file}: the first row names no locations: write `origin,paris,tokyo`");
    let mut trips: BTreeMap<(&str, &str), f64> = BTreeMap::new();
    for (n, line) in lines {
        let cells: Vec<&str> = line.split(',').map(str::trim).collect();
        let row = format!("{file}: line {} (`{}`)", n + 1, cells[0]);
        ensure!(cells.len() == head.len(), "{row}: {} cells, the first row has {}", cells.len(), head.len());
        for (to, cell) in head.iter().zip(&cells).skip(1) {
            let ms: Option<f64> = cell.parse().ok().filter(|ms| (0.0..=MS_MAX).contains(ms));
            let Some(ms) = ms else {
                bail!("{row}, column `{to}`: `{cell}` is not a number of milliseconds from 0 to {MS_MAX}")
            };
            // For a repeated name, the first row and column win.
            trips.entry((cells[0], to)).or_insert(ms);
        }
    }
    let regions = fleet.regions.len();
    let mut names: Vec<&str> = head[1..].to_vec();
    let mut known = std::collections::BTreeSet::new();
    names.retain(|name| known.insert(*name));
    let location = |r: usize| {
        let region = fleet.regions[r].name.to_string();
        let assigned = latency.deal.then(|| names[r * names.len() / regions].to_owned());
        assigned.or_else(|| latency.locations.get(&region).cloned()).unwrap_or(region)
    };
    let mut out = BTreeMap::new();
    for a in 0..regions {
        for b in a..regions {
            let (from, to) = (location(a), location(b));
            let ms = trips.get(&(from.as_str(), to.as_str())).or_else(|| trips.get(&(to.as_str(), from.as_str())));
            let ms = ms.with_context(|| {
                format!(
                    "{file}: no round trip from `{from}` to `{to}`; map the regions under `latency.places`, \
                     or write `deal: true`"
                )
            })?;
            out.insert((a, b), (ms / 2.0 * MILLI as f64) as Nanos);
        }
    }
    Ok(out)
}
