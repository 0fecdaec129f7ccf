//! Scenario steps for several servers and their store: moving leadership, killing the leader, and rolling restarts.
//! `summary` derives the timings from the servers' events.

use super::ScenarioRunner;
use crate::clock::now_ns;
use crate::timeline::Icon;
use crate::wait::until_some;
use std::time::Duration;

/// Time allowed for a restarted component to become healthy.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for shutdown. A server first sends its edges elsewhere, which takes up to 2 s.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);

impl ScenarioRunner<'_> {
    /// Makes the server in `provider` the leader, and puts the etcd leader there or elsewhere according to
    /// `store_leads`. Returns once everything is healthy.
    pub(super) async fn move_leader_to(&mut self, provider: &str, store_leads: bool) -> anyhow::Result<()> {
        let at = self.deployment.server_in(provider)?;
        self.deployment.await_control_healthy(RECOVERY_TIMEOUT).await?;
        self.deployment.server.select(at);
        if self.deployment.leader().await? != at {
            // Stop all other servers gracefully, so that only this one can take over.
            let servers = self.deployment.topology.servers.iter().enumerate();
            let others: Vec<String> = servers.filter(|(i, _)| *i != at).map(|(_, s)| s.name.clone()).collect();
            self.deployment.stop(&others, SHUTDOWN_GRACE).await;
            let server = self.deployment.server.at(at);
            let is_leader = || async { server.status().await.ok()?.leader.filter(|d| d.here).map(|_| ()) };
            let elected = until_some("the only remaining server becomes leader", RECOVERY_TIMEOUT, is_leader).await;
            self.deployment.restart(&others)?;
            elected?;
            self.deployment.await_control_healthy(RECOVERY_TIMEOUT).await?;
        }
        let leader = if store_leads { at } else { (at + 1) % self.deployment.topology.servers.len() };
        let site = self.deployment.move_store_leader(leader).await?;
        self.deployment.await_edges().await?;
        let name = &self.deployment.topology.servers[at].name;
        self.log(Icon::Note, &format!("{name} is the leader; the etcd leader is in {site}"));
        Ok(())
    }

    /// Kills the leader and starts the scenario's clock.
    pub(super) async fn kill_leader(&mut self) -> anyhow::Result<()> {
        let name = self.deployment.topology.servers[self.deployment.leader().await?].name.clone();
        self.start_clock(Vec::new());
        self.deployment.kill(std::slice::from_ref(&name)).await;
        self.log(Icon::Fault, &format!("{name}, the leader, is killed (SIGKILL)"));
        self.killed.push(name);
        self.deployment.query_live_server(&[], &self.killed);
        Ok(())
    }

    /// Waits until the leader differs from the one before the scenario's clock started.
    pub(super) async fn await_takeover(&mut self, limit: Duration) -> anyhow::Result<()> {
        let (event_log, zero) = (self.deployment.event_log.clone(), self.zero_ns);
        let (at, leader_name, term) =
            until_some("another server becomes leader", limit, || async { event_log.leader_since(zero) }).await?;
        self.timeline.log_at(at, Icon::Seen, &format!("{leader_name} is the leader in term {term}"));
        Ok(())
    }

    /// Waits until all servers are back and agree on the leader.
    pub(super) async fn await_single_leader(&mut self, limit: Duration) -> anyhow::Result<()> {
        let healthy = self.deployment.await_control_healthy(limit).await;
        let text = match &healthy {
            Ok(server_leader) => format!("returning servers follow {server_leader} and serve the same plan"),
            Err(e) => format!("the servers do not agree on a leader and a plan: {e:#}"),
        };
        self.check(&text, healthy.is_ok());
        Ok(())
    }

    /// Restarts each etcd member and then each server in turn, leaders last.
    pub(super) async fn rolling_restart(&mut self) -> anyhow::Result<()> {
        let leader = self.deployment.store_leader().await?;
        let server_leader = self.deployment.leader().await?;
        let mut members = self.deployment.store_members();
        let mut servers: Vec<String> = self.deployment.topology.servers.iter().map(|s| s.name.clone()).collect();
        members[leader..].rotate_left(1);
        servers[server_leader..].rotate_left(1);
        for name in members.into_iter().chain(servers) {
            let began = now_ns();
            let names = std::slice::from_ref(&name);
            self.deployment.query_live_server(&[], names);
            self.deployment.stop(names, SHUTDOWN_GRACE).await;
            self.deployment.restart(names)?;
            let server_leader = self.deployment.await_control_healthy(RECOVERY_TIMEOUT).await?;
            self.moved |= self.splits().await != self.before;
            let took = crate::clock::ms_between(began, now_ns());
            self.log(Icon::Act, &format!("{name} restarted; all healthy after {took} ms, led by {server_leader}"));
        }
        Ok(())
    }
}
