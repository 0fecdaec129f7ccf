//! `runs` and `rerun`.

use crate::args::Output;
use crate::args::runs::Rerun;
use crate::client::{Client, path_segment};
use crate::cost::mass;
use crate::failure::Failure;
use crate::ui::{dollars, out, print_each, print_marked, show, state, table, when};
use tidegate_api::FleetMode;
use tidegate_api::runs::{AttestRunAnswer, AttestRunRequest, RunGrant, RunLine, Runs};

const HEADER: [&str; 7] = ["PLACEMENT", "JOB", "SCHEDULED", "STATE", "CLUSTER", "EST. COST", "EST. CO2"];

pub(crate) async fn runs(client: &Client, out: Output) -> Result<u8, Failure> {
    let found: Runs = client.get("/v1/runs").await?;
    show(out, &found, print)
}

fn print(found: &Runs) {
    if found.batches.is_empty() {
        out!("No CronJob is managed. Add a Placement with `target.cronJob`: see docs/how-to/batch.md.");
        return;
    }
    if found.mode == FleetMode::Observe {
        out!("Tidegate only observes, so it starts no Job.");
    }
    if found.runs.is_empty() {
        out!("No run is known yet.");
    } else {
        out!("{}", table(&HEADER, found.runs.iter().map(row)));
        print_each("", found.runs.iter().flat_map(reasons));
    }
    for batch in &found.batches {
        print_marked("warning", batch.problems.iter().map(|problem| format!("{}: {problem}", batch.name)));
    }
}

/// An estimate covers all grants of the run, so it is unknown if one of theirs is.
fn row(run: &RunLine) -> Vec<String> {
    let scheduled = run.scheduled_ms.map_or_else(|| "by hand".to_owned(), when);
    let mut cells = vec![run.batch.clone(), run.job.clone(), scheduled, state(run.state.name())];
    let Some(grant) = run.grants.last() else {
        cells.resize(HEADER.len(), "-".to_owned());
        return cells;
    };
    let cost: Option<i64> = run.grants.iter().map(|grant| grant.cost_micros).sum();
    let grams: Option<u64> = run.grants.iter().map(|grant| grant.carbon_grams).sum();
    cells.push(location(grant));
    cells.push(cost.map_or_else(|| "-".to_owned(), dollars));
    cells.push(grams.map_or_else(|| "-".to_owned(), |grams| mass(grams.saturating_mul(1_000))));
    cells
}

fn location(grant: &RunGrant) -> String {
    match &grant.country {
        Some(country) => format!("{} ({country})", grant.cluster),
        None => grant.cluster.clone(),
    }
}

/// Where the run went and why, and what it waits for.
pub(crate) fn reasons(run: &RunLine) -> Vec<String> {
    let name = format!("{} of {}", run.job, run.batch);
    let mut lines = Vec::new();
    for grant in &run.grants {
        lines.push(format!("{name} went to {} at {}: {}", location(grant), when(grant.granted_ms), grant.reason));
    }
    if let Some(grant) = &run.intended {
        lines.push(format!("{name} would have gone to {}: {}", location(grant), grant.reason));
    }
    if let Some(detail) = &run.detail {
        lines.push(format!("{name} is {}: {detail}", run.state.name()));
    }
    lines
}

pub(crate) async fn rerun(client: &Client, out: Output, args: &Rerun) -> Result<u8, Failure> {
    let path = format!("/v1/runs/{}/{}/attest", path_segment(&args.placement), path_segment(&args.job));
    let request =
        AttestRunRequest { stopped_in: args.stopped_in.clone().unwrap_or_default(), reason: args.reason.clone() };
    let answer: AttestRunAnswer = client.post(&path, &request).await?;
    show(out, &answer, |answer| {
        out!("recorded that {} is running nowhere", answer.job);
        out!("it starts from the beginning once a cluster can take it; watch it with `tidegate runs -w`");
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_names_the_last_cluster_and_sums_only_complete_estimates() {
        let grant = |cluster: &str, carbon_grams| RunGrant {
            cluster: cluster.to_owned(),
            cost_micros: Some(2_000_000),
            carbon_grams,
            ..RunGrant::default()
        };
        let run = RunLine { grants: vec![grant("aws-de", None), grant("gcp-nl", Some(5))], ..RunLine::default() };
        assert_eq!(row(&run)[4..], ["gcp-nl", dollars(4_000_000).as_str(), "-"]);
        assert_eq!(row(&RunLine::default())[4..], ["-", "-", "-"]);
    }
}
