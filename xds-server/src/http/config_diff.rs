//! Compares two stored configurations, and serves that comparison for each rollout of the history.

use super::auth::Caller;
use super::extract::PathParams;
use super::history::read;
use super::rollouts::{line, rollout_not_found, rows};
use super::{JsonResult, Shared};
use anyhow::{Result, anyhow};
use axum::Json;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api as api;
use tidegate_api::tokens::hex;
use tidegate_controller::persist;
use tidegate_controller::policy::{Bundle, lifted_denials};
use tidegate_domain::{Fleet, PolicyMask, RolloutStage};
use tidegate_store::record::Rollout;

/// Maximum changes, and maximum file names, in a diff.
const LINES_MAX: usize = 2_000;

/// File names and contents.
type Files = Vec<(String, Vec<u8>)>;

/// Fails if this version cannot read one of the configurations.
pub(super) async fn compare(old: Files, new: Files) -> Result<api::ConfigDiff> {
    tokio::task::spawn_blocking(move || between(&old, &new)).await?
}

fn between(old: &[(String, Vec<u8>)], new: &[(String, Vec<u8>)]) -> Result<api::ConfigDiff> {
    let (old_fleet, old_mask) = load(old)?;
    let (new_fleet, new_mask) = load(new)?;
    let before = (&old_fleet, &old_mask);
    let after = (&new_fleet, &new_mask);
    let mut change = tidegate_config::compare(&old_fleet, &new_fleet);
    if old_mask.bundle != new_mask.bundle {
        change.same = false;
        change.changes.insert(0, format!("policy: {:.12} -> {:.12}", hex(&old_mask.bundle), hex(&new_mask.bundle)));
    }
    change.widenings.extend(lifted_denials(before, after));
    let mut changes: Vec<String> =
        if change.same { Vec::new() } else { change.to_string().lines().map(str::to_owned).collect() };
    let omitted = changes.len().saturating_sub(LINES_MAX);
    changes.truncate(LINES_MAX);
    Ok(api::ConfigDiff { changes, omitted, files: changed_files(old, new) })
}

fn load(files: &[(String, Vec<u8>)]) -> Result<(Fleet, PolicyMask)> {
    let texts = files.iter().map(|(name, text)| (name.clone(), String::from_utf8_lossy(text).into_owned()));
    let loaded = tidegate_config::load_documents(texts.collect())
        .map_err(|errors| anyhow!("this version cannot read one of the configurations: {errors}"))?;
    let bundle = Bundle::compile(loaded.policy)
        .map_err(|error| anyhow!("this version cannot compile one of the policies: {error}"))?;
    let mask = bundle.mask(&loaded.fleet, None).mask;
    Ok((loaded.fleet, mask))
}

fn changed_files(old: &[(String, Vec<u8>)], new: &[(String, Vec<u8>)]) -> Vec<String> {
    let before: BTreeMap<&String, &Vec<u8>> = old.iter().map(|(name, text)| (name, text)).collect();
    let after: BTreeMap<&String, &Vec<u8>> = new.iter().map(|(name, text)| (name, text)).collect();
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).copied().collect();
    names.into_iter().filter(|name| before.get(name) != after.get(name)).take(LINES_MAX).cloned().collect()
}

/// The rollout whose configuration was active when `row` was submitted, unless retention has pruned it.
fn base_of<'a>(all: &'a [Rollout], row: &Rollout) -> Option<&'a Rollout> {
    let last_applied = all.iter().rfind(|other| other.id < row.id && other.stage == RolloutStage::Complete)?;
    (last_applied.to == row.from).then_some(last_applied)
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/config/rollouts/{id}/diff", params(("id" = u64, Path)), responses((status = 200, body = api::RolloutDiff))))]
pub(super) async fn rollout_diff(
    _: Caller,
    app: Shared,
    PathParams(id): PathParams<u64>,
) -> JsonResult<api::RolloutDiff> {
    let (all, active) = rows(&app, &*app.model()?).await?;
    let row = all.iter().find(|row| row.id == id).ok_or_else(|| rollout_not_found(id))?;
    let base = base_of(&all, row);
    let compared = match base {
        Some(base) => {
            let old_root = base.documents;
            let new_root = row.documents;
            let old = read(&app, move |store| Ok(persist::documents_of(store, old_root)?)).await?;
            let new = read(&app, move |store| Ok(persist::documents_of(store, new_root)?)).await?;
            compare(old, new).await
        }
        None => Err(anyhow!("the history does not have the configuration before this one")),
    };
    Ok(Json(api::RolloutDiff {
        api_version: api::VERSION.to_owned(),
        rollout: line(row, active),
        base: base.map(|base| base.id),
        unavailable: compared.as_ref().err().map(ToString::to_string),
        diff: compared.ok(),
    }))
}
