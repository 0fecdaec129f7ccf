//! The scenario file format: fleet, network, faults and expectations. Unknown keys and empty expectations are rejected.
//!
//! Paths are relative to the file. Every entry of `faults` happens in every seed, and `random` adds `count` more, drawn
//! with replacement.
//!
//! `fleet: { providers: 5, regionsEach: 4, vantages: 32, endpoints: 64 }` generates a fleet with names such as `p1`,
//! `p1/r1`, `v1`, `s1` and `s1-p1-r1-0`. Odd regions are in Germany and even ones in the US, with the client groups
//! `edge-de` and `edge-us`. `outside: 2` puts two vantages and the server in `outside/hub`, `services` sets the number
//! of services, and `apis` and `userPath` add those probes. A fleet of over 4,000 endpoints has a sweep.
//! `samplePerRegion` gives one to a smaller fleet, and `probeBudget` sets the probes per second of each prober.
//!
//! # Faults
//!
//! Every fault needs `at`, `what` and `of`. It also needs `lasts`, except for a permanent `crash` and a clock step.
//! Keys that do not apply to a fault are errors.
//!
//! | `what` | `of` | Effect | Keys |
//! |---|---|---|---|
//! | `down` | Provider, region, endpoint, or `s1 in p1/r1` | Backends fail, together with the vantages and servers there | `how`: `refuse`, `hang`, `black-hole`, `err`, `any` |
//! | `slow` | The same | Responses take longer | `times` |
//! | `errs` | The same | Some responses are errors | `share` |
//! | `lies` | The same | Requests and user-path probes fail, or those probes take longer, while health checks pass | `share`, `times` |
//! | `follows` | Provider, region | Like `lies`, but the failures also appear wherever the traffic moves | `share` |
//! | `stall` | `everything` | Each answer of a backend, and each proxy, waits for a random time up to `delay`, at most until the stall ends. Requests time out after 250 ms. Probers and servers keep running | `delay` |
//! | `path` | Provider, region | It is unreachable from one provider, region or client group | `from`, `oneWay` |
//! | `cut` | Provider, region | Nothing gets in or out; with `oneWay`, only outbound packets are lost | `oneWay` |
//! | `split` | Region, server | Its region and random others are partitioned from the rest. The smaller side counts as down unless it has the server | `regions` |
//! | `crash` | Vantage, server | The process dies, and restarts after `lasts` | |
//! | `pause` | Vantage, server, `everything` | The process stops running | |
//! | `mute`, `deaf`, `gossip-cut` | Vantage, server | It loses outbound packets, inbound packets, or gossip only | |
//! | `lossy` | Vantage, server | It loses extra packets | `share` |
//! | `clock` | Vantage, server | Its wall clock steps, or its timers drift by up to 100000 ppm | `step`, `drift`, `back` |
//! | `api` | Provider | Only its API fails. The fleet must probe that API | `how` |
//! | `store-away` | Server | The store does not answer it. With several servers and `how: hang`, its writes are still applied | `how` |
//! | `store-full`, `store-stall` | All servers | `store-full` leaves only the reserve for safety moves. `store-stall` delays all store requests until the fault ends | |
//!
//! `of` is a name from the fleet, or `any-provider`, `any-region`, `any-endpoint`, `any-vantage`, `server` or
//! `everything`. With several servers, `server` means all of them. To choose one, use `server-1`, `any-server` or
//! `driver` (the leader when the fault starts). For `down` and `cut`, `driver-provider` is the leader's cloud.
//!
//! # Expectations
//!
//! Each expectation is an upper limit on a count or a time. These have rules that their fields do not show:
//!
//! | `expect` | What it limits |
//! |---|---|
//! | `falseVerdicts` | Down verdicts on something that was not down, or that outlast recovery. Verdicts in the 15 s after a repair do not count. A target that is slow, or fails less than half of its requests, counts as not down |
//! | `falseFindings` | Wrong findings of a path failure, gossip partition or cut-off prober, or ones that last 15 s beyond the repair |
//! | `verdictWithin`, `movedWithin` | Time until a failed provider or region has a verdict, or has no weight at any proxy. Time in which no server could act is excluded |
//! | `failoverWithin` | Time until no proxy sends a class to a region where its service is dead, while a permitted endpoint has had no fault for 15 s. A further outage restarts the clock. The limit is at least 15 s if the evidence is weak: no surviving prober is in the client group's area, the survivors are in one provider, and `config check` makes no promise for the loss |
//! | `falsePages` | Kinds of alarm that page without a failure in the last 15 s: `all_down` or `no_place` while a permitted endpoint works, `doubt` or `problem_followed` while the service's requests succeed, `long_unknown` for a working region, and any `plan_refused` |
//! | `wrongPredictions` | Losses of a provider or region whose result after 6 s differs from what `status` or `config check` predicted just before: a gap or none, and the unserved share to within 2% of all demand |
//! | `drivenWithin` | Time until there is a new leader, counted from when another server has been able to reach the store for a second |
//!
//! An expectation that no fault exercises is an error. The fault `down` also takes `of: group:NAME`.

use crate::generated_fleet::FleetSize;
use crate::units::{Drift, Length, Share, Span, some_whole, whole};
use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

mod keys;

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Scenario {
    /// `tidegate/v1`.
    pub api_version: String,
    /// `Scenario`.
    pub kind: String,
    /// The scenario's name on the command line.
    pub name: String,
    pub spec: Spec,
    /// The file's directory. Paths in the file are relative to it.
    #[serde(skip)]
    pub folder: PathBuf,
    /// The file's path, for messages.
    #[serde(skip)]
    pub file: PathBuf,
}

/// The setup, faults and expectations of a scenario.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Spec {
    /// A one-sentence description.
    pub about: String,
    /// Run only when named, because it is too expensive for `--scenario all`.
    #[serde(default)]
    pub alone: bool,
    /// A configuration directory or a fleet size. Defaults to the shipped example.
    pub fleet: Option<FleetSource>,
    /// Simulate gossip members only, with no server, targets or reports.
    #[serde(default)]
    pub gossip_only: bool,
    /// Whether edges send load reports. Without them only probers can detect gray failures.
    #[serde(default = "yes")]
    pub load_reports: bool,
    /// Number of edges by client group. Other groups have three.
    #[serde(default)]
    pub proxies: BTreeMap<String, usize>,
    /// Whether edges send a request to another region when it fails or its region's endpoints are all ejected.
    #[serde(default)]
    pub retries: bool,
    /// Whether edges are `edge-proxy`, and run its judge. Otherwise they eject endpoints as Envoy does.
    #[serde(default)]
    pub edge_proxy: bool,
    /// Virtual time of one seed.
    pub lasts: Length,
    /// Moves and verdicts before this time count as startup. Defaults to 30 s.
    pub settles: Option<Length>,
    /// The server's region. Defaults to the first vantage-only region.
    pub server: Option<String>,
    /// The regions of several servers that share an etcd. Replaces `server`.
    #[serde(default)]
    pub servers: Vec<String>,
    /// The regions of that etcd's members. Defaults to one next to each server.
    #[serde(default)]
    pub members: Vec<String>,
    pub network: Network,
    /// Random stalls of every process.
    pub stalls: Option<Stalls>,
    #[serde(default)]
    pub faults: Vec<Fault>,
    /// Additional faults drawn from the seed.
    pub random: Option<Random>,
    pub expect: Expect,
}

fn yes() -> bool {
    true
}

/// Where a scenario's fleet comes from.
#[derive(Debug, Clone)]
pub enum FleetSource {
    /// A configuration directory, relative to the scenario's file.
    Directory(PathBuf),
    /// Generated from a few numbers.
    Generated(FleetSize),
    /// The text of one configuration file.
    Text(String),
}
impl<'de> Deserialize<'de> for FleetSource {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> serde::de::Visitor<'de> for Either {
            type Value = FleetSource;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(
                    "a configuration directory, or `{ providers: 5, regionsEach: 4, vantages: 32, endpoints: 64 }`",
                )
            }
            fn visit_str<E: serde::de::Error>(self, path: &str) -> Result<FleetSource, E> {
                Ok(FleetSource::Directory(PathBuf::from(path)))
            }
            fn visit_map<A: serde::de::MapAccess<'de>>(self, map: A) -> Result<FleetSource, A::Error> {
                FleetSize::deserialize(serde::de::value::MapAccessDeserializer::new(map)).map(FleetSource::Generated)
            }
        }
        from.deserialize_any(Either)
    }
}

/// The network between any two processes. Directions are independent.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Network {
    /// One-way latency, unless a matrix overrides it.
    pub delay: Span,
    /// Round trips between locations.
    pub latency: Option<Latency>,
    /// Maximum random delay added to each datagram.
    #[serde(default)]
    pub jitter: Length,
    /// Independent loss per datagram.
    #[serde(default)]
    pub loss: Share,
    /// Additional loss in bursts.
    pub bursts: Option<Bursts>,
    /// Share of datagrams that arrive twice.
    #[serde(default)]
    pub duplicates: Share,
    /// Share of datagrams delayed by up to 50 ms, and so reordered.
    #[serde(default)]
    pub reorders: Share,
}

/// A matrix of round trips in milliseconds: a CSV whose first row and first column name locations.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Latency {
    /// The CSV, relative to the scenario's file.
    pub matrix: PathBuf,
    /// Maps fleet regions to matrix locations. Other regions use their own name.
    #[serde(default, rename = "places")]
    pub locations: BTreeMap<String, String>,
    /// Assign matrix locations to regions evenly over its rows, instead of by name.
    #[serde(default)]
    pub deal: bool,
}

/// The Gilbert-Elliott model: a link or host alternates between a good and a bad state, and only loses packets in the
/// bad one (Gilbert 1960, Elliott 1963).
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Bursts {
    /// Long-run mean loss, from which the burst frequency is derived.
    pub mean: Share,
    /// Mean burst length, exponentially distributed.
    pub lasts: Length,
    /// Loss during a burst.
    pub loss: Share,
    /// The share of the mean caused by host-wide bursts, which hit all of a host's traffic. The rest comes from single
    /// links.
    #[serde(default)]
    pub hosts: Share,
}

/// Random stalls, independent for each process.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Stalls {
    /// Mean time between two stalls of one process; drawn from an exponential distribution.
    pub every: Length,
    pub lasts: Span,
}

/// An injected fault.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "keys::RawFault")]
pub struct Fault {
    /// Time after the start of the run.
    pub at: Span,
    /// Time until repair. A clock step, and a crash without `lasts`, are permanent.
    pub lasts: Span,
    pub what: FaultKind,
    /// The target: a name, `s1 in p1/r1` for a service in a region, or `any-provider`, `any-region`, `any-endpoint`,
    /// `any-vantage`, `server`, `everything`. With several servers also `server-1`, …, `any-server`, `driver`,
    /// `driver-provider`.
    pub of: String,
    /// For `down`, `api` and `store-away`.
    pub how: FailureMode,
    /// For `lossy`, `errs`, `lies` and `follows`.
    pub share: Share,
    /// For `slow`: the latency multiplier. For `lies`: the same, for user-path probes only.
    pub times: u32,
    /// For `stall`: the longest delay of an answer.
    pub delay: Length,
    /// For `clock`: the step forwards, or backwards if `back` is true.
    pub step: Length,
    /// For `clock`: how fast it runs while the fault lasts, or how slow if `back` is true.
    pub drift: Drift,
    /// For `clock`: reverses `step` and `drift`.
    pub back: bool,
    /// For `path`: the provider, region or client group whose path to `of` is broken.
    pub from: Option<String>,
    /// For `path`: drop only traffic from `from` to `of`. For `cut`: drop only traffic sent by `of`.
    pub one_way: bool,
    /// For `split`: the number of regions on the smaller side, including that of `of`.
    pub regions: u32,
    /// The kind-specific keys present in the file, with their line numbers.
    keys: Vec<(&'static str, usize)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// A location's backends do not serve. A provider's vantages go down with it.
    Down,
    /// Backends answer slowly.
    Slow,
    /// All backends and edges are delayed alike, while the probers and servers run.
    Stall,
    /// Backends return intermittent errors.
    #[serde(rename = "errs")]
    Errors,
    /// Requests fail or the user path is slow, while the health path stays healthy.
    Lies,
    /// Requests fail here and wherever traffic increases afterwards, while the health path stays healthy.
    Follows,
    /// One side cannot reach a location that others can.
    Path,
    /// A prober's process dies; it starts again when the fault ends.
    Crash,
    /// A process is frozen: its timers fire late and its datagrams queue.
    Pause,
    /// All of a process's outbound traffic is dropped.
    Mute,
    /// All of a process's inbound traffic is dropped.
    Deaf,
    /// A process's gossip is dropped in both directions, but its probes get through.
    GossipCut,
    /// Extra loss on all of a process's links.
    Lossy,
    /// A location is cut off from all others.
    Cut,
    /// The target's region, and others drawn from the seed, are partitioned from the rest.
    Split,
    /// A process's wall clock steps, or its clocks drift.
    Clock,
    /// The provider's own API does not serve; its backends do.
    Api,
    /// The store gives no answer.
    StoreAway,
    /// The store is full.
    StoreFull,
    /// The store delays all requests until the fault ends, as in an etcd election or with a slow disk.
    StoreStall,
}

impl FaultKind {
    /// Whether the target stops serving altogether.
    pub(crate) fn is_outage(self) -> bool {
        matches!(self, Self::Down | Self::Cut)
    }

    /// Whether the target keeps serving, but slowly or with errors.
    pub(crate) fn is_degradation(self) -> bool {
        matches!(self, Self::Slow | Self::Errors | Self::Lies)
    }

    /// The keyword in a scenario file.
    #[must_use]
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Slow => "slow",
            Self::Stall => "stall",
            Self::Errors => "errs",
            Self::Lies => "lies",
            Self::Follows => "follows",
            Self::Path => "path",
            Self::Crash => "crash",
            Self::Pause => "pause",
            Self::Mute => "mute",
            Self::Deaf => "deaf",
            Self::GossipCut => "gossip-cut",
            Self::Lossy => "lossy",
            Self::Cut => "cut",
            Self::Split => "split",
            Self::Clock => "clock",
            Self::Api => "api",
            Self::StoreAway => "store-away",
            Self::StoreFull => "store-full",
            Self::StoreStall => "store-stall",
        }
    }

    /// Describes the valid targets, for error messages.
    #[must_use]
    pub fn valid_targets(self) -> &'static str {
        match self {
            Self::Down | Self::Slow | Self::Errors | Self::Lies => {
                "it applies to a provider, a region, an endpoint, or a service in a region"
            }
            Self::Cut | Self::Path | Self::Follows => "it applies to a provider or a region",
            Self::Split => "it applies to a region or `server`",
            Self::Stall => "it applies to `everything`",
            Self::Api => "it applies to a provider",
            Self::StoreFull | Self::StoreStall => "it applies to `server`",
            Self::StoreAway => "it applies to `server`, or to one of several",
            Self::Crash | Self::Pause | Self::Mute | Self::Deaf | Self::GossipCut | Self::Lossy | Self::Clock => {
                "it applies to a vantage, `server` or `everything`"
            }
        }
    }
}

/// How backends fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureMode {
    /// Drawn by the seed.
    #[default]
    Any,
    /// No process listens.
    Refuse,
    /// Connections open and nothing answers.
    Hang,
    /// Packets are dropped.
    BlackHole,
    /// Every answer is an error.
    Err,
}

/// Faults drawn by the seed.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Random {
    /// Number of faults in one run.
    #[serde(deserialize_with = "whole")]
    pub count: u32,
    /// The faults to draw from. Each is timed independently.
    #[serde(rename = "among")]
    pub choices: Vec<Fault>,
}

/// Expected results. Omitted keys are not checked, but invariants always are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Expect {
    /// Maximum Down verdicts on subjects that were healthy or only gray.
    #[serde(deserialize_with = "some_whole")]
    pub false_verdicts: Option<u64>,
    /// Maximum of those on regions and providers.
    #[serde(deserialize_with = "some_whole")]
    pub false_region_verdicts: Option<u64>,
    /// Number of Down verdicts on gray endpoints that do not count as false.
    #[serde(deserialize_with = "some_whole")]
    pub gray_downs: Option<u64>,
    /// Maximum false findings of path failures, gossip partitions and cut-off probers.
    #[serde(deserialize_with = "some_whole")]
    pub false_findings: Option<u64>,
    /// Maximum Down verdicts of any kind, including startup.
    #[serde(deserialize_with = "some_whole")]
    pub downs: Option<u64>,
    /// Maximum healthy members declared down by a healthy one.
    #[serde(deserialize_with = "some_whole")]
    pub false_member_downs: Option<u64>,
    /// Maximum needless rejoins under a new generation.
    #[serde(deserialize_with = "some_whole")]
    pub renewals: Option<u64>,
    /// Maximum plans that change the weights after the fleet has settled.
    #[serde(deserialize_with = "some_whole")]
    pub moves: Option<u64>,
    /// Maximum of those before any location had a fault, regardless of leader changes and store faults.
    #[serde(deserialize_with = "some_whole")]
    pub needless_moves: Option<u64>,
    /// Deadline for every split to leave a dead region while a permitted one lives, if the outage is detectable.
    pub failover_within: Option<Length>,
    /// Maximum kinds of alarm that page although the requests that they are about succeed.
    #[serde(deserialize_with = "some_whole")]
    pub false_pages: Option<u64>,
    /// The plan may change only this long after a fault other than a stall or pause begins or ends.
    pub settled_within: Option<Length>,
    /// Maximum predictions for the loss of a provider or region that differ from what then happens.
    #[serde(deserialize_with = "some_whole")]
    pub wrong_predictions: Option<u64>,
    /// Maximum losses that were called protected and failed, or that a healthy fleet was warned of and survived.
    #[serde(deserialize_with = "some_whole")]
    pub wrong_readiness: Option<u64>,
    /// Deadline for a new leader when the leader is lost and another server can reach the store.
    #[serde(rename = "drivenWithin")]
    pub leader_within: Option<Length>,
    /// Deadline for the verdict on a provider or region that stays down at least this long.
    pub verdict_within: Option<Length>,
    /// Deadline for removing all weight from it; with several servers, at every edge.
    pub moved_within: Option<Length>,
    /// Deadline for reducing traffic to a provider or region with a `slow`, `errs` or `lies` fault.
    #[serde(rename = "lighterWithin")]
    pub reduced_within: Option<Length>,
    /// Deadline for ejecting an endpoint with a `slow`, `errs` or `lies` fault.
    #[serde(rename = "leftWithin")]
    pub ejected_within: Option<Length>,
    /// Deadline for removing a client group's weight from a location after a `path` fault. Other groups' weights must
    /// not change meanwhile.
    pub path_moved_within: Option<Length>,
    /// Deadline for every member to see a killed prober as down.
    pub member_down_within: Option<Length>,
    /// p99 over all seeds of the time from a provider or region outage to its verdict.
    pub verdict_p99: Option<Length>,
    /// p99 over all seeds of the time until every member sees a killed prober as down.
    pub all_see_p99: Option<Length>,
    /// Deadline for detecting an `api` fault.
    #[serde(rename = "apiToldWithin")]
    pub api_detected_within: Option<Length>,
    /// Maximum healthy provider APIs reported as impaired.
    #[serde(deserialize_with = "some_whole", rename = "falseApiTroubles")]
    pub false_api_outages: Option<u64>,
    /// Deadline for declaring all of a provider healthy after its last fault, counted from when the servers and all but
    /// one prober are healthy too.
    #[serde(rename = "wellAgainWithin")]
    pub healthy_again_within: Option<Length>,
    /// Deadline for a provider or region to regain the weight it lost, counted from when there are no faults anywhere.
    pub carries_again_within: Option<Length>,
    /// Deadline for membership to converge after each `split`.
    pub converged_within: Option<Length>,
    /// Maximum bytes per second sent by any member in steady state, including IP and UDP headers.
    #[serde(deserialize_with = "some_whole")]
    pub steady_bytes: Option<u64>,
    /// Maximum mean bytes per second sent by any member in the 10 s after a loss.
    #[serde(deserialize_with = "some_whole")]
    pub loss_bytes: Option<u64>,
}

impl Expect {
    /// `grayDowns` only modifies another expectation, so it does not count as one.
    fn is_empty(&self) -> bool {
        *self == Self { gray_downs: self.gray_downs, ..Self::default() }
    }

    /// Whether any expectation needs a server, which a gossip-only scenario lacks.
    fn needs_server(&self) -> bool {
        let mut rest = self.clone();
        (rest.false_member_downs, rest.renewals, rest.steady_bytes, rest.loss_bytes) = (None, None, None, None);
        (rest.member_down_within, rest.all_see_p99, rest.converged_within) = (None, None, None);
        !rest.is_empty()
    }
}

/// Maximum servers on one etcd.
const SERVERS_MAX: usize = 9;

impl Spec {
    fn check_servers(&self) -> Result<()> {
        let Self { servers, members, .. } = self;
        let several = !servers.is_empty();
        ensure!(!several || self.server.is_none(), "spec.servers: write `server` for one, or `servers` for several");
        let fits = !several || (2..=SERVERS_MAX).contains(&servers.len());
        ensure!(fits, "spec.servers: list 2 to {SERVERS_MAX} regions; use `server` for a single one");
        ensure!(several || members.is_empty(), "spec.members: only applies to the etcd of several `servers`");
        ensure!(several || self.expect.leader_within.is_none(), "spec.expect.drivenWithin: needs several `servers`");
        ensure!(!several || !self.gossip_only, "spec.gossipOnly: there are no servers in this mode; remove `servers`");
        Ok(())
    }

    /// Every fault with its position in the file: the scheduled ones, then the random ones.
    pub(crate) fn faults_with_position(&self) -> impl Iterator<Item = (String, &Fault)> {
        let position =
            |list: &str, i: usize, f: &Fault| format!("{list}, number {} (`what: {}`)", i + 1, f.what.keyword());
        let named = self.faults.iter().enumerate().map(move |(i, f)| (position("spec.faults", i, f), f));
        let drawn = self.random.iter().flat_map(|r| &r.choices).enumerate();
        named.chain(drawn.map(move |(i, f)| (position("spec.random.among", i, f), f)))
    }
}

impl Scenario {
    /// Reads and validates a scenario file.
    pub fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        Self::parse(&text, path)
    }

    /// Parses the text of the file at `path`.
    pub fn parse(text: &str, path: &Path) -> Result<Self> {
        let file = path.display();
        let mut scenario: Self = tidegate_yaml::from_str(text).map_err(|e| anyhow::anyhow!("{file}: {e}"))?;
        ensure!(scenario.api_version == "tidegate/v1", "{file}: apiVersion: write `tidegate/v1`");
        ensure!(scenario.kind == "Scenario", "{file}: kind: write `Scenario`");
        let spec = &scenario.spec;
        ensure!(spec.lasts.0 > 0, "{file}: spec.lasts: must be above zero");
        ensure!(!spec.expect.is_empty(), "{file}: spec.expect: name at least one expectation");
        ensure!(
            spec.expect.gray_downs.is_none() || spec.expect.false_verdicts.is_some(),
            "{file}: spec.expect.grayDowns: only applies together with `falseVerdicts`; add that too"
        );
        spec.check_servers().with_context(|| file.to_string())?;
        if let Some(bursts) = &spec.network.bursts {
            let valid = bursts.mean < bursts.loss && bursts.lasts.0 > 0;
            ensure!(valid, "{file}: spec.network.bursts: `mean` must be below `loss`, and `lasts` above zero");
        }
        ensure!(
            !spec.gossip_only || (spec.server.is_none() && !spec.expect.needs_server()),
            "{file}: spec.gossipOnly: no server means no verdicts and no moves; remove `server` and those expectations"
        );
        if let Some(latency) = &spec.network.latency {
            let valid = latency.locations.is_empty() || !latency.deal;
            ensure!(valid, "{file}: spec.network.latency: write `places` or `deal: true`, not both");
        }
        for (position, fault) in spec.faults_with_position() {
            fault.check(spec.lasts).with_context(|| format!("{file}: {position}"))?;
            let needs_servers =
                fault.what == FaultKind::StoreAway && fault.how != FailureMode::Any && spec.servers.is_empty();
            ensure!(
                !needs_servers,
                "{file}: {position}: how: only applies to a store shared by several `servers`; remove it"
            );
            if let Some((line, what)) = fault.inapplicable_key() {
                bail!("{file}:{line}: {position}: {what}");
            }
        }
        if let Some(random) = &spec.random {
            ensure!(!random.choices.is_empty(), "{file}: spec.random.among: name at least one fault to draw");
            ensure!(random.count > 0, "{file}: spec.random.count: write 1 or more");
        }
        scenario.folder = path.parent().map(Path::to_path_buf).unwrap_or_default();
        scenario.file = path.to_path_buf();
        Ok(scenario)
    }
}

impl Fault {
    fn check(&self, run_lasts: Length) -> Result<()> {
        let needs_end = !matches!(self.what, FaultKind::Clock | FaultKind::Crash);
        ensure!(!needs_end || self.lasts.to > 0, "lasts: a duration is required");
        match self.what {
            FaultKind::Slow => ensure!(self.times > 1, "times: write 2 or more"),
            FaultKind::Stall => ensure!(self.delay.0 > 0, "delay: write the longest delay of an answer, like `200ms`"),
            FaultKind::Lies => {
                ensure!(self.share.0 > 0 || self.times > 1, "share: write more than `0 %`, or 2 or more as `times`");
            }
            FaultKind::Errors | FaultKind::Lossy | FaultKind::Follows => {
                ensure!(self.share.0 > 0, "share: write more than `0 %`");
            }
            FaultKind::Path => ensure!(self.from.is_some(), "from: name the source provider, region or client group"),
            FaultKind::Clock => {
                ensure!(self.step.0 > 0 || self.drift.0 > 0, "step: a `clock` fault needs `step` or `drift`");
                let ends = self.lasts.to == 0 || self.drift.0 > 0;
                ensure!(ends, "lasts: only applies to `drift`, since a step is permanent; remove it");
            }
            FaultKind::Split => ensure!(self.regions > 0, "regions: say how many are on the smaller side"),
            _ => {}
        }
        ensure!(self.at.to <= run_lasts.0, "at: the fault would begin after the run ends at {run_lasts}");
        Ok(())
    }
}
