//! The scenario `edge-lost`: a cloud dies with its edge and its DNS server, and clients behind a real resolver move to
//! another edge. Its summary is computed from the recorded answers and requests.
//!
//! Three clouds each have backends, a prober, an Envoy, an `edge-proxy` and a `dns-server`. Clients resolve their hosts
//! through Debian's unbound, from a private root down, and keep each answer for its TTL of 10 s. The ten EU names list
//! the edge in Germany, then the one in the US, then the one in the Netherlands. Every packet of the German edge's
//! cloud is then dropped.
//!
//! The scenario records every answer and request. It fails if an EU name led to the US, a surviving DNS server gave an
//! empty answer, a request was shed, or a client was not served again within 13 s. `--untimed` lifts the time limit.
//!
//! No query can leave its network namespaces, so it is skipped where they cannot be made. The first run unpacks unbound
//! into `target/tools/dns`, without installing or starting a service.

use super::DemoOptions;
use crate::deployment::dns::{DYING_CLOUD, DnsDeployment, DnsOptions, PRIMARY, RESERVE, Traffic};
use crate::dns::{DnsProgram, Recording};
use crate::raw::{RequestOutcome, write_json};
use crate::schema::{DnsMeasures, Measures, ScenarioRow};
use crate::starvation::StarvationMonitor;
use crate::timeline::{Icon, Timeline};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

/// Also the scenario's subdirectory of a run.
pub(crate) const EDGE_LOST: &str = "edge-lost";
const OUTCOME_FILE: &str = "outcome.json";
const RESOLVER: DnsProgram = DnsProgram::Unbound;
/// Clients must be served again within the TTL and this margin.
const MARGIN: Duration = Duration::from_secs(3);

/// The scenario's raw file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// Why the scenario cannot run on this machine.
    pub skipped: Option<String>,
    /// Empty if Envoy did not run.
    pub envoy_version: String,
    ttl_ms: i64,
    /// The time within which clients must be served again. `None` with `--untimed`.
    target_ms: Option<i64>,
    starved_ms: Option<u64>,
    /// Waits that timed out, and processes that exited.
    failures: Vec<String>,
    recording: Recording,
}

/// Runs the scenario, or records why it is skipped.
pub(super) async fn run(options: &DemoOptions, timeline: &Timeline) -> Result<()> {
    let dir = options.deployment.runs.join(EDGE_LOST);
    std::fs::create_dir_all(&dir)?;
    timeline.title(EDGE_LOST, "AWS dies together with its edge and its DNS server, and DNS moves its clients");
    let unsupported = if options.deployment.loopback {
        Some("its DNS queries must stay in network namespaces, which --loopback turns off".to_owned())
    } else {
        DnsDeployment::unsupported()?
    };
    let outcome = match unsupported.or_else(|| DnsProgram::missing(&[RESOLVER])) {
        Some(reason) => {
            timeline.note(&format!("skipped: {reason}"));
            Outcome { skipped: Some(reason), ..Outcome::default() }
        }
        None => record(&dir, options.untimed, timeline).await?,
    };
    write_json(Some(&dir.join(OUTCOME_FILE)), &outcome)
}

async fn record(dir: &Path, is_untimed: bool, timeline: &Timeline) -> Result<Outcome> {
    let options = DnsOptions { resolvers: vec![RESOLVER], ..DnsOptions::default() };
    let ttl = options.ttl;
    let mut dns = DnsDeployment::open(options, dir, timeline).await?;
    dns.deployment.write_scrape_targets(&[])?;
    let resolver = RESOLVER.package();
    timeline.note(&format!("clients resolve their hosts through {resolver}, and keep each answer for its TTL"));
    timeline
        .note(&format!("they start one by one over the TTL of {} s, so their answers differ in age", ttl.as_secs()));
    let traffic = dns.start_traffic().await?;
    show_names(&dns, timeline).await?;

    let starvation = StarvationMonitor::start()?;
    let mut failures = Vec::new();
    if let Err(error) = lose_cloud(&dns, &traffic, timeline).await {
        timeline.log(Icon::Failed, &dns.diagnostics().await);
        failures.push(format!("{error:#}"));
    }
    let recording = traffic.stop().await;
    show_names(&dns, timeline).await?;
    failures.extend(dns.deployment.unexpected_exits(&[]));
    let target = ttl + MARGIN;
    let outcome = Outcome {
        skipped: None,
        envoy_version: dns.deployment.envoy.as_deref().and_then(crate::envoy::version).unwrap_or_default(),
        ttl_ms: ttl.as_millis().try_into()?,
        target_ms: if is_untimed { None } else { Some(target.as_millis().try_into()?) },
        starved_ms: starvation.take_ms(),
        failures,
        recording,
    };
    dns.deployment.close().await;
    Ok(outcome)
}

async fn lose_cloud(dns: &DnsDeployment, traffic: &Traffic, timeline: &Timeline) -> Result<()> {
    let fault_ns = dns.black_hole(traffic)?;
    timeline.zero(fault_ns);
    let lost = format!("{DYING_CLOUD} is cut off, with the edge {}, backends, a prober and a DNS server", PRIMARY.name);
    timeline.log_at(fault_ns, Icon::Fault, &lost);
    let changed_ms = traffic.await_answers_change().await?;
    let changed_ns = fault_ns.saturating_add_signed(changed_ms * 1_000_000);
    timeline.log_at(changed_ns, Icon::Moved, "the other DNS servers have stopped giving out that edge");
    traffic.await_recovery().await?;
    traffic.await_clients_at(RESERVE).await?;
    timeline.log(Icon::Passed, &format!("every client is served again, those of the EU by {}", RESERVE.name));
    Ok(())
}

async fn show_names(dns: &DnsDeployment, timeline: &Timeline) -> Result<()> {
    let name = crate::dns::name_of(crate::deployment::dns::EU_CLASS);
    timeline.log(Icon::Act, &format!("tidegate explain name {name}"));
    timeline.block(&dns.tidegate(&["explain", "name", &name]).await?.printed);
    Ok(())
}

impl Outcome {
    /// Returns `None` if the run in `runs` did not include the scenario.
    pub(crate) fn read(runs: &Path) -> Result<Option<Self>> {
        let path = runs.join(EDGE_LOST).join(OUTCOME_FILE);
        if !path.exists() {
            return Ok(None);
        }
        serde_json::from_slice(&std::fs::read(&path)?).with_context(|| path.display().to_string())
    }

    pub(crate) fn row(&self) -> ScenarioRow {
        let mut row = ScenarioRow { name: EDGE_LOST.to_owned(), skipped: self.skipped.clone(), ..Default::default() };
        if row.skipped.is_some() {
            return row;
        }
        let recording = &self.recording;
        let forbidden = recording.forbidden_answers();
        let dns = DnsMeasures {
            resolver: RESOLVER.package().to_owned(),
            ttl_ms: self.ttl_ms,
            answers_changed_ms: recording.answers_change_ms(),
            clients_recovered_ms: recording.recovery_ms(RESOLVER.package()),
            restricted_answers: recording.restricted_answers() as u64,
            forbidden_answers: forbidden.len() as u64,
        };
        row.violations.clone_from(&self.failures);
        if let Some(first) = forbidden.first() {
            row.violations.push(format!("{} answers led to a forbidden country; first, {first}", forbidden.len()));
        }
        if let Some(first) = recording.empty_answers().first() {
            row.violations.push(format!("a surviving DNS server gave an empty answer: {first}"));
        }
        if dns.restricted_answers == 0 {
            row.violations.push("no answer for an EU name was recorded: nothing was checked".to_owned());
        }

        let shed = recording.count(RequestOutcome::Shed) as u64;
        match (dns.clients_recovered_ms, self.target_ms) {
            (None, _) => row.inconclusive.push("some clients were not served again".to_owned()),
            (Some(ms), Some(target)) if ms > target => {
                row.inconclusive.push(format!("clients were served again after {ms} ms, not within {target} ms"));
            }
            (Some(_), _) => {}
        }
        if shed > 0 {
            row.inconclusive.push(format!("{shed} requests were shed despite sufficient capacity"));
        }
        row.starved_ms = self.starved_ms;
        if row.starved_ms.is_none() {
            row.violations.append(&mut row.inconclusive);
        }
        row.measures = Measures {
            requests: recording.requests.len() as u64,
            failed_get: recording.count(RequestOutcome::Failed) as u64,
            shed,
            dns: Some(dns),
            ..Measures::default()
        };
        row
    }
}

/// The scenario's result in the demo's summary.
pub(super) fn summary_line(dns: &DnsMeasures) -> String {
    let after = |ms: Option<i64>| ms.map_or_else(|| "never".to_owned(), |ms| format!("after {ms} ms"));
    format!(
        "the authoritative answers changed {}.\n    \
         The last client behind {} was served again {}, with a TTL of {} s.\n    \
         {} of {} answers for EU names led to an edge in a forbidden country.",
        after(dns.answers_changed_ms),
        dns.resolver,
        after(dns.clients_recovered_ms),
        dns.ttl_ms / 1_000,
        dns.forbidden_answers,
        dns.restricted_answers,
    )
}
