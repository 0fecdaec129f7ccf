//! Three servers on a real etcd with mutual TLS. Parts of the control plane break one after another, and the readiness
//! model and `check` must name them.

use anyhow::{Context, Result, ensure};
use etcd_client::{AlarmAction, AlarmOptions, AlarmType};
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_api::checks::Checks;
use tidegate_api::{ItemKind, Protection, Readiness};
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{TestEtcd, Testbed, until, until_value};
use tidegate_identity::ca::CertificateAuthority;

const CONTROL_PLANE: &str = "apiVersion: tidegate/v1
kind: ControlPlane
name: ours
spec:
  servers: [one/a, two/b, outside/x]
  store: [one/a, two/b, outside/x]
  locations: { server-1: one/a, server-2: two/b, server-3: outside/x, m0: one/a, m1: two/b, m2: outside/x }
";

/// Waits until the items of `kind` give these protections against losing the providers `one` and `two`.
async fn await_items(testbed: &Testbed, api: SocketAddr, kind: ItemKind, expected: [Protection; 2]) -> Result<()> {
    until(&format!("the {} items are {expected:?}", kind.name()), TIMEOUT, || async {
        let readiness: Readiness = testbed.json_at(api, "/v1/readiness?local=true").await?;
        for (location, expected) in ["one", "two"].into_iter().zip(expected) {
            let loss = readiness.losses.iter().find(|loss| loss.location == location).context("no such loss")?;
            let items: Vec<_> = loss.items.iter().filter(|item| item.kind == kind).cloned().collect();
            ensure!(Protection::of(&items) == expected, "losing {location}: {items:?}");
        }
        Ok(())
    })
    .await
}

/// Waits until the check `name` is a warning that contains `text`.
async fn await_warning(testbed: &Testbed, api: SocketAddr, name: &str, text: &str) -> Result<()> {
    until(&format!("`{name}` warns"), TIMEOUT, || async {
        let checks: Checks = testbed.json_at(api, "/v1/checks").await?;
        let line = checks.checks.iter().find(|line| line.name == name).context("no such check")?;
        ensure!(line.grade == "warning" && line.found.contains(text), "{line:?}");
        Ok(())
    })
    .await
}

/// Runs `etcdctl` against the second member.
fn etcdctl(cluster: &TestEtcd, args: &[&str]) -> Result<String> {
    let endpoints = format!("--endpoints={}", cluster.etcd.clients()[1]);
    let output =
        Command::new(tidegate_e2e::process::etcdctl()).env("ETCDCTL_API", "3").arg(endpoints).args(args).output()?;
    ensure!(output.status.success(), "etcdctl {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Replaces the dead first member by the steps of docs/how-to/replace-etcd-member.md.
async fn replace_first_member(cluster: &mut TestEtcd) -> Result<()> {
    let list = etcdctl(cluster, &["member", "list"])?;
    let line = list.lines().find(|line| line.contains(", m0, ")).context("m0 is not listed")?;
    let fields: Vec<&str> = line.split(", ").collect();
    let &[id, _, _, peer_url, ..] = fields.as_slice() else { anyhow::bail!("unexpected line: {line}") };
    etcdctl(cluster, &["member", "remove", id])?;
    let peer_urls = format!("--peer-urls={peer_url}");
    // etcd refuses a new member until the others have been connected to each other for five seconds.
    until("etcd adds the member", TIMEOUT, || async { etcdctl(cluster, &["member", "add", "m0", &peer_urls]) }).await?;
    fs::remove_dir_all(cluster.dir().join("etcd-0"))?;
    cluster.etcd.add_flag("--initial-cluster-state=existing");
    cluster.etcd.start(0)
}

/// Gives `server` a certificate that expires in ten seconds. A server refuses to load one that has already expired.
fn let_certificate_expire(testbed: &Testbed, server: &str) -> Result<()> {
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())?;
    let issued_at = now + 10 - 86_400;
    let authority = CertificateAuthority::open(&testbed.file("pki"))?;
    authority.renew(&testbed.file(&format!("pki/{server}.pem")), issued_at, Some(1))?;
    Ok(())
}

/// Waits until a server other than the first leads, and returns its address.
async fn await_takeover(testbed: &Testbed) -> Result<SocketAddr> {
    until("another server leads", TIMEOUT, || async {
        for other in &testbed.others {
            if testbed.leader_at(other.api).await?.here {
                return Ok(other.api);
            }
        }
        anyhow::bail!("the first server still leads")
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_parts_of_the_control_plane_are_named() -> Result<()> {
    use Protection::{Protected, Unprotected};
    let Some(mut cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let store = cluster.etcd.store_url("/cell").into();
    let declare = |dir: &std::path::Path, _: &_| Ok(fs::write(dir.join("control-plane.yaml"), CONTROL_PLANE)?);
    let mut testbed = Testbed::edited(true, Some(store), declare).await?;
    until_value("the first server leads", || testbed.leader_at(testbed.api), |leader| leader.here).await?;
    testbed.add_server(2)?;
    testbed.add_server(3)?;
    let api = testbed.api;
    for kind in [ItemKind::Probers, ItemKind::Servers, ItemKind::Store, ItemKind::Certificates] {
        await_items(&testbed, api, kind, [Protected; 2]).await?;
    }
    if cluster.client(1).await?.status().await?.version() == "3.4.23" {
        await_warning(&testbed, api, "the store's version is supported", "m0 runs etcd 3.4.23").await?;
    }

    let _twins = [testbed.edge_as("twin").await?, testbed.edge_as("twin").await?];
    cluster.etcd.kill(0).await;
    // An election in etcd may move Tidegate's leader too, so each step asks a server for its own view.
    await_items(&testbed, api, ItemKind::Store, [Protected, Unprotected]).await?;
    await_warning(&testbed, api, "every member of the store answers", "m0").await?;
    await_warning(&testbed, api, "proxies, probers and servers have unique names", "proxy twin").await?;
    replace_first_member(&mut cluster).await?;
    await_items(&testbed, api, ItemKind::Store, [Protected; 2]).await?;

    let_certificate_expire(&testbed, "server-1")?;
    await_warning(&testbed, testbed.others[0].api, "every server's certificate lasts", "server-1: expired").await?;
    let leader = await_takeover(&testbed).await?;

    let mut client = cluster.client(1).await?;
    let mut options = AlarmOptions::new();
    options.with_member(client.status().await?.leader());
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, Some(options)).await?;
    until_value("status shows a full store", || testbed.status_at(leader), |status| status.store.starts_with("FULL"))
        .await?;
    await_items(&testbed, leader, ItemKind::Store, [Unprotected; 2]).await
}
