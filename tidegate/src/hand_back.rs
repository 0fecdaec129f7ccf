//! `hand-back`: restores the counts that agents have changed, and removes their annotations.
//!
//! The server knows where traffic goes and what residency permits, and the objects record their original counts. An
//! object gets its count first and loses its marks in a later pass, so a run that was interrupted can be repeated. Each
//! pass decides from fresh evidence, and changes no count that the preview did not show.

mod clusters;
mod steps;

use crate::args::Output;
use crate::args::hand_back::HandBack;
use crate::client::Client;
use crate::failure::{Failure, PENDING, TIMED_OUT, UNSAFE};
use crate::output::stderr;
use crate::ui::{out, print_if_changed, print_json, table};
use clusters::{Cluster, unreadable};
use serde::Serialize;
use std::io::IsTerminal;
use std::time::{Duration, Instant};
use steps::{Line, Step};
use tidegate_api::hand_back::{HandBackEvidence, HandBackKind};
use tidegate_api::render::counted;
use tidegate_kubernetes::{Scalable, WorkloadKind, WriteError, WriteMode};

const AGENT_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Three passes restore, unmark and verify. The others are for objects that change during a write.
const PASSES_MAX: usize = 12;
const RUN_AGAIN: &str = "run the command again; it continues where it stopped";

#[derive(Debug, Serialize)]
struct HandBackOutput<'a> {
    api_version: &'static str,
    done: bool,
    objects: &'a [Line],
}

/// The next step of one object.
struct Task<'a> {
    cluster: &'a Cluster,
    object: Scalable,
    step: Step,
    line: Line,
}

struct Run<'a> {
    client: &'a Client,
    args: &'a HandBack,
    clusters: Vec<Cluster>,
}

pub(crate) async fn hand_back(client: &Client, out: Output, args: &HandBack) -> Result<u8, Failure> {
    let can_ask = out == Output::Table && std::io::stdin().is_terminal();
    if !(args.dry_run || args.yes || can_ask) {
        let what = "cannot ask for confirmation without a terminal, or with JSON output; nothing was changed";
        return Err(Failure::usage(what, "pass --dry-run to see the preview, and --yes to apply it"));
    }
    let HandBackEvidence { clusters: known, cron_jobs, .. } = read_evidence(client).await?;
    for cron_job in &cron_jobs {
        eprintln!(
            "warning: without agents, nothing starts the suspended Jobs of the CronJob {cron_job}. Keep it in one \
             cluster only. There, delete its suspended Jobs, and then remove `jobTemplate.spec.suspend`: see \
             docs/how-to/batch.md#take-it-back"
        );
    }
    let clusters = clusters::connect(&args.kube_context, &known).await?;
    for other in known.iter().filter(|other| clusters.iter().all(|cluster| cluster.name != other.name)) {
        eprintln!("note: the cluster {} is left out, because no --kube-context leads to it", other.name);
    }
    let run = Run { client, args, clusters };
    if !args.dry_run {
        run.wait_for_agents().await?;
    }
    let tasks = run.survey().await?;
    let preview: Vec<Line> = tasks.iter().map(|task| task.line.clone()).collect();
    if out == Output::Table {
        print_preview(&preview);
    }
    let outcome = if args.dry_run { run.end_preview(&preview).await } else { run.apply(&tasks, &preview).await };
    if out == Output::Json {
        let done = matches!(outcome, Ok(0));
        print_json(&HandBackOutput { api_version: tidegate_api::VERSION, done, objects: &preview })?;
    }
    outcome
}

async fn read_evidence(client: &Client) -> Result<HandBackEvidence, Failure> {
    client.get_large("/v1/hand-back").await
}

impl Run<'_> {
    /// Describes an agent that could take the workloads again. One outside its cluster is known only to the server.
    async fn find_agent(&self) -> Result<Option<String>, Failure> {
        let evidence = read_evidence(self.client).await?;
        for cluster in &self.clusters {
            let name = &cluster.name;
            if let Some(object) = cluster.api.find_agent().await.map_err(|error| unreadable(name, &error))? {
                return Ok(Some(format!("{name} still has an agent ({object})")));
            }
            if cluster.evidence(&evidence)?.is_agent_connected {
                return Ok(Some(format!("the agent of {name} is still connected")));
            }
        }
        Ok(None)
    }

    async fn wait_for_agents(&self) -> Result<(), Failure> {
        let started = Instant::now();
        let mut printed = String::new();
        while let Some(agent) = self.find_agent().await? {
            if started.elapsed() >= Duration::from_millis(self.args.timeout) {
                let next = "remove the agent, as with `helm uninstall tidegate-agent -n tidegate`, and try again";
                return Err(Failure::new(format!("{agent}; nothing was changed"), next).with_code(TIMED_OUT));
            }
            print_if_changed(&mut printed, format!("{agent}; waiting until it is uninstalled"));
            tokio::time::sleep(AGENT_POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn survey(&self) -> Result<Vec<Task<'_>>, Failure> {
        let evidence = read_evidence(self.client).await?;
        let kinds: Vec<WorkloadKind> = evidence.kinds.iter().map(workload_kind).collect();
        let mut tasks = Vec::new();
        for cluster in &self.clusters {
            let workloads = &cluster.evidence(&evidence)?.workloads;
            let found = cluster.api.marked_objects(&kinds).await.map_err(|error| unreadable(&cluster.name, &error))?;
            for marked in found {
                let step = steps::decide(&marked, workloads);
                let line = Line::new(&cluster.name, &marked, step);
                tasks.push(Task { cluster, object: marked.object, step, line });
            }
        }
        Ok(tasks)
    }

    async fn end_preview(&self, preview: &[Line]) -> Result<u8, Failure> {
        let agent = self.find_agent().await?;
        if let Some(agent) = &agent {
            eprintln!("{agent}; uninstall it before you hand back");
        }
        eprintln!("nothing was changed");
        Ok(if preview.is_empty() && agent.is_none() { 0 } else { PENDING })
    }

    fn is_due(&self, task: &Task<'_>, preview: &[Line]) -> bool {
        match task.step {
            Step::Unmark => true,
            Step::Restore(_) => preview.contains(&task.line),
            Step::List(_) => self.args.keep_listed && preview.contains(&task.line),
        }
    }

    async fn apply(&self, previewed: &[Task<'_>], preview: &[Line]) -> Result<u8, Failure> {
        let first: Vec<&Task<'_>> = previewed.iter().filter(|task| self.is_due(task, preview)).collect();
        write_all(&first, WriteMode::DryRun).await?;
        if !first.is_empty() && !self.args.yes {
            confirm()?;
        }
        for _ in 0..PASSES_MAX {
            if let Some(agent) = self.find_agent().await? {
                let next = format!("stop whatever installs it, such as a GitOps tool, and {RUN_AGAIN}");
                return Err(Failure::new(format!("an agent has returned: {agent}"), next));
            }
            let tasks = self.survey().await?;
            let due: Vec<&Task<'_>> = tasks.iter().filter(|task| self.is_due(task, preview)).collect();
            if due.is_empty() {
                return conclude(&tasks, preview);
            }
            write_all(&due, WriteMode::Store).await?;
        }
        Err(Failure::new("some objects keep changing, and are not handed back yet", RUN_AGAIN).with_code(PENDING))
    }
}

async fn write_all(tasks: &[&Task<'_>], mode: WriteMode) -> Result<(), Failure> {
    for task in tasks {
        let api = &task.cluster.api;
        let result = match task.step {
            Step::Restore(count) => api.restore_count(&task.object, count, mode).await,
            Step::Unmark | Step::List(_) => api.unmark(&task.object, mode).await,
        };
        // The next pass reads an outdated object again.
        if let Err(error) = result
            && error != WriteError::Outdated
        {
            let state = if mode == WriteMode::DryRun { "nothing was changed" } else { "others may have been changed" };
            let what = format!("cannot change {} in {}: {error}; {state}", task.object, task.cluster.name);
            return Err(Failure::new(what, format!("check that the kube context may patch it, and {RUN_AGAIN}")));
        }
    }
    Ok(())
}

/// `left` has the objects that are still marked.
fn conclude(left: &[Task<'_>], preview: &[Line]) -> Result<u8, Failure> {
    if let Some(task) = left.iter().find(|task| !preview.contains(&task.line)) {
        let Line { object, cluster, action, .. } = &task.line;
        let what = format!("{object} in {cluster} was left out, because its step has changed to `{action}`");
        return Err(Failure::new(what, RUN_AGAIN).with_code(PENDING));
    }
    if !left.is_empty() {
        let what = format!("everything is handed back except {} that the list keeps", counted(left.len(), "object"));
        let next = "set those counts yourself and run the command again, or pass --keep-listed to accept them";
        return Err(Failure::new(what, next).with_code(UNSAFE));
    }
    eprintln!("done: handed back {}", counted(preview.len(), "object"));
    Ok(0)
}

fn confirm() -> Result<(), Failure> {
    stderr("Hand these back? [y/N] ");
    let mut answer = String::new();
    if std::io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "Y" | "yes") {
        return Ok(());
    }
    Err(Failure::new("not confirmed; nothing was changed", "").with_code(PENDING))
}

fn print_preview(preview: &[Line]) {
    if preview.is_empty() {
        out!("no workload or autoscaler has Tidegate's count or annotations");
        return;
    }
    let rows = preview.iter().map(|line| {
        let original = line.original.map_or_else(|| "unknown".to_owned(), |count| count.to_string());
        vec![line.cluster.clone(), line.object.clone(), line.now.to_string(), original, line.action.clone()]
    });
    out!("{}", table(&["CLUSTER", "OBJECT", "NOW", "OWNER'S", "STEP"], rows));
}

fn workload_kind(kind: &HandBackKind) -> WorkloadKind {
    let HandBackKind { group, version, resource, kind, replicas_path } = kind.clone();
    WorkloadKind { group, version, resource, kind, replicas_path, ..WorkloadKind::default() }
}
