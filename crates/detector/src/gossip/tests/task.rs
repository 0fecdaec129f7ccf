//! The I/O task on real sockets: discovery, reports, leaving and keyring reloads.

use super::world::{KEY, OTHER_KEY, name};
use crate::gossip::task::{Clock, GossipOptions, Handle, Ports, Snapshot, StartError, spawn, start as start_gossip};
use crate::gossip::{Config, DropReason, GossipOutput, KeyFile, Keyring, Node, OwnReport, Role, next_start};
use crate::gossip::{GossipAddress, Signing, follow_seeds};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tidegate_domain::TargetState;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::mpsc::Receiver;
use tokio::sync::watch;
use tokio::task::JoinHandle;

async fn start(i: usize, seeds: Vec<SocketAddr>) -> (SocketAddr, Handle, Receiver<GossipOutput>, JoinHandle<()>) {
    let ports = Ports::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
    let advertise = ports.socket.local_addr().unwrap();
    let clock = Clock::start();
    let keyring = Keyring::parse(KEY).unwrap();
    let role = if i == 0 { Role::Observer } else { Role::Prober };
    let (name, seed) = (name(i), [i as u8; 32]);
    let config = Config { name, incarnation: 1_000, wall_ms: 1_000, advertise, seeds, keyring, role, seed };
    let (handle, outputs, task) = spawn(Node::new(config, clock.now()), ports, clock, None);
    (advertise, handle, outputs, task)
}

async fn next(outputs: &mut Receiver<GossipOutput>) -> GossipOutput {
    tokio::time::timeout(Duration::from_secs(10), outputs.recv()).await.expect("in time").expect("the node is running")
}

#[tokio::test]
async fn two_nodes_join_report_and_leave() {
    let (observer_addr, observer, mut outputs, observer_task) = start(0, vec![]).await;
    let (_, prober, _prober_outputs, prober_task) = start(1, vec![observer_addr]).await;
    assert_eq!(next(&mut outputs).await, GossipOutput::MemberUp(name(1)));
    let report = OwnReport { revision_short: 9, states: vec![TargetState::Failing], ..OwnReport::default() };
    prober.publish_report(report);
    let GossipOutput::Report(received) = next(&mut outputs).await else { panic!("a report") };
    assert_eq!((received.vantage, received.states), (name(1), vec![TargetState::Failing]));
    prober.leave().await;
    prober_task.await.unwrap();
    loop {
        match next(&mut outputs).await {
            GossipOutput::MemberDown(who) => break assert_eq!(who, name(1)),
            GossipOutput::Report(_) | GossipOutput::MemberUp(_) => {}
        }
    }
    observer.leave().await;
    observer_task.await.unwrap();
}

#[tokio::test]
async fn tcp_connection_to_gossip_port_is_accepted_and_closed() {
    let (address, node, _outputs, task) = start(0, vec![]).await;
    // Connect repeatedly; any that are not accepted at once wait in the backlog.
    for _ in 0..100 {
        let connected = tokio::time::timeout(Duration::from_secs(10), async {
            let mut stream = TcpStream::connect(address).await.expect("accepted");
            stream.read(&mut [0; 8]).await
        });
        assert!(matches!(connected.await.expect("closed in time"), Ok(0) | Err(_)));
    }
    node.leave().await;
    task.await.unwrap();
}

#[tokio::test]
async fn udp_works_when_tcp_port_is_in_use() {
    // A port that is free for TCP may be in use for UDP; if so, try another.
    let mut tried = Vec::new();
    let ports = loop {
        tried.push(std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        match Ports::bind(tried.last().unwrap().local_addr().unwrap()).await {
            Ok(ports) => break ports,
            Err(error) => assert!(error.kind() == ErrorKind::AddrInUse && tried.len() < 100, "{error}"),
        }
    };
    assert!(ports.listener.is_none());
    assert!(Ports::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap().listener.is_some());
}

fn write_keys(path: &Path, text: &str, mode: u32) {
    use std::os::unix::fs::PermissionsExt;
    let fresh = path.with_extension("new");
    std::fs::write(&fresh, text).unwrap();
    std::fs::set_permissions(&fresh, std::fs::Permissions::from_mode(mode)).unwrap();
    std::fs::rename(&fresh, path).unwrap();
}

/// Waits until `holds` is true for each node.
async fn until(nodes: &mut [watch::Receiver<Snapshot>], what: &str, holds: impl Fn(&Snapshot) -> bool) {
    for snapshot in nodes {
        let waited = tokio::time::timeout(Duration::from_secs(20), snapshot.wait_for(&holds)).await;
        let held = waited.is_ok_and(|snapshot| snapshot.is_ok());
        assert!(held, "{what}: {:?}", snapshot.borrow().counters);
    }
}

fn options(i: usize, bind: SocketAddr, keys: &Path, role: Role) -> GossipOptions {
    let keys = KeyFile::open(keys).unwrap();
    let signing = Signing::Off;
    GossipOptions { name: name(i), incarnation: 1_000, bind, advertise: None, seeds: vec![], keys, role, signing }
}

#[tokio::test]
async fn member_that_advertises_a_host_name_is_found_by_that_name() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gossip.key");
    write_keys(&path, KEY, 0o600);
    let name_with = |port| GossipAddress::Name { host: "localhost".to_owned(), port };
    let any_port = name_with(0).resolve().await;
    let one = start_gossip(options(0, any_port, &path, Role::Prober), Clock::start()).await.unwrap();
    let two = start_gossip(options(1, any_port, &path, Role::Prober), Clock::start()).await.unwrap();
    let peers = [name_with(one.advertise.port())];
    let mut seen = [one.handle.snapshot(), two.handle.snapshot()];
    tokio::select! {
        never = follow_seeds(&two.handle, &peers) => match never {},
        () = until(&mut seen, "both have joined", |s| s.members.len() == 1) => {}
    }
    assert_eq!(seen[1].borrow().members[0].addr, one.advertise);
}

#[tokio::test]
async fn valid_keyring_changes_are_loaded_and_invalid_ones_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gossip.key");
    write_keys(&path, KEY, 0o600);
    let join = |i: usize, seeds| GossipOptions { seeds, ..options(i, ([127, 0, 0, 1], 0).into(), &path, Role::Prober) };
    let one = start_gossip(join(0, vec![]), Clock::start()).await.unwrap();
    let two = start_gossip(join(1, vec![one.advertise]), Clock::start()).await.unwrap();
    let mut seen = [one.handle.snapshot(), two.handle.snapshot()];
    until(&mut seen, "both have joined", |s| s.members.len() == 1).await;
    write_keys(&path, &format!("{OTHER_KEY}\n{KEY}\n"), 0o644);
    until(&mut seen, "a wrong mode", |s| s.counters.keyrings_refused == 1).await;
    write_keys(&path, "# nothing\n", 0o600);
    until(&mut seen, "no key", |s| s.counters.keyrings_refused == 2).await;
    // Rotate in two steps: accept the new key everywhere, then encrypt with it. Nodes reload at different times, so a
    // single step would leave one unable to decrypt.
    for (taken, keys) in [(1, [KEY, OTHER_KEY]), (2, [OTHER_KEY, KEY])] {
        write_keys(&path, &format!("{}\n{}\n", keys[0], keys[1]), 0o600);
        until(&mut seen, "the new keys", |s| s.counters.keyrings_loaded == taken).await;
    }
    for snapshot in &mut seen {
        let received = snapshot.borrow().counters.received;
        let continues = |s: &Snapshot| s.counters.received > received + 5 && s.members.len() == 1;
        until(std::slice::from_mut(snapshot), "traffic continues", continues).await;
        assert_eq!(snapshot.borrow().counters.dropped(DropReason::UnknownKey), 0);
    }
    for running in [one, two] {
        running.handle.leave().await;
        running.task.await.unwrap();
    }
}

#[tokio::test]
async fn start_reports_bind_and_advertise_errors() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gossip.key");
    write_keys(&path, KEY, 0o600);
    let taken = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let with = |bind: SocketAddr| options(0, bind, &path, Role::Observer);
    let refused = start_gossip(with(taken.local_addr().unwrap()), Clock::start()).await;
    assert!(matches!(refused, Err(StartError::Bind { .. })));
    let refused = start_gossip(with(SocketAddr::from(([0, 0, 0, 0], 0))), Clock::start()).await;
    assert!(matches!(refused, Err(StartError::Unreachable { .. })));
}

#[test]
fn next_start_exceeds_all_previous_generations() {
    let day = 86_400_000;
    assert_eq!(next_start(None, 50 * day), 50 * day);
    assert_eq!(next_start(Some(49 * day), 50 * day), 50 * day);
    let again = next_start(Some(50 * day), 40 * day);
    assert!(again > 50 * day + 1_000, "after a clock step back, it must exceed the last process's renewals");
    let crash_loop = (0..10).fold(None, |last, restart| Some(next_start(last, day + restart * 1_000)));
    assert!(Some(next_start(None, day + 20_000)) > crash_loop, "a successor without state must be heard");
}
