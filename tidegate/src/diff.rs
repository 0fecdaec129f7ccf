//! Compares two configurations: changed keys, residency changes and the resulting shares.

use crate::args::Output;
use crate::config_files::{bundle, load};
use crate::failure::{Failure, PENDING};
use crate::plan::describe_split;
use crate::ui::{out, print_each, short, show, state, table};
use serde::Serialize;
use std::path::Path;
use tidegate_api::{SplitLine, render};
use tidegate_config::{Change, Loaded, compare, guard};
use tidegate_domain::{Fleet, PolicyMask};
use tidegate_planner::contingencies;
use tidegate_store::record::journal_text;

/// Units and their milliseconds, the largest first.
const TIME_UNITS: [(&str, u64); 3] = [("h", 3_600_000), ("min", 60_000), ("s", 1_000)];

/// JSON output of `config diff`.
#[derive(Debug, Serialize)]
pub(crate) struct Diff {
    api_version: &'static str,
    /// Neither the fleet nor the policy changes.
    pub(crate) same: bool,
    pub(crate) revisions: [String; 2],
    pub(crate) policies: [String; 2],
    pub(crate) widens: Vec<String>,
    pub(crate) narrows: Vec<String>,
    drops: Vec<String>,
    removes: Vec<String>,
    adds: Vec<String>,
    changes: Vec<String>,
    /// The listeners that Envoy drains, with the services whose open streams it then cuts.
    cuts: Vec<String>,
    /// Splits that differ when everything is healthy.
    weights: Vec<WeightLine>,
    /// Reasons a server would reject this without `--yes-remove`.
    pub(crate) refusals: Vec<String>,
    #[serde(skip)]
    change: Change,
}

#[derive(Debug, Serialize)]
struct WeightLine {
    class: String,
    group: String,
    /// `None` if the class or group is new.
    before: Option<SplitLine>,
    /// `None` if the class or group was removed.
    after: Option<SplitLine>,
}

fn mask(loaded: &Loaded) -> Result<PolicyMask, Failure> {
    Ok(bundle(loaded)?.mask(&loaded.fleet, None).mask)
}

/// The splits when everything is healthy and nothing is drained.
fn steady(loaded: &Loaded) -> Result<Vec<SplitLine>, Failure> {
    let mask = mask(loaded)?;
    let fleet = &loaded.fleet.restricted(&mask, &[]);
    let nothing_lost = [Vec::new()];
    let plan = contingencies(fleet, &mask, &nothing_lost).pop().and_then(|c| c.plan);
    Ok(plan.map_or_else(Vec::new, |plan| render::splits(fleet, &plan)))
}

fn weights(old: &Loaded, new: &Loaded) -> Result<Vec<WeightLine>, Failure> {
    let before = steady(old)?;
    let after = steady(new)?;
    let same = |a: &SplitLine, b: &SplitLine| (&a.class, &a.group) == (&b.class, &b.group);
    let line = |split: &SplitLine, before: Option<&SplitLine>, after: Option<&SplitLine>| {
        let class = split.class.clone();
        let group = split.group.clone();
        WeightLine { class, group, before: before.cloned(), after: after.cloned() }
    };
    let mut changed = Vec::new();
    for old_split in &before {
        if !after.iter().any(|new_split| same(new_split, old_split)) {
            changed.push(line(old_split, Some(old_split), None));
        }
    }
    for new_split in &after {
        let old_split = before.iter().find(|old_split| same(new_split, old_split));
        if old_split != Some(new_split) {
            changed.push(line(new_split, old_split, Some(new_split)));
        }
    }
    Ok(changed)
}

fn cut_streams(old: &Fleet, new: &Fleet) -> Result<Vec<String>, Failure> {
    let drains = tidegate_translate::listener_drains(old, new)
        .map_err(|error| Failure::new(error.to_string(), "correct the configuration"))?;
    Ok(drains.iter().map(ToString::to_string).collect())
}

/// Compares `old` with `new`.
pub(crate) fn between(old: &Loaded, new: &Loaded) -> Result<Diff, Failure> {
    let change = compare(&old.fleet, &new.fleet);
    let policies = [bundle(old)?, bundle(new)?].map(|b| hex::encode(b.hash()));
    let same = change.same && policies[0] == policies[1];
    let old_mask = mask(old)?;
    let new_mask = mask(new)?;
    let lifted = tidegate_controller::policy::lifted_denials((&old.fleet, &old_mask), (&new.fleet, &new_mask));
    Ok(Diff {
        api_version: tidegate_api::VERSION,
        same,
        revisions: [old, new].map(|l| l.fleet.revision.to_string()),
        widens: [change.widenings.clone(), lifted].concat(),
        narrows: change.narrowings.clone(),
        drops: change.dropped_classes.clone(),
        removes: [change.removed_endpoints.clone(), change.removed.clone()].concat(),
        adds: [change.added_classes.clone(), change.added_endpoints.clone(), change.added.clone()].concat(),
        changes: change.changes.clone(),
        cuts: cut_streams(&old.fleet.restricted(&old_mask, &[]), &new.fleet.restricted(&new_mask, &[]))?,
        weights: if same { Vec::new() } else { weights(old, new)? },
        refusals: guard(&change, false).err().unwrap_or_default().iter().map(ToString::to_string).collect(),
        policies,
        change,
    })
}

/// Prints one line of a comparison.
pub(crate) fn print_change(line: &str) {
    match journal_text::strip_widening_mark(line) {
        // Use a distinct marker, so that it is visible in a long list and without colour.
        Some(rest) => out!("{}{rest}", state("WIDENS")),
        None => out!("  {}", with_larger_units(line)),
    }
}

/// Rewrites `1800000 ms` as `30 min`, without rounding. A comparison spells every duration in milliseconds, because
/// revisions are hashes of the same text.
pub(crate) fn with_larger_units(line: &str) -> String {
    let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    for at in 1..words.len() {
        let Some(punctuation) = words[at].strip_prefix("ms") else { continue };
        if !punctuation.chars().all(|c| ",;)]".contains(c)) {
            continue;
        }
        let Ok(ms) = words[at - 1].parse::<u64>() else { continue };
        if let Some((unit, unit_ms)) = TIME_UNITS.iter().find(|(_, unit_ms)| ms > 0 && ms.is_multiple_of(*unit_ms)) {
            words[at] = format!("{unit}{punctuation}");
            words[at - 1] = (ms / unit_ms).to_string();
        }
    }
    words.join(" ")
}

pub(crate) fn print(diff: &Diff) {
    if diff.same {
        return out!("no change");
    }
    // If only the policy changes, the fleet's comparison would print "no change".
    if !diff.change.same {
        diff.change.to_string().lines().for_each(print_change);
    }
    // `widens` starts with the fleet's widenings, which are printed above. The rest are denials that the policy lifts.
    print_each(&format!("{}  ", state("WIDENS")), &diff.widens[diff.change.widenings.len()..]);
    if diff.policies[0] != diff.policies[1] {
        out!("  policy  bundle {} -> {}", short(&diff.policies[0]), short(&diff.policies[1]));
    }
    print_each("  cuts    ", &diff.cuts);
    if !diff.weights.is_empty() {
        let side = |line: &Option<SplitLine>| line.as_ref().map_or_else(|| "none".to_owned(), describe_split);
        let row = |w: &WeightLine| vec![w.class.clone(), w.group.clone(), side(&w.before), side(&w.after)];
        out!("\n{}", table(&["CLASS", "CLIENTS", "NOW (ALL HEALTHY)", "AFTERWARDS"], diff.weights.iter().map(row)));
    }
}

/// Compares two directories without a server.
pub(crate) fn offline(out: Output, old: &Path, new: &Path) -> Result<u8, Failure> {
    let old = load(old)?;
    let new = load(new)?;
    report(out, &between(&old, &new)?)
}

pub(crate) fn report(out: Output, diff: &Diff) -> Result<u8, Failure> {
    show(out, diff, |diff| {
        print(diff);
        print_each(&format!("{} this is refused without --yes-remove: ", state("warning")), &diff.refusals);
    })?;
    Ok(if diff.same { 0 } else { PENDING })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_take_the_largest_exact_unit() {
        assert_eq!(with_larger_units("minDwell: 1800000 ms -> 7200000 ms"), "minDwell: 30 min -> 2 h");
        assert_eq!(with_larger_units("(every 90000 ms, within 3000 ms)"), "(every 90 s, within 3 s)");
        for unchanged in ["0 ms -> 1800001 ms", "adds    1000 msgs", "web-1000 ms"] {
            assert_eq!(with_larger_units(unchanged), unchanged);
        }
    }
}
