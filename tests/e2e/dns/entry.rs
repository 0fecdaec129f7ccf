//! Users behind unbound, who verify certificates, meet a broken way in. Each test runs with both proxies at once.

use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tidegate_api::{Dns, DrillOutcome, Protection, Status};
use tidegate_e2e::{skip, skip_unsupported};
use tidegate_harness::dns_deployment::DnsDeployment;
use tidegate_harness::everyday::entry::{self, Edge, EntryFault, EntryFleet, EntryOptions, Setup};
use tidegate_harness::everyday::{self, Proxy};
use tidegate_harness::until_every;
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(90);
/// How long a state must last that a wrong decision would end within seconds.
const STEADY: Duration = Duration::from_secs(12);

async fn run(setup: Setup, test: impl AsyncFn(&EntryFleet) -> Result<()>) -> Result<()> {
    if let Some(reason) = DnsDeployment::unsupported()? {
        return skip_unsupported(&reason);
    }
    if let Some(reason) = EntryFleet::unsupported()? {
        return skip(&reason);
    }
    if !everyday::is_installed() {
        return skip("Envoy is missing: run `cargo xtask setup`");
    }
    let with = async |proxy: Proxy| {
        let dir = tempfile::tempdir()?;
        let options = EntryOptions { proxy, ttl: TTL, setup: setup.clone(), settle: Some(Duration::from_secs(4)) };
        let fleet = EntryFleet::start(options, dir.path()).await.context(proxy)?;
        fleet.explain(test(&fleet).await.context(proxy)).await
    };
    tokio::try_join!(with(Proxy::EdgeProxy), with(Proxy::Envoy)).map(drop)
}

async fn await_output(fleet: &EntryFleet, words: &str, expected: &str) -> Result<String> {
    let found = until_every(Duration::from_secs(1), expected, TIMEOUT, || async {
        let printed = fleet.tidegate(words).await?.printed.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(printed.contains(expected), "{printed}");
        Ok(printed)
    });
    found.await
}

async fn is_every_edge_offered(fleet: &EntryFleet) -> Result<bool> {
    Ok(fleet.get::<Dns>("/v1/dns").await?.names[0].edges.iter().all(|edge| edge.offered))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_without_backends_is_named_stays_out_through_a_restart_and_returns() -> Result<()> {
    run(Setup::Plain, async |fleet| {
        ensure!(entry::useless_edge(fleet, EntryFault::BackendsDropped).await?.failed > 0);
        let problems = await_output(fleet, "problems", "Edge edge-aws is alive but cannot serve").await?;
        ensure!(!problems.contains("Roll back"), "{problems}");

        let users = fleet.users()?;
        fleet.start_servers().await?;
        sleep(STEADY).await;
        fleet.repair(Edge::InUse, EntryFault::BackendsDropped).await?;
        fleet.await_users_at(Edge::InUse).await?;
        fleet.await_health().await?;
        ensure!(users.finish().await?.failed == 0);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn polling_provider_leaves_an_edge_with_a_wrong_certificate() -> Result<()> {
    run(Setup::PollingProvider, async |fleet| {
        ensure!(entry::useless_edge(fleet, EntryFault::WrongName).await?.failed > 0);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn polling_provider_leaves_an_edge_without_backends_and_servers() -> Result<()> {
    run(Setup::PollingProvider, async |fleet| {
        ensure!(entry::useless_edge(fleet, EntryFault::EgressDropped).await?.failed > 0);
        fleet.repair(Edge::InUse, EntryFault::EgressDropped).await?;
        fleet.await_users_at(Edge::InUse).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fault_that_all_edges_share_withdraws_none() -> Result<()> {
    run(Setup::BothActive, async |fleet| {
        fleet.await_protection(Protection::Protected).await?;
        let _users = fleet.users()?;
        fleet.inject(Edge::InUse, EntryFault::BackendsReset).await?;
        fleet.inject(Edge::Reserve, EntryFault::BackendsReset).await?;
        fleet.await_protection(Protection::Unprotected).await?;
        ensure!(is_every_edge_offered(fleet).await?);
        fleet.visit("/.tidegate/serve/www.gslb.payroll.example").await?.error_for_status()?;

        fleet.repair(Edge::Reserve, EntryFault::BackendsReset).await?;
        await_output(fleet, "dns", "edge-aws no route").await?;
        fleet.await_users_at(Edge::Reserve).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readiness_names_each_broken_step() -> Result<()> {
    run(Setup::Plain, async |fleet| {
        for (fault, message) in [
            (EntryFault::WrongName, "does not cover the host"),
            (EntryFault::OwnBackendsDropped, "reach no backend of shop/default in azure/northeurope"),
            (EntryFault::DnsDropped, "does not answer at its public address"),
            (EntryFault::OldRecord, "leads straight to an edge"),
        ] {
            fleet.await_protection(Protection::Protected).await?;
            fleet.inject(Edge::Reserve, fault).await?;
            fleet.await_protection(Protection::Unprotected).await?;
            await_output(fleet, "readiness aws", message).await?;
            fleet.repair(Edge::Reserve, fault).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_ca_and_resolver_are_unverified_but_a_wrong_name_still_moves_users() -> Result<()> {
    run(Setup::Undeclared, async |fleet| {
        await_output(fleet, "readiness aws", "probe.caFile").await?;
        await_output(fleet, "readiness aws", "probe.resolver").await?;
        sleep(STEADY).await;
        let status: Status = fleet.get("/v1/status").await?;
        ensure!(status.alarms.is_empty() && status.unprotected.is_empty(), "{status:?}");
        fleet.inject(Edge::InUse, EntryFault::WrongName).await?;
        fleet.await_users_at(Edge::Reserve).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_need_no_token_and_neither_expose_a_backend_nor_count_as_requests() -> Result<()> {
    run(Setup::RequiredTokens, async |fleet| {
        fleet.await_protection(Protection::Protected).await?;
        let status: Status = fleet.get("/v1/status").await?;
        ensure!(status.error_bps.is_none(), "requests were counted: {status:?}");
        let path = "/.tidegate/backends/www.gslb.payroll.example";
        let body = fleet.visit(path).await?.error_for_status()?.text().await?;
        ensure!(["", "edge-aws"].contains(&body.trim()), "{body}");
        for refused in ["/".to_owned(), format!("{path}/%2e%2e/%2e%2e/%2e%2e/")] {
            ensure!(fleet.visit(&refused).await?.status().is_client_error(), "{refused}");
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_is_verified_although_the_listener_needs_one_from_clients() -> Result<()> {
    run(Setup::ClientCertificates, async |fleet| {
        fleet.await_protection(Protection::Protected).await?;
        ensure!(fleet.visit("/").await.is_err());
        fleet.inject(Edge::Reserve, EntryFault::OtherCa).await?;
        await_output(fleet, "readiness aws", "does not chain").await.map(drop)
    })
    .await
}

async fn lockout_ends_a_drill_and_the_next_completes(fleet: &EntryFleet) -> Result<()> {
    let (report, visits) = entry::drill_lockout(fleet).await?;
    let end = report.end.as_ref().context("no end")?;
    ensure!(end.outcome == DrillOutcome::Errors && end.why.contains("do not arrive at edge-azure"), "{report:?}");
    ensure!(visits.failed > 0 && report.edges["edge-aws"].before_milli_rps > 0, "{visits:?} {report:?}");

    fleet.repair(Edge::Reserve, EntryFault::UsersDropped).await?;
    let users = fleet.users()?;
    fleet.await_health().await?;
    let report = fleet.drill("--for 35s").await?;
    ensure!(report.state() == "completed" && report.edges["edge-aws"].during_milli_rps == 0, "{report:?}");
    ensure!(users.finish().await?.failed == 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_that_locks_users_out_ends() -> Result<()> {
    run(Setup::Plain, lockout_ends_a_drill_and_the_next_completes).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_that_locks_users_out_ends_across_cells() -> Result<()> {
    run(Setup::Cells, lockout_ends_a_drill_and_the_next_completes).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_is_incomplete_without_traffic_or_while_users_still_enter_there() -> Result<()> {
    run(Setup::Plain, async |fleet| {
        let end = fleet.drill("--for 25s").await?.end.context("no end")?;
        ensure!(end.outcome == DrillOutcome::Incomplete && end.why.contains("too little traffic"), "{end:?}");
        fleet.inject(Edge::InUse, EntryFault::OldRecord).await?;
        let _users = fleet.users()?;
        let end = fleet.drill("--for 25s").await?.end.context("no end")?;
        ensure!(end.outcome == DrillOutcome::Incomplete && end.why.contains("edge-aws still had"), "{end:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepted_gap_is_listed_apart_and_left_out_of_drills() -> Result<()> {
    run(Setup::AcceptedGap, async |fleet| {
        let loss = fleet.await_protection(Protection::Protected).await?;
        ensure!(loss.accepted_gaps.len() == 1 && loss.accepted_gaps[0].service == "archive", "{loss:?}");
        let _users = fleet.users()?;
        let report = fleet.drill("--for 30s --service shop").await?;
        ensure!(report.state() == "completed" && fleet.readiness().await?.last_drilled_ms.is_none(), "{report:?}");
        let report = fleet.drill("--for 30s").await?;
        ensure!(report.state() == "completed" && report.not_drilled[0].contains("must stay in DE"), "{report:?}");
        fleet.inject(Edge::Reserve, EntryFault::BackendsReset).await?;
        fleet.await_protection(Protection::Unprotected).await.map(drop)
    })
    .await
}
