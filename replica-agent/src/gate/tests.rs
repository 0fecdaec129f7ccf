//! Tests the gate against a fake PostgreSQL, and the protocol parser.

use super::wire::{Asked, Frames, Opening, Refused, Wants, opening, rest_of};
use super::*;
use crate::clock;
use proptest::prelude::*;
use tidegate_domain::{Epoch, Incarnation, MemberId, Members, Millis, Mono, Stamp, SyncMode};
use tidegate_failover::core::Times;
use tidegate_failover::core::agent::{Agent, Lease, Postgres, Settings as Set};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

const STARTUP: &[u8] = b"\0\x03\0\0user\0anna\0database\0payroll\0\0";
const READY: &[u8] = b"Z\0\0\0\x05I";
const ASKED: &[u8] = b"Q\0\0\0\x0dcommit;\0\0";

fn stamp(epoch: u64) -> Stamp {
    Stamp { incarnation: Incarnation(1), epoch: Epoch(epoch) }
}
/// A primary of epoch 5 whose lease ends `lease` from now.
fn primary(lease: Millis) -> Agent {
    let sync = SyncMode { quorum: 0, of: Members::NONE };
    let set = Set { me: MemberId(0), times: Times::DEFAULT, sync };
    let (mut agent, _) = Agent::start(set, stamp(5), Postgres::Primary(stamp(5)), clock::now());
    agent.lease = Some(Lease { stamp: stamp(5), until: clock::now() + lease });
    agent
}
fn standby() -> Agent {
    Agent { postgres: Postgres::Standby, lease: None, ..primary(Millis(0)) }
}
fn sent(packet: &[u8]) -> Vec<u8> {
    let length = u32::try_from(packet.len() + 4).unwrap();
    [&length.to_be_bytes()[..], packet].concat()
}

/// A gate in front of a PostgreSQL played by the test.
struct Stand {
    gate: Arc<Gate>,
    desk: Arc<Desk>,
    postgres: UnixListener,
    address: SocketAddr,
    _folder: tempfile::TempDir,
    _open: Open,
}
impl Stand {
    fn new(agent: Agent, door: Door) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("socket");
        let postgres = UnixListener::bind(&socket).unwrap();
        let desk = Arc::new(Desk::new(agent));
        let set = Settings {
            socket,
            sessions_max: 2,
            threads: 1,
            own_roles: vec!["tidegate".to_owned()],
            trusts_network: false,
            tls: None,
        };
        let gate = Arc::new(Gate::new(set, Arc::clone(&desk)));
        let listener = StdListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let open = gate.open(&BTreeMap::from([(door, listener)])).unwrap();
        Self { gate, desk, postgres, address, _folder: folder, _open: open }
    }
    async fn says(&self, packet: &[u8]) -> TcpStream {
        let mut client = TcpStream::connect(self.address).await.unwrap();
        client.write_all(&sent(packet)).await.unwrap();
        client
    }
    /// Opens an admitted session and returns its client and server ends.
    async fn inside(&self) -> (TcpStream, UnixStream) {
        let mut client = self.says(STARTUP).await;
        let (mut server, _) = self.postgres.accept().await.unwrap();
        let mut startup = vec![0; STARTUP.len() + 4];
        server.read_exact(&mut startup).await.unwrap();
        assert_eq!(startup, sent(STARTUP), "PostgreSQL reads what the client wrote");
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
async fn last_words(client: &mut TcpStream) -> String {
    let mut words = Vec::new();
    client.read_to_end(&mut words).await.unwrap();
    String::from_utf8_lossy(&words).replace('\0', "|")
}

#[tokio::test]
async fn a_client_speaks_with_postgres() {
    let stand = Stand::new(primary(Millis(60_000)), Door::Writer);
    let (mut client, mut server) = stand.inside().await;
    client.write_all(ASKED).await.unwrap();
    assert_eq!(exactly(&mut server, ASKED.len()).await, ASKED);
    server.write_all(READY).await.unwrap();
    assert_eq!(exactly(&mut client, READY.len()).await, READY);
    drop(server);
    assert_eq!(last_words(&mut client).await, "");
}

#[tokio::test]
async fn clients_that_fill_the_gate_keep_no_standby_out() {
    let stand = Stand::new(primary(Millis(60_000)), Door::Replication);
    let _clients = stand.gate.room.acquire_many(2).await.unwrap();
    let mut standby = stand.says(b"\0\x03\0\0user\0standby\0replication\0true\0\0").await;
    tokio::select! {
        _ = stand.postgres.accept() => {}
        refused = last_words(&mut standby) => panic!("{refused}"),
    }
}

#[tokio::test]
async fn a_reply_whose_lease_has_gone_is_held_back() {
    let mut agent = primary(Millis(300));
    let until = agent.lease.unwrap().until;
    let stand = Stand::new(agent.clone(), Door::Writer);
    let (mut client, mut server) = stand.inside().await;
    client.write_all(ASKED).await.unwrap();
    assert_eq!(exactly(&mut server, ASKED.len()).await, ASKED);
    // The gate is not notified, since the agent may be suspended. Expiry alone must be enough.
    while clock::now() <= until {
        tokio::time::sleep(Duration::from_nanos(until.0 - clock::now().0.min(until.0) + 1)).await;
    }
    server.write_all(READY).await.unwrap();
    let words = last_words(&mut client).await;
    assert!(words.starts_with('E') && words.contains("C57P01|"), "{words}");
    assert_eq!(stand.gate.counts().held_back.load(Ordering::Relaxed), READY.len() as u64);
    // A lease of a later epoch does not cover a session of this one.
    let (mut client, mut server) = {
        agent.lease = Some(Lease { stamp: stamp(5), until: clock::now() + Millis(60_000) });
        stand.desk.show(&agent);
        stand.inside().await
    };
    (agent.seen, agent.postgres) = (stamp(7), Postgres::Primary(stamp(7)));
    agent.lease = Some(Lease { stamp: stamp(7), until: clock::now() + Millis(60_000) });
    stand.desk.show(&agent);
    let _ = server.write_all(READY).await;
    assert!(last_words(&mut client).await.contains("C57P01|"));
}

#[tokio::test]
async fn sessions_end_with_the_lease_and_are_told_who_is_primary() {
    let mut agent = primary(Millis(60_000));
    let stand = Stand::new(agent.clone(), Door::Writer);
    let (mut client, server) = stand.inside().await;
    let (mut midway, mut halfway) = stand.inside().await;
    halfway.write_all(&READY[..3]).await.unwrap();
    assert_eq!(exactly(&mut midway, 3).await, &READY[..3]);
    stand.desk.name_primary(Some("pg-b at 10.0.2.5:5432".to_owned()));
    agent.lease = None;
    stand.desk.show(&agent);
    assert!(last_words(&mut client).await.contains("HThe primary is pg-b at 10.0.2.5:5432.|"));
    assert_eq!(
        last_words(&mut midway).await,
        "",
        "an error sent mid-message would corrupt the stream"
    );
    assert_eq!(stand.gate.counts().cut.load(Ordering::Relaxed), 2);
    drop((server, halfway));
    let refused = last_words(&mut stand.says(STARTUP).await).await;
    assert!(refused.contains("C57P03|Mthe gate is closed: this primary has no lease now|"), "{refused}");
}

#[tokio::test]
async fn who_comes_wrongly_hears_it_in_postgres_s_words() {
    let stand = Stand::new(standby(), Door::Reader);
    let log = b"\0\x03\0\0user\0repl\0replication\0true\0\0";
    for (packet, words) in [
        (&log[..], "C0A000|Mstandbys are not served on this port|"),
        (b"\0\x03\0\0user\0tidegate\0\0", "C28000|Mthis role is reserved for the agent"),
        (b"\0\x02\0\0user\0anna\0\0", "C0A000|Munsupported frontend protocol 2.0"),
        (b"\0\x03\0\0user\0anna\0", "C08P01|Minvalid startup packet layout"),
    ] {
        let answer = last_words(&mut stand.says(packet).await).await;
        assert!(answer.contains(words), "{answer}");
    }
    let mut web = TcpStream::connect(stand.address).await.unwrap();
    web.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    assert!(last_words(&mut web).await.contains("Minvalid length of startup packet|"));
    while stand.gate.sessions() > 0 {
        tokio::task::yield_now().await;
    }
    let (first, second) = (stand.inside().await, stand.inside().await);
    assert_eq!(stand.gate.sessions(), 2);
    assert!(last_words(&mut stand.says(STARTUP).await).await.contains("C53300|"));
    drop((first, second));
}

#[tokio::test]
async fn encryption_is_asked_for_and_a_cancel_goes_through() {
    let stand = Stand::new(standby(), Door::Reader);
    let mut client = stand.says(&80_877_103_u32.to_be_bytes()).await;
    assert_eq!(exactly(&mut client, 1).await, b"N", "no certificate, no TLS");
    client.write_all(&sent(&80_877_104_u32.to_be_bytes())).await.unwrap();
    assert_eq!(exactly(&mut client, 1).await, b"N");
    let cancel = [&80_877_102_u32.to_be_bytes()[..], &[0, 0, 0, 7, 1, 2, 3, 4]].concat();
    client.write_all(&sent(&cancel)).await.unwrap();
    let (mut server, _) = stand.postgres.accept().await.unwrap();
    assert_eq!(exactly(&mut server, 16).await, sent(&cancel));
    drop(server);
    assert_eq!(last_words(&mut client).await, "");
}

fn wanted(packet: &[u8]) -> Result<Wants, &'static str> {
    match opening(packet).map_err(|refused| refused.code)? {
        Opening::Session(asked) => Ok(asked.wants),
        other => panic!("{other:?}"),
    }
}

#[test]
fn what_a_session_wants_is_read_as_postgres_reads_it() {
    let wants = |value: &str| {
        let packet = [b"\0\x03\0\0user\0a\0replication\0", value.as_bytes(), b"\0\0"].concat();
        wanted(&packet)
    };
    for yes in ["true", "T", "yes", "y", "on", "1"] {
        assert_eq!(wants(yes), Ok(Wants::Log), "{yes}");
    }
    for no in ["false", "f", "No", "of", "off", "0"] {
        assert_eq!(wants(no), Ok(Wants::Statements), "{no}");
    }
    assert_eq!(wants("database"), Ok(Wants::Changes));
    for bad in ["o", "2", "truer", "Database"] {
        assert_eq!(wants(bad), Err("22023"), "{bad}");
    }
    let twice = b"\0\x03\0\0replication\0database\0replication\0true\0\0";
    assert_eq!(wanted(twice), Err("08P01"), "a duplicate could pass off an SQL session as physical replication");
    assert_eq!(wanted(b"\0\x03\0\0user\0a\0user\0tidegate\0\0"), Err("08P01"), "a duplicate could hide the real role");
    for (wants, doors) in [(Wants::Log, [false, true, false]), (Wants::Changes, [true, false, true])] {
        assert_eq!([Door::Writer, Door::Replication, Door::Reader].map(|door| wants.may_use(door).is_ok()), doors);
    }
}

#[test]
fn an_error_is_one_message_whatever_it_says() {
    let refused = Refused::new("57P03", "a\0b").hint("c");
    let mut frames = Frames::default();
    frames.take(&refused.bytes()).unwrap();
    assert!(frames.is_between());
    assert_eq!(refused.bytes()[5..], *b"SFATAL\0VFATAL\0C57P03\0Mab\0Hc\0\0");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn messages_end_where_they_end_however_they_are_cut(
        bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..8),
        cuts in prop::collection::vec(1..9_usize, 1..60),
    ) {
        let (mut stream, mut ends) = (Vec::new(), vec![0]);
        for body in &bodies {
            stream.push(b'D');
            stream.extend(sent(body));
            ends.push(stream.len());
        }
        let (mut frames, mut at) = (Frames::default(), 0);
        for cut in cuts.iter().cycle() {
            let next = (at + cut).min(stream.len());
            frames.take(&stream[at..next]).unwrap();
            at = next;
            prop_assert_eq!(frames.is_between(), ends.contains(&at), "at {}", at);
            if at == stream.len() {
                break;
            }
        }
    }

    #[test]
    fn no_bytes_are_too_wild(packet in prop::collection::vec(any::<u8>(), 0..64), known in 0..5_usize) {
        let begins = [&[][..], b"\0\x03\0\0", b"\x04\xd2\x16\x2f", b"\x04\xd2\x16\x2e", b"\0\x03\0\0replication\0"][known];
        let packet = [begins, &packet].concat();
        let _ = opening(&packet);
        let mut frames = Frames::default();
        let _ = frames.take(&packet);
        if let Some(length) = packet.first_chunk() {
            prop_assert!(rest_of(*length).is_ok_and(|rest| rest <= 10_000) || rest_of(*length).is_err());
        }
    }

    /// A session that PostgreSQL would allow to run SQL is never admitted on the replication port.
    #[test]
    fn a_parameter_list_is_taken_whole_or_not_at_all(
        names in prop::collection::vec(prop::sample::select(vec!["user", "replication", "options", ""]), 0..5),
        values in prop::collection::vec(prop::sample::select(vec!["a", "", "true", "database", "off"]), 5),
    ) {
        let mut packet = b"\0\x03\0\0".to_vec();
        for (name, value) in names.iter().zip(&values) {
            packet.extend([name.as_bytes(), b"\0", value.as_bytes(), b"\0"].concat());
        }
        packet.push(0);
        let said: Vec<&str> =
            names.iter().zip(&values).filter(|(name, _)| **name == "replication").map(|(_, value)| *value).collect();
        match opening(&packet) {
            Ok(Opening::Session(Asked { wants, .. })) => match wants {
                Wants::Log => prop_assert_eq!(said, ["true"]),
                Wants::Changes => prop_assert_eq!(said, ["database"]),
                Wants::Statements => prop_assert!(said.is_empty() || said == ["off"]),
            },
            Ok(other) => prop_assert!(false, "{:?}", other),
            Err(_) => {
                let twice = |name| names.iter().filter(|n| **n == name).count() > 1;
                let strange = said.iter().any(|value| value.is_empty() || *value == "a");
                prop_assert!(names.contains(&"") || twice("user") || twice("replication") || strange);
            }
        }
    }
}

#[test]
fn without_a_clock_every_lease_has_ended() {
    assert!(clock::now() > Mono(0) && clock::now() < Mono(u64::MAX));
}
