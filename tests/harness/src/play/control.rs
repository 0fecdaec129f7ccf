//! What becomes of several servers and their store: who drives, who is killed, who is renewed. Owns acting on them and
//! waiting until they are whole; refuses to judge times: `summary` takes them from the servers' own words.

use super::Player;
use crate::clock::now_ns;
use crate::process::until;
use crate::raw::MarkKind;
use crate::timeline::Icon;
use std::time::Duration;

/// Patience for one part that was started anew.
const WHOLE: Duration = Duration::from_secs(60);
/// A server that ends sends its edges away first, within 2 s.
const ENDS: Duration = Duration::from_secs(10);

impl Player<'_> {
    /// The server in `provider` drives from now on, and the etcd's leader stands there too, or elsewhere. All is whole then.
    pub(super) async fn drive_from(&mut self, provider: &str, store_leads: bool) -> anyhow::Result<()> {
        let at = self.cast.server_in(provider)?;
        self.cast.control_whole(WHOLE).await?;
        self.cast.server.ask(at);
        if self.cast.driver().await? != at {
            // All others end in good order, so that nobody else can take over.
            let servers = self.cast.topology.servers.iter().enumerate();
            let others: Vec<String> = servers.filter(|(i, _)| *i != at).map(|(_, s)| s.name.clone()).collect();
            self.cast.end(&others, ENDS).await;
            let server = self.cast.server.at(at);
            let drives = || async { server.status().await.ok()?.driver.filter(|d| d.here).map(|_| ()) };
            let driving = until("the only server that is left drives", WHOLE, drives).await;
            self.cast.again(&others)?;
            driving?;
            self.cast.control_whole(WHOLE).await?;
        }
        let leader = if store_leads { at } else { (at + 1) % self.cast.topology.servers.len() };
        let leads = self.cast.let_store_lead(leader).await?;
        self.cast.await_edges().await?;
        let name = &self.cast.topology.servers[at].name;
        self.say(Icon::Note, &format!("{name} drives; the leader of the etcd stands in {leads}"));
        Ok(())
    }

    /// The story's clock starts with it.
    pub(super) async fn kill_driver(&mut self) -> anyhow::Result<()> {
        let name = self.cast.topology.servers[self.cast.driver().await?].name.clone();
        self.start_clock();
        self.mark_at(self.zero_ns, MarkKind::Fault { providers: Vec::new() });
        self.cast.kill(std::slice::from_ref(&name)).await;
        self.say(Icon::Fault, &format!("{name}, which drives, is killed (SIGKILL)"));
        self.killed.push(name);
        self.cast.ask_the_living(&[], &self.killed);
        Ok(())
    }

    /// Until another server drives than before the story's clock started.
    pub(super) async fn taken_over(&mut self, bound: Duration) -> anyhow::Result<()> {
        let (feed, zero) = (self.cast.feed.clone(), self.zero_ns);
        let (at, who, term) = until("another server drives", bound, || async { feed.drives_since(zero) }).await?;
        self.timeline.say_at(at, Icon::Seen, &format!("{who} drives, under term {term}"));
        Ok(())
    }

    /// Until all servers are back, and agree on which one drives.
    pub(super) async fn one_drives(&mut self, bound: Duration) -> anyhow::Result<()> {
        let whole = self.cast.control_whole(bound).await;
        let words = match &whole {
            Ok(driver) => format!("whoever was away follows {driver} and serves the same"),
            Err(e) => format!("whoever was away follows and serves the same: {e:#}"),
        };
        self.claim(&words, whole.is_ok());
        Ok(())
    }

    /// Ends and starts each member of the store and each server, one after the other; who leads and who drives come last.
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
            self.say(Icon::Act, &format!("{name} is renewed: all whole after {took} ms, {driver} drives"));
        }
        Ok(())
    }
}
