//! `config check`, `config reload` and `config schema`. The other subcommands are in `active_files`, `diff` and
//! `rollout`.

mod active_files;
mod signals;
mod sweep;

use crate::args::{ConfigVerb, Output};
use crate::client::Client;
use crate::config_files::{bundle, documents, invalid_config, load, load_for_proxies};
use crate::failure::{DENIED, Failure, PENDING};
use crate::ui::{out, print_done, print_json, print_marked, show, state};
use crate::{cells, diff, rollout};
use serde::Serialize;
use std::path::Path;
use sweep::{SampledEndpoint, SweepSummary};
use tidegate_api::render::counted;
use tidegate_api::{Done, PodStartLine, ReloadRequest};
use tidegate_config::{Diagnostic, Diagnostics, Loaded, Severity, check_databases, is_signals_file, json_schema};
use tidegate_domain::{Fleet, PolicyMask};
use tidegate_planner::health::{detectability, undetectable_edges};
use tidegate_planner::{contingencies, gaps, single_losses};

pub(crate) async fn config(
    client: impl Fn() -> Result<Client, Failure>,
    out: Output,
    verb: &ConfigVerb,
) -> Result<u8, Failure> {
    match verb {
        ConfigVerb::Check { dir, databases: None, .. } if is_signals_file(dir) => check_signals_file(out, dir),
        ConfigVerb::Check { dir, databases, sample } => check(client, out, dir, databases.as_deref(), *sample).await,
        &ConfigVerb::Reload { ref dir, yes_remove, accept_gap, skip_probes, undo_narrowing, dry_run, ref reason } => {
            let documents = match dir {
                Some(dir) => documents(&load(dir)?)?,
                None => Vec::new(),
            };
            let reason = reason.clone();
            let request =
                ReloadRequest { documents, yes_remove, accept_gap, skip_probes, undo_narrowing, dry_run, reason };
            let client = client()?;
            let done: Done = client.post_large("/v1/config/reload", &request).await?;
            let pending = dry_run && !is_already_active(&done.messages);
            if pending {
                show(out, &done, |done| crate::ui::print_marked("dry run", &done.messages))?;
            } else {
                show(out, &done, print_done)?;
            }
            if done.changed && !dry_run {
                cells::report_revision(&client, out, None).await;
                crate::evacuation::report_remaining(&client).await;
            }
            Ok(if pending { PENDING } else { 0 })
        }
        ConfigVerb::Diff { old, new: Some(new) } => diff::offline(out, old, new),
        ConfigVerb::Diff { old: dir, new: None } => rollout::diff(&client()?, out, dir).await,
        ConfigVerb::Apply { dir, options } => rollout::apply(&client()?, out, dir, options).await,
        ConfigVerb::Get { file, dir } => active_files::get(&client()?, out, file.as_deref(), dir.as_deref()).await,
        ConfigVerb::History => rollout::history(&client()?, out).await,
        ConfigVerb::Rollback { revision, options } => {
            rollout::rollback(&client()?, out, revision.as_deref(), options).await
        }
        ConfigVerb::Schema => print_json(&json_schema()),
    }
}

/// Whether a server responded that a configuration and its policy are already active. A dry run changes nothing in
/// either case, so only its messages tell this apart from a pending change.
pub(crate) fn is_already_active(messages: &[String]) -> bool {
    messages.iter().any(|message| message.contains("hold already"))
}

/// JSON output of `config check`.
#[derive(Debug, Default, Serialize)]
struct CheckOutput {
    api_version: &'static str,
    /// Whether a server would accept the configuration, and act on the loss of any one provider or region.
    ok: bool,
    /// First 12 hex digits; `None` if there are errors.
    revision: Option<String>,
    regions: usize,
    services: usize,
    classes: usize,
    endpoints: usize,
    vantages: usize,
    /// Errors and warnings in the files.
    #[serde(rename = "faults")]
    diagnostics: Vec<DiagnosticLine>,
    /// Policy evaluation errors.
    #[serde(rename = "policy_faults")]
    policy_errors: Vec<String>,
    /// Whether each loss is detectable.
    losses: Vec<LossLine>,
    /// Whether `losses` takes the servers and their store into account.
    control_plane_declared: bool,
    /// Losses that have no plan serving all traffic, and edges whose death alone would not be detected.
    gaps: Vec<String>,
    /// The pods that each loss would have to start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pod_starts: Vec<LossStart>,
    /// Workloads whose claims cannot be moved. A server is asked for them if a Placement has `volumes`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pinned: Vec<String>,
    /// The detection times of a fleet that probes only a sample at the full rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    sweep: Option<SweepSummary>,
    /// Set with `--sample`.
    #[serde(skip_serializing_if = "Option::is_none")]
    sample: Option<Vec<SampledEndpoint>>,
}

#[derive(Debug, Serialize)]
struct LossStart {
    lost: String,
    #[serde(flatten)]
    start: PodStartLine,
}

#[derive(Debug, Serialize)]
struct DiagnosticLine {
    severity: &'static str,
    file: String,
    line: Option<usize>,
    key: String,
    what: String,
    #[serde(rename = "mend")]
    hint: String,
}

impl From<&Diagnostic> for DiagnosticLine {
    fn from(diagnostic: &Diagnostic) -> Self {
        let Diagnostic { file, line, key, what, hint, severity } = diagnostic.clone();
        let severity = match severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        };
        Self { severity, file, line, key, what, hint }
    }
}

#[derive(Debug, Serialize)]
struct LossLine {
    lost: String,
    #[serde(rename = "can_be_told")]
    detectable: bool,
    why: String,
}

/// Validates the files, then checks failure detectability, the policy mask and the plan for each loss.
async fn check(
    client: impl Fn() -> Result<Client, Failure>,
    out: Output,
    dir: &Path,
    databases: Option<&Path>,
    list_sample: bool,
) -> Result<u8, Failure> {
    let mut dir_with_errors = dir;
    let mut loaded = load_for_proxies(dir).map(with_translation_fault).and_then(refuse_faults).and_then(check_signals);
    if let (Ok(Loaded { fleet, .. }), Some(databases)) = (&loaded, databases)
        && let Err(diagnostics) = check_databases(databases, fleet)
    {
        dir_with_errors = databases;
        loaded = Err(diagnostics);
    }
    let loaded = match loaded {
        Ok(loaded) => loaded,
        Err(diagnostics) => return report_errors(out, dir_with_errors, &diagnostics),
    };
    let fleet = &loaded.fleet;
    let outcome = bundle(&loaded)?.mask(fleet, None);
    let policy_errors =
        outcome.errors.iter().map(|e| format!("policy for {} to {}: {}", e.class, e.country, e.message));
    let mut policy_errors: Vec<String> = policy_errors.collect();
    policy_errors.extend(tidegate_config::policy_faults(fleet, &outcome.mask).iter().map(ToString::to_string));
    let warnings = [loaded.warnings.clone(), tidegate_config::policy_warnings(fleet, &outcome.mask)].concat();
    let restricted = fleet.restricted(&outcome.mask, &[]);
    let losses = losses(fleet);
    let has_volumes = fleet.kubernetes.placements.iter().any(|placement| placement.volumes.is_some());
    let checked = CheckOutput {
        pinned: if has_volumes { crate::volumes::pinned_claims(client()).await } else { Vec::new() },
        api_version: tidegate_api::VERSION,
        ok: policy_errors.is_empty() && losses.iter().all(|loss| loss.detectable),
        revision: Some(fleet.revision.to_string()),
        regions: fleet.regions.len(),
        services: fleet.services.len(),
        classes: fleet.classes.len(),
        endpoints: fleet.endpoints.len(),
        vantages: fleet.vantages.len(),
        diagnostics: warnings.iter().map(DiagnosticLine::from).collect(),
        policy_errors,
        losses,
        control_plane_declared: fleet.control_plane.is_some(),
        gaps: [gaps(&restricted, &outcome.mask), undetectable_edges(fleet)].concat(),
        pod_starts: pod_starts(&restricted, &outcome.mask),
        sweep: SweepSummary::of(fleet),
        sample: list_sample.then(|| sweep::sampled_endpoints(fleet)),
    };
    show(out, &checked, |checked| print_checked(checked, &warnings))?;
    Ok(if checked.ok { 0 } else { DENIED })
}

fn report_errors(out: Output, path: &Path, diagnostics: &Diagnostics) -> Result<u8, Failure> {
    if out == Output::Table {
        return Err(invalid_config(path, diagnostics));
    }
    let diagnostics = diagnostics.diagnostics.iter().map(DiagnosticLine::from).collect();
    let checked = CheckOutput { api_version: tidegate_api::VERSION, diagnostics, ..CheckOutput::default() };
    print_json(&checked).and(Ok(1))
}

/// Checks the feed settings that lie beside a fleet.
fn check_signals(mut loaded: Loaded) -> Result<Loaded, Diagnostics> {
    for file in &loaded.signals_files {
        loaded.warnings.extend(signals::check(file, Some(&loaded.fleet))?);
    }
    Ok(loaded)
}

fn check_signals_file(out: Output, file: &Path) -> Result<u8, Failure> {
    let warnings = match signals::check(file, None) {
        Ok(warnings) => warnings,
        Err(diagnostics) => return report_errors(out, file, &diagnostics),
    };
    let diagnostics = warnings.iter().map(DiagnosticLine::from).collect();
    let checked = CheckOutput { api_version: tidegate_api::VERSION, ok: true, diagnostics, ..CheckOutput::default() };
    show(out, &checked, |_| {
        print_marked("warning", &warnings);
        out!("{} {} is valid; no key was read and no provider was contacted", state("ok"), file.display());
    })
}

fn with_translation_fault(mut loaded: Loaded) -> Loaded {
    if let Err(error) = tidegate_translate::try_translation(&loaded.fleet) {
        loaded.faults.push(Diagnostic {
            file: String::new(),
            line: None,
            key: String::new(),
            what: error.to_string(),
            hint: error.hint().to_owned(),
            severity: Severity::Error,
        });
    }
    loaded
}

/// A stored revision keeps serving despite its faults, so the errors must not hide which edges its policy closes.
fn refuse_faults(mut loaded: Loaded) -> Result<Loaded, Diagnostics> {
    if !loaded.faults.is_empty()
        && let Ok(bundle) = bundle(&loaded)
    {
        let mask = bundle.mask(&loaded.fleet, None).mask;
        loaded.warnings.extend(tidegate_config::policy_warnings(&loaded.fleet, &mask));
    }
    loaded.refuse_faults()
}

fn pod_starts(fleet: &Fleet, mask: &PolicyMask) -> Vec<LossStart> {
    if fleet.kubernetes.pools.is_empty() {
        return Vec::new();
    }
    let each = contingencies(fleet, mask, &single_losses(fleet)).into_iter().flat_map(|loss| {
        let lost = loss.lost.iter().map(|lost| fleet.subject_name(*lost)).collect::<Vec<_>>().join(" and ");
        PodStartLine::all(fleet, &loss.starts).into_iter().map(move |start| LossStart { lost: lost.clone(), start })
    });
    each.collect()
}

fn losses(fleet: &Fleet) -> Vec<LossLine> {
    let line = |(lost, detectable, why)| LossLine { lost: fleet.subject_name(lost), detectable, why };
    detectability(fleet).losses().map(line).collect()
}

fn print_checked(checked: &CheckOutput, warnings: &[Diagnostic]) {
    print_marked("warning", warnings);
    print_marked("failed", &checked.policy_errors);
    for LossLine { lost, detectable, why } in &checked.losses {
        out!("{} if {lost} fails: {why}", state(if *detectable { "ok" } else { "failed" }));
    }
    if !checked.control_plane_declared {
        let (what, hint) = tidegate_api::checks::UNDECLARED_CONTROL_PLANE;
        out!("{} {what}: {hint}", state("warning"));
    }
    for LossStart { lost, start } in checked.pod_starts.iter().filter(|loss| loss.start.fits) {
        out!("{} if {lost} fails: {start}", state("ok"));
    }
    if let Some(summary) = &checked.sweep {
        summary.print();
    }
    if let Some(sample) = &checked.sample {
        sweep::print_sample(sample);
    }
    print_marked("warning", checked.gaps.iter().chain(&checked.pinned));
    let counts = [
        counted(checked.regions, "region"),
        counted(checked.services, "service"),
        format!("{} {}", checked.classes, if checked.classes == 1 { "class" } else { "classes" }),
        counted(checked.endpoints, "endpoint"),
        counted(checked.vantages, "prober"),
    ];
    let revision = checked.revision.as_deref().unwrap_or("none");
    eprintln!("revision {revision}: {}; {}", counts.join(", "), counted(checked.gaps.len(), "gap"));
}
