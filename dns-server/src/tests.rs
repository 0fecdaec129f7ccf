//! Runs whole instances on loopback, with edges and Tidegate servers that the tests control.

mod stubs;

use crate::cli::Args;
use crate::run::Instance;
use crate::saved::SavedTable;
use anyhow::{Context, Result, ensure};
use clap::Parser;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use stubs::{StubEdge, StubServer, table};
use tidegate_proto::v1::DnsTable;
use tidegate_wait::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(60);
/// The answers that lead to the two edges of [`table`].
const FIRST: &str = "first.edge.gslb.example.";
const SECOND: &str = "second.edge.gslb.example.";
const SERVFAIL: &str = "ServFail";

struct Running {
    instance: Instance,
    dns: SocketAddr,
    metrics: SocketAddr,
}

async fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap()
}

/// Starts an instance. Another process can take a port before the instance binds it, so it tries others then.
async fn try_start(state: &Path, servers: &[&StubServer], flags: &[&str]) -> Result<Running> {
    loop {
        let dns = free_address().await;
        let metrics = free_address().await;
        let mut line = vec!["dns-server".to_owned(), "--name=dns-a".to_owned(), format!("--listen={dns}")];
        line.push(format!("--metrics={metrics}"));
        line.push(format!("--state-dir={}", state.display()));
        line.extend(servers.iter().map(|server| format!("--server={}", server.url)));
        line.extend(flags.iter().map(|flag| (*flag).to_owned()));
        match Instance::start(&Args::try_parse_from(line)?).await {
            Ok(instance) => return Ok(Running { instance, dns, metrics }),
            Err(error) if format!("{error:#}").contains("in use") => {}
            Err(error) => return Err(error),
        }
    }
}

async fn start(state: &Path, servers: &[&StubServer], flags: &[&str]) -> Running {
    try_start(state, servers, flags).await.unwrap()
}

fn query() -> Vec<u8> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii("www.gslb.example.").unwrap(), RecordType::A));
    message.to_vec().unwrap()
}

/// The first record of a response, or its code if it has none.
fn summary(response: &[u8]) -> Result<String> {
    let message = Message::from_vec(response)?;
    if message.metadata.truncation {
        return Ok("truncated".to_owned());
    }
    let code = || format!("{:?}", message.metadata.response_code);
    Ok(message.answers.first().map_or_else(code, |record| record.data.to_string()))
}

async fn receive(socket: &UdpSocket) -> Result<String> {
    let mut buffer = [0; 1_500];
    let length = timeout(LIMIT, socket.recv(&mut buffer)).await??;
    summary(&buffer[..length])
}

async fn send_over_tcp(stream: &mut TcpStream) -> Result<()> {
    let query = query();
    stream.write_u16(query.len() as u16).await?;
    Ok(stream.write_all(&query).await?)
}

async fn receive_over_tcp(stream: &mut TcpStream) -> Result<String> {
    let mut response = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut response).await?;
    summary(&response)
}

impl Running {
    async fn udp_client(&self) -> Result<UdpSocket> {
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        socket.connect(self.dns).await?;
        Ok(socket)
    }

    async fn resolve(&self) -> Result<String> {
        let socket = self.udp_client().await?;
        socket.send(&query()).await?;
        receive(&socket).await
    }

    async fn wait_for_answer(&self, expected: &str) {
        let has_answer = || async move {
            let answer = self.resolve().await?;
            ensure!(answer == expected, "the answer is {answer}");
            Ok(())
        };
        until(expected, LIMIT, has_answer).await.unwrap();
    }

    async fn get(&self, path: &str) -> Result<String> {
        let mut stream = TcpStream::connect(self.metrics).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut page = String::new();
        stream.read_to_string(&mut page).await?;
        Ok(page)
    }

    async fn wait_for_metric(&self, line: &str) {
        let has_line = || async move {
            let page = self.get("/metrics").await?;
            page.lines().any(|found| found == line).then_some(()).context(page)
        };
        until(line, LIMIT, has_line).await.unwrap();
    }

    async fn stop(self) {
        self.instance.run(std::future::ready(())).await.unwrap();
    }
}

#[tokio::test]
async fn instance_answers_servfail_until_a_server_sends_its_table() {
    let state = tempfile::tempdir().unwrap();
    let edge = StubEdge::start().await;
    let silent = StubServer::start().await;
    let server = StubServer::start().await;
    let running = start(state.path(), &[&silent, &server], &[]).await;
    assert_eq!(running.resolve().await.unwrap(), SERVFAIL);
    assert!(running.get("/readyz").await.unwrap().contains(" 503 "));
    assert!(running.get("/healthz").await.unwrap().contains(" 200 "));

    server.publish(table(4, &edge, 0));
    assert_eq!(server.wait_for_ack(|ack| ack.generation == 4).await.error, "");
    assert_eq!(running.resolve().await.unwrap(), FIRST);
    assert!(running.get("/readyz").await.unwrap().contains(" 200 "));
    running.wait_for_metric(r#"tidegate_dns_queries_total{result="answer",transport="udp"} 1"#).await;

    server.publish(table(5, &edge, 1));
    running.wait_for_answer(SECOND).await;
}

#[tokio::test]
async fn restarted_instance_answers_and_fails_over_without_any_server() {
    let state = tempfile::tempdir().unwrap();
    let edge = StubEdge::start().await;
    let server = StubServer::start().await;
    server.publish(table(1, &edge, 0));
    let running = start(state.path(), &[&server], &[]).await;
    running.wait_for_answer(FIRST).await;
    running.stop().await;

    let silent = StubServer::start().await;
    let running = start(state.path(), &[&silent], &[]).await;
    assert_eq!(running.resolve().await.unwrap(), FIRST);
    edge.set_failing(&["first"]);
    running.wait_for_answer(SECOND).await;
    edge.set_failing(&["first", "second"]);
    running.wait_for_metric(r#"tidegate_dns_targets{state="failing"} 2"#).await;
    running.wait_for_answer(FIRST).await;
}

#[tokio::test]
async fn own_probes_count_only_without_a_leader() {
    let state = tempfile::tempdir().unwrap();
    let edge = StubEdge::start().await;
    edge.set_failing(&["first"]);
    let server = StubServer::start().await;
    server.publish(table(1, &edge, 0));
    let running = start(state.path(), &[&server], &[]).await;
    running.wait_for_answer(SECOND).await;
    server.set_leader(true);
    running.wait_for_answer(FIRST).await;
    server.set_leader(false);
    running.wait_for_answer(SECOND).await;
}

#[tokio::test]
async fn older_generation_is_refused_unless_the_operator_accepts_it() {
    let state = tempfile::tempdir().unwrap();
    let edge = StubEdge::start().await;
    let server = StubServer::start().await;
    server.publish(table(9, &edge, 0));
    let running = start(state.path(), &[&server], &[]).await;
    running.wait_for_answer(FIRST).await;
    running.stop().await;

    let restored = StubServer::start().await;
    restored.publish(table(3, &edge, 1));
    let running = start(state.path(), &[&restored], &[]).await;
    assert_eq!(restored.wait_for_ack(|ack| ack.error.contains("--accept-older")).await.generation, 9);
    assert_eq!(running.resolve().await.unwrap(), FIRST);
    running.stop().await;

    let running = start(state.path(), &[&restored], &["--accept-older"]).await;
    running.wait_for_answer(SECOND).await;
    restored.publish(table(2, &edge, 0));
    assert_eq!(restored.wait_for_ack(|ack| ack.error.contains("generation 2")).await.generation, 3);
}

#[tokio::test]
async fn invalid_table_is_refused_and_the_current_one_stays() {
    let state = tempfile::tempdir().unwrap();
    let edge = StubEdge::start().await;
    let server = StubServer::start().await;
    server.publish(table(1, &edge, 0));
    let running = start(state.path(), &[&server], &[]).await;
    running.wait_for_answer(FIRST).await;
    let mut invalid = table(2, &edge, 1);
    invalid.edges.pop();
    server.publish(invalid);
    assert_eq!(server.wait_for_ack(|ack| ack.error.contains("not among")).await.generation, 1);
    let mut misdirected = table(3, &edge, 1);
    misdirected.server = "dns-b".to_owned();
    server.publish(misdirected);
    assert_eq!(server.wait_for_ack(|ack| ack.error.contains("dns-b")).await.generation, 1);
    assert_eq!(running.resolve().await.unwrap(), FIRST);
}

/// A table in which a deny has removed the edge `first`.
fn narrowed(mut table: DnsTable) -> DnsTable {
    table.zones[0].names[0].members.remove(0);
    table
}

#[tokio::test]
async fn i6_narrower_table_wins_within_a_generation_whatever_its_term() {
    let state = tempfile::tempdir().unwrap();
    let edge = StubEdge::start().await;
    let unaware = StubServer::start().await;
    let aware = StubServer::start().await;
    unaware.publish(table(1, &edge, 0));
    let running = start(state.path(), &[&unaware, &aware], &[]).await;
    running.wait_for_answer(FIRST).await;
    aware.publish(DnsTable { term: 0, ..narrowed(table(1, &edge, 0)) });
    running.wait_for_answer(SECOND).await;
    running.stop().await;

    let unaware = StubServer::start().await;
    unaware.publish(DnsTable { term: 2, ..table(1, &edge, 0) });
    let running = start(state.path(), &[&unaware], &[]).await;
    unaware.wait_for_ack(|ack| ack.generation == 1).await;
    assert_eq!(running.resolve().await.unwrap(), SECOND);
}

#[tokio::test]
async fn i6_failed_save_removes_the_old_table_only_if_it_permits_more() {
    let state = tempfile::tempdir().unwrap();
    let edge = StubEdge::start().await;
    let saved = SavedTable::open(state.path()).unwrap();
    saved.save(&table(1, &edge, 0)).unwrap();
    std::fs::create_dir(state.path().join("table.bin.new")).unwrap();
    let saved = SavedTable::open(state.path()).unwrap();
    assert!(saved.save(&table(2, &edge, 1)).is_err());
    assert_eq!(saved.load().unwrap(), Some(table(1, &edge, 0)));
    assert!(saved.save(&narrowed(table(3, &edge, 1))).is_err());
    assert_eq!(saved.load().unwrap(), None);
}

#[tokio::test]
async fn i6_narrower_table_is_served_but_not_acknowledged_while_the_old_one_stays_on_disk() {
    let state = tempfile::tempdir().unwrap();
    let edge = StubEdge::start().await;
    let saved = SavedTable::open(state.path()).unwrap();
    saved.save(&table(1, &edge, 0)).unwrap();
    let server = StubServer::start().await;
    let running = start(state.path(), &[&server], &[]).await;
    // Permissions do not restrict root. A directory cannot be replaced or removed like a file by any user.
    std::fs::remove_file(saved.path()).unwrap();
    std::fs::create_dir(saved.path()).unwrap();
    server.publish(narrowed(table(2, &edge, 1)));
    let error = server.wait_for_ack(|ack| ack.generation == 2).await.error;
    assert!(error.contains("make --state-dir writable"), "{error}");
    assert_eq!(running.resolve().await.unwrap(), SECOND);

    std::fs::remove_dir(saved.path()).unwrap();
    assert_eq!(server.wait_for_ack(|ack| ack.error.is_empty()).await.generation, 2);
    assert_eq!(saved.load().unwrap(), Some(narrowed(table(2, &edge, 1))));
}

#[tokio::test]
async fn damaged_saved_table_is_not_served() {
    let state = tempfile::tempdir().unwrap();
    let edge = StubEdge::start().await;
    let saved = SavedTable::open(state.path()).unwrap();
    saved.save(&table(9, &edge, 0)).unwrap();
    let mut bytes = std::fs::read(saved.path()).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(saved.path(), bytes).unwrap();
    let server = StubServer::start().await;
    let running = start(state.path(), &[&server], &[]).await;
    assert_eq!(running.resolve().await.unwrap(), SERVFAIL);
    running.wait_for_metric(r#"tidegate_dns_tables_refused_total{reason="damaged"} 1"#).await;
    server.publish(table(1, &edge, 1));
    running.wait_for_answer(SECOND).await;
}

#[tokio::test]
async fn malformed_datagrams_get_formerr_or_silence() {
    let state = tempfile::tempdir().unwrap();
    let server = StubServer::start().await;
    let running = start(state.path(), &[&server], &[]).await;
    let socket = running.udp_client().await.unwrap();
    let query = query();
    for length in [0, 5, 20, query.len()] {
        socket.send(&query[..length]).await.unwrap();
    }
    assert_eq!(receive(&socket).await.unwrap(), "FormErr");
    assert_eq!(receive(&socket).await.unwrap(), SERVFAIL);
}

#[tokio::test]
async fn rate_limit_truncates_udp_errors_and_spares_tcp() {
    let state = tempfile::tempdir().unwrap();
    let server = StubServer::start().await;
    let running = start(state.path(), &[&server], &["--rate-limit=1"]).await;
    let socket = running.udp_client().await.unwrap();
    let socket = &socket;
    let is_truncated = || async move {
        for _ in 0..3 {
            socket.send(&query()).await?;
        }
        ensure!(receive(socket).await? == "truncated", "not limited yet");
        Ok(())
    };
    until("a truncated response", LIMIT, is_truncated).await.unwrap();
    let mut stream = TcpStream::connect(running.dns).await.unwrap();
    for _ in 0..3 {
        send_over_tcp(&mut stream).await.unwrap();
    }
    for _ in 0..3 {
        assert_eq!(receive_over_tcp(&mut stream).await.unwrap(), SERVFAIL);
    }
}

#[tokio::test]
async fn idle_tcp_connections_neither_lock_out_a_resolver_nor_stay_open() {
    let state = tempfile::tempdir().unwrap();
    let server = StubServer::start().await;
    let running = start(state.path(), &[&server], &["--max-tcp-connections=1"]).await;
    let mut idle = TcpStream::connect(running.dns).await.unwrap();
    let mut resolver = TcpStream::connect(running.dns).await.unwrap();
    send_over_tcp(&mut resolver).await.unwrap();
    assert_eq!(receive_over_tcp(&mut resolver).await.unwrap(), SERVFAIL);
    running.wait_for_metric("tidegate_dns_tcp_evicted_total 1").await;
    assert!(timeout(LIMIT, idle.read_u8()).await.unwrap().is_err());
    assert!(timeout(LIMIT, resolver.read_u8()).await.unwrap().is_err());
    running.wait_for_metric("tidegate_dns_tcp_connections 0").await;
}

#[tokio::test]
async fn corrupt_geography_file_stops_the_start_with_the_fix() {
    let state = tempfile::tempdir().unwrap();
    let server = StubServer::start().await;
    let file = state.path().join("countries.mmdb");
    std::fs::write(&file, "<html>").unwrap();
    let flag = format!("--geography={}", file.display());
    let error = try_start(state.path(), &[&server], &[flag.as_str()]).await.err().unwrap();
    let message = format!("{error:#}");
    assert!(message.contains("countries.mmdb") && message.contains("download and unpack"), "{message}");
}
