//! Tests of `dev` beyond the tutorial: conflicts, edits, crashes and restarts.

use super::{FAST_RULES, TIMEOUT, User, has_curl};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use tidegate_e2e::{skip, until, until_true};
use tokio::net::UdpSocket;

const FLEET: &str = "fleet/fleet.yaml";
const DNS: &str = "\
apiVersion: tidegate/v1
kind: DnsName
name: www.gslb.test
spec: { groups: [{ edge: 1 }, { reserve: 1 }] }
---
apiVersion: tidegate/v1
kind: DnsZone
name: gslb.test
spec: { servers: [{ name: dns-1, host: ns1.gslb.test, addresses: [127.0.0.1] }] }
";
/// A query for the A records of `www.gslb.test`, without EDNS.
const QUERY: &[u8] = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x03www\x04gslb\x04test\0\0\x01\0\x01";

fn report(user: &User) -> Result<Value> {
    Ok(serde_json::from_str(&user.read("fleet/.tidegate/dev.json")?)?)
}

fn pids(report: &Value, role: Option<&str>) -> Vec<u64> {
    let all = report["processes"].as_array().into_iter().flatten();
    all.filter(|line| role.is_none_or(|role| line["role"] == role)).filter_map(|line| line["pid"].as_u64()).collect()
}

/// An orphan stays a zombie until init reaps it.
fn has_exited(pid: u64) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).map_or(true, |stat| stat.contains(") Z "))
}

#[tokio::test]
async fn dev_refuses_taken_ports_and_public_addresses() -> Result<()> {
    let user = User::new()?;
    user.run(&format!("tidegate init fleet --yes --port {}", user.port)).await?;
    for (offset, error) in [(0, "pass --free-ports"), (4, "for prober `prober-1`")] {
        let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, user.port + offset))?;
        user.expect_error("tidegate dev fleet", error).await?;
    }
    user.expect_error("tidegate dev fleet --state-dir fleet/state", "read as part of the fleet").await?;
    user.expect_error("tidegate dev fleet --state-dir .", "holds other files").await?;
    user.write(FLEET, &user.read(FLEET)?.replace("gossip: \"127.0.0.1", "gossip: \"0.0.0.0"))?;
    user.expect_error("tidegate dev fleet", "only on loopback").await
}

#[tokio::test]
async fn dev_survives_edits_and_crashes_and_leaves_no_child() -> Result<()> {
    if !has_curl() {
        return skip("this test needs curl");
    }
    let user = User::new()?;
    user.run(&format!("tidegate init fleet --yes --port {}", user.port)).await?;
    user.run("tidegate context set prod --server http://127.0.0.1:1 && tidegate context use prod").await?;
    let mut dev = user.start("tidegate dev fleet --free-ports").await?;
    let (first, token) = (report(&user)?, user.read("fleet/.tidegate/admin.token")?);
    ensure!(
        dev.printed().contains("tidegate context use dev") && user.run("tidegate context current").await? == "prod\n"
    );
    user.expect_error("tidegate dev fleet", &format!("already running on fleet/.tidegate as process {}", first["pid"]))
        .await?;
    for file in ["admin.token", "viewer.token", "tokens", "gossip.key", "dev.json"] {
        ensure!(user.home.path().join("fleet/.tidegate").join(file).metadata()?.permissions().mode() & 0o777 == 0o600);
    }
    let viewer = "tidegate --context dev --token-file fleet/.tidegate/viewer.token";
    user.run(&format!("{viewer} status")).await?;
    user.expect_error(&format!("{viewer} drain aws --reason test"), "role").await?;

    user.write("fleet/rules.yaml", FAST_RULES)?;
    user.run("tidegate --context dev config apply fleet --yes --at-once --reason test").await?;
    let prober = pids(&first, Some("prober"))[0];
    user.run(&format!("kill -KILL {prober}")).await?;
    until_true("a new prober", || report(&user).is_ok_and(|now| !pids(&now, None).contains(&prober))).await?;
    let children = pids(&report(&user)?, None);
    ensure!(children.len() == 8 && !children.iter().copied().any(has_exited), "{}", dev.printed());
    dev.sigkill()?;
    until_true("the children exit", || children.iter().copied().all(has_exited)).await?;
    user.expect_error("tidegate --context dev status", "there is no context `dev`").await?;

    let edited = user.read(FLEET)?.replace("permitted: [DE, NL, IE]", "permitted: [NL, IE]");
    let edited = edited.replace("    edge: {", "    second: { area: main, jurisdiction: NL }\n    edge: {");
    user.write(FLEET, &edited.replace("address: 127.0.0.1", "address: 0.0.0.0"))?;
    let mut dev = user.start("tidegate dev fleet --api-port 0").await?;
    let second = report(&user)?;
    ensure!(second["context"] == "dev" && user.read("fleet/.tidegate/admin.token")? == token, "{second}");
    ensure!(second["listeners"]["edge"]["public"] == format!("127.0.0.1:{}", user.port), "{second}");
    let address = second["listeners"]["second"]["public"].as_str().context("no second edge")?;
    user.until_prints(&format!("curl -s -d body http://{address}/"), "Hello from gcp/europe-west4").await?;
    dev.signal(Signal::SIGTERM)?;
    ensure!(dev.wait_for_exit(TIMEOUT).await?.success() && pids(&second, None).into_iter().all(has_exited));
    ensure!(report(&user).is_err() && !user.run("tidegate context list").await?.contains("dev"));
    Ok(())
}

/// Waits until the DNS server at `server` answers [`QUERY`] with `address`.
async fn until_resolves(server: &str, address: Ipv4Addr) -> Result<()> {
    until(&format!("the name leads to {address}"), TIMEOUT, || async {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        socket.send_to(QUERY, server).await?;
        let mut buffer = [0; 512];
        let length = tokio::time::timeout(Duration::from_secs(1), socket.recv(&mut buffer)).await??;
        // The address is the end of the response's only record.
        let response = &buffer[..length];
        ensure!(response.ends_with(&address.octets()), "{response:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn dev_starts_a_dns_server_that_leads_to_its_live_proxies() -> Result<()> {
    let user = User::new()?;
    user.run(&format!("tidegate init fleet --yes --port {}", user.port)).await?;
    let groups =
        "    reserve: { area: main, jurisdiction: NL, addresses: [127.0.0.3] }\n    edge: { addresses: [127.0.0.2],";
    user.write(FLEET, &user.read(FLEET)?.replace("    edge: {", groups))?;
    user.write("fleet/dns.yaml", DNS)?;
    let dev = user.start("tidegate dev fleet --api-port 0").await?;
    let started = report(&user)?;
    ensure!(started["listeners"]["edge"]["public"] == format!("127.0.0.2:{}", user.port), "{started}");
    let processes = started["processes"].as_array().context("no processes")?;
    let process = |name: &str| processes.iter().find(|line| line["name"] == name).context(name.to_owned());
    let server = process("dns-1")?["address"].as_str().context("no address")?;
    let dig = format!("dig +short @{} www.gslb.test", server.replace(':', " -p "));
    ensure!(dev.printed().contains(&dig), "{}", dev.printed());

    until_resolves(server, Ipv4Addr::new(127, 0, 0, 2)).await?;
    let proxy = &process("edge")?["pid"];
    user.run(&format!("kill -STOP {proxy}")).await?;
    until_resolves(server, Ipv4Addr::new(127, 0, 0, 3)).await?;
    user.run(&format!("kill -CONT {proxy}")).await?;
    Ok(())
}
