//! A stored revision whose redirects lead to a wider class keeps serving, without the ones that repeat the body.

use super::requests::check;
use super::{EXTRA, Proxies, Reply, get, send};
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use tidegate_e2e::extras::SeededRng;

const SERVICE: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: store
spec:
  listener: { LISTEN(front) }
  domains: ["*.store.test"]
  routes:
    - { prefix: /eu/old, requestRedirect: { path: { replacePrefixMatch: /eu/new }, statusCode: 308 } }
    - { prefix: /home, requestRedirect: { hostname: eu.store.test, path: { replaceFullPath: /a }, statusCode: 307 } }
LEAKS
    - { prefix: /, retries: 1 }
  healthCheck: { http: { path: /healthz }, CHECK }
  unmatched: open
  classes:
    - { name: host-eu, permitted: [DE, FR], match: { host: eu.store.test }, CLASS }
    - { name: path-eu, permitted: [DE, FR], match: { pathPrefix: /eu }, CLASS }
    - { name: open, permitted: [anywhere], match: { host: www.store.test }, CLASS }
  endpoints: [ENDPOINTS]
"#;

const LEAKS: &str = "
    - { prefix: /www, requestRedirect: { hostname: www.store.test, path: { replaceFullPath: /a }, statusCode: 307 } }
    - { prefix: /eu/v1, requestRedirect: { path: { replacePrefixMatch: /v2 }, statusCode: 308 } }
    - { prefix: /see, requestRedirect: { hostname: www.store.test, path: { replaceFullPath: /a }, statusCode: 303 } }";

const HOST_LEAK: &str = "the 307 redirect of `/www` sends requests of class `store/host-eu` to the wider class";

/// Posts a body, and follows 307 and 308 redirects through the same proxy.
async fn post(proxy: SocketAddr, host: &str, path: &str) -> Result<Reply> {
    let mut url = format!("{host}{path}");
    for _ in 0..4 {
        let (host, path) = url.split_once('/').context("a URL without a path")?;
        let reply = send(proxy, &format!("POST /{path} HTTP/1.1\nhost: {host}\ncontent-length: 6\n\nsalary")).await?;
        if !matches!(reply.status, 307 | 308) {
            return Ok(reply);
        }
        url = reply.header("location").replace("http://", "");
    }
    anyhow::bail!("the redirects of {host}{path} do not end")
}

async fn only_leaking_redirects_with_a_body_are_closed(proxy: SocketAddr) -> Result<()> {
    for (host, path, expected) in [
        ("eu.store.test", "/www", "451 tidegate-refusal=redirect"),
        ("www.store.test", "/eu/v1/a", "451 tidegate-refusal=redirect"),
        ("www.store.test", "/eu/old/a", "200 country=DE target=/eu/new/a"),
        ("www.store.test", "/home", "200 country=DE seen-content-length=6"),
        ("other.store.test", "/www", "200 country=BE seen-content-length=6"),
        ("eu.store.test", "/see", "303"),
    ] {
        check(&post(proxy, host, path).await?, expected).with_context(|| format!("{host}{path}"))?;
    }
    let mut random = SeededRng::new()?;
    let mut pick = |choices: &[&'static str]| choices[random.below(choices.len() as u64) as usize];
    for _ in 0..100 {
        let host = pick(&["eu.store.test", "EU.store.test.", "eu.store.test:80", "www.store.test", "a.store.test"]);
        let start = pick(&["/eu/v1", "/eu/old", "/%65u/v1", "/x/../eu/v1", "/eu", "/www", "/home"]);
        let end = pick(&["", "/", "/a", "/www", "?a"]);
        let path = format!("{start}{end}");
        let is_restricted = host.to_ascii_lowercase().starts_with("eu.") || !["/www", "/home"].contains(&start);
        let reply = post(proxy, host, &path).await?;
        ensure!(!is_restricted || reply.field("country") != "BE", "{host}{path}: {reply:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_redirect_into_a_wider_class_is_closed_and_refuses_every_change_but_a_narrowing() -> Result<()> {
    let service = SERVICE.replace("\nLEAKS", LEAKS);
    let Some(mut proxies) = Proxies::with_stored(&service, &[("front", "front")]).await? else { return Ok(()) };
    for (name, proxy) in proxies.at("front") {
        let country = || async { Ok(send(proxy, &get("/", "host: www.store.test")).await?.field("country")) };
        tidegate_e2e::until_value("an open request goes to Belgium", country, |country| country == "BE").await?;
        only_leaking_redirects_with_a_body_are_closed(proxy).await.context(name)?;
    }

    proxies.testbed.stop_server().await?;
    proxies.testbed.restart_server()?;
    let names_fix = |alarm: &String| alarm.contains(HOST_LEAK) && alarm.contains("redirect to `eu.store.test`");
    proxies.testbed.await_status("an alarm names the fix", |status| status.alarms.iter().any(names_fix)).await?;

    let dir = proxies.testbed.file("fleet").to_string_lossy().into_owned();
    for command in [
        &["config", "check", &dir][..],
        &["config", "reload", "--reason", "a test", "--accept-gap"],
        &["config", "apply", &dir, "--reason", "a test", "--accept-gap", "--yes"],
    ] {
        let output = proxies.testbed.cli(command)?;
        let printed = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && printed.contains(HOST_LEAK), "{command:?}: {printed}");
    }
    let refusal = proxies.refused(EXTRA, ("retries: 1", "retries: 2"), &["--at-once"])?;
    ensure!(refusal.contains(HOST_LEAK), "{refusal}");

    let narrowed = proxies.apply(EXTRA, ("[DE, FR]", "[DE]"), &["--at-once"])?;
    ensure!(narrowed.contains(&format!("still to fix: {HOST_LEAK}")), "{narrowed}");
    // The wider fallback is a fault too. Removing it narrows residency, so it need not wait for the redirects.
    proxies.apply(EXTRA, ("  unmatched: open\n", ""), &["--at-once"])?;
    proxies.apply(EXTRA, (LEAKS, ""), &["--at-once"])?;
    proxies.testbed.await_status("the alarm ends", |status| !status.alarms.iter().any(names_fix)).await?;

    let root = "\n    - { prefix: /, retries: 1 }";
    let refusal = proxies.refused(EXTRA, (root, &format!("{LEAKS}{root}")), &["--at-once"])?;
    ensure!(refusal.contains("WIDENS") && refusal.contains(&format!("error: {HOST_LEAK}")), "{refusal}");

    // A rollback may be ending an outage, so the stored revision's faults do not refuse it.
    let output =
        proxies.testbed.cli(&["config", "rollback", "--reason", "a test", "--accept-gap", "--yes", "--at-once"])?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    proxies.testbed.await_status("the alarm returns", |status| status.alarms.iter().any(names_fix)).await?;
    Ok(())
}
