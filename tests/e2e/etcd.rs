//! The store on a real etcd: backend conformance, a server running on it, authentication, and commit latency.

use anyhow::{Context, Result, ensure};
use etcd_client::{AlarmAction, AlarmType};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_domain::{Millis, Mono};
use tidegate_e2e::parts::alone;
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Remote, Stand, until};
use tidegate_harness::etcd::Guard;
use tidegate_store::conformance::{Around, CHECKS};
use tidegate_store::{Embedded, HealthMode, Op, Options, Reason, Store, StoreError, Txn, Urgency};
use tidegate_store_etcd::{Access, Etcd, Place};
use tokio::runtime::Handle;

/// Conformance environment with real time and access to etcd's compaction.
struct Real {
    runtime: Handle,
    client: etcd_client::Client,
}
impl Around for Real {
    fn pass(&self, time: Millis) {
        self.runtime.block_on(tokio::time::sleep(Duration::from_millis(time.0)));
    }
    fn patience(&self) -> Duration {
        Duration::from_secs(10)
    }
    fn forget(&self) {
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
    let Some(remote) = Remote::start().await? else { return Ok(()) };
    let around = Real { runtime: Handle::current(), client: remote.client(0).await? };
    let checks = move || {
        for (i, (name, check)) in CHECKS.iter().enumerate() {
            let started = Instant::now();
            let store = remote.open(&format!("/check-{i}"))?;
            check(&*store, &around);
            println!("{name}: {:?}", started.elapsed());
        }
        anyhow::Ok(())
    };
    tokio::task::spawn_blocking(checks).await?
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_on_etcd_outlives_its_leader_and_starts_again_from_it() -> Result<()> {
    let Some(mut remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut stand = Stand::on_store(Path::new(&remote.etcd.place("/cell"))).await?;
    stand.tidegate(&["drain", "one", "--reason", "before the leader dies"])?;
    let leader = remote.etcd.leader().await?;
    remote.etcd.kill(leader).await;
    until("an intent is persisted again", PATIENCE, || async {
        let out = stand.cli(&["restore", "one", "--reason", "after the leader died"])?;
        let known = stand.status().await?.drains.is_empty();
        ensure!(out.status.success() || known, "{}", String::from_utf8_lossy(&out.stderr));
        Ok(())
    })
    .await?;
    let before = stand.status().await?.generation;
    stand.server.kill_nine()?;
    stand.restart_server()?;
    stand.whole().await?;
    ensure!(stand.status().await?.generation >= before, "the committed plan survived");
    remote.etcd.start(leader)?;
    stand.records_hold()
}

async fn is_left(stand: &Stand) -> Result<()> {
    let share = stand.share("one/a").await?;
    ensure!(share == 0, "{share}");
    Ok(())
}

/// Covers the procedure in docs/runbooks/store-full.md for freeing space without databases, and members that return
/// without their data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_etcd_that_is_emptied_under_its_servers_is_filled_with_what_stood() -> Result<()> {
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut stand = Stand::several(&remote).await?;
    stand.tidegate(&["drain", "one", "--reason", "it outlives its store"])?;
    until("the drained region has no weight", PATIENCE, || is_left(&stand)).await?;
    let before = stand.status().await?.generation;
    let all = etcd_client::DeleteOptions::new().with_prefix();
    let gone = remote.client(0).await?.delete("/cell/", Some(all)).await?.deleted();
    ensure!(gone > 10, "{gone} keys");
    until("a plan is persisted again", PATIENCE, || async {
        let now = stand.status().await?;
        ensure!(now.generation > before && now.drains.len() == 1, "{now:?}");
        Ok(())
    })
    .await?;
    stand.server.kill_nine()?;
    for mut other in std::mem::take(&mut stand.others) {
        other.process.kill_nine()?;
    }
    stand.restart_server()?;
    stand.whole().await?;
    let now = stand.status().await?;
    ensure!(now.generation > before && now.drains.len() == 1, "{now:?}");
    is_left(&stand).await?;
    stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_etcd_brings_no_configuration_of_before_back() -> Result<()> {
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let stand = Stand::on_store(Path::new(&remote.etcd.place("/emptied"))).await?;
    let first = stand.status().await?;
    fs::create_dir_all(stand.file("fleet/policy"))?;
    fs::write(stand.file("fleet/policy.yaml"), crate::reloads::POLICY)?;
    fs::write(stand.file("fleet/policy/test.rego"), crate::reloads::ALLOWS)?;
    stand.tidegate(&["config", "reload", "--reason", "it outlives its store"])?;
    let before = stand.status().await?;
    ensure!(before.policy != first.policy);
    remote.client(0).await?.delete("/emptied/", Some(etcd_client::DeleteOptions::new().with_prefix())).await?;
    let now = until("a plan is persisted again", PATIENCE, || async {
        let now = stand.status().await?;
        ensure!(now.generation > before.generation, "{now:?}");
        Ok(now)
    })
    .await?;
    ensure!((&now.policy, &now.fleet) == (&before.policy, &before.fleet), "the startup configuration came back: {now:?}");
    stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_starts_and_serves_while_etcd_is_at_its_quota() -> Result<()> {
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut stand = Stand::on_store(Path::new(&remote.etcd.place("/cell"))).await?;
    let before = stand.splits().await?;
    stand.server.kill_nine()?;
    let mut client = remote.client(0).await?;
    client.alarm(AlarmAction::Activate, AlarmType::Nospace, None).await?;
    ensure!(client.put("more", "", None).await.is_err(), "the alarm did not block writes");
    stand.restart_server()?;
    let serves = until("the previous plan is served", PATIENCE, || async {
        ensure!(stand.splits().await? == before);
        Ok(())
    });
    serves.await.with_context(|| stand.server.printed())?;
    client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, None).await?;
    until("an intent is persisted again", PATIENCE, || async { stand.tidegate(&["drain", "one", "--reason", "room"]) }).await?;
    stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_part_of_the_quota_is_for_safety_moves() -> Result<()> {
    let Some(remote) = Remote::start().await? else { return Ok(()) };
    let mut place: Place = remote.etcd.place("/nearly-full").parse()?;
    // A freshly started cluster already exceeds this.
    place.access.quota = Some(1_000);
    let store = Etcd::open(place)?;
    until("the store reports that it is full", PATIENCE, || async {
        let health = store.health();
        ensure!(health.mode == HealthMode::Full && health.reserve_wanted == 150, "{health:?}");
        Ok(())
    })
    .await?;
    let put = || Txn::of(vec![Op::put("a", "1")]);
    let refused = store.txn(put());
    ensure!(matches!(refused, Err(StoreError::Full { .. })), "{refused:?}");
    ensure!(matches!(store.put_blob(b"plan", Urgency::Ordinary), Err(StoreError::Full { .. })));
    store.put_blob(b"plan", Urgency::Safety)?;
    ensure!(store.txn(put().urgent())?.succeeded && store.get("a")?.is_some());
    ensure!(store.txn(Txn::of(vec![Op::delete("a")]))?.succeeded, "deletes are still accepted");
    Ok(())
}

/// Creates a CA and a certificate valid for every harness slot, for both server and client use.
fn certificates(dir: &Path) -> Result<Guard> {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
    let mut authority = CertificateParams::new(Vec::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "etcd's authority");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let addresses = (0..16).flat_map(|slot| (1..=3).map(move |member| format!("127.18.{slot}.{member}")));
    let mut own = CertificateParams::new(addresses.collect::<Vec<_>>())?;
    own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    own.distinguished_name.push(DnType::CommonName, "member");
    let key = KeyPair::generate()?;
    let certificate = own.signed_by(&key, &authority)?;
    let file = |name: &str, text: String| private(&dir.join(name), &text);
    Ok(Guard {
        ca: file("ca.pem", authority.pem())?,
        certificate: file("member.pem", certificate.pem())?,
        key: file("member.key", key.serialize_pem())?,
    })
}

fn private(path: &Path, text: &str) -> Result<PathBuf> {
    fs::write(path, text)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    Ok(path.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guarded_etcd_wants_certificate_and_password() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let guard = certificates(dir.path())?;
    let Some(remote) = Remote::beside(Some(&guard)).await? else { return Ok(()) };
    let mut place: Place = remote.etcd.place("/prod/tidegate").parse()?;
    let etcdctl = |args: &[&str]| -> Result<()> {
        let mut command = Command::new("etcdctl");
        let members: Vec<String> = place.members.iter().map(|m| format!("https://{m}")).collect();
        command.env("ETCDCTL_API", "3").arg(format!("--endpoints={}", members.join(",")));
        command.arg(format!("--cacert={}", guard.ca.display()));
        command.arg(format!("--cert={}", guard.certificate.display()));
        command.arg(format!("--key={}", guard.key.display()));
        let out = command.args(args).output()?;
        ensure!(out.status.success(), "{args:?}: {}", String::from_utf8_lossy(&out.stderr));
        Ok(())
    };
    // Follows the documented procedure.
    until("the members answer", PATIENCE, || async { etcdctl(&["endpoint", "health"]) }).await?;
    etcdctl(&["user", "add", "root:of-all"])?;
    etcdctl(&["user", "add", "tidegate:of-one"])?;
    etcdctl(&["role", "add", "tidegate"])?;
    etcdctl(&["role", "grant-permission", "--prefix=true", "tidegate", "readwrite", "/prod/tidegate/"])?;
    etcdctl(&["user", "grant-role", "tidegate", "tidegate"])?;
    etcdctl(&["auth", "enable"])?;

    let reason = |place: &Place| match Etcd::open(place.clone()) {
        Err(StoreError::Unavailable { reason, why, .. }) => Ok((reason, why)),
        other => anyhow::bail!("{other:?}"),
    };
    let (plain, _) = reason(&place)?;
    ensure!(plain == Reason::Unreachable, "plaintext was accepted: {plain:?}");
    place.access = Access { ca: Some(guard.ca.clone()), ..Access::default() };
    let (unknown, _) = reason(&place)?;
    ensure!(unknown == Reason::Unreachable, "no client certificate was required: {unknown:?}");
    place.access.certificate = Some(guard.certificate.clone());
    place.access.key = Some(guard.key.clone());
    place.access.user = Some(private(&dir.path().join("wrong"), "tidegate:of-none")?);
    let (denied, why) = reason(&place)?;
    ensure!(denied == Reason::Denied && why.contains("authentication failed"), "{denied:?} {why}");
    let user = private(&dir.path().join("user"), "tidegate:of-one\n")?;
    place.access.user = Some(user.clone());
    let store = Etcd::open(place.clone())?;
    store.txn(Txn::of(vec![Op::put("a", "1")]))?;
    let mut watch = store.watch("", 1)?;
    ensure!(watch.next().await?.changes.len() == 1);

    // This user has no access to another prefix.
    place.prefix = "/prod/other".to_owned();
    let (denied, why) = reason(&place)?;
    ensure!(denied == Reason::Denied && why.contains("permission denied"), "{denied:?} {why}");
    Ok(())
}

/// Prints p50 and p99 latency of a controller-style commit, alternating between the two stores.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_commit_takes_on_etcd_and_embedded() -> Result<()> {
    const ROUNDS: usize = 300;
    let _quiet = alone().await;
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let clock: tidegate_store::Clock = Arc::new(|| Mono(0));
    let embedded = Embedded::open(&remote.dir().join("embedded"), Options::default(), clock)?;
    let etcd = remote.open("/times")?;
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
    ensure!(*slowest < Duration::from_secs(2), "a commit took {slowest:?}");
    Ok(())
}
