//! No spelling of a request, no wrong address and no open stream takes a class to a forbidden country.

use super::{Connection, Proxies, get, requests, send};
use anyhow::{Context, Result, ensure};
use std::cell::RefCell;
use std::time::Duration;
use tidegate_e2e::extras::SeededRng;
use tidegate_e2e::until_value;

const SPELLINGS: usize = 400;

/// A request that claims the class `eu`, by header or by host, in one of many spellings.
fn spelling(random: &mut SeededRng) -> String {
    let random = RefCell::new(random);
    let below = |limit: usize| random.borrow_mut().below(limit as u64) as usize;
    let pick = |choices: &[&'static str]| choices[below(choices.len())];
    let any_case = |text: &str| -> String {
        let mixed = below(2) == 0;
        text.chars().map(|c| if mixed && below(2) == 0 { c.to_ascii_uppercase() } else { c }).collect()
    };
    let mut target = pick(&["/", "/a?x-class=open", "/stream", "/%73tream/../a", "//a"]).to_owned();
    let mut headers = Vec::new();
    if below(2) == 0 {
        let name = any_case(pick(&["x-class", "x-class", "x-class", "x_class"]));
        let before = pick(&["", "", "", " ", "\t", "open,", "open, ", "eu, ", ",", "\"", "open,\n "]);
        let after = pick(&["", "", "", " ", "\t", ",open", ", eu", ",", ";q=1", "\"", "\n open"]);
        headers.push(format!("{name}:{before}{}{after}", any_case("eu")));
        for _ in 0..below(3) {
            headers.insert(
                below(headers.len() + 1),
                pick(&["x-class: open", "x-class:", "X-Class: eu", "x_class: open"]).to_owned(),
            );
        }
        headers
            .insert(below(headers.len() + 1), format!("host: {}", pick(&["shop.test", "SHOP.test.:80", "10.0.0.1"])));
    } else {
        let name =
            any_case(pick(&["eu.site.test", "eu.site.test", "eu.site.test", "eu%2Esite.test", "%65u.site.test"]));
        let (user, dots) = (pick(&["", "", "", "", "user@", "open.site.test,"]), pick(&["", "", ".", ".", ".."]));
        let host =
            format!("{user}{name}{dots}{}", pick(&["", "", ":80", ":", ":0080", ":http", ":80:80", ":80.", ", a"]));
        let is_absolute = below(4) == 0;
        if is_absolute {
            target = format!("{}://{host}{target}", pick(&["http", "HTTP"]));
        }
        let stated = if is_absolute && below(2) == 0 { "open.site.test" } else { &host };
        headers.push(format!("{}:{}{stated}", any_case("host"), pick(&[" ", "", "\t"])));
        headers.insert(
            below(2),
            pick(&["accept: */*", "x-class: open", "x-forwarded-host: open.site.test", "host: open.site.test"])
                .to_owned(),
        );
    }
    format!(
        "{} {target} {}\n{}\n\n",
        pick(&["GET", "DELETE"]),
        pick(&["HTTP/1.1", "HTTP/1.1", "HTTP/1.0"]),
        headers.join("\n")
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_treated_alike_and_no_spelling_of_eu_reaches_belgium() -> Result<()> {
    let Some(proxies) = Proxies::start_with_wide_fallbacks().await? else { return Ok(()) };
    requests::both_proxies_treat_requests_alike(&proxies).await?;
    let (mut random, mut served) = (SeededRng::new()?, [0; 2]);
    for _ in 0..SPELLINGS {
        let request = spelling(&mut random);
        for ((name, proxy), served) in proxies.both().into_iter().zip(&mut served) {
            let reply = send(proxy, &request).await.with_context(|| format!("{name}: {request:?}"))?;
            let is_served = reply.status == 200 && reply.field("country") == "DE";
            ensure!(is_served || matches!(reply.status, 400 | 451), "{name}: {request:?}: {reply:?}");
            *served += usize::from(is_served);
        }
    }
    ensure!(served.iter().all(|count| *count > 0), "a proxy refused every spelling: {served:?}");
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_address_is_refused_and_streams_end_when_their_country_is_forbidden() -> Result<()> {
    let Some(proxies) = Proxies::start().await? else { return Ok(()) };
    let wrong = format!("endpoints: [{{ region: one/a, host: localhost, port: {} }}, ", proxies.belgium.address.port());
    let applied = proxies.apply("service.yaml", ("endpoints: [", &wrong), &["--at-once"])?;
    let alarm = "localhost, an endpoint in one/a (DE), resolves to 127.0.0.1, which is also the address of endpoint";
    ensure!(applied.contains(alarm), "{applied}");
    proxies.testbed.await_status("an alarm names the address", |s| s.alarms.iter().any(|a| a.contains(alarm))).await?;
    proxies.testbed.await_acks(2).await?;
    let mut sockets = Vec::new();
    for (name, proxy) in proxies.both() {
        for _ in 0..30 {
            let reply = send(proxy, &get("/", "host: shop.test\nx-class: eu")).await?;
            ensure!(reply.field("country") == "DE", "{name}: {reply:?}");
        }
        let (socket, country) = Connection::websocket(proxy, "wide").await?;
        ensure!(country == "BE", "{name}: {country}");
        sockets.push((name, socket));
    }
    let (mut unaffected, _) = Connection::websocket(proxies.edge.listener, "open").await?;
    proxies.apply("service.yaml", ("permitted: [BE, DE]", "permitted: [DE]"), &["--at-once"])?;
    for (name, socket) in &mut sockets {
        let ended = async {
            while socket.ping().await.is_ok() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), ended)
            .await
            .with_context(|| format!("{name} keeps the stream"))?;
    }
    unaffected.ping().await.context("the edge closed a stream of another class")?;
    for (_, proxy) in proxies.both() {
        let country = || async { Ok(Connection::websocket(proxy, "wide").await?.1) };
        until_value("new streams go to Germany", country, |country| country == "DE").await?;
    }
    Ok(())
}

/// Envoy ends such a stream only after its drain time, and acknowledges the narrowing long before.
#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evacuation_is_not_done_while_envoy_keeps_a_stream_abroad() -> Result<()> {
    use tidegate_e2e::process::{Process, envoy};

    let Some(mut proxies) = Proxies::start().await? else { return Ok(()) };
    let bootstrap = proxies.testbed.file("envoy-1.json").display().to_string();
    let flags = ["-c", &bootstrap, "--concurrency", "1", "--disable-hot-restart", "--drain-time-s", "20"];
    proxies.envoy.kill().await;
    proxies.envoy =
        Process::start(&envoy().context("no Envoy")?, &flags.map(str::to_owned), &proxies.testbed.file("e.log"))?;
    let open = || Connection::websocket(proxies.testbed.at.listener, "wide");
    let (mut socket, country) = tidegate_e2e::until("Envoy serves", tidegate_e2e::testbed::TIMEOUT, open).await?;
    ensure!(country == "BE", country);

    let applied = proxies.apply("service.yaml", ("permitted: [BE, DE]", "permitted: [DE]"), &["--at-once"])?;
    ensure!(applied.contains("remains: proxies is moving"), applied);
    proxies.testbed.tidegate(&["evacuation", "show", "residency", "--wait", "--timeout", "2m"])?;
    ensure!(socket.ping().await.is_err(), "the evacuation is done, but the stream still reaches Belgium");
    Ok(())
}
