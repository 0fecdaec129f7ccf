//! Three servers on a real etcd, a real Envoy and our edge under load: the one that drives is killed, alone and together with
//! a place that carries traffic; and it acts on what edges see that are connected to the others alone.

use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tidegate_api::{Edges, EventLine, Members};
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Backend, Load, Remote, Stand, until};

/// Waits until one of the others drives; which, and how long it took.
async fn taken_over(stand: &Stand, began: Instant) -> Result<(SocketAddr, Duration)> {
    let next = until("another server drives", PATIENCE, || async {
        for other in &stand.others {
            if stand.driver_at(other.api).await?.here {
                return Ok(other.api);
            }
        }
        anyhow::bail!("all follow")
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
    until("all know who drives", PATIENCE, || async {
        for other in &stand.others {
            ensure!(stand.driver_at(other.api).await?.name == name);
        }
        Ok(())
    })
    .await?;
    // The first name in the list is dead, the next may follow: the order finds the one that drives.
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
    until("the one that comes back follows", PATIENCE, || async {
        let driver = stand.driver_at(stand.api).await?;
        ensure!(!driver.here && !driver.name.is_empty(), "{driver:?}");
        Ok(())
    })
    .await?;
    ensure!(stand.driver_at(next).await?.here, "nobody takes over from one that lives");
    for api in stand.apis() {
        tells_the_journal(&stand, api, "drives under term 2").await?;
    }
    let after = stand.splits().await?.splits;
    let events = stand.get_at(next, "/v1/events?last=200").await?;
    ensure!(after == before, "a change of hands moved weights: {before:?}, then {after:?}\n{events}");
    for load in loads {
        let (sent, failed) = load.end().await?;
        eprintln!("another drove after {} ms; {failed} of {sent} GETs failed", took.as_millis());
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
    until("the dead place has no weight", PATIENCE, || async {
        let share = stand.share("one/a").await?;
        ensure!(share == 0, "{share}");
        Ok(())
    })
    .await?;
    let left = began.elapsed();
    eprintln!("another drove after {} ms, the place was left after {} ms", took.as_millis(), left.as_millis());
    ensure!(left < Duration::from_secs(12), "{left:?}");
    stand.records_hold()
}

/// The edges that the server at `api` knows of, each with its own server.
async fn edges(stand: &Stand, api: SocketAddr) -> Result<Vec<(String, String)>> {
    let edges: Edges = serde_json::from_str(&stand.get_at(api, "/v1/edges").await?)?;
    ensure!(edges.edges.iter().all(|e| e.state == "synced"), "{edges:?}");
    let mut found: Vec<(String, String)> = edges.edges.into_iter().map(|e| (e.node, e.server)).collect();
    found.sort();
    Ok(found)
}

/// The server at `api` tells events as the journal has them: without a hole, and `words` among them.
async fn tells_the_journal(stand: &Stand, api: SocketAddr, words: &str) -> Result<()> {
    until("the events are the journal's", PATIENCE, || async {
        let text = stand.get_at(api, "/v1/events?last=200").await?;
        let events: Vec<EventLine> = text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        ensure!(events.iter().any(|e| e.text.contains(words)), "no `{words}` at {api}: {text}");
        let mut numbers: Vec<u64> = events.iter().map(|e| e.sequence).collect();
        numbers.sort_unstable();
        ensure!(numbers.windows(2).all(|n| n[1] == n[0] + 1), "a hole, or one twice, at {api}: {text}");
        Ok(())
    })
    .await
}

/// Every server hears the others, and tells the journal.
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
    until("requests go to both places", PATIENCE, || async {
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
    until("the drained place fills again", PATIENCE, || async {
        let share = stand.share("two/b").await?;
        ensure!(share >= 4_000, "{share}");
        Ok(())
    })
    .await?;
    // Every request fails there, and every probe is answered well.
    stand.one.iter().for_each(Backend::lie);
    let began = Instant::now();
    until("what only edges see is left", PATIENCE, || async {
        let share = stand.share("one/a").await?;
        ensure!(share == 0, "{share}");
        Ok(())
    })
    .await
    .with_context(|| stand.server.printed())?;
    eprintln!("a place that only edges see failing was left after {} ms", began.elapsed().as_millis());
    ensure!(stand.driver_at(stand.api).await?.here, "the driver has no edge of its own");
    for load in loads {
        load.end().await?;
    }
    stand.records_hold()
}
