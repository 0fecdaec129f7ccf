//! `bench mysql`: how long faults stop the writers of a MySQL group, and whether they lose rows.
//!
//! Three MySQL 9.6 members run without link delay. Times run until both Envoy and `edge-proxy` have carried a commit.
//! The peer has MySQL's defaults, and no agents or proxies.
//!
//! With an optimised 0.4.0 on an EPYC, a frozen primary took 8,038 ms at worst, and a cut-off one 7,895 ms.
//! None of 15,465 rows was lost, and there was no sign of two writers.

use super::{BenchOptions, BenchRunner, host_info, load_average, row};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::time::Duration;
use tidegate_harness::clock::ms_between;
use tidegate_harness::databases::mysql::{MysqlMember, TestGroup};
use tidegate_harness::databases::{DATABASE, DatabaseTestbed, now_ns};
use tidegate_harness::timeline::Timeline;

const PEER: &str = "MySQL's defaults";
const SECOND: Duration = Duration::from_secs(1);
/// Undoes what the agent has set.
const DEFAULTS: &str = "set global group_replication_member_expel_timeout = default, \
    global group_replication_unreachable_majority_timeout = default, global group_replication_autorejoin_tries = default";
const AUTO_OPEN: &str = "select group_replication_enable_member_action('mysql_disable_super_read_only_if_primary', 'AFTER_PRIMARY_ELECTION')";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Killed,
    Frozen,
    Partitioned,
    Switchover,
}

const FAULTS: [(&str, Fault); 4] = [
    ("primary-killed", Fault::Killed),
    ("primary-frozen", Fault::Frozen),
    ("primary-partitioned", Fault::Partitioned),
    ("switchover", Fault::Switchover),
];

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    ensure!(options.runs() > 0, "--runs must be at least 1");
    let (load, testbed) = (load_average(), DatabaseTestbed::with_namespaces()?);
    ensure!(testbed.can_cut(), "`bench mysql` needs root: it drops the packets of a network namespace");
    runner.machine = Some(host_info(load, testbed.network.name()));
    runner
        .timeline
        .always(&format!("cargo xtask bench mysql --runs {}\npeer: {PEER}, without agents or proxies", options.runs()));
    let mut group = TestGroup::start(testbed, "10s").await?;
    measure(&mut group, options.runs(), &runner.timeline).await.with_context(|| group.logs())
}

async fn measure(group: &mut TestGroup, runs: u32, timeline: &Timeline) -> Result<Vec<BenchRow>> {
    let mut times = FAULTS.map(|_| Vec::new());
    for run in 1..=runs {
        for ((id, fault), times) in FAULTS.into_iter().zip(&mut times) {
            let ms = outage(group, fault).await?;
            timeline.always(&format!("{id} {run} of {runs}: {ms} ms"));
            times.push(ms as f64);
        }
    }
    // Taken before the peer's runs, in which no agent opens the primary.
    let evidence = group.evidence(group.steady().await?).await?;
    let (lost, signs) = (evidence.lost().count(), evidence.split_brain());
    signs.iter().for_each(|sign| timeline.always(sign));
    let mut peer = 0.0_f64;
    for run in 1..=runs {
        let ms = kill_with_defaults(group).await?;
        timeline.always(&format!("primary-killed {run} of {runs}, {PEER}: {ms} ms"));
        peer = peer.max(ms as f64);
    }
    let timed = FAULTS.into_iter().zip(times).map(|((id, fault), times)| match fault {
        Fault::Killed => BenchRow { peer: Some(PEER.to_owned()), ..row(id.to_owned(), times, "ms", Some(peer)) },
        _ => row(id.to_owned(), times, "ms", None),
    });
    let counted = [("rows-lost", lost, "rows"), ("two-writers", signs.len(), "signs")];
    let counted =
        counted.map(|(id, n, unit)| row(id.to_owned(), vec![n as f64], unit, None).with_samples(evidence.acks.len()));
    Ok(timed.chain(counted).collect())
}

/// Returns the time from the fault or command until both proxies carry writes to another member.
async fn outage(group: &mut TestGroup, fault: Fault) -> Result<i64> {
    let old = group.steady().await?;
    group.direct.run_for(SECOND).await?;
    let (host, target) = (group.db.members[old].host, group.db.members[(old + 1) % 3].name.clone());
    let began = now_ns();
    match fault {
        Fault::Killed => group.db.members[old].kill().await,
        Fault::Frozen => group.db.members[old].signal(Signal::SIGSTOP),
        Fault::Partitioned => group.db.testbed.black_hole(host)?,
        Fault::Switchover => {
            drop(group.db.tidegate(&["switchover", DATABASE, "--to", &target, "--reason", "bench"]).await?)
        }
    }
    let [envoy, edge] = group.writes_resume(old, began).await?;
    // The old primary comes back while the new one takes writes, and its own client is still trying.
    match fault {
        Fault::Killed => group.db.members[old].start()?,
        Fault::Frozen => group.db.members[old].signal(Signal::SIGCONT),
        Fault::Partitioned => group.db.testbed.heal(host)?,
        Fault::Switchover => {}
    }
    Ok(ms_between(began, envoy.max(edge)))
}

/// Returns the time from killing the primary until a client that is connected directly commits elsewhere.
async fn kill_with_defaults(group: &mut TestGroup) -> Result<i64> {
    let old = group.steady().await?;
    for member in &mut group.db.members {
        member.kill_agent().await;
        member.execute(DEFAULTS).await?;
    }
    group.db.members[old].execute(AUTO_OPEN).await?;
    group.direct.run_for(SECOND).await?;
    let began = now_ns();
    group.db.members[old].kill().await;
    let first = group.direct.first(|ack| ack.member != old && ack.acked_ns > began).await?;
    group.db.members.iter_mut().try_for_each(MysqlMember::start)?;
    group
        .db
        .wait_for("the server has noticed", |line| line.primary.as_ref() == Some(&group.db.members[first.member].name))
        .await?;
    Ok(ms_between(began, first.acked_ns))
}
