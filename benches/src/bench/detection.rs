//! `bench detection`: time until all members detect a killed one, and the overhead of gossip. 32 probers and 32 serf
//! agents run in the same 32 namespaces, and one relay applies the same packet loss to both.
//!
//! Nothing is polled: the detection time is the arrival time of the observer's log line.
//!
//! In a separate run with 200 ms probes, which the command does not offer, serf's memberlist took 1.6 s (p50, no loss)
//! at 672 B/s and 0.49% of a core. No member here is a server; with three servers and 30 probers, each prober sends
//! 1,080 B/s in the test suite.
//!
//! serf 0.9.4 has its default LAN profile. With 0.4.0, a member sends 532 B/s with encryption, and 665 B/s with
//! reports on 100 targets.

mod cluster;
mod plot;
mod testbed;

use super::{BenchOptions, StealTime, check_targets, host_info, load_average, read_targets, report, row};
use crate::schema::{BenchJson, BenchRow};
use anyhow::{Context, Result, ensure};
use cluster::{GossipCluster, GossipOverhead};
use std::time::Duration;
use testbed::{GossipTestbed, MemberKind, last_octet};
use tidegate_harness::network::{Interconnect, Site};
use tidegate_harness::relay::Delays;
use tidegate_harness::testbed::BaseTestbed;
use tidegate_harness::timeline::Timeline;

/// Members in each of the two clusters.
const MEMBERS: usize = 32;
/// The first members are never killed, because the others rejoin through them.
const SEEDS: usize = 2;
/// Many times the detection time that either implementation is configured for.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(90);
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// Duration of the overhead measurement, which starts once all updates have been fully gossiped.
const OVERHEAD_WINDOW: Duration = Duration::from_secs(60);
const SETTLE_TIME: Duration = Duration::from_secs(20);
/// Random seed for packet loss.
const LOSS_SEED: u64 = 7;
/// IP and UDP headers of a datagram, in bytes.
const HEADER_BYTES: f64 = 28.0;

/// Milliseconds from one kill until the first member, and until all members, detected it.
#[derive(Debug, Clone, Copy, PartialEq)]
struct DetectionSample {
    first: f64,
    all: f64,
}

/// All samples at one loss rate.
#[derive(Debug, Default)]
struct DetectionSamples {
    loss_percent: u32,
    ours: Vec<DetectionSample>,
    serf: Vec<DetectionSample>,
}

/// Runs the benchmark and reports its rows. Returns true if every target was met.
pub(super) async fn bench(options: &BenchOptions) -> Result<bool> {
    let timeline = Timeline::new(true);
    let targets = read_targets(&options.targets, "detection")?;
    let (load, kills, stolen) = (load_average(), options.runs(), StealTime::since_now());
    ensure!(kills > 0, "--runs 0 measures nothing");
    let sites: Vec<Site> = (0..MEMBERS).map(|i| (format!("n{i}"), vec![last_octet(i)])).collect();
    let interconnect = Interconnect::Relay { delays: Delays::default(), loss_bps: 0, seed: LOSS_SEED };
    let testbed = GossipTestbed::new(BaseTestbed::open(&sites, interconnect)?)?;
    let machine = host_info(load, testbed.network.name());
    timeline.always(&format!(
        "{MEMBERS} members, kill -9, equal packet loss for both; peer: {}; load {load} on {} cores, {} build\n  \
         ours: {}\n  peer: {}",
        testbed.peer,
        machine.cores,
        machine.profile,
        testbed.command(MemberKind::Ours, SEEDS).join(" "),
        testbed.command(MemberKind::Serf, SEEDS).join(" "),
    ));
    let mut ours = GossipCluster::start(&testbed, MemberKind::Ours).await?;
    let mut serf = GossipCluster::start(&testbed, MemberKind::Serf).await?;
    let mut all = Vec::new();
    let mut swim = None;
    for (loss, count) in [(0, kills.div_ceil(3)), (5, kills), (10, kills)] {
        testbed.relay()?.set_loss(loss * 100);
        if loss == 5 {
            wait_converged(&testbed, &mut [&mut ours, &mut serf]).await?;
            swim = Some(ours.measure_overhead(&testbed, (SETTLE_TIME, OVERHEAD_WINDOW), Some(&serf)).await?);
        }
        all.push(run(&testbed, &mut ours, &mut serf, loss, count, &timeline).await?);
    }
    let false_downs = (ours.false_downs, serf.false_downs);
    serf.stop().await;
    ours.stop().await;
    let swim = swim.context("the overhead was not measured")?;
    let reports = with_reports(&testbed).await?;
    let counts = testbed.relay()?.counts();
    timeline.always(&format!(
        "relay: {} packets, {} UDP, {} lost, {} unroutable, {} dropped on overflow",
        counts.received, counts.udp, counts.lost, counts.unroutable, counts.overflow
    ));
    timeline.always(&format!("CPU steal time during the run: {:.1} %", stolen.percent()));
    let false_downs = (false_downs.0 + reports.false_downs, false_downs.1);
    let rows = check_targets(rows(&all, &swim, &reports, false_downs, &testbed.peer), &targets);
    let bench = BenchJson { bench: "detection".to_owned(), machine, rows };
    let met = report(&bench, options, &timeline)?;
    if let Some(dir) = &options.plots {
        plot::write(dir, &all, &swim, &reports, &testbed.peer)?;
    }
    Ok(met)
}

/// Alternates between killing a prober and a serf agent, so both see the same conditions. While one cluster is
/// measured, the other's member rejoins.
async fn run(
    testbed: &GossipTestbed,
    ours: &mut GossipCluster,
    serf: &mut GossipCluster,
    loss: u32,
    count: u32,
    timeline: &Timeline,
) -> Result<DetectionSamples> {
    let mut kills = DetectionSamples { loss_percent: loss, ..DetectionSamples::default() };
    for n in 0..count as usize {
        wait_converged(testbed, &mut [ours, serf]).await?;
        let victim = SEEDS + (n * 7 + loss as usize) % (MEMBERS - SEEDS);
        let ours_saw = kill(testbed, ours, serf, victim).await?;
        ours.restart(testbed, victim)?;
        let serf_saw = kill(testbed, serf, ours, victim).await?;
        serf.restart(testbed, victim)?;
        let show = |sample: DetectionSample| format!("{:.0} to {:.0} ms", sample.first, sample.all);
        let (tidegate_ms, serf_ms) = (show(ours_saw), show(serf_saw));
        timeline
            .always(&format!("{loss} % loss, kill {}: Tidegate noticed in {tidegate_ms}, serf in {serf_ms}", n + 1));
        kills.ours.push(ours_saw);
        kills.serf.push(serf_saw);
    }
    wait_converged(testbed, &mut [ours, serf]).await?;
    Ok(kills)
}

async fn kill(
    testbed: &GossipTestbed,
    cluster: &mut GossipCluster,
    other: &mut GossipCluster,
    victim: usize,
) -> Result<DetectionSample> {
    let killed = cluster.kill(victim).await?;
    let deadline = tokio::time::Instant::now() + DETECTION_TIMEOUT;
    while cluster.seen_down(victim, killed).len() < MEMBERS - 1 {
        let event = tokio::time::timeout_at(deadline, testbed.next_event()).await;
        let event = event.with_context(|| {
            format!(
                "{:?}: only {} of {} members detected the kill",
                cluster.kind,
                cluster.seen_down(victim, killed).len(),
                MEMBERS - 1
            )
        })?;
        cluster.record(&event);
        other.record(&event);
    }
    let seen = cluster.seen_down(victim, killed);
    let ms = |at: Option<&u64>| at.map_or(f64::NAN, |at| at.saturating_sub(killed) as f64 / 1e6);
    Ok(DetectionSample { first: ms(seen.iter().min()), all: ms(seen.iter().max()) })
}

/// Waits until, in each cluster, every live member knows all other live members.
async fn wait_converged(testbed: &GossipTestbed, clusters: &mut [&mut GossipCluster]) -> Result<()> {
    let deadline = tokio::time::Instant::now() + CONVERGENCE_TIMEOUT;
    while clusters.iter().any(|c| !c.is_converged()) {
        let event = tokio::time::timeout_at(deadline, testbed.next_event()).await;
        let event = event.with_context(|| clusters.iter().map(|c| c.missing()).collect::<Vec<_>>().join("; "))?;
        clusters.iter_mut().for_each(|c| c.record(&event));
    }
    Ok(())
}

/// Measures the overhead again, with reports on 100 stable targets.
async fn with_reports(testbed: &GossipTestbed) -> Result<GossipOverhead> {
    testbed.relay()?.set_loss(500);
    let mut ours = GossipCluster::start(testbed, MemberKind::OursReporting).await?;
    wait_converged(testbed, &mut [&mut ours]).await?;
    let cost = ours.measure_overhead(testbed, (SETTLE_TIME, OVERHEAD_WINDOW), None).await?;
    ours.stop().await;
    Ok(cost)
}

fn rows(
    all: &[DetectionSamples],
    swim: &GossipOverhead,
    reports: &GossipOverhead,
    false_downs: (u64, u64),
    peer: &str,
) -> Vec<BenchRow> {
    let mut out = Vec::new();
    for kills in all {
        let loss = kills.loss_percent;
        let samples_of =
            |t: &[DetectionSample], get: fn(&DetectionSample) -> f64| t.iter().map(get).collect::<Vec<f64>>();
        let (mine, theirs) = (samples_of(&kills.ours, |t| t.all), samples_of(&kills.serf, |t| t.all));
        let p50 = |v: &[f64]| row(String::new(), v.to_vec(), "ms", None).p50.or(v.first().copied()).unwrap_or(f64::NAN);
        let against = |id: &str, value: f64, samples: &[f64], peer_value: f64| {
            let mut r = row(format!("loss_{loss}.{id}"), samples.to_vec(), "ms", Some(peer_value));
            (r.value, r.peer, r.ratio) = (value, Some(peer.to_owned()), Some(value / peer_value));
            r
        };
        out.push(against("all_see_ms.p50", p50(&mine), &mine, p50(&theirs)));
        // With fewer than 100 samples, p99 is the maximum.
        let p99 = |v: &[f64]| row(String::new(), v.to_vec(), "ms", None).p99.or(v.first().copied()).unwrap_or(f64::NAN);
        out.push(against("all_see_ms.p99", p99(&mine), &mine, p99(&theirs)));
        let (first, their_first) = (samples_of(&kills.ours, |t| t.first), samples_of(&kills.serf, |t| t.first));
        out.push(against("first_sees_ms.p50", p50(&first), &first, p50(&their_first)));
        let ratio = row(format!("loss_{loss}.all_see_of_peer"), vec![p50(&mine) / p50(&theirs)], "x", None);
        out.push(ratio.with_samples(mine.len()));
    }
    let mut false_row =
        row("false_downs.sum".to_owned(), vec![false_downs.0 as f64], "downs", Some(false_downs.1 as f64));
    false_row.peer = Some(peer.to_owned());
    out.push(false_row);
    let per_node = |id: &str, value: f64, unit: &str| row(id.to_owned(), vec![value], unit, None).with_samples(MEMBERS);
    out.push(per_node("swim.payload_and_headers_bytes_per_s", swim.payload_rate(), "B/s"));
    out.push(per_node("swim.sealed_bytes_per_s", swim.sealed_rate(), "B/s"));
    out.push(per_node("swim.datagrams_per_s", swim.datagrams / swim.node_seconds, "/s"));
    // Steal time inflates apparent CPU use, for the peer as well.
    let mut cpu = per_node("swim.cpu_percent_of_a_core", swim.cpu_percent(), "%");
    let theirs = swim.peer_cpu_percent();
    (cpu.peer, cpu.peer_value, cpu.ratio) = (Some(peer.to_owned()), Some(theirs), Some(swim.cpu_percent() / theirs));
    out.push(cpu);
    out.push(per_node("reports_100.bytes_per_s", reports.sealed_rate() - swim.sealed_rate(), "B/s"));
    out.push(per_node("with_reports_100.bytes_per_s", reports.sealed_rate(), "B/s"));
    out.push(per_node("with_reports_100.cpu_percent_of_a_core", reports.cpu_percent(), "%"));
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples_at(loss_percent: u32, ours: &[f64], serf: &[f64]) -> DetectionSamples {
        let samples_of = |all: &[f64]| all.iter().map(|all| DetectionSample { first: all / 2.0, all: *all }).collect();
        DetectionSamples { loss_percent, ours: samples_of(ours), serf: samples_of(serf) }
    }
    fn cost(sealed: f64, payload: f64) -> GossipOverhead {
        let (node_seconds, datagrams) = (10.0, 50.0);
        GossipOverhead { node_seconds, datagrams, sealed, payload, cpu_s: 0.01, peer_cpu_s: 0.02, false_downs: 0 }
    }

    #[test]
    fn rows_are_checked_against_shipped_targets() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("targets.toml");
        let targets = read_targets(&path, "detection").expect("targets");
        let check = |all: &[DetectionSamples], swim: &GossipOverhead, reports: &GossipOverhead, false_row: u64| {
            let rows = check_targets(rows(all, swim, reports, (false_row, 0), "serf"), &targets);
            let missed = rows.iter().filter(|r| r.met == Some(false)).map(|r| r.id.clone()).collect::<Vec<_>>();
            (missed, rows.iter().filter(|r| r.met == Some(true)).count())
        };
        let good = [samples_at(5, &[3_000.0, 3_400.0], &[9_000.0; 2]), samples_at(10, &[3_100.0], &[9_000.0])];
        let (swim, reports) = (cost(5_000.0, 2_000.0), cost(13_000.0, 9_000.0));
        assert_eq!(check(&good, &swim, &reports, 0), (Vec::new(), 11));
        let slow = [samples_at(5, &[3_600.0, 5_600.0], &[7_000.0; 2])];
        let missed = check(&slow, &cost(6_000.0, 2_200.0), &cost(15_000.0, 9_000.0), 1).0;
        let want = [
            "loss_5.all_see_ms.p50",
            "loss_5.all_see_ms.p99",
            "loss_5.all_see_of_peer",
            "false_downs.sum",
            "swim.payload_and_headers_bytes_per_s",
            "swim.sealed_bytes_per_s",
            "with_reports_100.bytes_per_s",
        ];
        assert_eq!(missed, want);
    }
}
