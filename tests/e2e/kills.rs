//! Sends SIGKILL to every program at a random moment under load. Only requests in flight at a killed proxy may be lost.

use anyhow::{Result, ensure};
use std::time::Duration;
use tidegate_e2e::extras::{Edge, SeededRng, await_serving};
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Backend, Load, Process, Testbed, until, until_true};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    Server,
    Prober(usize),
    Envoy,
    Edge,
}

/// Everything that can be killed.
struct Victims {
    testbed: Testbed,
    envoy: Option<Process>,
    edge: Edge,
}

impl Victims {
    async fn kill_and_restart(&mut self, victim: Victim) -> Result<()> {
        match victim {
            Victim::Server => {
                self.testbed.server.sigkill()?;
                self.testbed.restart_server()?;
            }
            Victim::Prober(i) => {
                self.testbed.probers[i].sigkill()?;
                self.testbed.restart_prober(i)?;
            }
            Victim::Envoy => {
                if let Some(mut envoy) = self.envoy.take() {
                    envoy.sigkill()?;
                    self.envoy = self.testbed.envoy().await?.map(|(process, _)| process);
                }
            }
            Victim::Edge => {
                self.edge.process.sigkill()?;
                self.edge.restart()?;
                await_serving(self.edge.listener).await?;
            }
        }
        self.testbed.await_healthy().await?;
        let wanted = 1 + u32::from(self.envoy.is_some());
        self.testbed.await_acks(wanted).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_program_may_be_killed_under_load() -> Result<()> {
    let mut rng = SeededRng::new()?;
    let testbed = Testbed::start().await?;
    let envoy = testbed.envoy().await?.map(|(process, _)| process);
    let edge = testbed.edge().await?;
    let at_edge = Load::start(edge.listener)?;
    let at_envoy = envoy.is_some().then(|| Load::start(testbed.at.listener)).transpose()?;
    let mut processes = Victims { testbed, envoy, edge };
    let before = processes.testbed.splits().await?;
    let mut victims = vec![Victim::Server, Victim::Envoy, Victim::Edge];
    victims.extend((0..processes.testbed.probers.len()).map(Victim::Prober));
    while !victims.is_empty() {
        let pick = rng.below(victims.len() as u64);
        let victim = victims.remove(usize::try_from(pick)?);
        tokio::time::sleep(Duration::from_millis(rng.below(200))).await;
        let failed = |load: &Option<Load>| load.as_ref().map_or(0, |l| l.counts().1);
        let (edge_before, envoy_before) = (at_edge.counts().1, failed(&at_envoy));
        processes.kill_and_restart(victim).await?;
        let (edge_lost, envoy_lost) = (at_edge.counts().1 - edge_before, failed(&at_envoy) - envoy_before);
        eprintln!("{victim:?}: {edge_lost} failed at the edge, {envoy_lost} at the Envoy");
        ensure!(edge_lost == 0 || victim == Victim::Edge, "killing {victim:?} failed {edge_lost} edge requests");
        ensure!(envoy_lost == 0 || victim == Victim::Envoy, "killing {victim:?} failed {envoy_lost} Envoy requests");
        ensure!(envoy_lost > 0 || victim != Victim::Envoy || at_envoy.is_none(), "the load did not see the Envoy die");
        ensure!(processes.testbed.splits().await?.splits == before.splits, "{victim:?} moved traffic");
    }
    for load in [Some(at_edge), at_envoy].into_iter().flatten() {
        let (sent, _) = load.end().await?;
        ensure!(sent > 100, "only {sent} requests were sent");
    }
    processes.testbed.verify_records()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_killed_during_write_has_old_or_new_state() -> Result<()> {
    let mut rng = SeededRng::new()?;
    let mut testbed = Testbed::start().await?;
    let (mut drained, mut unanswered) = (false, 0);
    for round in 0..8_u32 {
        let command: &[&str] =
            if drained { &["restore", "two", "--reason", "r"] } else { &["drain", "two", "--reason", "d"] };
        let generation = testbed.status().await?.generation;
        // The command runs asynchronously, so that the kill can race with it.
        let mut cli = tokio::process::Command::from(testbed.command("token-admin")?);
        let delay = Duration::from_millis(rng.below(60));
        let killing = async {
            tokio::time::sleep(delay).await;
            testbed.server.sigkill()
        };
        let request = async { cli.args(command).output().await };
        let (killed, acknowledged) = tokio::join!(killing, request);
        killed?;
        let acknowledged = acknowledged?.status.success();
        testbed.restart_server()?;
        let status = until("the server is back", TIMEOUT, || testbed.status()).await?;
        let now = !status.drains.is_empty();
        eprintln!("round {round}: killed after {delay:?}, acknowledged: {acknowledged}, drained: {now}");
        ensure!(!acknowledged || now != drained, "round {round}: an acknowledged intent was lost: {status:?}");
        ensure!(status.drains.len() <= 1 && status.generation >= generation, "round {round}: {status:?}");
        unanswered += u32::from(!acknowledged);
        drained = now;
        testbed.await_healthy().await?;
        testbed.verify_records()?;
    }
    eprintln!("{unanswered} of 8 requests got no response");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_killed_during_outage_completes_failover_after_restart() -> Result<()> {
    let mut rng = SeededRng::new()?;
    let mut testbed = Testbed::start().await?;
    let edge = testbed.edge().await?;
    let (before, generation) = (testbed.splits().await?, testbed.status().await?.generation);
    testbed.one.clear();
    // The verdict comes after 0.5 to 1 s, so the kill lands before, during or after its write.
    let delay = Duration::from_millis(rng.below(1_200));
    tokio::time::sleep(delay).await;
    testbed.server.sigkill()?;
    testbed.restart_server()?;
    let after = until("the server is back", TIMEOUT, || testbed.splits()).await?;
    let moved = after.splits != before.splits;
    eprintln!("killed after {delay:?}; the move was {}", if moved { "committed" } else { "not yet committed" });
    ensure!(after.generation >= generation && (!moved || after.generation > generation), "{after:?}");
    until("traffic has left the failed region", TIMEOUT, || async {
        ensure!(testbed.share("one/a").await? == 0);
        let status = testbed.status().await?;
        ensure!(status.edges == 1 && status.edges_acked == 1, "{status:?}");
        Ok(())
    })
    .await?;
    await_serving(edge.listener).await?;
    let carried = |testbed: &Testbed| testbed.two.iter().map(Backend::count).sum::<u64>();
    let served = carried(&testbed);
    let load = Load::start(edge.listener)?;
    until_true("a hundred requests are sent", || load.counts().0 >= 100).await?;
    let (sent, failed) = load.end().await?;
    ensure!(failed == 0, "{failed} of {sent} failed after the move");
    ensure!(carried(&testbed) >= served + sent, "the requests did not reach the healthy region");
    testbed.verify_records()
}
