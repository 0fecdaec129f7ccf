//! Tests of alert delays and limits, flag validation, and delivery to failing Alertmanagers.

use crate::alerting::rules::{Rule, of_catalogue, shipped};
use crate::alerting::tracker::{Alert, AlertTracker, MAX_PER_RULE};
use crate::alerting::{AlertmanagerFlags, Paging};
use crate::runtime::ModelWatch;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tidegate_conditions::alerts::Key;
use tidegate_controller::Now;
use tidegate_domain::{Millis, Mono, Wall};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

fn at(ms: u64) -> Now {
    Now { mono: Mono(ms * 1_000_000), wall: Wall(1_800_000_000_000 + i64::try_from(ms).unwrap()) }
}

fn key(class: usize) -> Key {
    Key { rule: "TidegateShedding", labels: [("class", format!("c{class}"))].into() }
}

fn flags(addresses: &[&str]) -> AlertmanagerFlags {
    AlertmanagerFlags { alertmanagers: addresses.iter().map(|&url| url.into()).collect(), ..Default::default() }
}

fn no_model() -> ModelWatch {
    ModelWatch::new(&tokio::sync::watch::Sender::new(None))
}

fn tracker() -> AlertTracker {
    AlertTracker::new("server-1".to_owned(), shipped().unwrap())
}

fn update(tracker: &mut AlertTracker, classes: std::ops::Range<usize>, ms: u64) -> Vec<Alert> {
    tracker.update(classes.map(|c| (key(c), "sheds".to_owned())).collect(), at(ms));
    tracker.alerts(at(ms).mono)
}

/// Every alert that the server sends agrees with its Prometheus rule, and has a description without templates, and a runbook.
#[test]
fn every_alert_has_its_rule_and_its_runbook() {
    let (rules, root) = (shipped().unwrap(), Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    let sent = of_catalogue().unwrap();
    assert!(sent.len() > 10, "{sent:?}");
    let released = include_str!("../../../crates/api/src/conditions/names-0.3.0.txt");
    for (name, rule) in &sent {
        if rules.contains_key(name) || released.lines().any(|line| line == name) {
            assert_eq!(rules.get(name), Some(rule), "{name}");
        }
        let Rule { severity, description, runbook, .. } = rule;
        assert!(["page", "ticket"].contains(&severity.as_str()), "{name}: {severity}");
        assert!(!description.contains("{{") && root.join(runbook).is_file(), "{name}: {description} {runbook}");
    }
}

/// The rule `TidegateShedding` has a 15 s delay.
#[test]
fn alert_fires_after_delay_then_resolves() {
    let mut tracker = tracker();
    assert_eq!(shipped().unwrap()["TidegateShedding"].delay, Millis(15_000));
    assert!(update(&mut tracker, 0..1, 0).is_empty() && update(&mut tracker, 0..1, 14_999).is_empty());
    let sent = update(&mut tracker, 0..1, 15_000);
    assert_eq!((sent.len(), &sent[0].ends_at), (1, &None));
    let label = |name| sent[0].labels[name].as_str();
    assert_eq!((label("severity"), label("server"), label("class")), ("page", "server-1", "c0"));
    assert_eq!(sent[0].annotations["runbook"], "docs/runbooks/shedding.md");
    let ended = update(&mut tracker, 0..0, 20_000);
    assert_eq!(ended[0].ends_at.as_deref(), Some("2027-01-15T08:00:20Z"));
    assert_eq!(update(&mut tracker, 0..0, 319_000).len(), 1, "a reconnecting Alertmanager learns that it resolved");
    assert!(update(&mut tracker, 0..0, 320_000).is_empty());
    // A recurring alert restarts its delay, and one that ends during the delay is never sent.
    assert!(update(&mut tracker, 0..1, 400_000).is_empty() && update(&mut tracker, 0..0, 414_000).is_empty());
}

#[test]
fn excess_alerts_are_replaced_by_a_count() {
    let mut tracker = tracker();
    update(&mut tracker, 500..500 + MAX_PER_RULE, 0);
    let sent = update(&mut tracker, 0..9_000, 1_000);
    assert!(sent.is_empty());
    let sent = update(&mut tracker, 0..9_000, 16_000);
    assert_eq!(sent.len(), MAX_PER_RULE + 1);
    let old = |alert: &&Alert| alert.labels.get("class").is_some_and(|c| (500..550).any(|n| *c == format!("c{n}")));
    assert_eq!(sent.iter().filter(old).count(), MAX_PER_RULE, "alerts already sent keep being sent");
    let more = sent.last().unwrap();
    assert!(more.labels["more"] == "yes" && more.annotations["summary"].contains("8950 more"), "{more:?}");
}

#[test]
fn invalid_flags_are_rejected_with_a_hint() {
    let check = |address: &str, insecure| flags(&[address]).check(insecure).map_err(|error| format!("{error:#}"));
    assert_eq!(check("http://127.0.0.1:9093", false), Ok(()));
    assert_eq!(check("http://10.0.0.1:9093", true), Ok(()));
    for (address, hint) in [
        ("http://10.0.0.1:9093", "--insecure-plaintext"),
        ("10.0.0.1:9093", "https://HOST:9093"),
        ("ftp://10.0.0.1", "https://HOST:9093"),
        ("https://me:secret@10.0.0.1:9093", "--alertmanager-user"),
    ] {
        let why = check(address, false).unwrap_err();
        assert!(why.contains(hint) && !why.contains("secret"), "{why}");
    }
    let user = AlertmanagerFlags { alertmanager_user: Some("/nowhere".into()), ..flags(&["http://127.0.0.1:9093"]) };
    assert!(format!("{:#}", user.check(false).unwrap_err()).contains("/nowhere"));
}

/// A fake Alertmanager that returns 200, or 503 while the returned flag is set, and counts accepted requests.
async fn fake_alertmanager() -> (String, Arc<AtomicBool>, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, failing, accepted) =
        (listener.local_addr().unwrap(), Arc::new(AtomicBool::new(true)), Arc::default());
    let (is_failing, count): (_, Arc<AtomicUsize>) = (Arc::clone(&failing), Arc::clone(&accepted));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (mut part, mut request) = ([0; 4_096], Vec::new());
            while let Ok(read @ 1..) = stream.read(&mut part).await {
                request.extend_from_slice(&part[..read]);
                // Headers and body may arrive separately. No alert is active, so the body is an empty list.
                if !request.ends_with(b"[]") {
                    continue;
                }
                request.clear();
                let failing = is_failing.load(Ordering::Relaxed);
                count.fetch_add(usize::from(!failing), Ordering::Relaxed);
                let status = if failing { "503 Service Unavailable" } else { "200 OK" };
                let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 4\r\n\r\nword");
                let _ = stream.write_all(answer.as_bytes()).await;
            }
        }
    });
    (format!("http://{address}/"), failing, accepted)
}

#[tokio::test]
async fn hung_alertmanager_does_not_block_others() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, failing, accepted) = fake_alertmanager().await;
    let hangs = format!("http://{}", silent.local_addr().unwrap());
    let paging = Arc::new(Paging::new("server-1", &flags(&[&hangs, &address]), || at(0)));
    let errors = || paging.statuses().into_iter().map(|p| p.error).collect::<Vec<_>>();
    let running = tokio::spawn(Arc::clone(&paging).run(no_model(), |_| Vec::new()));
    let until = async |what: &dyn Fn(&[Option<String>]) -> bool| {
        let attempt = || std::future::ready(what(&errors()).then_some(()));
        let waited = tidegate_wait::until_some("the expected errors", Duration::from_secs(20), attempt).await;
        assert!(waited.is_ok(), "{:?}", errors());
    };
    until(&|f| f[1].as_ref().is_some_and(|why| why.starts_with("HTTP 503 Service Unavailable word"))).await;
    assert!(paging.page().ends_with("\ntidegate_alertmanagers_failing 2\n"), "{}", paging.page());
    failing.store(false, Ordering::Relaxed);
    until(&|f| f[1].is_none()).await;
    assert_eq!(accepted.load(Ordering::Relaxed), 1, "an empty list is sent too");
    until(&|f| f[0].as_ref().is_some_and(|why| why.contains("timed out"))).await;
    assert!(errors()[1].is_none() && !running.is_finished());
    running.abort();
}

#[tokio::test]
async fn tenant_and_token_are_sent_once_the_token_file_appears() {
    use std::os::unix::fs::PermissionsExt;
    let (listener, dir) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::tempdir().unwrap());
    let (file, (sender, mut requests)) = (dir.path().join("token"), tokio::sync::mpsc::unbounded_channel());
    let mut flags = AlertmanagerFlags {
        alertmanager_token: Some(file.clone()),
        alertmanager_tenant: Some("team-a".to_owned()),
        ..flags(&[&format!("http://{}/alertmanager", listener.local_addr().unwrap())])
    };
    let record = move |headers: http::HeaderMap| async move { sender.send(headers).unwrap() };
    let routes = axum::Router::new().route("/alertmanager/api/v2/alerts", axum::routing::post(record));
    tokio::spawn(axum::serve(listener, routes).into_future());
    flags.check(false).expect("a missing token does not stop the server");
    let paging = Arc::new(Paging::new("server-1", &flags, || at(0)));
    tokio::spawn(Arc::clone(&paging).run(no_model(), |_| Vec::new()));
    let received = tokio::time::timeout(Duration::from_secs(30), async {
        while !paging.statuses()[0].error.as_ref().is_some_and(|why| why.starts_with("--alertmanager-token")) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        std::fs::write(&file, "t0ken\r\n").unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o440)).unwrap();
        requests.recv().await.unwrap()
    });
    let headers = received.await.unwrap();
    assert!(headers["authorization"] == "Bearer t0ken" && headers["x-scope-orgid"] == "team-a", "{headers:?}");
    for tenant in ["", "a|b", "a\r\nx-other: 1"] {
        flags.alertmanager_tenant = Some(tenant.to_owned());
        assert!(flags.check(false).unwrap_err().to_string().contains("one tenant"), "{tenant}");
    }
}

#[test]
fn payload_matches_alertmanager_format() {
    let mut tracker = AlertTracker::new("server-1".to_owned(), BTreeMap::new());
    let sent = update(&mut tracker, 0..1, 0);
    let text = "{\"labels\":{\"alertname\":\"TidegateShedding\",\"class\":\"c0\",\"server\":\"server-1\"},\
                \"annotations\":{\"summary\":\"server-1: sheds\"}}";
    assert_eq!(serde_json::to_string(&sent[0]).unwrap(), text);
    let ended = update(&mut tracker, 0..0, 1);
    assert!(serde_json::to_string(&ended[0]).unwrap().ends_with("\"endsAt\":\"2027-01-15T08:00:00Z\"}"));
}

#[test]
fn alert_summary_is_escaped() {
    let mut tracker = AlertTracker::new("server-1".to_owned(), BTreeMap::new());
    tracker.update([(key(0), "a\n\x1b[2Jb".to_owned())].into(), at(0));
    assert_eq!(tracker.alerts(at(0).mono)[0].annotations["summary"], r"server-1: a\n\u001b[2Jb");
}
