//! Tests the gate against a fake PostgreSQL, and the protocol parser.

use super::wire::{FatalError, Frames, Opening, SessionKind, StartupParams, body_len, opening};
use super::*;
use crate::clock;
use proptest::prelude::*;
use tidegate_domain::{Epoch, EpochStamp, Incarnation, MemberId, MemberSet, Millis, Mono, SyncMode};
use tidegate_failover::core::LeaseTimes;
use tidegate_failover::core::agent::{Agent, AgentSettings as Settings, Lease, PostgresRole};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

const STARTUP: &[u8] = b"\0\x03\0\0user\0anna\0database\0payroll\0\0";
const READY: &[u8] = b"Z\0\0\0\x05I";
const QUERY: &[u8] = b"Q\0\0\0\x0dcommit;\0\0";

fn stamp(epoch: u64) -> EpochStamp {
    EpochStamp { incarnation: Incarnation(1), epoch: Epoch(epoch) }
}
/// A primary of epoch 5 whose lease ends `lease` from now.
fn primary(lease: Millis) -> Agent {
    let sync = SyncMode { quorum: 0, standbys: MemberSet::NONE };
    let settings = Settings { me: MemberId(0), times: LeaseTimes::DEFAULT, sync };
    let (mut agent, _) = Agent::start(settings, stamp(5), PostgresRole::Primary(stamp(5)), clock::now());
    agent.lease = Some(Lease { stamp: stamp(5), until: clock::now() + lease });
    agent
}
fn standby() -> Agent {
    Agent { postgres: PostgresRole::Standby, lease: None, ..primary(Millis(0)) }
}
fn with_length(packet: &[u8]) -> Vec<u8> {
    let length = u32::try_from(packet.len() + 4).unwrap();
    [&length.to_be_bytes()[..], packet].concat()
}

/// A gate in front of a PostgreSQL played by the test.
struct GateFixture {
    gate: Arc<Gate>,
    state: Arc<GateState>,
    postgres: UnixListener,
    address: SocketAddr,
    _folder: tempfile::TempDir,
    _open: OpenPorts,
}
impl GateFixture {
    fn new(agent: Agent, port: GateAccess) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("socket");
        let postgres = UnixListener::bind(&socket).unwrap();
        let state = Arc::new(GateState::new(agent));
        let settings = GateSettings {
            socket,
            sessions_max: 2,
            threads: 1,
            own_roles: vec!["tidegate".to_owned()],
            trusts_network: false,
            tls: None,
            member: None,
        };
        let gate = Arc::new(Gate::new(settings, Arc::clone(&state)));
        let listener = StdListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let open = gate.open(&BTreeMap::from([(port, listener)])).unwrap();
        Self { gate, state, postgres, address, _folder: folder, _open: open }
    }
    async fn connect_with(&self, packet: &[u8]) -> TcpStream {
        let mut client = TcpStream::connect(self.address).await.unwrap();
        client.write_all(&with_length(packet)).await.unwrap();
        client
    }
    /// Opens an admitted session and returns its client and server ends.
    async fn open_session(&self) -> (TcpStream, UnixStream) {
        let mut client = self.connect_with(STARTUP).await;
        let (mut server, _) = self.postgres.accept().await.unwrap();
        let startup = with_length(b"\0\x03\0\0user\0anna\0database\0payroll\0client_min_messages\0notice\0\0");
        assert_eq!(exactly(&mut server, startup.len()).await, startup);
        server.write_all(READY).await.unwrap();
        assert_eq!(exactly(&mut client, READY.len()).await, READY);
        (client, server)
    }
}
async fn exactly(from: &mut (impl AsyncReadExt + Unpin), bytes: usize) -> Vec<u8> {
    let mut out = vec![0; bytes];
    from.read_exact(&mut out).await.unwrap();
    out
}
/// Reads until the connection closes.
async fn read_until_closed(client: &mut TcpStream) -> String {
    let mut text = Vec::new();
    client.read_to_end(&mut text).await.unwrap();
    String::from_utf8_lossy(&text).replace('\0', "|")
}

#[tokio::test]
async fn gate_relays_both_directions() {
    let fixture = GateFixture::new(primary(Millis(60_000)), GateAccess::Writer);
    let (mut client, mut server) = fixture.open_session().await;
    client.write_all(QUERY).await.unwrap();
    assert_eq!(exactly(&mut server, QUERY.len()).await, QUERY);
    server.write_all(READY).await.unwrap();
    assert_eq!(exactly(&mut client, READY.len()).await, READY);
    drop(server);
    assert_eq!(read_until_closed(&mut client).await, "");
}

#[tokio::test]
async fn standby_is_admitted_when_client_limit_is_reached() {
    let fixture = GateFixture::new(primary(Millis(60_000)), GateAccess::Replication);
    let _clients = fixture.gate.client_permits.acquire_many(2).await.unwrap();
    let mut standby = fixture.connect_with(b"\0\x03\0\0user\0standby\0replication\0true\0\0").await;
    tokio::select! {
        _ = fixture.postgres.accept() => {}
        refused = read_until_closed(&mut standby) => panic!("{refused}"),
    }
}

#[tokio::test]
async fn reply_is_withheld_after_lease_expires() {
    let mut agent = primary(Millis(300));
    let until = agent.lease.unwrap().until;
    let fixture = GateFixture::new(agent.clone(), GateAccess::Writer);
    let (mut client, mut server) = fixture.open_session().await;
    client.write_all(QUERY).await.unwrap();
    assert_eq!(exactly(&mut server, QUERY.len()).await, QUERY);
    // The gate is not notified, since the agent may be suspended. Expiry alone must be enough.
    while clock::now() <= until {
        tokio::time::sleep(Duration::from_nanos(until.0 - clock::now().0.min(until.0) + 1)).await;
    }
    server.write_all(READY).await.unwrap();
    let text = read_until_closed(&mut client).await;
    assert!(text.starts_with('E') && text.contains("C57P01|"), "{text}");
    assert_eq!(fixture.gate.counts().held_back.load(Ordering::Relaxed), READY.len() as u64);
    // A lease of a later epoch does not cover a session of this one.
    let (mut client, mut server) = {
        agent.lease = Some(Lease { stamp: stamp(5), until: clock::now() + Millis(60_000) });
        fixture.state.publish(&agent);
        fixture.open_session().await
    };
    (agent.seen, agent.postgres) = (stamp(7), PostgresRole::Primary(stamp(7)));
    agent.lease = Some(Lease { stamp: stamp(7), until: clock::now() + Millis(60_000) });
    fixture.state.publish(&agent);
    let _ = server.write_all(READY).await;
    assert!(read_until_closed(&mut client).await.contains("C57P01|"));
}

#[tokio::test]
async fn sessions_end_with_the_lease_and_error_names_the_primary() {
    let mut agent = primary(Millis(60_000));
    let fixture = GateFixture::new(agent.clone(), GateAccess::Writer);
    let (mut client, server) = fixture.open_session().await;
    let (mut partial_client, mut partial_server) = fixture.open_session().await;
    partial_server.write_all(&READY[..3]).await.unwrap();
    assert_eq!(exactly(&mut partial_client, 3).await, &READY[..3]);
    fixture.state.set_primary_hint(Some("pg-b at 10.0.2.5:5432".to_owned()));
    agent.lease = None;
    fixture.state.publish(&agent);
    assert!(read_until_closed(&mut client).await.contains("HThe primary is pg-b at 10.0.2.5:5432.|"));
    assert_eq!(read_until_closed(&mut partial_client).await, "", "an error sent mid-message would corrupt the stream");
    assert_eq!(fixture.gate.counts().cut.load(Ordering::Relaxed), 2);
    drop((server, partial_server));
    let refused = read_until_closed(&mut fixture.connect_with(STARTUP).await).await;
    assert!(refused.contains("C57P03|Mthe gate is closed: this primary has no lease now|"), "{refused}");
}

#[tokio::test]
async fn invalid_clients_get_postgres_errors() {
    let fixture = GateFixture::new(standby(), GateAccess::Reader);
    let replication = b"\0\x03\0\0user\0repl\0replication\0true\0\0";
    for (packet, text) in [
        (&replication[..], "C0A000|Mstandbys are not served on this port|"),
        (b"\0\x03\0\0user\0tidegate\0\0", "C28000|Mthis role is reserved for the agent"),
        (b"\0\x02\0\0user\0anna\0\0", "C0A000|Munsupported frontend protocol 2.0"),
        (b"\0\x03\0\0user\0anna\0", "C08P01|Minvalid startup packet layout"),
    ] {
        let response = read_until_closed(&mut fixture.connect_with(packet).await).await;
        assert!(response.contains(text), "{response}");
    }
    let mut web = TcpStream::connect(fixture.address).await.unwrap();
    web.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    assert!(read_until_closed(&mut web).await.contains("Minvalid length of startup packet|"));
    while fixture.gate.sessions() > 0 {
        tokio::task::yield_now().await;
    }
    let (first, second) = (fixture.open_session().await, fixture.open_session().await);
    assert_eq!(fixture.gate.sessions(), 2);
    assert!(read_until_closed(&mut fixture.connect_with(STARTUP).await).await.contains("C53300|"));
    drop((first, second));
}

#[tokio::test]
async fn encryption_is_declined_and_cancel_is_forwarded() {
    let fixture = GateFixture::new(standby(), GateAccess::Reader);
    let mut client = fixture.connect_with(&80_877_103_u32.to_be_bytes()).await;
    assert_eq!(exactly(&mut client, 1).await, b"N", "no certificate, no TLS");
    client.write_all(&with_length(&80_877_104_u32.to_be_bytes())).await.unwrap();
    assert_eq!(exactly(&mut client, 1).await, b"N");
    let cancel = [&80_877_102_u32.to_be_bytes()[..], &[0, 0, 0, 7, 1, 2, 3, 4]].concat();
    client.write_all(&with_length(&cancel)).await.unwrap();
    let (mut server, _) = fixture.postgres.accept().await.unwrap();
    assert_eq!(exactly(&mut server, 16).await, with_length(&cancel));
    drop(server);
    assert_eq!(read_until_closed(&mut client).await, "");
}

fn session_kind(packet: &[u8]) -> Result<SessionKind, &'static str> {
    match opening(packet).map_err(|refused| refused.code)? {
        Opening::Session(startup) => Ok(startup.kind),
        other => panic!("{other:?}"),
    }
}

#[test]
fn replication_parameter_is_parsed_like_postgres() {
    let kind = |value: &str| {
        let packet = [b"\0\x03\0\0user\0a\0replication\0", value.as_bytes(), b"\0\0"].concat();
        session_kind(&packet)
    };
    for yes in ["true", "T", "yes", "y", "on", "1"] {
        assert_eq!(kind(yes), Ok(SessionKind::PhysicalReplication), "{yes}");
    }
    for no in ["false", "f", "No", "of", "off", "0"] {
        assert_eq!(kind(no), Ok(SessionKind::Statements), "{no}");
    }
    assert_eq!(kind("database"), Ok(SessionKind::LogicalReplication));
    for bad in ["o", "2", "truer", "Database"] {
        assert_eq!(kind(bad), Err("22023"), "{bad}");
    }
    let twice = b"\0\x03\0\0replication\0database\0replication\0true\0\0";
    assert_eq!(session_kind(twice), Err("08P01"), "a duplicate could pass off an SQL session as physical replication");
    assert_eq!(
        session_kind(b"\0\x03\0\0user\0a\0user\0tidegate\0\0"),
        Err("08P01"),
        "a duplicate could hide the real role"
    );
    for (kind, ports) in [
        (SessionKind::PhysicalReplication, [false, true, false]),
        (SessionKind::LogicalReplication, [true, false, true]),
    ] {
        assert_eq!(
            [GateAccess::Writer, GateAccess::Replication, GateAccess::Reader].map(|port| kind.may_use(port).is_ok()),
            ports
        );
    }
}

#[test]
fn error_is_one_message_even_with_nul_bytes() {
    let refused = FatalError::new("57P03", "a\0b").hint("c");
    let mut frames = Frames::default();
    frames.feed(&refused.bytes()).unwrap();
    assert!(frames.at_boundary());
    assert_eq!(refused.bytes()[5..], *b"SFATAL\0VFATAL\0C57P03\0Mab\0Hc\0\0");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn message_boundaries_do_not_depend_on_chunking(
        bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..8),
        cuts in prop::collection::vec(1..9_usize, 1..60),
    ) {
        let (mut stream, mut ends) = (Vec::new(), vec![0]);
        for body in &bodies {
            stream.push(b'D');
            stream.extend(with_length(body));
            ends.push(stream.len());
        }
        let (mut frames, mut at) = (Frames::default(), 0);
        for cut in cuts.iter().cycle() {
            let next = (at + cut).min(stream.len());
            frames.feed(&stream[at..next]).unwrap();
            at = next;
            prop_assert_eq!(frames.at_boundary(), ends.contains(&at), "at {}", at);
            if at == stream.len() {
                break;
            }
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic(packet in prop::collection::vec(any::<u8>(), 0..64), known in 0..5_usize) {
        let begins = [&[][..], b"\0\x03\0\0", b"\x04\xd2\x16\x2f", b"\x04\xd2\x16\x2e", b"\0\x03\0\0replication\0"][known];
        let packet = [begins, &packet].concat();
        let _ = opening(&packet);
        let mut frames = Frames::default();
        let _ = frames.feed(&packet);
        if let Some(length) = packet.first_chunk() {
            prop_assert!(body_len(*length).is_ok_and(|rest| rest <= 10_000) || body_len(*length).is_err());
        }
    }

    /// A session that PostgreSQL would allow to run SQL is never admitted on the replication port.
    #[test]
    fn startup_parameters_are_parsed_exactly_or_rejected(
        names in prop::collection::vec(prop::sample::select(vec!["user", "replication", "options", ""]), 0..5),
        values in prop::collection::vec(prop::sample::select(vec!["a", "", "true", "database", "off"]), 5),
    ) {
        let mut packet = b"\0\x03\0\0".to_vec();
        for (name, value) in names.iter().zip(&values) {
            packet.extend([name.as_bytes(), b"\0", value.as_bytes(), b"\0"].concat());
        }
        packet.push(0);
        let requested: Vec<&str> =
            names.iter().zip(&values).filter(|(name, _)| **name == "replication").map(|(_, value)| *value).collect();
        match opening(&packet) {
            Ok(Opening::Session(StartupParams { kind: parsed, .. })) => match parsed {
                SessionKind::PhysicalReplication => prop_assert_eq!(requested, ["true"]),
                SessionKind::LogicalReplication => prop_assert_eq!(requested, ["database"]),
                SessionKind::Statements => prop_assert!(requested.is_empty() || requested == ["off"]),
            },
            Ok(other) => prop_assert!(false, "{:?}", other),
            Err(_) => {
                let twice = |name| names.iter().filter(|n| **n == name).count() > 1;
                let invalid = requested.iter().any(|value| value.is_empty() || *value == "a");
                prop_assert!(names.contains(&"") || twice("user") || twice("replication") || invalid);
            }
        }
    }
}

#[test]
fn boot_clock_is_readable() {
    assert!(clock::now() > Mono(0) && clock::now() < Mono(u64::MAX));
}
