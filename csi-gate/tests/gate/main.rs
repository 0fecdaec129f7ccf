//! Runs `csi-gate` between a test that acts as the kubelet and a fake driver. The tests need root, and otherwise skip.
#![cfg(test)]

mod fakes;
mod node;

use fakes::frame;
use node::{Node, OTHER_POD, POD, isolated, until};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use tonic::{Code, Status};

#[track_caller]
fn assert_refused(result: Result<(), Status>, code: Code, reason: &str) {
    let status = result.unwrap_err();
    assert!(status.code() == code && status.message().contains(reason), "{status}");
}

#[track_caller]
fn assert_read_only(path: &Path) {
    assert_eq!(fs::write(path, "x").unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem, "{}", path.display());
}

#[tokio::test]
async fn calls_pass_unchanged_with_their_errors_and_trailers() {
    if !isolated() {
        return;
    }
    let node = Node::new().await;
    node.world().data = None;
    let _proxy = node.proxy().await;
    for method in ["NodeGetVolumeStats", "NodeStageVolume", "NodePublishVolume", "NodeUnpublishVolume"] {
        for volume in ["plain", "early", "late"] {
            let mut request = node.request(method, POD, volume);
            request.secret = request.secret.repeat(10_000);
            let proxied = node.send("gate.sock", method, frame(&request)).await;
            assert!(node.world().calls.contains(&(method.to_owned(), frame(&request))), "{method} {volume}");
            assert!(proxied == node.send("driver.sock", method, frame(&request)).await, "{method} {volume}");
        }
    }
    let (headers, ..) = node.send("gate.sock", "NodePublishVolume", "garbage".into()).await;
    assert_eq!(Status::from_header_map(&headers).unwrap().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn managed_volume_needs_a_watchdog_the_current_token_and_a_lease() {
    if !isolated() {
        return;
    }
    let node = Node::new().await;
    let _proxy = node.proxy().await;
    assert_refused(node.call("Publish", POD, "ledger").await, Code::FailedPrecondition, "no watchdog");
    let _watchdog = node.watchdog().await;
    let mut block = node.request("NodePublishVolume", POD, "ledger");
    block.publish_capability = vec![0x0a, 0];
    assert_refused(node.call_with("NodePublishVolume", &block).await, Code::FailedPrecondition, "block device");
    node.world().epoch = 2;
    for verb in ["Stage", "Publish"] {
        assert_refused(node.call(verb, POD, "ledger").await, Code::FailedPrecondition, "that epoch has ended");
    }
    node.world().watches_stalled = true;
    node.world().claims.extend([("plain", Some(0)), ("new", Some(2))]);
    assert_refused(node.call("Publish", POD, "plain").await, Code::FailedPrecondition, "does not hold");
    node.world().servers_down = true;
    assert_refused(node.call("Publish", POD, "new").await, Code::FailedPrecondition, "no server grants a lease");
    assert!(node.world().calls.iter().all(|(method, _)| method == "GetPluginInfo"));

    // Velero restores into a temporary claim, to which it copies the labels of the real one.
    node.world().claims.insert("velero-restore", Some(0));
    node.call("Publish", OTHER_POD, "velero-restore").await.unwrap();

    // The cache has seen neither the new token nor the new volume.
    node.world().servers_down = false;
    node.world().claims.insert("ledger", Some(2));
    for (verb, volume) in [("Stage", "ledger"), ("Publish", "ledger"), ("Publish", "new")] {
        node.call(verb, POD, volume).await.unwrap();
    }
}

#[tokio::test]
async fn unmanaged_volumes_unpublish_and_unstage_pass_with_everything_down() {
    if !isolated() {
        return;
    }
    let node = Node::new().await;
    let (mut watchdog, _proxy) = (node.watchdog().await, node.proxy().await);
    node.call("Publish", POD, "ledger").await.unwrap();
    until("the claims are cached", || node.world().claim_watches > 1).await;
    watchdog.kill().await.unwrap();
    node.world().api_down = true;
    node.world().servers_down = true;
    let inline = format!("csi-{}", "a".repeat(64));
    for (verb, volume) in [("Stage", "plain"), ("Publish", "plain"), ("Publish", &inline), ("Unpublish", "plain")] {
        node.call(verb, OTHER_POD, volume).await.unwrap();
    }
    assert_refused(node.call("Publish", POD, "unseen").await, Code::Unavailable, "unknown whether");
    node.call("Unpublish", POD, "ledger").await.unwrap();
    node.call("Unstage", POD, "ledger").await.unwrap();
    node.world().servers_down = false;
    until("the release is retried", || !node.world().releases.is_empty()).await;
}

#[tokio::test]
async fn watchdog_kills_a_writer_with_an_open_descriptor_after_the_proxy_dies() {
    if !isolated() {
        return;
    }
    let node = Node::new().await;
    let (_watchdog, mut proxy) = (node.watchdog().await, node.proxy().await);
    node.call("Publish", POD, "ledger").await.unwrap();
    node.call("Publish", OTHER_POD, "plain").await.unwrap();
    let (mut writer, mut bystander) = (node.writer(POD, "ledger").await, node.writer(OTHER_POD, "plain").await);
    let (target, directory, file) = (node.target(POD, "ledger"), node.subpath(0, "sub"), node.subpath(1, "ledger"));
    let written = || fs::metadata(node.data().join("ledger")).unwrap().len();
    until("the writer writes", || written() > 0).await;

    proxy.kill().await.unwrap();
    writer.killed().await;
    let last = written();
    for path in [target.join("ledger"), directory.join("new"), file] {
        assert_read_only(&path);
    }
    assert!(target.with_file_name("vol_data.json").exists(), "the kubelet needs this file to unpublish");
    let append = format!("(echo x >> {}/ledger) 2>/dev/null || true", target.display());
    let mut restarted = node.container(POD, &append, &append).await;
    assert!(written() == last && bystander.is_running());

    // With a lease again, the container restarts once more, on the real volume.
    let _proxy = node.proxy().await;
    restarted.killed().await;
    until("the volume is uncovered", || target.join("ledger").exists()).await;
    assert!(bystander.is_running());
}

#[tokio::test]
async fn restarted_proxy_keeps_the_writer_and_releases_after_the_last_unpublish() {
    if !isolated() {
        return;
    }
    let node = Node::new().await;
    let (_watchdog, mut proxy) = (node.watchdog().await, node.proxy().await);
    node.call("Publish", POD, "ledger").await.unwrap();
    node.call("Publish", OTHER_POD, "ledger").await.unwrap();
    let mut writer = node.writer(POD, "ledger").await;
    proxy.kill().await.unwrap();
    let _proxy = node.proxy().await;
    node.call("Unpublish", OTHER_POD, "ledger").await.unwrap();
    node.renewals(9).await;
    // A container outlives the unpublish of a pod that was deleted by force.
    node.call("Unpublish", POD, "ledger").await.unwrap();
    node.renewals(2).await;
    assert!(writer.is_running() && node.world().releases.is_empty());
    writer.stop().await;
    until("the session is released", || !node.world().releases.is_empty()).await;
    let session = node.world().releases[0].clone();
    assert!(session.starts_with("n1/") && node.world().renewals.iter().all(|id| *id == session));
    node.call("Publish", OTHER_POD, "ledger").await.unwrap();
    assert_ne!(node.world().renewals.last(), Some(&session));
    assert_eq!(node.world().unprotected_renewals, 0);
}

#[tokio::test]
async fn witnesses_extend_a_lease_but_revive_none() {
    if !isolated() {
        return;
    }
    let node = Node::new().await;
    node.world().witnesses.insert("b".to_owned(), node.url.clone());
    let (_watchdog, _proxy) = (node.watchdog().await, node.proxy().await);
    node.call("Publish", POD, "ledger").await.unwrap();
    let mut writer = node.writer(POD, "ledger").await;
    node.world().servers_down = true;
    until("more than a lease has passed", || node.world().confirmations > 4).await;
    assert!(writer.is_running());
    node.world().witness_sealed = true;
    writer.killed().await;
    node.world().witness_sealed = false;
    assert_refused(node.call("Publish", OTHER_POD, "ledger").await, Code::FailedPrecondition, "no server grants");
    assert_read_only(&node.target(POD, "ledger").join("ledger"));
    node.call("Unpublish", POD, "ledger").await.unwrap();
}

#[tokio::test]
async fn adopted_mount_runs_until_a_denial_and_resumes_with_a_new_token_without_a_watchdog() {
    if !isolated() {
        return;
    }
    let node = Node::new().await;
    node.send("driver.sock", "NodePublishVolume", frame(&node.request("NodePublishVolume", POD, "plain"))).await;
    let (mut writer, file) = (node.writer(POD, "plain").await, node.target(POD, "plain").join("plain"));
    node.world().servers_down = true;
    let _proxy = node.proxy().await;
    until("the claims are cached", || node.world().claim_watches > 1).await;
    node.world().claims.insert("plain", Some(1));
    node.renewals(2).await;
    assert!(writer.is_running() && node.world().unprotected_renewals >= 2);

    node.world().epoch = 2;
    node.world().servers_down = false;
    until("the session is released", || !node.world().releases.is_empty()).await;
    assert!(!writer.is_running());
    assert_read_only(&file);

    node.world().claims.insert("plain", Some(2));
    until("the volume is uncovered", || file.exists()).await;
    node.world().epoch = 3;
    until("the second session is released", || node.world().releases.len() == 2).await;
    assert_read_only(&file);
    node.world().claims.insert("plain", None);
    until("the unmanaged volume is uncovered", || file.exists()).await;
}
