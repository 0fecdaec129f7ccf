//! Scenario steps for several servers and their store: moving leadership, killing the leader, and rolling restarts.
//! `summary` derives the timings from the servers' events.

use super::Player;
use crate::clock::now_ns;
use crate::process::until;
use crate::raw::MarkKind;
use crate::timeline::Icon;
use std::time::Duration;

/// Time allowed for a restarted component to become healthy.
const WHOLE: Duration = Duration::from_secs(60);
/// Time allowed for shutdown. A server first sends its edges elsewhere, which takes up to 2 s.
const ENDS: Duration = Duration::from_secs(10);

impl Player<'_> {
    /// Makes the server in `provider` the leader, and puts the etcd leader there or elsewhere according to
    /// `store_leads`. Returns once everything is healthy.
    pub(super) async fn drive_from(&mut self, provider: &str, store_leads: bool) -> anyhow::Result<()> {
        let at = self.cast.server_in(provider)?;
        self.cast.control_whole(WHOLE).await?;
        self.cast.server.ask(at);
        if self.cast.driver().await? != at {
            // Stop all other servers gracefully, so that only this one can take over.
            let servers = self.cast.topology.servers.iter().enumerate();
            let others: Vec<String> = servers.filter(|(i, _)| *i != at).map(|(_, s)| s.name.clone()).collect();
            self.cast.end(&others, ENDS).await;
            let server = self.cast.server.at(at);
            let drives = || async { server.status().await.ok()?.driver.filter(|d| d.here).map(|_| ()) };
            let driving = until("the only remaining server becomes leader", WHOLE, drives).await;
            self.cast.again(&others)?;
            driving?;
            self.cast.control_whole(WHOLE).await?;
        }
        let leader = if store_leads { at } else { (at + 1) % self.cast.topology.servers.len() };
        let leads = self.cast.let_store_lead(leader).await?;
        self.cast.await_edges().await?;
        let name = &self.cast.topology.servers[at].name;
        self.say(Icon::Note, &format!("{name} is the leader; the etcd leader is in {leads}"));
        Ok(())
    }

    /// Kills the leader and starts the scenario's clock.
    pub(super) async fn kill_driver(&mut self) -> anyhow::Result<()> {
        let name = self.cast.topology.servers[self.cast.driver().await?].name.clone();
        self.start_clock();
        self.mark_at(self.zero_ns, MarkKind::Fault { providers: Vec::new() });
        self.cast.kill(std::slice::from_ref(&name)).await;
        self.say(Icon::Fault, &format!("{name}, the leader, is killed (SIGKILL)"));
        self.killed.push(name);
        self.cast.ask_the_living(&[], &self.killed);
        Ok(())
    }

    /// Waits until the leader differs from the one before the scenario's clock started.
    pub(super) async fn taken_over(&mut self, bound: Duration) -> anyhow::Result<()> {
        let (feed, zero) = (self.cast.feed.clone(), self.zero_ns);
        let (at, who, term) = until("another server becomes leader", bound, || async { feed.drives_since(zero) }).await?;
        self.timeline.say_at(at, Icon::Seen, &format!("{who} is the leader in term {term}"));
        Ok(())
    }

    /// Waits until all servers are back and agree on the leader.
    pub(super) async fn one_drives(&mut self, bound: Duration) -> anyhow::Result<()> {
        let whole = self.cast.control_whole(bound).await;
        let words = match &whole {
            Ok(driver) => format!("returning servers follow {driver} and serve the same plan"),
            Err(e) => format!("returning servers follow the leader and serve the same plan: {e:#}"),
        };
        self.claim(&words, whole.is_ok());
        Ok(())
    }

    /// Restarts each etcd member and then each server in turn, leaders last.
    pub(super) async fn renew_all(&mut self) -> anyhow::Result<()> {
        let leader = self.cast.store_leader().await?;
        let driver = self.cast.driver().await?;
        let last = |last: usize| {
            let mut order: Vec<usize> = (0..self.cast.topology.servers.len()).filter(|i| *i != last).collect();
            order.push(last);
            order
        };
        let members = self.cast.store_members();
        let servers: Vec<String> = self.cast.topology.servers.iter().map(|s| s.name.clone()).collect();
        let members: Vec<String> = last(leader).into_iter().map(|i| members[i].clone()).collect();
        let servers: Vec<String> = last(driver).into_iter().map(|i| servers[i].clone()).collect();
        for name in members.into_iter().chain(servers) {
            let began = now_ns();
            let one = std::slice::from_ref(&name);
            self.cast.ask_the_living(&[], one);
            self.cast.end(one, ENDS).await;
            self.cast.again(one)?;
            let driver = self.cast.control_whole(WHOLE).await?;
            self.moved |= self.splits().await != self.before;
            let took = crate::clock::ms_between(began, now_ns());
            self.say(Icon::Act, &format!("{name} restarted: all healthy after {took} ms, {driver} is the leader"));
        }
        Ok(())
    }
}
