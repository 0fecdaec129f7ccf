//! Three servers on a real etcd, with a real Envoy and our edge under load. The leader is killed, alone and together
//! with a serving region, and it acts on reports from edges connected only to followers.

use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tidegate_api::{Edges, EventLine, Members};
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Backend, Load, Remote, Stand, until};

/// Waits until another server is leader. Returns its address and the time taken.
async fn taken_over(stand: &Stand, began: Instant) -> Result<(SocketAddr, Duration)> {
    let next = until("another server becomes leader", PATIENCE, || async {
        for other in &stand.others {
            if stand.driver_at(other.api).await?.here {
                return Ok(other.api);
            }
        }
        anyhow::bail!("all servers are followers")
    });
    Ok((next.await?, began.elapsed()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_driver_is_replaced_and_no_request_notices() -> Result<()> {
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut stand = Stand::several(&remote).await?;
    let Some((_envoy, _)) = stand.envoy().await? else { return Ok(()) };
    let edge = stand.edge().await?;
    let loads = [Load::start(stand.at.listener)?, Load::start(edge.listener)?];
    let before = stand.splits().await?.splits;
    stand.server.kill_nine()?;
    let began = Instant::now();
    let (next, took) = taken_over(&stand, began).await?;
    let name = stand.driver_at(next).await?.name;
    until("all servers know the leader", PATIENCE, || async {
        for other in &stand.others {
            ensure!(stand.driver_at(other.api).await?.name == name);
        }
        Ok(())
    })
    .await?;
    // The first listed server is dead and the next may be a follower. The command must still find the leader.
    let asked = stand.cli(&["drain", "two", "--dry-run", "--reason", "is anybody there"])?;
    ensure!(asked.status.code() == Some(3), "changes are pending: {}", String::from_utf8_lossy(&asked.stderr));
    until("both edges have found another server", PATIENCE, || async {
        for other in &stand.others {
            let edges = stand.status_at(other.api).await?.edges;
            ensure!(edges == 2, "{edges}");
        }
        Ok(())
    })
    .await?;
    stand.restart_server()?;
    until("the restarted server is a follower", PATIENCE, || async {
        let driver = stand.driver_at(stand.api).await?;
        ensure!(!driver.here && !driver.name.is_empty(), "{driver:?}");
        Ok(())
    })
    .await?;
    ensure!(stand.driver_at(next).await?.here, "a live leader must not be replaced");
    for api in stand.apis() {
        tells_the_journal(&stand, api, "became leader in term 2").await?;
    }
    let after = stand.splits().await?.splits;
    let events = stand.get_at(next, "/v1/events?last=200").await?;
    ensure!(after == before, "the leader change moved weights: {before:?}, then {after:?}\n{events}");
    for load in loads {
        let (sent, failed) = load.end().await?;
        eprintln!("takeover after {} ms; {failed} of {sent} GETs failed", took.as_millis());
        ensure!(sent > 0 && failed == 0, "{failed} of {sent} GETs failed");
    }
    ensure!(took < Duration::from_secs(6), "{took:?}");
    stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_place_that_dies_with_its_driver_is_left() -> Result<()> {
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut stand = Stand::several(&remote).await?;
    ensure!(stand.share("one/a").await? > 0);
    stand.server.kill_nine()?;
    stand.one.clear();
    let began = Instant::now();
    let (next, took) = taken_over(&stand, began).await?;
    stand.api = next;
    until("the failed region has no weight", PATIENCE, || async {
        let share = stand.share("one/a").await?;
        ensure!(share == 0, "{share}");
        Ok(())
    })
    .await?;
    let left = began.elapsed();
    eprintln!("takeover after {} ms, region evacuated after {} ms", took.as_millis(), left.as_millis());
    ensure!(left < Duration::from_secs(12), "{left:?}");
    stand.records_hold()
}

/// The edges known to the server at `api`, each with the server it is connected to.
async fn edges(stand: &Stand, api: SocketAddr) -> Result<Vec<(String, String)>> {
    let edges: Edges = serde_json::from_str(&stand.get_at(api, "/v1/edges").await?)?;
    ensure!(edges.edges.iter().all(|e| e.state == "synced"), "{edges:?}");
    let mut found: Vec<(String, String)> = edges.edges.into_iter().map(|e| (e.node, e.server)).collect();
    found.sort();
    Ok(found)
}

/// Checks that the server at `api` serves the journal's events without gaps, including one that contains `words`.
async fn tells_the_journal(stand: &Stand, api: SocketAddr, words: &str) -> Result<()> {
    until("the events match the journal", PATIENCE, || async {
        let text = stand.get_at(api, "/v1/events?last=200").await?;
        let events: Vec<EventLine> = text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        ensure!(events.iter().any(|e| e.text.contains(words)), "no `{words}` at {api}: {text}");
        let mut numbers: Vec<u64> = events.iter().map(|e| e.sequence).collect();
        numbers.sort_unstable();
        ensure!(numbers.windows(2).all(|n| n[1] == n[0] + 1), "gap or duplicate at {api}: {text}");
        Ok(())
    })
    .await
}

/// Checks that every server sees the others and serves the journal.
async fn all_know_each_other(stand: &Stand) -> Result<()> {
    for api in stand.apis() {
        let members: Members = serde_json::from_str(&stand.get_at(api, "/v1/members").await?)?;
        ensure!(members.servers.len() == 3 && members.servers.iter().all(|s| s.state == "alive"), "{members:?}");
        ensure!(members.servers.iter().filter(|s| s.drives).map(|s| &s.name).eq(["server-1"]), "{members:?}");
        // One machine, one clock.
        ensure!(members.servers.iter().all(|s| s.ahead_ms.is_some_and(|ms| ms.abs() < 500)), "{members:?}");
        tells_the_journal(stand, api, "asked to drain two").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_driver_acts_on_what_the_edges_of_the_others_see() -> Result<()> {
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut stand = Stand::several(&remote).await?;
    stand.edges_at = vec![stand.others[0].xds];
    let Some((_envoy, _)) = stand.envoy().await? else { return Ok(()) };
    stand.edges_at = vec![stand.others[1].xds];
    let edge = stand.edge().await?;
    let pair = |node: &str, server: &str| (node.to_owned(), server.to_owned());
    let all = [pair("edge-1", "server-3"), pair("envoy-1", "server-2")];
    for api in stand.apis() {
        until("each server shows all edges", PATIENCE, || async {
            let found = edges(&stand, api).await?;
            ensure!(found == all, "{found:?}");
            Ok(())
        })
        .await?;
    }
    let loads = [Load::start(stand.at.listener)?, Load::start(edge.listener)?];
    until("requests go to both regions", PATIENCE, || async {
        ensure!([&stand.one, &stand.two].iter().all(|place| place[0].count() >= 50));
        Ok(())
    })
    .await?;
    let began = Instant::now();
    let wait = ["drain", "two", "--reason", "empty it", "--wait", "--grace", "10m", "--timeout", "60s"];
    let drained = stand.tidegate(&wait)?;
    let took = began.elapsed();
    eprintln!("drained after {} ms: {drained}", took.as_millis());
    all_know_each_other(&stand).await?;
    stand.tidegate(&["restore", "two", "--reason", "it is empty"])?;
    until("the drained region fills again", PATIENCE, || async {
        let share = stand.share("two/b").await?;
        ensure!(share >= 4_000, "{share}");
        Ok(())
    })
    .await?;
    // Every request fails there, while every probe succeeds.
    stand.one.iter().for_each(Backend::lie);
    let began = Instant::now();
    until("a region that only edges see failing loses its weight", PATIENCE, || async {
        let share = stand.share("one/a").await?;
        ensure!(share == 0, "{share}");
        Ok(())
    })
    .await
    .with_context(|| stand.server.printed())?;
    eprintln!("a region that only edges see failing was evacuated after {} ms", began.elapsed().as_millis());
    ensure!(stand.driver_at(stand.api).await?.here, "the leader is still the server without edges");
    for load in loads {
        load.end().await?;
    }
    stand.records_hold()
}
