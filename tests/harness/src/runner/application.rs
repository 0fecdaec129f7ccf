//! The steps of the scenarios that move a whole application.

use super::ScenarioRunner;
use crate::backend::{CALL_FAILED, CLASS_HEADER};
use crate::clock::now_ns;
use crate::databases::{ExternalPostgres, PRIMARY, STANDBY, WriteLoad};
use crate::fleet_dir::clusters::{RECEIVER, SOURCE};
use crate::raw::{BackendLine, MarkKind, ServerLine, read_lines};
use crate::scenarios::FailureMode;
use crate::scenarios::application::{ApplicationStep, FRONTEND, SLOW_BACKEND, SOURCE_PROVIDER, TIMEOUT};
use crate::timeline::Icon;
use crate::wait::{until, until_some};
use anyhow::{Context, Result, ensure};
use std::time::Duration;

/// The application's database, and a client that writes to it through the proxy.
#[derive(Debug)]
pub(crate) struct ApplicationDatabase {
    pub load: WriteLoad,
    pub postgres: ExternalPostgres,
}

impl ScenarioRunner<'_> {
    pub(super) async fn application_step(&mut self, step: ApplicationStep) -> Result<()> {
        match step {
            ApplicationStep::AwaitWrites => {
                self.external_database()?.load.run_for(Duration::ZERO).await?;
                self.log(Icon::Seen, "a client writes to the primary in AWS through Envoy's writer route");
                Ok(())
            }
            ApplicationStep::LoseCloud => self.lose_application_cloud().await,
            ApplicationStep::AwaitFrontendAlone => self.await_frontend_alone().await,
            ApplicationStep::PromoteByHand => self.promote_by_hand().await,
            ApplicationStep::AwaitServed => self.await_application_served().await,
            ApplicationStep::CheckReceiver => self.check_receiver(),
        }
    }

    fn external_database(&self) -> Result<&ApplicationDatabase> {
        self.application_database.as_ref().context("this deployment has no external database")
    }

    async fn lose_application_cloud(&mut self) -> Result<()> {
        let affected = self.deployment.processes_at(SOURCE_PROVIDER);
        self.mark(MarkKind::Outage { lasts: true });
        self.start_clock(vec![SOURCE_PROVIDER.to_owned()]);
        self.deployment.kill(&affected).await;
        self.killed.extend(affected);
        self.external_database()?.postgres.kill(PRIMARY);
        self.clusters.retain(|cluster| cluster.region != SOURCE);
        self.failing.push((FailureMode::Refused, SOURCE_PROVIDER.to_owned()));
        let text = "AWS: the cluster, its agent, the probers and the database's primary are killed";
        self.timeline.log_at(self.zero_ns, Icon::Fault, text);

        // Only one region of the provider serves, so a verdict on either moves the traffic.
        let event_log = &self.deployment.event_log;
        let first_verdict = || async {
            let subjects = [SOURCE_PROVIDER, SOURCE].into_iter();
            subjects.filter_map(|subject| event_log.provider_down(subject, self.zero_ns)).min()
        };
        let t_ns = until_some("the verdict", TIMEOUT, first_verdict).await?;
        event_log.write(&ServerLine::Verdict { t_ns, provider: SOURCE_PROVIDER.to_owned(), down: true });
        self.timeline.log_at(t_ns, Icon::Seen, "verdict: AWS is down");
        Ok(())
    }

    async fn await_frontend_alone(&self) -> Result<()> {
        let receiver = self.deployment.region(RECEIVER)?;
        let gateway = receiver.endpoints.values().next().context("the receiver has no gateway")?;
        let url = format!("http://{gateway}/");
        until("the receiver's frontend is ready before its backends", TIMEOUT, || async {
            let response = self.http.get(&url).header(CLASS_HEADER, FRONTEND).send().await?;
            let body = response.text().await?;
            ensure!(body == CALL_FAILED, "it answers `{}`", body.trim());
            Ok(())
        })
        .await?;
        let text = format!("`{FRONTEND}` is ready in GCP, but would fail every request until `{SLOW_BACKEND}` is");
        self.log(Icon::Seen, &text);
        Ok(())
    }

    async fn promote_by_hand(&self) -> Result<()> {
        let ApplicationDatabase { load, postgres } = self.external_database()?;
        let standby = postgres.superuser(STANDBY).await?;
        let is_standby: bool = standby.query_one("select pg_is_in_recovery()", &[]).await?.get(0);
        self.check_strictly("Tidegate has not promoted the standby: that is its owner's job", is_standby);

        self.log(Icon::Act, "the owner promotes the standby in GCP with pg_promote()");
        let promoted_ns = now_ns();
        postgres.promote(STANDBY).await?;
        let first = load.first(|ack| ack.sent_ns >= promoted_ns).await?;
        self.timeline.log_at(first.acked_ns, Icon::Moved, "the writer route leads to GCP, and writes continue");
        let lost = load.lost(&standby).await?.len();
        self.check_strictly(&format!("{lost} of {} acknowledged rows were lost", load.acks().len()), lost == 0);
        Ok(())
    }

    async fn await_application_served(&mut self) -> Result<()> {
        until("the receiver has all traffic", TIMEOUT, || async {
            let (_, splits) = self.deployment.server.splits().await?;
            let split = splits.iter().find(|split| split.group == "edge-de").context("no split")?;
            ensure!(split.shed_bps == 0 && split.shares.keys().eq([RECEIVER]), "{split:?}");
            Ok(())
        })
        .await?;
        self.await_acks(TIMEOUT).await?;
        self.mark(MarkKind::Outage { lasts: false });
        self.log(Icon::Moved, "GCP serves the whole application; from now on no request may fail");
        Ok(())
    }

    fn check_receiver(&self) -> Result<()> {
        let receiver = self.deployment.region(RECEIVER)?;
        let gateway = receiver.endpoints.keys().next().context("the receiver has no gateway")?;
        let lines: Vec<BackendLine> = read_lines(&self.deployment.gateway_records(gateway))?;
        let mut statuses = Vec::new();
        for line in lines {
            // The direct requests of `await_frontend_alone` came through no proxy.
            if let BackendLine::Request(request) = line
                && !request.proxy.is_empty()
            {
                statuses.push(request.status);
            }
        }
        let failed = statuses.iter().filter(|status| **status != 200).count();
        let text = format!("GCP failed {failed} of the {} requests that Envoy sent to it", statuses.len());
        self.check(&text, failed == 0 && !statuses.is_empty());
        Ok(())
    }
}
