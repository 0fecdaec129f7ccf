//! Steps and narration of the cost scenarios. `summary` evaluates the results.

use super::Player;
use crate::clock::now_ns;
use crate::databases::stories::outcome::Outcome;
use crate::databases::{Evidence, MACHINE, output};
use crate::priced::{AMERICA, CLASS, PAYROLL, POOL, Props, Turn, set_spot};
use crate::process::until;
use crate::raw::{MarkKind, ServerLine};
use crate::server_api::{Feed, Server};
use crate::stories::{Fault, Story};
use crate::timeline::{Icon, Timeline};
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tidegate_api::{CostExplanation, CostFeeds};
use tidegate_domain::{Bps, Millis, PicoDollars};

const PATIENCE: Duration = Duration::from_secs(20);
/// Azure's eviction notice for a spot instance, in seconds.
const NOTICE: u64 = 30;
/// Minimum interval between narrations of a refusal whose figures keep changing.
const AGAIN_NS: u64 = 7_000_000_000;

impl Player<'_> {
    /// Runs a scenario while narrating cost decisions.
    pub(crate) async fn play_priced(&mut self, story: &Story) {
        let (server, feed, timeline) = (self.cast.server.clone(), self.cast.feed.clone(), self.timeline);
        tokio::select! {
            () = self.play(story) => {}
            never = super::follow_pods(&server, timeline) => match never {},
            never = follow(&server, &feed, timeline) => match never {},
        }
    }

    fn props(&mut self) -> Result<&mut Props> {
        self.props.as_mut().context("this deployment has no feeds")
    }

    pub(super) async fn turn(&mut self, turn: &Turn) -> Result<()> {
        match turn {
            Turn::Priced => {
                let fresh = |all: &CostFeeds| all.pools.iter().all(|pool| !pool.stale);
                let asked = || async { self.cast.server.get("/v1/cost/feeds").await.ok().filter(fresh) };
                until("every pool has fresh data", PATIENCE, asked).await?;
            }
            Turn::Azure(1) => {
                set_spot(&self.props()?.feeds, "azure", 1);
                self.say(Icon::Act, "Azure's spot price is back to normal");
            }
            Turn::Azure(times) => {
                set_spot(&self.props()?.feeds, "azure", *times);
                self.mark(MarkKind::Spiked);
                self.say(Icon::Fault, &format!("Azure's spot price is {times} times normal"));
            }
            Turn::Left => {
                let left = || async {
                    tokio::time::sleep(Duration::from_millis(250)).await;
                    self.splits()
                        .await
                        .into_iter()
                        .find(|s| s.class == CLASS && !s.shares.is_empty() && !s.shares.contains_key(POOL))
                };
                until("the class leaves the expensive pool", Duration::from_secs(120), left).await?;
            }
            Turn::Show(words) => self.timeline.block(&self.tidegate(words).await?),
            Turn::Storm(seconds) => self.storm(seconds).await?,
            Turn::RegionDies => self.region_dies().await?,
            Turn::Promoted => self.promoted().await?,
            Turn::Explained => {
                let id = self.props()?.decision;
                let explained = self.tidegate(&format!("explain decision {id}")).await?;
                // Omit the tables, which have a line for every class, region and vote.
                let head = explained.lines().take_while(|line| line.starts_with("decision") || line.starts_with("  "));
                self.timeline.block(&head.chain(["…"]).collect::<Vec<_>>().join("\n"));
                self.timeline.block(&self.tidegate(&format!("replay {id}")).await?);
            }
        }
        Ok(())
    }

    async fn tidegate(&self, words: &str) -> Result<String> {
        let mut command = tokio::process::Command::new(self.cast.paths.program("tidegate")?);
        command.env("TIDEGATE_SERVER", format!("http://{}", self.cast.topology.servers[0].api));
        let printed =
            output(command.env("TIDEGATE_TOKEN_FILE", &self.cast.secrets.token_file).args(words.split(' '))).await;
        self.say(Icon::Act, &format!("tidegate {words}"));
        printed
    }

    async fn storm(&mut self, seconds: &[u64]) -> Result<()> {
        let (begun, machines) = (tokio::time::Instant::now(), self.cast.machines(POOL));
        let mut all: Vec<_> = seconds
            .iter()
            .zip(machines)
            .flat_map(|(at, m)| [(*at, false, m.clone()), (at + NOTICE, true, m)])
            .collect();
        all.sort();
        for (at, ends, endpoint) in all {
            tokio::time::sleep_until(begun + Duration::from_secs(at)).await;
            if ends {
                self.kill(&[format!("backend {endpoint}"), format!("watcher {endpoint}")]).await;
                self.say(Icon::Fault, &format!("{endpoint} is killed"));
                self.mark(MarkKind::Evicted { endpoint });
            } else {
                self.props()?.feeds.evict(&endpoint, Millis(NOTICE * 1_000));
                self.say(Icon::Fault, &format!("{endpoint} receives an eviction notice"));
                self.mark(MarkKind::Noticed { endpoint });
            }
        }
        Ok(())
    }

    async fn kill(&mut self, names: &[String]) {
        self.cast.kill(names).await;
        self.killed.extend_from_slice(names);
    }

    async fn region_dies(&mut self) -> Result<()> {
        let (region, fleet) = (AMERICA[0], &self.cast.fleet);
        let probers = fleet.vantages.iter().filter(|v| fleet.regions[v.region.at()].name.to_string() == region);
        let mut there: Vec<String> =
            probers.map(|v| format!("prober {}", v.name)).chain([format!("backend {region}")]).collect();
        there.extend(self.cast.cluster_processes(region));
        self.start_clock();
        self.mark_at(self.zero_ns, MarkKind::Fault { providers: vec![region.to_owned()] });
        self.kill(&there).await;
        for cluster in self.clusters.extract_if(.., |cluster| cluster.region == region) {
            let text = format!("{}: its control plane, nodes, gateways and agent are killed", cluster.name);
            self.timeline.say_at(self.zero_ns, Icon::Fault, &text);
        }
        self.props()?.database.as_mut().context("no database")?.1.members[0].kill(MACHINE).await;
        self.failing.push((Fault::Refused, region.to_owned()));
        self.timeline.say_at(
            self.zero_ns,
            Icon::Fault,
            &format!("{region}: backends, prober and the database's primary are killed"),
        );
        let t_ns =
            until("the verdict", PATIENCE, || async { self.cast.feed.provider_down(region, self.zero_ns) }).await?;
        self.cast.feed.write(&ServerLine::Verdict { t_ns, provider: region.to_owned(), down: true });
        self.timeline.say_at(t_ns, Icon::Seen, &format!("verdict: {region} is down"));
        self.acked(PATIENCE).await?;
        self.props()?.decision = self.cast.server.status().await?.decision.context("no decision")?.id;
        Ok(())
    }

    async fn promoted(&mut self) -> Result<()> {
        let (load, cell) = self.props.as_ref().and_then(|props| props.database.as_ref()).context("no database")?;
        let first = load.first(|ack| ack.door != 0).await.with_context(|| cell.words())?;
        let heir = &cell.members[first.door];
        self.timeline.say_at(
            first.acked_ns,
            Icon::Moved,
            &format!("first commit on {} in {}", heir.name, heir.region.name),
        );
        let told = cell
            .wait_for("the promotion is reported", |line| line.last_promotion.as_ref().is_some_and(|p| p.to == heir.name));
        let (promotion, evidence) = (told.await?.last_promotion, Evidence::gather(cell, load).await?);
        Outcome { fault_ns: self.zero_ns, promotion, evidence, ..Outcome::default() }
            .write(&self.cast.options.runs, PAYROLL)
    }
}

/// Records every cost decision. Narrates every move, plus the refusals and shares of [`CLASS`].
async fn follow(server: &Server, feed: &Feed, timeline: &Timeline) -> Infallible {
    let (mut last, mut stood, mut told_ns) = (BTreeMap::new(), String::new(), 0);
    loop {
        tokio::time::sleep(Duration::from_millis(300)).await;
        let Ok(all) = server.get::<CostExplanation>("/v1/cost/explain/payroll").await else { continue };
        for sheet in all.sheets {
            let (Some(ruling), t_ns) = (sheet.ruling, now_ns()) else { continue };
            let (class, group, hourly_micros) = (sheet.class, sheet.group, sheet.hourly_micros);
            let who = format!("{class} at {}", group.as_deref().unwrap_or("all"));
            let before = last.insert(who.clone(), (ruling.clone(), hourly_micros));
            let turned = before.as_ref().is_none_or(|(was, _)| was.outcome != ruling.outcome);
            if before == Some((ruling.clone(), hourly_micros)) {
                continue;
            }
            if ruling.outcome == "moves" && turned {
                timeline.say(Icon::Moved, &format!("{who} MOVES: {}", ruling.sentence));
            } else if class == CLASS
                && (turned || (t_ns > told_ns + AGAIN_NS && !["best", "moves"].contains(&&*ruling.outcome)))
            {
                timeline.say(Icon::Seen, &format!("{who} stays: {}", ruling.sentence));
                told_ns = t_ns;
            }
            let shares = sheet
                .regions
                .iter()
                .filter(|r| r.share_bps > 0)
                .map(|r| format!("{} {}, ", r.region, Bps::clamped(r.share_bps.into())));
            let stands = format!(
                "{who}: {}{} per hour",
                shares.collect::<String>(),
                PicoDollars(i128::from(hourly_micros) * 1_000_000)
            );
            if class == CLASS && stands != stood {
                timeline.say(Icon::Note, &stands);
                stood = stands;
            }
            feed.write(&ServerLine::Ruled { t_ns, class, group, hourly_micros, ruling });
        }
    }
}
