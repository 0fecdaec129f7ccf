//! The steps of the cell scenarios. They mark when requests may fail and when a country is forbidden, and `summary`
//! checks the clients' and the backends' records against those marks.

mod migration;

use super::ScenarioRunner;
use crate::cells::fleet::{CAPACITY_PERCENT, Revision, group};
use crate::cells::{CELLS, CellScenario, PROVIDERS};
use crate::clock::now_ns;
use crate::fleet_dir;
use crate::raw::MarkKind;
use crate::timeline::Icon;
use anyhow::{Context, Result, ensure};
use std::ops::Range;
use std::time::Duration;
use tidegate_api::Cells;

const AWS: usize = 0;
const AZURE: usize = 1;
const GCP: usize = 2;
/// The country that operators deny, and its regions.
const DENIED: (&str, [&str; 2]) = ("IE", ["aws/eu-west-1", "azure/northeurope"]);
/// The country that a revision removes.
const NARROWED: &str = "NL";
const NARROWER: Revision = Revision { without: Some(NARROWED), ..Revision::CELLS };
/// Long enough for a wrong route to show in the backends' records.
const OBSERVATION: Duration = Duration::from_secs(1);

fn only(server: usize) -> Range<usize> {
    server..server + 1
}

fn state_of<'a>(view: &'a Cells, cell: &str) -> &'a str {
    view.cells.iter().find(|line| line.name == cell).map_or("", |line| &line.state)
}

fn has_problem(view: &Cells, text: &str) -> bool {
    view.problems.iter().any(|problem| problem.contains(text))
}

impl ScenarioRunner<'_> {
    pub(super) async fn cell_scenario(&mut self, scenario: CellScenario) -> Result<()> {
        // A cell may lend the margin above a region's safe limit.
        self.mark(MarkKind::LimitsScaled { percent: CAPACITY_PERCENT });
        self.original.clear();
        match scenario {
            CellScenario::Isolated => self.cell_isolated().await?,
            CellScenario::GlobalStoreDown => self.global_store_down().await?,
            CellScenario::DrainConflict => self.drain_conflict().await?,
            CellScenario::Restored => self.restores_and_eviction().await?,
            CellScenario::Migration => self.cell_migration().await?,
        }
        tokio::time::sleep(OBSERVATION).await;
        Ok(())
    }

    async fn cell_isolated(&mut self) -> Result<()> {
        const DRAINED: &str = "aws/eu-west-3";
        self.deployment.await_using(CELLS, &PROVIDERS).await?;
        self.begin_outage("aws is cut off from the other providers, with its users and proxies");
        self.deployment.isolate("aws")?;
        self.deployment.await_avoiding(only(AWS), &["azure", "gcp"]).await?;
        self.log(Icon::Moved, "the proxies in aws have left azure and gcp");
        self.deployment.await_avoiding(AZURE..CELLS.end, &["aws"]).await?;
        self.end_outage("the other proxies have left aws");

        self.deployment.await_using(only(AWS), &[DENIED.1[0]]).await?;
        self.operate(AWS, &["deny", DENIED.0]).await?;
        self.expect_cells("the deny is committed, not enforced, and names both silent cells", only(AWS), |view| {
            view.denies.first().map(|deny| &deny.enforcement).is_some_and(|e| {
                let names = |cell| e.summary.contains(&format!("{cell} silent"));
                !e.enforced && e.confirmed == ["aws"] && names("azure") && names("gcp")
            })
        })
        .await?;
        self.mark(MarkKind::Forbidden { country: DENIED.0.to_owned(), group: Some(group(AWS)) });
        self.deployment.await_using(only(AWS), &[DRAINED]).await?;
        self.operate(AWS, &["drain", DRAINED, "--grace", "1s"]).await?;
        self.deployment.await_avoiding(only(AWS), &[DRAINED]).await?;
        self.check(&format!("the cut-off cell has drained {DRAINED}"), true);
        let denies = self.deployment.cells_at(AWS).await?.denies;
        denies.iter().for_each(|deny| self.log(Icon::Seen, &format!("the deny is {}", deny.enforcement.summary)));
        self.expect_no_global_store(self.apply_revision(AWS, NARROWER).await)?;
        self.deployment.await_using(only(AZURE), &[DENIED.1[1]]).await?;
        self.log(Icon::Seen, "azure has not heard of the deny, and still uses Ireland");
        tokio::time::sleep(OBSERVATION).await;

        self.heal(AWS)?;
        self.expect_enforced(DENIED.0).await?;
        for i in CELLS {
            let drains = self.deployment.server.at(i).drains().await?;
            self.check(&format!("cell {} has the drain", PROVIDERS[i]), drains.iter().any(|d| d.location == DRAINED));
        }
        self.deployment.await_using(CELLS, &PROVIDERS).await?;
        self.log(Icon::Moved, "every cell uses all three providers again");
        self.operate(GCP, &["restore", DRAINED]).await?;
        self.lift(GCP).await
    }

    async fn global_store_down(&mut self) -> Result<()> {
        const FAILED: &str = "gcp/europe-west4";
        self.deployment.await_using(CELLS, &[FAILED, DENIED.1[1]]).await?;
        let consul = self.deployment.cells.consul.as_mut().context("no Consul")?;
        for member in CELLS {
            consul.kill(member).await;
        }
        self.log(Icon::Fault, "all three members of Consul are killed");
        let is_limited = |view: &Cells| view.limitations.iter().any(|text| text.contains("global store"));
        self.expect_cells("every cell reports the global store unreachable", CELLS, is_limited).await?;

        let backends = [format!("backend {FAILED}")];
        self.begin_outage(&format!("the backends of {FAILED} are killed"));
        self.deployment.kill(&backends).await;
        self.deployment.await_avoiding(CELLS, &[FAILED]).await?;
        self.end_outage(&format!("the proxies of all cells have left {FAILED}"));
        self.deployment.restart(&backends)?;

        self.operate(AZURE, &["deny", DENIED.0]).await?;
        self.deployment.await_cells("the deny has spread", CELLS, |view| !view.denies.is_empty()).await?;
        self.expect_enforced(DENIED.0).await?;
        self.expect_no_global_store(self.apply_revision(AWS, NARROWER).await)?;
        let id = self.deny_id(AWS).await?;
        self.expect_no_global_store(self.operate(AWS, &["deny", "--lift", &id]).await)?;

        self.log(Icon::Act, "Consul starts again");
        let consul = self.deployment.cells.consul.as_mut().context("no Consul")?;
        (AWS..=GCP).try_for_each(|member| consul.start(member))?;
        consul.leader().await?;
        self.expect_cells("every cell reaches the global store", CELLS, |view| !is_limited(view)).await?;
        self.lift(AWS).await?;
        self.commit(AWS, NARROWER, CELLS).await?;
        self.expect_enforced(NARROWED).await?;
        tokio::time::sleep(OBSERVATION).await;
        self.mark(MarkKind::Permitted { country: NARROWED.to_owned() });
        self.commit(GCP, Revision::CELLS, CELLS).await
    }

    async fn drain_conflict(&mut self) -> Result<()> {
        const GERMANY: [&str; 3] = ["aws/eu-central-1", "azure/germanywestcentral", "gcp/europe-west3"];
        const ALARM: &str = "leave payroll/de no region";
        self.log(Icon::Fault, "cell aws is cut off from the other cells; requests still pass");
        self.deployment.isolate_control(AWS)?;
        for (cell, region) in [(AWS, GERMANY[AZURE]), (AWS, GERMANY[GCP]), (AZURE, GERMANY[AWS])] {
            self.operate(cell, &["drain", region, "--grace", "1s"]).await?;
        }
        self.deployment.await_avoiding(only(AWS), &GERMANY[AZURE..]).await?;
        self.deployment.await_avoiding(AZURE..CELLS.end, &GERMANY[..AZURE]).await?;
        self.heal(AWS)?;
        self.expect_cells("every cell reports the conflict", CELLS, |view| has_problem(view, ALARM)).await?;
        let alarms = self.deployment.server.at(GCP).status().await?.alarms;
        self.check("`tidegate status` has the alarm", alarms.iter().any(|alarm| alarm.contains(ALARM)));
        // Longer than the wait between two steps of a drain.
        tokio::time::sleep(2 * OBSERVATION).await;
        self.deployment.await_using(only(AWS), &GERMANY[..AZURE]).await?;
        self.check("the traffic of the class stays where it was", true);

        self.operate(GCP, &["restore", GERMANY[AZURE]]).await?;
        self.expect_cells("one restore ends the conflict", CELLS, |view| !has_problem(view, ALARM)).await?;
        self.deployment.await_using(CELLS, &[GERMANY[AZURE]]).await?;
        for region in [GERMANY[AWS], GERMANY[GCP]] {
            self.operate(GCP, &["restore", region]).await?;
        }
        self.deployment.await_converged(CELLS).await
    }

    async fn restores_and_eviction(&mut self) -> Result<()> {
        self.deployment.await_using(only(AZURE), &[DENIED.1[1], "gcp/europe-west4"]).await?;
        self.deployment.tidegate(AZURE, &["store", "backup", "cell.backup"]).await?;
        let global = self.deployment.global_store(AWS);
        self.deployment.store_command(&["--global-store", &global, "--backup-global", "global.backup"]).await?;
        self.log(Icon::Act, "cell azure and the global store are backed up");
        self.operate(AWS, &["deny", DENIED.0]).await?;
        self.commit(AWS, NARROWER, CELLS).await?;
        self.expect_enforced(DENIED.0).await?;
        self.expect_enforced(NARROWED).await?;
        let newest = self.deployment.cells_at(AWS).await?.revision;
        let is_current = |view: &Cells| view.revision == newest && view.denies.len() == 1;

        self.log(Icon::Fault, "cell azure is restored from its backup, and cannot reach the other cells");
        self.deployment.stop_servers(only(AZURE)).await;
        self.deployment.cells.own[AZURE] += "-restored";
        let store = &self.deployment.cells.own[AZURE];
        self.deployment.store_command(&["--store", store, "--restore", "cell.backup"]).await?;
        self.deployment.isolate_control(AZURE)?;
        self.deployment.start_server(AZURE, true)?;
        self.expect_cells("it publishes no routes", only(AZURE), |v| has_problem(v, "publishes no routes")).await?;
        // Its proxies must have time to reconnect.
        tokio::time::sleep(2 * OBSERVATION).await;
        self.heal(AZURE)?;
        self.deployment.await_converged(CELLS).await?;
        self.expect_cells("it has the deny and the newest revision", CELLS, is_current).await?;

        self.log(Icon::Fault, "the global store is restored from its backup, and all servers restart on it");
        self.deployment.stop_servers(CELLS).await;
        self.deployment.cells.global_suffix = "-restored";
        let global = self.deployment.global_store(AWS);
        self.deployment.store_command(&["--global-store", &global, "--restore-global", "global.backup"]).await?;
        (AWS..=GCP).try_for_each(|i| self.deployment.start_server(i, true))?;
        self.deployment.await_converged(CELLS).await?;
        self.expect_cells("every cell keeps the deny and the newest revision", CELLS, is_current).await?;

        self.eviction().await?;
        self.expect_cells("it has the newest revision from the restored global store", CELLS, is_current).await
    }

    async fn eviction(&mut self) -> Result<()> {
        let refusal = self.operate(AWS, &["cell", "evict", "gcp"]).await;
        self.expect_refusal(refusal, "is not silent")?;
        self.log(Icon::Fault, "cell gcp stops with its proxies, and loses its store");
        self.deployment.stop_groups(only(GCP)).await;
        self.deployment.stop_servers(only(GCP)).await;
        let has_quota = |view: &Cells| view.quotas.iter().any(|quota| quota.cell == "gcp" && quota.owner != "gcp");
        let is_silent = |view: &Cells| state_of(view, "gcp") == "silent" && has_quota(view);
        self.expect_cells("it is silent, and keeps its quota", AWS..GCP, is_silent).await?;
        self.operate(AWS, &["cell", "evict", "gcp"]).await?;
        let is_evicted = |view: &Cells| {
            state_of(view, "gcp") == "evicted" && !has_quota(view) && view.enforcement.confirmed == ["aws", "azure"]
        };
        self.expect_cells("its quota is free, and nothing waits for it", AWS..GCP, is_evicted).await?;
        self.log(Icon::Act, "cell gcp starts again, with an empty store and the first configuration");
        self.deployment.cells.own[GCP] += "-empty";
        self.deployment.start_server(GCP, true)?;
        self.deployment.start_groups(only(GCP)).await?;
        self.deployment.await_converged(CELLS).await
    }

    fn begin_outage(&mut self, text: &str) {
        self.timeline.zero(now_ns());
        self.mark(MarkKind::Outage { lasts: true });
        self.log(Icon::Fault, &format!("{text}; requests may fail until all proxies have new routes"));
    }

    fn end_outage(&self, text: &str) {
        self.mark(MarkKind::Outage { lasts: false });
        self.log(Icon::Moved, &format!("{text}; from now on no request may fail"));
    }

    fn heal(&self, cell: usize) -> Result<()> {
        self.log(Icon::Act, "the partition heals");
        self.deployment.network.drop_packets(PROVIDERS[cell], false)
    }

    /// Runs a command that changes something at the cell of `server`.
    async fn operate(&self, server: usize, args: &[&str]) -> Result<()> {
        self.log(Icon::Act, &format!("in {}: tidegate {}", group(server), args.join(" ")));
        self.deployment.tidegate(server, &[args, &["--reason", "practice"]].concat()).await.map(drop)
    }

    async fn apply_revision(&self, server: usize, revision: Revision) -> Result<()> {
        let dir = self.deployment.paths.file("next");
        let _ = std::fs::remove_dir_all(&dir);
        fleet_dir::write(&dir, &revision.documents(&self.deployment.topology)?)?;
        // The first revision with cells, and the narrowing, are tried on a canary.
        let is_tried = revision == NARROWER || (revision == Revision::BOTH && server >= CELLS.end);
        let args = ["config", "apply", "next", "--yes", "--yes-remove", "--accept-gap", "--at-once"];
        self.operate(server, &args[..args.len() - usize::from(is_tried)]).await
    }

    /// Applies `revision` at `server`, and waits until all of `running` have it.
    async fn commit(&self, server: usize, revision: Revision, running: Range<usize>) -> Result<()> {
        let old = self.deployment.cells_at(server).await?.revision;
        self.apply_revision(server, revision).await?;
        self.deployment.await_cells("the revision has spread", running, |view| view.revision != old).await
    }

    async fn deny_id(&self, server: usize) -> Result<String> {
        Ok(self.deployment.cells_at(server).await?.denies.pop().context("no deny is active")?.id)
    }

    async fn lift(&self, server: usize) -> Result<()> {
        // A cell learns of a healed partition only when its next request to the global store ends.
        self.deployment.await_cells("nothing is limited", only(server), |view| view.limitations.is_empty()).await?;
        let id = self.deny_id(server).await?;
        self.mark(MarkKind::Permitted { country: DENIED.0.to_owned() });
        self.operate(server, &["deny", "--lift", &id]).await?;
        self.expect_cells("the deny is lifted in every cell", CELLS, |view| view.denies.is_empty()).await
    }

    /// Waits until all cells enforce what they have. From then on, no request may be served in `country`.
    async fn expect_enforced(&self, country: &str) -> Result<()> {
        self.deployment.await_converged(CELLS).await?;
        self.mark(MarkKind::Forbidden { country: country.to_owned(), group: None });
        self.check(&format!("all cells agree, and report the ban on {country} enforced"), true);
        Ok(())
    }

    async fn expect_cells(&self, claim: &str, servers: Range<usize>, holds: impl Fn(&Cells) -> bool) -> Result<()> {
        self.deployment.await_cells(claim, servers, holds).await.map(|()| self.check(claim, true))
    }

    fn expect_no_global_store(&self, result: Result<()>) -> Result<()> {
        // The wording depends on whether the cell has noticed the loss yet.
        self.expect_refusal(result, "TG-3006")
    }

    fn expect_refusal(&self, result: Result<()>, why: &str) -> Result<()> {
        let message = result.err().context("the command should have been refused")?.to_string();
        ensure!(message.contains(why), "refused for another reason: {message}");
        self.check("the command is refused, as it should be", true);
        // The error follows the command and its preview.
        self.timeline.quote(message.rfind("\ntidegate: ").map_or("", |at| &message[at + 1..]));
        Ok(())
    }
}
