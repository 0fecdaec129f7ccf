//! The store on a real etcd: backend conformance, a server running on it, authentication, and commit latency.

#[cfg(feature = "slow")]
mod large_fleet;
#[cfg(feature = "slow")]
mod ownership;

use anyhow::{Context, Result, ensure};
use etcd_client::{AlarmAction, AlarmType};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_domain::Mono;
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{TestEtcd, Testbed, record_time, until, until_value};
use tidegate_harness::etcd::EtcdTls;
use tidegate_identity::ca::generate_key;
use tidegate_store::{Embedded, HealthMode, Op, Options, Store, StoreError, Txn, UnavailableReason, Urgency};
use tidegate_store_conformance::{CHECKS, ConformanceEnv};
use tidegate_store_etcd::{Etcd, EtcdAccess, EtcdLocation};
use tokio::runtime::Handle;

/// Conformance environment with access to etcd's compaction.
struct RealEnvironment {
    runtime: Handle,
    client: etcd_client::Client,
}
impl ConformanceEnv for RealEnvironment {
    fn timeout(&self) -> Duration {
        Duration::from_secs(10)
    }
    fn compact(&self) {
        let mut client = self.client.clone();
        let compact = async {
            let now = client.get("any", None).await?.header().map_or(0, etcd_client::ResponseHeader::revision);
            client.compact(now - 32, None).await
        };
        self.runtime.block_on(compact).expect("etcd compacts");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_conforms() -> Result<()> {
    let Some(cluster) = TestEtcd::start().await? else { return Ok(()) };
    let env = RealEnvironment { runtime: Handle::current(), client: cluster.client(0).await? };
    let checks = move || {
        for (i, (name, check)) in CHECKS.iter().enumerate() {
            let started = Instant::now();
            let store = cluster.open(&format!("/check-{i}"))?;
            check(&*store, &env);
            println!("{name}: {:?}", started.elapsed());
        }
        anyhow::Ok(())
    };
    tokio::task::spawn_blocking(checks).await?
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_survives_etcd_leader_loss_and_restarts_from_etcd() -> Result<()> {
    let Some(mut cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let mut testbed = Testbed::on_store(Path::new(&cluster.etcd.store_url("/cell"))).await?;
    testbed.tidegate(&["drain", "one", "--reason", "before the leader dies"])?;
    let leader = cluster.etcd.leader().await?;
    cluster.etcd.kill(leader).await;
    until("an intent is persisted again", TIMEOUT, || async {
        let out = testbed.cli(&["restore", "one", "--reason", "after the leader died"])?;
        let known = testbed.status().await?.drains.is_empty();
        ensure!(out.status.success() || known, "{}", String::from_utf8_lossy(&out.stderr));
        Ok(())
    })
    .await?;
    let before = testbed.status().await?.generation;
    testbed.server.sigkill()?;
    testbed.restart_server()?;
    testbed.await_healthy().await?;
    ensure!(testbed.status().await?.generation >= before, "the committed plan was lost");
    cluster.etcd.start(leader)?;
    testbed.verify_records()
}

/// Covers the procedure in docs/runbooks/store-full.md for freeing space without databases, and members that return
/// without their data.
#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn emptied_etcd_is_repopulated_with_current_state() -> Result<()> {
    let Some(cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let mut testbed = Testbed::with_three_servers(&cluster).await?;
    testbed.tidegate(&["drain", "one", "--reason", "it outlives its store"])?;
    testbed.await_share("one/a", |share| share == 0).await?;
    let before = testbed.status().await?.generation;
    let all = etcd_client::DeleteOptions::new().with_prefix();
    let gone = cluster.client(0).await?.delete("/cell/", Some(all)).await?.deleted();
    ensure!(gone > 10, "only {gone} keys were deleted");
    testbed.await_status("a plan is persisted again", |now| now.generation > before && now.drains.len() == 1).await?;
    testbed.server.sigkill()?;
    for mut other in std::mem::take(&mut testbed.others) {
        other.process.sigkill()?;
    }
    testbed.restart_server()?;
    testbed.await_healthy().await?;
    let now = testbed.status().await?;
    ensure!(now.generation > before && now.drains.len() == 1, "{now:?}");
    ensure!(testbed.share("one/a").await? == 0, "the drained region has weight again");
    testbed.verify_records()
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn emptied_etcd_does_not_revert_the_configuration() -> Result<()> {
    let Some(cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let testbed = Testbed::on_store(Path::new(&cluster.etcd.store_url("/emptied"))).await?;
    let first = testbed.status().await?;
    fs::create_dir_all(testbed.file("fleet/policy"))?;
    fs::write(testbed.file("fleet/policy.yaml"), crate::reloads::POLICY)?;
    fs::write(testbed.file("fleet/policy/test.rego"), crate::reloads::ALLOWS)?;
    testbed.tidegate(&["config", "reload", "--reason", "it outlives its store"])?;
    let before = testbed.status().await?;
    ensure!(before.policy != first.policy);
    cluster.client(0).await?.delete("/emptied/", Some(etcd_client::DeleteOptions::new().with_prefix())).await?;
    let now = until("a plan is persisted again", TIMEOUT, || async {
        let now = testbed.status().await?;
        ensure!(now.generation > before.generation, "{now:?}");
        Ok(now)
    })
    .await?;
    ensure!(now.policy == before.policy && now.fleet == before.fleet, "the startup configuration came back: {now:?}");
    testbed.verify_records()
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_starts_and_serves_while_etcd_is_at_its_quota() -> Result<()> {
    let Some(cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let mut testbed = Testbed::on_store(Path::new(&cluster.etcd.store_url("/cell"))).await?;
    let before = testbed.splits().await?;
    testbed.server.sigkill()?;
    let mut client = cluster.client(0).await?;
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, None).await?;
    ensure!(client.put("more", "", None).await.is_err(), "the alarm did not block writes");
    testbed.restart_server()?;
    let serves = until_value("the previous plan is served", || testbed.splits(), |splits| splits == before);
    serves.await.with_context(|| testbed.server.printed())?;
    client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, None).await?;
    until("a drain is accepted", TIMEOUT, || async { testbed.tidegate(&["drain", "one", "--reason", "room"]) }).await?;
    testbed.verify_records()
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quota_reserve_accepts_only_safety_writes() -> Result<()> {
    let Some(cluster) = TestEtcd::start().await? else { return Ok(()) };
    let mut location: EtcdLocation = cluster.etcd.store_url("/nearly-full").parse()?;
    // A freshly started cluster already exceeds this.
    location.access.quota = Some(1_000);
    let store = Etcd::open(location)?;
    let health = || async { Ok(store.health()) };
    until_value("the store is full", health, |now| now.mode == HealthMode::Full && now.reserve_wanted == 150).await?;
    let put = || Txn::of(vec![Op::put("a", "1")]);
    let refused = store.txn(put());
    ensure!(matches!(refused, Err(StoreError::Full { .. })), "{refused:?}");
    ensure!(matches!(store.put_blob(b"plan", Urgency::Ordinary), Err(StoreError::Full { .. })));
    store.put_blob(b"plan", Urgency::Safety)?;
    ensure!(store.txn(put().urgent())?.succeeded && store.get("a")?.is_some());
    ensure!(store.txn(Txn::of(vec![Op::delete("a")]))?.succeeded, "deletes must still be accepted");
    Ok(())
}

/// Creates a CA and a certificate valid for 127.0.0.1 and every harness slot, for both server and client use.
pub(crate) fn certificates(dir: &Path) -> Result<EtcdTls> {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa};
    let mut ca_issuer = CertificateParams::new(Vec::new())?;
    ca_issuer.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca_issuer.distinguished_name.push(DnType::CommonName, "etcd's authority");
    let ca_issuer = CertifiedIssuer::self_signed(ca_issuer, generate_key()?)?;
    let addresses = (0..16).flat_map(|slot| (1..=3).map(move |member| format!("127.18.{slot}.{member}")));
    let mut own = CertificateParams::new(addresses.chain(["127.0.0.1".to_owned()]).collect::<Vec<_>>())?;
    own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    own.distinguished_name.push(DnType::CommonName, "member");
    let key = generate_key()?;
    let certificate = own.signed_by(&key, &ca_issuer)?;
    let file = |name: &str, text: String| private(&dir.join(name), &text);
    Ok(EtcdTls {
        ca: file("ca.pem", ca_issuer.pem())?,
        certificate: file("member.pem", certificate.pem())?,
        key: file("member.key", key.serialize_pem())?,
    })
}

pub(crate) fn private(path: &Path, text: &str) -> Result<PathBuf> {
    fs::write(path, text)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    Ok(path.to_owned())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secured_etcd_requires_certificate_and_password() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let tls = certificates(dir.path())?;
    let Some(cluster) = TestEtcd::start_unlocked(Some(&tls)).await? else { return Ok(()) };
    let mut location: EtcdLocation = cluster.etcd.store_url("/prod/tidegate").parse()?;
    let etcdctl = |args: &[&str]| -> Result<()> {
        let mut command = Command::new(tidegate_e2e::process::etcdctl());
        let members: Vec<String> = location.members.iter().map(|m| format!("https://{m}")).collect();
        command.env("ETCDCTL_API", "3").arg(format!("--endpoints={}", members.join(",")));
        command.arg(format!("--cacert={}", tls.ca.display()));
        command.arg(format!("--cert={}", tls.certificate.display()));
        command.arg(format!("--key={}", tls.key.display()));
        let out = command.args(args).output()?;
        ensure!(out.status.success(), "{args:?}: {}", String::from_utf8_lossy(&out.stderr));
        Ok(())
    };
    // These commands follow the documented procedure for securing etcd.
    until("the members answer", TIMEOUT, || async { etcdctl(&["endpoint", "health"]) }).await?;
    etcdctl(&["user", "add", "root:of-all"])?;
    etcdctl(&["user", "add", "tidegate:of-one"])?;
    etcdctl(&["role", "add", "tidegate"])?;
    etcdctl(&["role", "grant-permission", "--prefix=true", "tidegate", "readwrite", "/prod/tidegate/"])?;
    etcdctl(&["user", "grant-role", "tidegate", "tidegate"])?;
    etcdctl(&["auth", "enable"])?;

    let reason = |location: &EtcdLocation| match Etcd::open(location.clone()) {
        Err(StoreError::Unavailable { reason, why, .. }) => Ok((reason, why)),
        other => anyhow::bail!("{other:?}"),
    };
    let (plain, _) = reason(&location)?;
    ensure!(plain == UnavailableReason::Unreachable, "plaintext was accepted: {plain:?}");
    location.access = EtcdAccess { ca: Some(tls.ca.clone()), ..EtcdAccess::default() };
    let (unknown, _) = reason(&location)?;
    ensure!(unknown == UnavailableReason::Unreachable, "no client certificate was required: {unknown:?}");
    location.access.certificate = Some(tls.certificate.clone());
    location.access.key = Some(tls.key.clone());
    location.access.user = Some(private(&dir.path().join("wrong"), "tidegate:of-none")?);
    let (denied, why) = reason(&location)?;
    ensure!(denied == UnavailableReason::Denied && why.contains("authentication failed"), "{denied:?} {why}");
    let user = private(&dir.path().join("user"), "tidegate:of-one\n")?;
    location.access.user = Some(user.clone());
    let store = Etcd::open(location.clone())?;
    store.txn(Txn::of(vec![Op::put("a", "1")]))?;
    let mut watch = store.watch("", 1)?;
    ensure!(watch.next().await?.changes.len() == 1);

    // This user has no access to another prefix.
    location.prefix = "/prod/other".to_owned();
    let (denied, why) = reason(&location)?;
    ensure!(denied == UnavailableReason::Denied && why.contains("permission denied"), "{denied:?} {why}");
    Ok(())
}

/// On a busy host, hashing the password can outlast etcd's own time limit for a request. etcd then reports a timeout,
/// but still adds the user. So this asks first, and adds the user only if etcd says that there is none.
async fn add_root_if_missing(mut admin: etcd_client::Client) -> Result<()> {
    let Err(error) = admin.user_get("root").await else { return Ok(()) };
    ensure!(error.to_string().contains("user name not found"), "{error}");
    admin.user_add("root", "secret", None).await?;
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_slower_than_a_read_timeout_succeeds() -> Result<()> {
    let Some(mut cluster) = TestEtcd::start().await? else { return Ok(()) };
    let user = private(&cluster.dir().join("user"), "root:secret")?;
    let etcd = &mut cluster.etcd;
    // Each login now takes about a second, as it does when many clients reconnect at once.
    etcd.add_flag("--bcrypt-cost=14");
    etcd.kill(0).await;
    etcd.start(0)?;
    let member = etcd.clients()[0].to_string();
    let mut admin = etcd_client::Client::connect([&member], None).await?;
    until("the member answers", TIMEOUT, || async { Ok(admin.clone().get("a", None).await.map(drop)?) }).await?;
    until("the user exists", 4 * TIMEOUT, || add_root_if_missing(admin.clone())).await?;
    admin.user_grant_role("root", "root").await?;
    admin.auth_enable().await?;
    let mut location: EtcdLocation = format!("etcd://{member}/slow").parse()?;
    location.access.user = Some(user);
    let store = tokio::time::timeout(TIMEOUT, Etcd::wait_for(location)).await??;
    etcd.kill(0).await;
    etcd.start(0)?;
    until("the store answers after a restart", TIMEOUT, || async { Ok(store.get("a").map(drop)?) }).await
}

/// Prints p50 and p99 latency of a controller-style commit, alternating between the two stores.
#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement: `cargo xtask bench timings`"]
async fn commit_latency_on_etcd_and_embedded() -> Result<()> {
    const ROUNDS: usize = 300;
    let _quiet = exclusive_host().await;
    let Some(cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let clock: tidegate_store::Clock = Arc::new(|| Mono(0));
    let embedded = Embedded::open(&cluster.dir().join("embedded"), Options::default(), clock)?;
    let etcd = cluster.open("/times")?;
    let mut times = [Vec::new(), Vec::new()];
    let entry = vec![7_u8; 2_000];
    for round in 0..ROUNDS {
        for (store, times) in [&embedded as &dyn Store, &*etcd].into_iter().zip(&mut times) {
            let ops = vec![
                Op::put(format!("journal/{round:016x}"), entry.clone()),
                Op::put("plan", vec![1; 32]),
                Op::put("term", vec![1; 8]),
                Op::put("end", vec![1; 40]),
            ];
            let started = Instant::now();
            ensure!(store.txn(Txn::of(ops))?.succeeded);
            times.push(started.elapsed());
        }
    }
    for (name, times) in ["embedded", "etcd, three members"].into_iter().zip(&mut times) {
        times.sort();
        println!("{name}: p50 {:?}, p99 {:?}", times[ROUNDS / 2], times[ROUNDS * 99 / 100]);
    }
    let slowest = times[1].last().context("rounds")?;
    record_time("etcd.slowest_commit_ms", *slowest);
    Ok(())
}
