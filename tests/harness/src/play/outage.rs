//! Outage steps: inject the fault, wait for the verdict and all acknowledgements, and repair it. `summary` derives the
//! timings from the server's events.

use super::Player;
use crate::backend::ANCHOR;
use crate::cast::read_tries;
use crate::clock::now_ns;
use crate::network::stands_at;
use crate::process::until;
use crate::raw::{Lines, MarkKind, ServerLine};
use crate::stories::Fault;
use crate::timeline::Icon;
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::time::Duration;

impl Player<'_> {
    pub(super) async fn fault(&mut self, fault: Fault, providers: &[&str]) -> anyhow::Result<()> {
        self.read_all_tries().await;
        self.start_clock();
        let names: Vec<String> = providers.iter().map(|p| (*p).to_owned()).collect();
        self.mark_at(self.zero_ns, MarkKind::Fault { providers: names.clone() });
        self.mark_at(self.zero_ns, MarkKind::Way { way: fault.word().to_owned() });
        let mut dead: Vec<String> = Vec::new();
        for provider in &names {
            let there = self.cast.at(provider);
            match fault {
                Fault::Refused => dead.extend(there.clone()),
                Fault::Hung => there.iter().for_each(|n| self.cast.signal(n, Signal::SIGSTOP)),
                Fault::BlackHoled => self.cast.network.drop_packets(provider, true)?,
                Fault::Erring | Fault::Gray | Fault::Shallow => {
                    if fault == Fault::Erring {
                        self.cast.refuse_control(provider, true)?;
                    }
                    self.cast.order(provider, order_of(fault, true)).await?
                }
            }
            self.failing.push((fault, provider.clone()));
            let what = match fault {
                Fault::Refused => "killed",
                Fault::Hung => "stopped",
                Fault::BlackHoled => "cut off, every packet dropped",
                Fault::Erring => "answering 503 to everything",
                Fault::Gray => "failing some requests while passing health checks",
                Fault::Shallow => "answering 503 to data requests while passing health checks",
            };
            self.say(Icon::Fault, &format!("{provider}: {} {what}", in_words(&there, fault == Fault::Erring)));
        }
        if !dead.is_empty() {
            // Signal every process before waiting for any of them.
            self.cast.kill(&dead).await;
            self.killed.extend(dead);
        }
        self.cast.ask_the_living(&names, &self.killed);
        Ok(())
    }

    pub(super) async fn verdict(&mut self, bound: Duration) -> anyhow::Result<()> {
        let providers: Vec<String> = self.failing.iter().map(|(_, p)| p.clone()).collect();
        let (feed, server, zero) = (self.cast.feed.clone(), self.cast.server.clone(), self.zero_ns);
        let mut last = 0_u64;
        for provider in providers {
            let what = format!("verdict on {provider}");
            let at = until(&what, bound, || {
                let (feed, server, provider) = (feed.clone(), server.clone(), provider.clone());
                async move {
                    if let Some(t) = feed.provider_down(&provider, zero) {
                        return Some(t);
                    }
                    // Also poll the current state, because an event can arrive late.
                    let down = server.providers_down().await.ok()?;
                    down.contains(&provider).then(|| feed.provider_down(&provider, zero).unwrap_or_else(now_ns))
                }
            })
            .await?;
            if self.cast.feed.provider_down(&provider, zero).is_none() {
                // Polling saw the verdict before its event arrived.
                self.cast.feed.write(&ServerLine::Verdict { t_ns: at, provider: provider.clone(), down: true });
            }
            let evidence = self.evidence(&provider).await;
            self.timeline.say_at(at, Icon::Seen, &format!("verdict: {provider} is down{evidence}"));
            last = last.max(at);
        }
        self.mark_at(last, MarkKind::Verdict);
        Ok(())
    }

    pub(super) async fn evidence(&self, provider: &str) -> String {
        let Ok(status) = self.cast.server.status().await else { return String::new() };
        let of = format!("provider {provider}");
        status.unwell.iter().find(|u| u.what == of).map_or_else(String::new, |u| format!(" ({})", u.evidence))
    }

    /// Waits until a plan without the failed provider is committed and acknowledged by all subscribers.
    pub(super) async fn acked(&mut self, bound: Duration) -> anyhow::Result<()> {
        let dead: BTreeSet<String> = self.failing.iter().map(|(_, p)| p.clone()).collect();
        let server = self.cast.server.clone();
        let found: (u64, Vec<String>) = until("a plan without the dead provider", bound, || async {
            let (generation, splits) = server.splits().await.ok()?;
            let carries: BTreeSet<String> = splits.iter().flat_map(|s| s.shares.keys().cloned()).collect();
            let left = carries.iter().any(|r| dead.iter().any(|place| stands_at(r, place)));
            (!left && !splits.is_empty()).then(|| (generation, carries.into_iter().collect()))
        })
        .await?;
        let (generation, carries) = found;
        self.cast.feed.write(&ServerLine::Plan { t_ns: now_ns(), generation, carries });
        self.say(Icon::Moved, &format!("plan {generation}: no traffic goes there any more"));
        let mut waiting: Vec<String> =
            self.cast.proxies().into_iter().map(|p| p.name).filter(|n| n != ANCHOR).collect();
        let expected = self.cast.subscribers();
        let deadline = now_ns() + u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX / 2);
        loop {
            if let Ok(edges) = server.edges().await {
                let t = now_ns();
                let synced = |node: &str| edges.edges.iter().any(|e| e.node == node && e.state == "synced");
                // Deduplicate: an edge that just switched servers may still be listed by the old one.
                let all = edges.edges.iter().filter(|e| e.state == "synced").map(|e| &e.node).collect::<BTreeSet<_>>();
                let all = all.len() as u64;
                let proxies = self.cast.proxies().into_iter().map(|p| p.name).filter(|n| synced(n)).collect();
                self.cast.feed.write(&ServerLine::Edges { t_ns: t, synced: proxies, all });
                for proxy in waiting.extract_if(.., |n| synced(n)).collect::<Vec<_>>() {
                    self.mark_at(t, MarkKind::ProxyAcked { proxy: proxy.clone() });
                    // Read the baseline at the same moment, so that both counts have the same cut-off.
                    for p in self.cast.proxies().into_iter().filter(|p| p.name == proxy || p.name == ANCHOR) {
                        self.read_one(&p).await;
                    }
                }
                if waiting.is_empty() && all >= expected {
                    self.mark_at(t, MarkKind::AllAcked { subscribers: all });
                    self.timeline.say_at(t, Icon::Held, &format!("all {all} subscribers have acknowledged it"));
                    return Ok(());
                }
                anyhow::ensure!(
                    t < deadline,
                    "{all} of {expected} subscribers acknowledged in {} s, {waiting:?} have not",
                    bound.as_secs()
                );
            }
            anyhow::ensure!(now_ns() < deadline, "the server does not respond");
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }

    pub(super) async fn read_one(&self, proxy: &crate::topology::Proxy) {
        if let Ok(lines) = Lines::append(&self.cast.options.runs.join("proxies.jsonl"))
            && let Some(counts) = self.cast.counts.get(&proxy.name)
        {
            read_tries(&self.http, &self.cast.topology, proxy, counts, &lines).await;
        }
    }
    /// Reads all proxies concurrently, because one read earlier would have more legitimate attempts counted against it.
    pub(super) async fn read_all_tries(&self) {
        let proxies = self.cast.proxies();
        futures::future::join_all(proxies.iter().map(|proxy| self.read_one(proxy))).await;
    }

    pub(super) async fn repair(&mut self) -> anyhow::Result<()> {
        if !self.failing.is_empty() {
            self.read_all_tries().await;
            self.mark(MarkKind::Repaired);
        }
        for (fault, provider) in std::mem::take(&mut self.failing) {
            match fault {
                Fault::Refused => {}
                Fault::Hung => self.cast.at(&provider).iter().for_each(|n| self.cast.signal(n, Signal::SIGCONT)),
                Fault::BlackHoled => self.cast.network.drop_packets(&provider, false)?,
                Fault::Erring | Fault::Gray | Fault::Shallow => {
                    if fault == Fault::Erring {
                        self.cast.refuse_control(&provider, false)?;
                    }
                    self.cast.order(&provider, order_of(fault, false)).await?;
                }
            }
            self.say(Icon::Act, &format!("{provider} is back"));
        }
        let killed = std::mem::take(&mut self.killed);
        self.cast.again(&killed)
    }

    pub(super) async fn pause(&mut self, time: Duration) {
        self.say(Icon::Fault, &format!("every process, including the clients, is paused for {} s", time.as_secs()));
        self.cast.signal_all(Signal::SIGSTOP);
        tokio::time::sleep(time).await;
        self.cast.signal_all(Signal::SIGCONT);
        self.say(Icon::Act, "all processes resume");
    }

    pub(super) async fn kill_server(&mut self) {
        self.last_generation = self.cast.server.splits().await.map_or(0, |(g, _)| g);
        self.say(Icon::Fault, "the server is killed (SIGKILL)");
        self.mark(MarkKind::ServerKilled);
        let name = self.cast.topology.servers[0].name.clone();
        self.cast.kill(std::slice::from_ref(&name)).await;
        self.killed.push(name);
    }

    pub(super) async fn server_back(&mut self, bound: Duration) -> anyhow::Result<()> {
        let name = self.cast.topology.servers[0].name.clone();
        self.killed.retain(|n| *n != name);
        self.cast.again(&[name])?;
        let server = self.cast.server.clone();
        until("the server's return", bound, || async { server.status().await.ok().map(|_| ()) }).await?;
        self.mark(MarkKind::ServerBack);
        self.say(Icon::Seen, "the server is back, and serves its committed plan until it makes a new decision");
        let (generation, splits) = self.cast.server.splits().await.unwrap_or_default();
        let whole = !splits.is_empty() && generation >= self.last_generation;
        self.claim("its first plan is neither empty nor older than the last one", whole);
        Ok(())
    }

    pub(super) async fn restart_edge(&mut self) -> anyhow::Result<()> {
        let stands = self.cast.proxies().into_iter().find(|p| p.name == "edge");
        let Some(edge) = stands else { return Ok(()) };
        self.say(Icon::Act, "the edge is restarted while no server is available");
        self.cast.succeed("edge", Duration::from_secs(10))?;
        let (http, host) = (self.http.clone(), self.cast.topology.host.clone());
        // The old process never reports this, because it was configured by a server.
        let from_disk = until("the edge reports that it started from disk", Duration::from_secs(20), || async {
            let said = http.get(format!("http://{}/metrics", edge.admin)).send().await.ok()?.text().await.ok()?;
            said.lines().any(|l| l == "tidegate_edge_booted_from_disk 1").then_some(())
        });
        let from_disk = from_disk.await.is_ok();
        let asked = http
            .get(format!("http://{}/", edge.address))
            .header("host", host)
            .header(crate::backend::CLASS_HEADER, "eu")
            .send()
            .await;
        let served = asked.is_ok_and(|a| a.status() == 200);
        self.claim("it serves again from its last good snapshot on disk", from_disk && served);
        Ok(())
    }
}

/// Describes the affected processes. Probers are not affected when the fault only causes error responses.
fn in_words(there: &[String], erring: bool) -> String {
    let count = |kind: &str| there.iter().filter(|n| n.starts_with(kind)).count();
    let mut words = format!("{} regions", count("backend"));
    if !erring {
        words += &format!(", its {} probers", count("prober"));
    }
    if count("server") > 0 {
        words += ", a server and an etcd member";
    }
    words
}

/// The backend command that turns an application-level fault on or off.
pub(super) fn order_of(fault: Fault, on: bool) -> &'static str {
    match (fault, on) {
        (Fault::Gray, true) => "gray on",
        (Fault::Gray, false) => "gray off",
        (Fault::Shallow, true) => "shallow on",
        (Fault::Shallow, false) => "shallow off",
        (_, true) => "erring on",
        (_, false) => "erring off",
    }
}
