//! Outage steps: inject the fault, wait for the verdict and all acknowledgements, and repair it. `summary` derives the
//! timings from the server's events.

use super::ScenarioRunner;
use crate::backend::BASELINE_PROXY;
use crate::clock::now_ns;
use crate::deployment::read_attempts;
use crate::network::is_within;
use crate::raw::{LineWriter, MarkKind, ServerLine};
use crate::scenarios::FailureMode;
use crate::timeline::Icon;
use crate::wait::until_some;
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::time::Duration;
use tidegate_api::render::counted;

impl ScenarioRunner<'_> {
    pub(super) async fn inject_fault(&mut self, fault: FailureMode, providers: &[&str]) -> anyhow::Result<()> {
        self.read_all_attempts().await;
        let names: Vec<String> = providers.iter().map(|p| (*p).to_owned()).collect();
        self.start_clock(names.clone());
        self.mark_at(self.zero_ns, MarkKind::FailureMode { way: fault.name().to_owned() });
        let mut dead: Vec<String> = Vec::new();
        for provider in &names {
            let affected = self.deployment.processes_at(provider);
            self.set_fault(fault, provider, true).await?;
            if fault == FailureMode::Refused {
                dead.extend(affected.clone());
            }
            self.failing.push((fault, provider.clone()));
            let what = match fault {
                FailureMode::Refused => "killed",
                FailureMode::Hung => "frozen (SIGSTOP)",
                FailureMode::BlackHoled => "cut off from the network",
                FailureMode::ReturnsErrors => "answering 503 to everything",
                FailureMode::Gray => "failing some requests while passing health checks",
                FailureMode::Shallow => "answering 503 to data requests while passing health checks",
            };
            let processes = describe_processes(&affected, fault == FailureMode::ReturnsErrors);
            self.log(Icon::Fault, &format!("{provider}: {processes} are {what}"));
        }
        if !dead.is_empty() {
            // Signal every process before waiting for any of them.
            self.deployment.kill(&dead).await;
            self.killed.extend(dead);
        }
        self.deployment.query_live_server(&names, &self.killed);
        Ok(())
    }

    /// Turns a fault on or off. For [`FailureMode::Refused`], the caller kills and restarts the processes.
    async fn set_fault(&self, fault: FailureMode, location: &str, on: bool) -> anyhow::Result<()> {
        match fault {
            FailureMode::Refused => {}
            FailureMode::Hung => {
                let signal = if on { Signal::SIGSTOP } else { Signal::SIGCONT };
                self.deployment.signal(&self.deployment.processes_at(location), signal);
            }
            FailureMode::BlackHoled => self.deployment.network.drop_packets(location, on)?,
            FailureMode::ReturnsErrors | FailureMode::Gray | FailureMode::Shallow => {
                if fault == FailureMode::ReturnsErrors {
                    self.deployment.refuse_control(location, on)?;
                }
                self.deployment.send_command(location, &backend_command(fault, on)).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn await_verdict(&mut self, limit: Duration) -> anyhow::Result<()> {
        let providers: Vec<String> = self.failing.iter().map(|(_, p)| p.clone()).collect();
        let (event_log, server, zero) = (&self.deployment.event_log, &self.deployment.server, self.zero_ns);
        let mut last = 0_u64;
        for provider in providers {
            let what = format!("verdict on {provider}");
            let at = until_some(&what, limit, || async {
                if let Some(t) = event_log.provider_down(&provider, zero) {
                    return Some(t);
                }
                // Also poll the current state, because an event can arrive late.
                let down = server.providers_down().await.ok()?;
                down.contains(&provider).then(|| event_log.provider_down(&provider, zero).unwrap_or_else(now_ns))
            })
            .await?;
            if self.deployment.event_log.provider_down(&provider, zero).is_none() {
                // Polling saw the verdict before its event arrived.
                self.deployment.event_log.write(&ServerLine::Verdict {
                    t_ns: at,
                    provider: provider.clone(),
                    down: true,
                });
            }
            let evidence = self.evidence(&provider).await;
            self.timeline.log_at(at, Icon::Seen, &format!("verdict: {provider} is down{evidence}"));
            last = last.max(at);
        }
        self.mark_at(last, MarkKind::Verdict);
        Ok(())
    }

    pub(super) async fn evidence(&self, provider: &str) -> String {
        let Ok(status) = self.deployment.server.status().await else { return String::new() };
        let subject = format!("provider {provider}");
        status.unhealthy.iter().find(|u| u.what == subject).map_or_else(String::new, |u| format!(" ({})", u.evidence))
    }

    /// Waits until a plan without the failed provider is committed and acknowledged by all subscribers.
    pub(super) async fn await_acks(&mut self, limit: Duration) -> anyhow::Result<()> {
        let dead: BTreeSet<String> = self.failing.iter().map(|(_, p)| p.clone()).collect();
        let server = self.deployment.server.clone();
        let found: (u64, Vec<String>) = until_some("a plan without the dead provider", limit, || async {
            let (generation, splits) = server.splits().await.ok()?;
            let carries: BTreeSet<String> = splits.iter().flat_map(|s| s.shares.keys().cloned()).collect();
            let left = carries.iter().any(|r| dead.iter().any(|location| is_within(r, location)));
            (!left && !splits.is_empty()).then(|| (generation, carries.into_iter().collect()))
        })
        .await?;
        let (generation, carries) = found;
        self.deployment.event_log.write(&ServerLine::Plan { t_ns: now_ns(), generation, carries });
        self.log(Icon::Moved, &format!("plan {generation} routes no traffic to the failed location"));
        let mut waiting: Vec<String> =
            self.deployment.proxies().into_iter().map(|p| p.name).filter(|n| n != BASELINE_PROXY).collect();
        let expected = self.deployment.subscribers();
        let deadline = now_ns() + limit.as_nanos() as u64;
        loop {
            if let Ok(edges) = server.edges().await {
                let t = now_ns();
                let synced = |node: &str| edges.edges.iter().any(|e| e.node == node && e.state == "synced");
                // Deduplicate: an edge that just switched servers may still be listed by the old one.
                let all = edges.edges.iter().filter(|e| e.state == "synced").map(|e| &e.node).collect::<BTreeSet<_>>();
                let all = all.len() as u64;
                let proxies = self.deployment.proxies().into_iter().map(|p| p.name).filter(|n| synced(n)).collect();
                self.deployment.event_log.write(&ServerLine::Edges { t_ns: t, synced: proxies, all });
                for proxy in waiting.extract_if(.., |n| synced(n)).collect::<Vec<_>>() {
                    self.mark_at(t, MarkKind::ProxyAcked { proxy: proxy.clone() });
                    // Read the baseline at the same moment, so that both counts have the same cut-off.
                    let all_proxies = self.deployment.proxies();
                    for p in all_proxies.iter().filter(|p| p.name == proxy || p.name == BASELINE_PROXY) {
                        self.read_proxy_attempts(p).await;
                    }
                }
                if waiting.is_empty() && all >= expected {
                    self.mark_at(t, MarkKind::AllAcked { subscribers: all });
                    self.timeline.log_at(t, Icon::Passed, &format!("all {all} subscribers have acknowledged it"));
                    return Ok(());
                }
                anyhow::ensure!(t < deadline, "timed out at {all} of {expected} ACKs; missing {waiting:?}");
            }
            anyhow::ensure!(now_ns() < deadline, "the server does not respond");
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }

    pub(super) async fn read_proxy_attempts(&self, proxy: &crate::topology::Proxy) {
        if let Ok(lines) = LineWriter::append(&self.deployment.options.runs.join("proxies.jsonl"))
            && let Some(counts) = self.deployment.counts.get(&proxy.name)
        {
            read_attempts(&self.http, &self.deployment.topology, proxy, counts, &lines).await;
        }
    }
    /// Reads all proxies concurrently, so that attempts are counted from the same moment for each.
    pub(super) async fn read_all_attempts(&self) {
        let proxies = self.deployment.proxies();
        futures::future::join_all(proxies.iter().map(|proxy| self.read_proxy_attempts(proxy))).await;
    }

    pub(super) async fn repair(&mut self) -> anyhow::Result<()> {
        if !self.failing.is_empty() {
            self.read_all_attempts().await;
            self.mark(MarkKind::Repaired);
        }
        for (fault, provider) in std::mem::take(&mut self.failing) {
            self.set_fault(fault, &provider, false).await?;
            self.log(Icon::Act, &format!("{provider} is back"));
        }
        let killed = std::mem::take(&mut self.killed);
        self.deployment.restart(&killed)
    }

    pub(super) async fn pause(&mut self, time: Duration) {
        self.log(Icon::Fault, &format!("every process, including the clients, is paused for {} s", time.as_secs()));
        self.deployment.signal_all(Signal::SIGSTOP);
        tokio::time::sleep(time).await;
        self.deployment.signal_all(Signal::SIGCONT);
        self.log(Icon::Act, "all processes resume");
    }

    pub(super) async fn kill_server(&mut self) {
        self.last_generation = self.deployment.server.splits().await.map_or(0, |(g, _)| g);
        self.log(Icon::Fault, "the server is killed (SIGKILL)");
        self.mark(MarkKind::ServerKilled);
        let name = self.deployment.topology.servers[0].name.clone();
        self.deployment.kill(std::slice::from_ref(&name)).await;
        self.killed.push(name);
    }

    pub(super) async fn server_back(&mut self, limit: Duration) -> anyhow::Result<()> {
        let name = self.deployment.topology.servers[0].name.clone();
        self.killed.retain(|n| *n != name);
        self.deployment.restart(&[name])?;
        let server = self.deployment.server.clone();
        until_some("the server's return", limit, || async { server.status().await.ok().map(|_| ()) }).await?;
        self.mark(MarkKind::ServerBack);
        self.log(Icon::Seen, "the server is back, and serves its committed plan until it makes a new decision");
        let (generation, splits) = self.deployment.server.splits().await.unwrap_or_default();
        let intact = !splits.is_empty() && generation >= self.last_generation;
        self.check_strictly("the server's first plan is neither empty nor older than the last one", intact);
        Ok(())
    }

    pub(super) async fn restart_edge(&mut self) -> anyhow::Result<()> {
        let found_edge = self.deployment.proxies().into_iter().find(|p| p.name == "edge");
        let Some(edge) = found_edge else { return Ok(()) };
        self.log(Icon::Act, "the edge is restarted while no server is available");
        self.deployment.replace("edge", Duration::from_secs(10))?;
        let (http, host) = (self.http.clone(), self.deployment.topology.host.clone());
        // The old process never reports this, because it was configured by a server.
        let from_disk = until_some("the edge reports that it started from disk", Duration::from_secs(20), || async {
            let metrics = http.get(format!("http://{}/metrics", edge.admin)).send().await.ok()?.text().await.ok()?;
            metrics.lines().any(|l| l == "tidegate_edge_booted_from_disk 1").then_some(())
        });
        let from_disk = from_disk.await.is_ok();
        let request = http.get(format!("http://{}/", edge.address)).header("host", host);
        let response = request.header(crate::backend::CLASS_HEADER, "eu").send().await;
        let served = response.is_ok_and(|a| a.status() == 200);
        self.check("the edge serves again, from the configuration that it saved on disk", from_disk && served);
        Ok(())
    }
}

/// Describes the affected processes. Probers are not affected when the fault only causes error responses.
fn describe_processes(affected: &[String], errors_only: bool) -> String {
    let count = |kind: &str| affected.iter().filter(|n| n.starts_with(kind)).count();
    let mut parts = vec![counted(count("backend"), "region")];
    parts.extend((!errors_only).then(|| counted(count("prober"), "prober")));
    parts.extend((count("server") > 0).then(|| "a server with its etcd member".to_owned()));
    parts.join(" and ")
}

/// The backend command that turns an application-level fault on or off.
pub(super) fn backend_command(fault: FailureMode, on: bool) -> String {
    format!("{} {}", fault.name(), if on { "on" } else { "off" })
}
