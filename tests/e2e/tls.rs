//! Mutual TLS between all components, as set up by `tidegate pki`. Certificates rotate under load, and untrusted peers
//! are rejected.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use tidegate_api::Members;
use tidegate_e2e::stand::{PATIENCE, client};
use tidegate_e2e::{Load, Remote, Stand, pki, program, until};

/// Waits until all proxies and probers have reconnected, and checks that no certificate was rejected meanwhile.
async fn all_are_back(stand: &Stand, edges: u32) -> Result<()> {
    until("all components have reconnected", PATIENCE, || async {
        let status = stand.status().await?;
        ensure!(status.edges == edges && status.edges_acked == edges && status.vantages_eligible == 4, "{status:?}");
        Ok(())
    })
    .await
    .with_context(|| stand.server.printed())?;
    for part in [&stand.server].into_iter().chain(&stand.probers) {
        let printed = part.printed();
        let refused: Vec<&str> =
            printed.lines().filter(|l| l.contains("the certificate of") || l.contains("alert")).collect();
        ensure!(refused.is_empty(), "{}: {refused:?}", part.log.display());
    }
    Ok(())
}

/// Serial number of the certificate that Envoy presents to servers.
async fn shown_by_envoy(admin: std::net::SocketAddr) -> Result<String> {
    let page = client()?.get(format!("http://{admin}/certs")).send().await?.text().await?;
    let page: serde_json::Value = serde_json::from_str(&page)?;
    let mut chains = page["certificates"].as_array().into_iter().flatten().flat_map(|c| c["cert_chain"].as_array());
    let serial = chains.find_map(|chain| chain.first()?["serial_number"].as_str().map(str::to_owned));
    serial.with_context(|| page.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_and_their_authority_change_under_load_and_nothing_fails() -> Result<()> {
    let mut stand = Stand::by_tls().await?;
    let edge = stand.edge().await?;
    let envoy = stand.envoy().await?;
    let edges = 1 + u32::from(envoy.is_some());
    all_are_back(&stand, edges).await?;
    let mut loads = vec![Load::start(edge.listener)?];
    if envoy.is_some() {
        loads.push(Load::start(stand.at.listener)?);
    }
    // Reissue leaves from the old CA, add a second CA, reissue leaves from it, and drop the first.
    for step in [&["--all"][..], &["--authority", "add"], &["--all"], &["--authority", "drop"]] {
        let leaves = step == ["--all"];
        if leaves && stand.file("pki/ca-next.key").exists() {
            // This step changes no file that a component loads.
            pki::pki(&stand.file(""), &["rotate", "--authority", "use"])?;
        }
        let mut before = String::new();
        if let Some((_, admin)) = &envoy {
            before = shown_by_envoy(*admin).await?;
        }
        stand.change_certificates(&[&edge.process], &[&["rotate"][..], step].concat()).await?;
        if let Some((_, admin)) = envoy.as_ref().filter(|_| leaves) {
            until("Envoy presents its new certificate", PATIENCE, || async {
                ensure!(shown_by_envoy(*admin).await? != before, "still {before}");
                Ok(())
            })
            .await?;
        }
        // Existing connections survive rotation, so kill the server to test each step with new ones.
        stand.server.kill_nine()?;
        stand.restart_server()?;
        all_are_back(&stand, edges).await.with_context(|| step.join(" "))?;
    }
    for load in loads {
        let (sent, failed) = load.end().await?;
        ensure!(sent > 0 && failed == 0, "{failed} of {sent} requests failed");
    }
    let page = stand.get("/metrics").await?;
    ensure!(page.contains("tidegate_certificate_ends_timestamp_seconds{of=\"own\"}"), "{page}");
    ensure!(page.contains("tidegate_certificate_files_refused 0"), "{page}");
    stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_is_refused_and_everybody_can_read_why() -> Result<()> {
    let mut stand = Stand::by_tls().await?;
    // A prober that trusts the server but has a certificate from another CA.
    let other = stand.file("other");
    fs::create_dir_all(&other)?;
    pki::pki(&other, &["init"])?;
    pki::pki(&other, &["issue", "prober", "one-1"])?;
    let strange = other.join("pki/one-1.pem");
    stand.probers[0].kill_nine()?;
    fs::rename(&strange, stand.file("pki/one-1.pem"))?;
    stand.restart_prober(0)?;
    until("the server's log names the untrusted peer", PATIENCE, || async {
        let log = stand.server.printed();
        let line = log.lines().find(|l| l.contains("connection refused")).context("no such line")?;
        for word in ["prober/one-1", "signed it", "which is no authority in", "pki/ca.pem"] {
            ensure!(line.contains(word), "{word}: {line}");
        }
        let log = stand.probers[0].printed();
        ensure!(log.contains("the server trusts no authority that signed this program's certificate"), "{log}");
        Ok(())
    })
    .await?;

    // With plaintext or the wrong CA, the command explains what is missing.
    let run = |args: &[&str]| -> Result<String> {
        let mut command = Command::new(program("tidegate")?);
        let out = command.args(args).env("TIDEGATE_TOKEN_FILE", stand.file("token-admin")).output()?;
        ensure!(!out.status.success(), "{out:?}");
        Ok(String::from_utf8(out.stderr)?)
    };
    let plain = run(&["status", "--server", &format!("http://{}", stand.api)])?;
    ensure!(plain.contains("this port speaks TLS: say https://"), "{plain}");
    let (url, ca) = (format!("https://{}", stand.api), other.join("pki/ca.pem").display().to_string());
    let untrusted = run(&["status", "--server", &url, "--tls-ca", &ca])?;
    ensure!(untrusted.contains("server/server-1") && untrusted.contains("which is no authority in"), "{untrusted}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operators_certificate_stands_for_a_token_where_a_line_says_so() -> Result<()> {
    let stand = Stand::by_tls().await?;
    let tokens = stand.file("tokens");
    let lines = fs::read_to_string(&tokens)?;
    fs::write(&tokens, format!("{lines}anna viewer - certificate\n"))?;
    ensure!(fs::metadata(&tokens)?.permissions().mode() & 0o077 == 0);
    let run = |name: &str, args: &[&str]| -> Result<(Option<i32>, String)> {
        let server = format!("https://{}", stand.api);
        let certificates = pki::flags(&stand.file(""), name);
        let out =
            Command::new(program("tidegate")?).args(args).args(["--server", &server]).args(certificates).output()?;
        Ok((out.status.code(), String::from_utf8_lossy(&out.stderr).into_owned()))
    };
    until("the server has seen the new line", PATIENCE, || async {
        let (code, words) = run("anna", &["status"])?;
        ensure!(code == Some(0), "{words}");
        Ok(())
    })
    .await?;
    let (code, words) = run("anna", &["drain", "one", "--reason", "practice"])?;
    ensure!(code == Some(1) && words.contains("TG-1002"), "{code:?} {words}");
    // A component's certificate grants no API access.
    let (code, words) = run("one-1", &["status"])?;
    ensure!(code == Some(1) && words.contains("TG-1001") && words.contains("of `prober/one-1`"), "{code:?} {words}");
    // Removing the line revokes access.
    fs::write(&tokens, lines)?;
    until("the server has seen that the line is gone", PATIENCE, || async {
        let (code, words) = run("anna", &["status"])?;
        ensure!(code == Some(1) && words.contains("TG-1001"), "{code:?} {words}");
        Ok(())
    })
    .await
}

/// Waits until each server at `apis` sees both servers alive, or until none does if `heard` is false.
async fn both_are_heard(stand: &Stand, apis: &[SocketAddr], heard: bool) -> Result<()> {
    until("the servers' reachability is as expected", PATIENCE, || async {
        for api in apis {
            let members: Members = serde_json::from_str(&stand.get_at(*api, "/v1/members").await?)?;
            let all = members.servers.len() == 2 && members.servers.iter().all(|s| s.state == "alive");
            ensure!(all == heard, "{members:?}");
        }
        Ok(())
    })
    .await
    .with_context(|| stand.others[0].process.printed())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_ask_each_other_by_the_certificates_that_they_have_now() -> Result<()> {
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut stand = Stand::by_tls_on(Path::new(&remote.etcd.place("/cell"))).await?;
    stand.add_server(2)?;
    let (first, second) = (stand.api, stand.others[0].api);
    both_are_heard(&stand, &[first, second], true).await?;
    stand.change_certificates(&[], &["rotate", "--authority", "add"]).await?;
    pki::pki(&stand.file(""), &["rotate", "--authority", "use"])?;
    stand.change_certificates(&[], &["rotate", "--all"]).await?;
    stand.change_certificates(&[], &["rotate", "--authority", "drop"]).await?;
    // A new connection using the second server's original certificate would be rejected.
    stand.server.kill_nine()?;
    both_are_heard(&stand, &[second], false).await?;
    stand.restart_server()?;
    both_are_heard(&stand, &[first, second], true).await
}
