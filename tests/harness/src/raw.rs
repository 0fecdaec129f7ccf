//! Line formats of a run's raw JSONL files, which are the only input to `summary`.
//!
//! Each line is written with a single `write`, so a killed process loses no completed line.

use anyhow::{Context, Result, bail};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::sync::Mutex;

/// A line of `backend-*.jsonl`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum BackendLine {
    /// The backend process started; a restart writes another line.
    Started { t_ns: u64, region: String, jurisdiction: String, pid: u32 },
    /// A request that was fully read.
    Request(ServedRequest),
    /// One more byte of a long-lived stream.
    Streamed { t_ns: u64, endpoint: String },
    /// Cumulative connections and health checks at one endpoint. Written at most once a second, on change. With
    /// `mtls`, the endpoint answers only callers with a verified certificate.
    Accepted {
        t_ns: u64,
        endpoint: String,
        connections: u64,
        health: u64,
        #[serde(default)]
        mtls: bool,
    },
}

/// A request as seen by a backend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServedRequest {
    /// Time at which the response was determined.
    pub t_ns: u64,
    pub endpoint: String,
    /// Class from the request header, or empty.
    pub class: String,
    pub method: String,
    /// `x-stage-id`, or empty.
    pub id: String,
    /// Proxy that forwarded it.
    pub proxy: String,
    pub status: u16,
    /// The class is not permitted in this region.
    pub forbidden: bool,
    /// Name of the verified client certificate, or empty without TLS.
    #[serde(default)]
    pub caller: String,
}

/// A line of `load.jsonl`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum LoadLine {
    /// A request completed, failed or timed out.
    Request(SentRequest),
    /// A long-lived stream ended.
    Stream { proxy: String, t_start_ns: u64, t_end_ns: u64, bytes: u64, endpoint: String, end: String },
    /// The generator stalled and skipped `left_out` scheduled requests.
    Stalled { proxy: String, t_ns: u64, left_out: u64 },
}

/// A request as seen by the load generator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentRequest {
    pub proxy: String,
    /// Scheduled send time, from which latency is measured.
    pub t_sched_ns: u64,
    /// Time at which the response completed or timed out.
    pub t_done_ns: u64,
    pub class: String,
    pub method: String,
    pub id: String,
    /// Requested the slow (120 ms) path.
    pub slow: bool,
    /// Response status, or 0 if there was no response.
    pub status: u16,
    /// The error, if there was no complete response.
    pub error: String,
    /// The proxy's own reason for rejecting it: `x-tidegate-refusal`, or Envoy's overload headers.
    pub refusal: String,
    /// Endpoint that answered.
    pub endpoint: String,
    /// Sent over TLS, which requires a verified certificate from the proxy.
    #[serde(default)]
    pub tls: bool,
    pub outcome: RequestOutcome,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestOutcome {
    /// Answered 2xx.
    Ok,
    /// Anything that a client would call a failure.
    #[default]
    Failed,
    /// Rejected deliberately for lack of capacity.
    Shed,
    /// 451 for a class that is not permitted in the proxy's jurisdiction.
    Refused451,
}

/// A line of `marks.jsonl`: an action or observation of the harness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub t_ns: u64,
    #[serde(rename = "story")]
    pub scenario: String,
    pub what: MarkKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mark", rename_all = "snake_case")]
pub(crate) enum MarkKind {
    /// The first mark of a scenario.
    Begin,
    /// The fault or operator action from which times are measured. `providers` lists those that fail.
    Fault { providers: Vec<String> },
    /// The failure mode: `refused`, `hung`, `black-holed` or `erring`.
    #[serde(rename = "way")]
    FailureMode { way: String },
    /// This region fails data requests while passing health checks.
    #[serde(rename = "ailing")]
    Degraded { region: String },
    /// Every failed provider has a down verdict.
    Verdict,
    /// One proxy acknowledged the plan that responds to the fault.
    ProxyAcked { proxy: String },
    /// Every subscriber acknowledged that plan.
    AllAcked { subscribers: u64 },
    /// The harness starts to undo the fault.
    Repaired,
    /// Turns the over-limit check off (for `all-down`) or back on.
    #[serde(rename = "limits_judged")]
    LimitsChecked {
        #[serde(rename = "judged")]
        checked: bool,
    },
    /// From now on, every region's limit is this percentage of its usual one.
    LimitsScaled { percent: u64 },
    /// An assertion of the scenario and whether it held.
    Claim { text: String, held: bool },
    /// A check failed that no slowness of the machine can explain.
    Violation { text: String },
    /// The harness waited this long for a CPU, during the scenario or while preparing it.
    Starved { delay_ms: u64 },
    /// The server was killed, leaving the data plane on its own.
    ServerKilled,
    /// The server responds again.
    ServerBack,
    /// An operator has drained this provider, so it must receive no more traffic.
    Emptied { provider: String },
    /// The provider may receive traffic again.
    Refilling { provider: String },
    /// An operator applies a configuration through a canary.
    Applied,
    /// A feed's price rises.
    Spiked,
    /// The instance's metadata service announces its eviction.
    Noticed { endpoint: String },
    /// The instance is killed.
    Evicted { endpoint: String },
    /// Begins or ends a time in which requests may fail.
    Outage { lasts: bool },
    /// No request sent from now on may reach this country: from this client group, or from any.
    Forbidden { country: String, group: Option<String> },
    /// Requests may reach this country again.
    Permitted { country: String },
    /// The scenario cannot run on this host.
    Skipped { why: String },
    /// The last mark of a scenario, also written if a step failed.
    End,
}

/// A line of `proxies.jsonl`: a proxy's own count of upstream attempts to one provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AttemptsLine {
    pub t_ns: u64,
    pub proxy: String,
    pub provider: String,
    /// Requests plus failed connections since the proxy started. A connection is counted only once it has failed.
    pub tries: u64,
    /// Requests plus opened connections. Every attempt is counted as it starts, some twice. This stops rising exactly
    /// when the proxy stops contacting the provider.
    pub begun: u64,
}

/// A line of `server.jsonl`: an observation from the operator API. Verdict and acknowledgement times come from this
/// file, not from the marks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "said", rename_all = "snake_case")]
pub(crate) enum ServerLine {
    /// A verdict on a provider, from the event stream.
    Verdict { t_ns: u64, provider: String, down: bool },
    /// The current plan and the regions to which it sends traffic.
    Plan { t_ns: u64, generation: u64, carries: Vec<String> },
    /// A region's new weight in basis points, summed over all classes and client groups.
    Weight { t_ns: u64, region: String, bps: u64 },
    /// The proxies that are synced with the current plan, and the total number of synced subscribers.
    Edges { t_ns: u64, synced: Vec<String>, all: u64 },
    /// A server reported that it became leader.
    #[serde(rename = "drives")]
    LeaderElected { t_ns: u64, server: String, term: u64 },
    /// Location of the etcd leader, according to a majority of members.
    #[serde(rename = "store_led")]
    StoreLeader { t_ns: u64, place: String },
    /// The rollout with canary `edge` reached this stage: `trying`, `watched`, `taken` or `rolled back`.
    Rollout { t_ns: u64, edge: String, stage: String },
    /// A split's cost decision and hourly cost, written when either changes.
    #[serde(rename = "ruled")]
    CostDecided {
        t_ns: u64,
        class: String,
        group: Option<String>,
        hourly_micros: i64,
        #[serde(rename = "ruling")]
        decision: tidegate_api::CostDecisionLine,
    },
}

/// A line of `names.jsonl`: whether a proxy recognised the domain added by the configuration being rolled out, and so
/// has that configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DomainCheck {
    /// Time of the response.
    pub t_ns: u64,
    pub proxy: String,
    /// Whether the proxy recognised the domain.
    #[serde(rename = "knows")]
    pub recognised: bool,
}

/// A line of `subscribers.jsonl`: one response received by a synthetic subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceivedResponse {
    pub t_ns: u64,
    pub node: String,
    /// `CDS`, `EDS`, `LDS`.
    pub kind: String,
    /// The plan generation it was built from, if the response includes one.
    pub generation: Option<u64>,
    /// The address of the server that sent it.
    #[serde(default)]
    pub server: String,
    /// Names of the resources it contains.
    pub resources: Vec<String>,
    /// Their versions, in the same order. A different version means different content.
    #[serde(default)]
    pub versions: Vec<String>,
    /// Assignments that have no endpoints.
    pub empty: Vec<String>,
    pub removed: Vec<String>,
}

/// A line of `traffic.jsonl`: cumulative bytes over all synthetic subscribers' connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Traffic {
    pub t_ns: u64,
    /// Bytes received from the servers.
    pub read: u64,
    /// Bytes sent to the servers.
    pub written: u64,
}

/// The two counts of [`AttemptsLine`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AttemptCounts {
    pub tries: u64,
    pub begun: u64,
}

/// Appends lines to a file, one `write` each.
#[derive(Debug)]
pub(crate) struct LineWriter {
    file: Mutex<File>,
}

impl LineWriter {
    pub(crate) fn append(path: &Path) -> std::io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        Ok(Self { file: Mutex::new(file) })
    }
    /// Writes one line. If the disk is full, the line is lost and the error goes to stderr; the run is then invalid.
    pub(crate) fn write<T: Serialize>(&self, line: &T) {
        let Ok(mut text) = serde_json::to_vec(line) else { return };
        text.push(b'\n');
        let mut file = crate::lock(&self.file);
        if let Err(e) = file.write_all(&text) {
            eprintln!("cannot write a raw record, so this run is invalid: {e}");
        }
    }
}

/// Reads all complete lines of a file. A last line truncated by a kill is ignored; any other parse failure is an error.
pub fn read_lines<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>> {
    let mut reader = BufReader::new(File::open(path).with_context(|| path.display().to_string())?);
    let (mut out, mut text, mut number) = (Vec::new(), String::new(), 0_u64);
    loop {
        text.clear();
        number += 1;
        if reader.read_line(&mut text)? == 0 {
            return Ok(out);
        }
        match serde_json::from_str(&text) {
            Ok(line) => out.push(line),
            Err(_) if !text.ends_with('\n') => return Ok(out),
            Err(e) => bail!("{} line {number}: {e}", path.display()),
        }
    }
}

/// Writes `value` as indented JSON, if there is a `path`.
pub fn write_json(path: Option<&Path>, value: &impl Serialize) -> Result<()> {
    let Some(path) = path else { return Ok(()) };
    std::fs::write(path, serde_json::to_string_pretty(value)? + "\n").with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_last_line_is_ignored_and_torn_middle_line_fails() {
        let dir = tempfile::tempdir().expect("dir");
        let path = dir.path().join("marks.jsonl");
        let lines = LineWriter::append(&path).expect("open");
        lines.write(&Mark { t_ns: 1, scenario: "a".into(), what: MarkKind::Begin });
        lines.write(&Mark { t_ns: 2, scenario: "a".into(), what: MarkKind::End });
        let mut text = std::fs::read_to_string(&path).expect("read");
        text.push_str("{\"t_ns\":3");
        std::fs::write(&path, &text).expect("write");
        assert_eq!(read_lines::<Mark>(&path).expect("torn end").len(), 2);
        std::fs::write(&path, format!("{{\"t_ns\n{text}")).expect("write");
        assert!(read_lines::<Mark>(&path).expect_err("torn middle").to_string().contains("line 1"));
    }
}
