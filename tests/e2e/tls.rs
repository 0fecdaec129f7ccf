//! Mutual TLS between all components, as set up by `tidegate pki`. Certificates rotate under load, and untrusted peers
//! are rejected.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use tidegate_api::{Members, Status};
use tidegate_e2e::testbed::{LISTEN_IP, TIMEOUT, admin_page};
use tidegate_e2e::{Load, TestEtcd, Testbed, pki, program, until, until_value};

/// Waits until all proxies and probers have reconnected, and checks that no certificate was rejected meanwhile.
async fn await_reconnected(testbed: &Testbed, edges: u32) -> Result<()> {
    let connected = |s: Status| s.edges == edges && s.edges_acked == edges && s.vantages_eligible == 4;
    testbed.await_status("all components reconnect", connected).await.with_context(|| testbed.server.printed())?;
    for process in [&testbed.server].into_iter().chain(&testbed.probers) {
        let printed = process.printed();
        let refused: Vec<&str> =
            printed.lines().filter(|l| l.contains("the certificate of") || l.contains("alert")).collect();
        ensure!(refused.is_empty(), "{}: {refused:?}", process.log.display());
    }
    Ok(())
}

/// Serial number of the certificate that Envoy presents to servers.
async fn shown_by_envoy(admin: std::net::SocketAddr) -> Result<String> {
    let page: serde_json::Value = serde_json::from_str(&admin_page(admin, "/certs").await?)?;
    let mut chains = crate::references::items(&page["certificates"]).flat_map(|c| c["cert_chain"].as_array());
    let serial = chains.find_map(|chain| chain.first()?["serial_number"].as_str().map(str::to_owned));
    serial.with_context(|| page.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_and_ca_rotate_under_load_without_failures() -> Result<()> {
    let mut testbed = Testbed::with_tls().await?;
    let edge = testbed.edge().await?;
    let envoy = testbed.envoy().await?;
    let edges = 1 + u32::from(envoy.is_some());
    await_reconnected(&testbed, edges).await?;
    let mut loads = vec![Load::start(edge.listener)?];
    if envoy.is_some() {
        loads.push(Load::start(testbed.at.listener)?);
    }
    // Reissue leaves from the old CA, add a second CA, reissue leaves from it, and drop the first.
    for step in [&["--all"][..], &["--ca", "add"], &["--all"], &["--ca", "drop"]] {
        let leaves = step == ["--all"];
        if leaves && testbed.file("pki/ca-next.key").exists() {
            // This step changes no file that a component loads.
            pki::pki(&testbed.file(""), &["rotate", "--ca", "use"])?;
        }
        let before = if let Some((_, admin)) = &envoy { shown_by_envoy(*admin).await? } else { String::new() };
        testbed.change_certificates(&[&edge.process], &[&["rotate"][..], step].concat()).await?;
        if let Some((_, admin)) = envoy.as_ref().filter(|_| leaves) {
            until_value("Envoy has its new certificate", || shown_by_envoy(*admin), |serial| serial != before).await?;
        }
        // Existing connections survive rotation, so kill the server to test each step with new ones.
        testbed.server.sigkill()?;
        testbed.restart_server()?;
        await_reconnected(&testbed, edges).await.with_context(|| step.join(" "))?;
    }
    for load in loads {
        load.expect_no_failure().await?;
    }
    let page = testbed.get("/metrics").await?;
    ensure!(page.contains("tidegate_certificate_ends_timestamp_seconds{of=\"own\"}"), "{page}");
    ensure!(page.contains("tidegate_certificate_files_refused 0"), "{page}");
    testbed.verify_records()
}

/// Replaces a component's certificate with one from OpenSSL, as an operator's own PKI would issue it.
fn reissue_with_openssl(testbed: &Testbed, role: &str, name: &str, key_flags: &str) -> Result<()> {
    let names = format!("subjectAltName=URI:spiffe://tidegate.internal/tidegate/{role}/{name},IP:{LISTEN_IP}");
    let issued = Command::new("openssl")
        .args(["req", "-x509", "-CA", "ca.pem", "-CAkey", "ca.key", "-subj", "/CN=own", "-noenc", "-keyout", "-"])
        .args(["-addext", &names, "-addext", "basicConstraints=CA:FALSE"])
        .args(key_flags.split(' '))
        .current_dir(testbed.file("pki"))
        .output()?;
    ensure!(issued.status.success(), "{}", String::from_utf8_lossy(&issued.stderr));
    Ok(fs::write(testbed.file(&format!("pki/{name}.pem")), issued.stdout)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn envoy_gets_its_routes_with_each_key_type_of_an_own_pki() -> Result<()> {
    let mut testbed = Testbed::with_tls().await?;
    for key_flags in ["-newkey ec -pkeyopt ec_paramgen_curve:P-384", "-newkey ed25519", "-newkey rsa:2048"] {
        testbed.server.sigkill()?;
        reissue_with_openssl(&testbed, "server", "server-1", key_flags)?;
        reissue_with_openssl(&testbed, "edge", "edge-de", key_flags)?;
        testbed.restart_server()?;
        // A new Envoy has no routes until it has connected, and this waits for a response through it.
        let Some((mut envoy, _)) = testbed.envoy().await.context(key_flags)? else { return Ok(()) };
        envoy.sigkill()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untrusted_peer_is_rejected_and_both_sides_log_why() -> Result<()> {
    let mut testbed = Testbed::with_tls().await?;
    // A prober that trusts the server but has a certificate from another CA.
    let other = testbed.file("other");
    fs::create_dir_all(&other)?;
    pki::pki(&other, &["init"])?;
    pki::pki(&other, &["issue", "prober", "one-1"])?;
    let foreign = other.join("pki/one-1.pem");
    testbed.probers[0].sigkill()?;
    fs::rename(&foreign, testbed.file("pki/one-1.pem"))?;
    testbed.restart_prober(0)?;
    until("the server's log names the untrusted peer", TIMEOUT, || async {
        let log = testbed.server.printed();
        let line = log.lines().find(|l| l.contains("connection refused")).context("no such line")?;
        for fragment in ["prober/one-1", "signed by", "which is not a CA in", "pki/ca.pem"] {
            ensure!(line.contains(fragment), "{fragment}: {line}");
        }
        let log = testbed.probers[0].printed();
        ensure!(log.contains("does not trust the CA that signed"), "{log}");
        Ok(())
    })
    .await?;

    // With plaintext or the wrong CA, the command explains what is missing.
    let run = |args: &[&str]| -> Result<String> {
        let mut command = Command::new(program("tidegate")?);
        let out = command.args(args).env("TIDEGATE_TOKEN_FILE", testbed.file("token-admin")).output()?;
        ensure!(!out.status.success(), "{out:?}");
        Ok(String::from_utf8(out.stderr)?)
    };
    let plain = run(&["status", "--server", &format!("http://{}", testbed.api)])?;
    ensure!(plain.contains("use https://"), "{plain}");
    let (url, ca) = (format!("https://{}", testbed.api), other.join("pki/ca.pem").display().to_string());
    let untrusted = run(&["status", "--server", &url, "--tls-ca", &ca])?;
    ensure!(untrusted.contains("server/server-1") && untrusted.contains("which is not a CA in"), "{untrusted}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_certificate_authenticates_when_listed_in_tokens() -> Result<()> {
    let testbed = Testbed::with_tls().await?;
    let tokens = testbed.file("tokens");
    let lines = fs::read_to_string(&tokens)?;
    fs::write(&tokens, format!("{lines}anna viewer - certificate\n"))?;
    ensure!(fs::metadata(&tokens)?.permissions().mode() & 0o077 == 0);
    let run = |name: &str, args: &[&str]| -> Result<(Option<i32>, String)> {
        let server = format!("https://{}", testbed.api);
        let certificates = pki::flags(&testbed.file(""), name);
        let out =
            Command::new(program("tidegate")?).args(args).args(["--server", &server]).args(certificates).output()?;
        Ok((out.status.code(), String::from_utf8_lossy(&out.stderr).into_owned()))
    };
    let status = || async { run("anna", &["status"]) };
    until_value("the server has read the new line", status, |(code, _)| code == Some(0)).await?;
    let (code, stderr) = run("anna", &["drain", "one", "--reason", "practice"])?;
    ensure!(code == Some(1) && stderr.contains("TG-1002"), "{code:?} {stderr}");
    // A component's certificate grants no API access.
    let (code, stderr) = run("one-1", &["status"])?;
    ensure!(code == Some(1) && stderr.contains("TG-1001") && stderr.contains("of `prober/one-1`"), "{code:?} {stderr}");
    // Removing the line revokes access.
    fs::write(&tokens, lines)?;
    until_value("access is revoked", status, |(code, stderr)| code == Some(1) && stderr.contains("TG-1001")).await
}

/// Waits until each server at `apis` sees both servers alive, or until none does if `reachable` is false.
async fn await_reachability(testbed: &Testbed, apis: &[SocketAddr], reachable: bool) -> Result<()> {
    until("the servers' reachability is as expected", TIMEOUT, || async {
        for api in apis {
            let members: Members = testbed.json_at(*api, "/v1/members").await?;
            let all = members.servers.len() == 2 && members.servers.iter().all(|s| s.state == "alive");
            ensure!(all == reachable, "{members:?}");
        }
        Ok(())
    })
    .await
    .with_context(|| testbed.others[0].process.printed())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_connect_to_each_other_with_current_certificates() -> Result<()> {
    let Some(cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let mut testbed = Testbed::with_tls_on(Path::new(&cluster.etcd.store_url("/cell"))).await?;
    testbed.add_server(2)?;
    let (first, second) = (testbed.api, testbed.others[0].api);
    await_reachability(&testbed, &[first, second], true).await?;
    testbed.change_certificates(&[], &["rotate", "--ca", "add"]).await?;
    pki::pki(&testbed.file(""), &["rotate", "--ca", "use"])?;
    testbed.change_certificates(&[], &["rotate", "--all"]).await?;
    testbed.change_certificates(&[], &["rotate", "--ca", "drop"]).await?;
    // A new connection using the second server's original certificate would be rejected.
    testbed.server.sigkill()?;
    await_reachability(&testbed, &[second], false).await?;
    testbed.restart_server()?;
    await_reachability(&testbed, &[first, second], true).await
}
