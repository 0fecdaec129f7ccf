//! Write load: one client per member, which inserts rows whenever it is admitted and records each acknowledgement.
//!
//! Clients never switch members. An old primary that kept serving would therefore receive writes, and they would show
//! up as lost.

use super::TIMEOUT;
use super::postgres::connect;
use crate::clock::now_ns;
use crate::lock;
use crate::wait::until;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_postgres::{Client, Config};

/// Schema for the load. PostgreSQL logs each of its statements after commit.
pub(super) const SCHEMA: &str = "create role app login; alter role app set log_min_duration_statement = 0; \
    create table written (id int8 primary key); grant all on written to app;";
/// Interval between one client's inserts.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// Delay after a failure. This bounds the error in measuring the first commit.
const RETRY: Duration = Duration::from_millis(25);
/// Shared because several loads may use one table in sequence. Lower ids are reserved for tests.
static NEXT_ID: AtomicI64 = AtomicI64::new(1_000_000);

/// A row whose commit was acknowledged to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// Primary key in `written`.
    pub id: i64,
    /// Index of the member that acknowledged it.
    #[serde(rename = "door")]
    pub member: usize,
    /// Time just before sending, in ns since boot.
    pub sent_ns: u64,
    /// Time just after the response arrived.
    pub acked_ns: u64,
}

#[derive(Debug, Default)]
struct WriteLog {
    acks: Vec<Ack>,
    failed: u64,
}

/// Writes until it is dropped.
#[derive(Debug)]
pub struct WriteLoad {
    log: Arc<Mutex<WriteLog>>,
    _clients: JoinSet<()>,
}

impl WriteLoad {
    /// Starts one client per address.
    #[must_use]
    pub fn start(addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        Self::of::<Client>(addresses)
    }

    pub(super) fn of<S: Session>(addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        let log = Arc::default();
        let clients = addresses.into_iter().enumerate().map(|(target, at)| write::<S>(target, at, Arc::clone(&log)));
        let clients = clients.collect();
        Self { log, _clients: clients }
    }

    /// All acknowledgements so far, in arrival order.
    #[must_use]
    pub fn acks(&self) -> Vec<Ack> {
        lock(&self.log).acks.clone()
    }

    /// Number of writes that failed directly after a successful write to the same member.
    #[must_use]
    pub fn failed(&self) -> u64 {
        lock(&self.log).failed
    }

    /// Resets [`Self::failed`].
    pub fn reset_failures(&self) {
        lock(&self.log).failed = 0;
    }

    /// Waits for the first acknowledgement that matches `wanted`.
    pub async fn first(&self, wanted: impl Fn(&Ack) -> bool) -> Result<Ack> {
        let found = || async { lock(&self.log).acks.iter().copied().find(&wanted).context("none") };
        until("a write is acknowledged", TIMEOUT, found).await
    }

    /// Waits until a row sent at least `time` from now is acknowledged.
    pub async fn run_for(&self, time: Duration) -> Result<Ack> {
        let then = now_ns() + time.as_nanos() as u64;
        self.first(|ack| ack.sent_ns >= then).await
    }

    /// Acknowledged rows that `primary` does not have.
    pub async fn lost(&self, primary: &Client) -> Result<Vec<Ack>> {
        let acks = self.acks();
        let stored = stored_ids(primary).await?;
        Ok(acks.into_iter().filter(|ack| !stored.contains(&ack.id)).collect())
    }
}

pub(super) async fn stored_ids(client: &Client) -> Result<BTreeSet<i64>> {
    Ok(client.query("select id from written", &[]).await?.iter().map(|row| row.get(0)).collect())
}

/// Connects to a gate port as the role `app`.
pub async fn app(target: SocketAddr) -> Result<Client> {
    let mut config = Config::new();
    config.hostaddr(target.ip()).port(target.port()).user("app").dbname("postgres");
    // Keepalives reveal a session that ended during a black hole once packets flow again.
    connect(config.keepalives_idle(Duration::from_secs(1)).keepalives_interval(Duration::from_secs(1))).await
}

/// A client's connection to one kind of database.
pub(super) trait Session: Sized + Send + 'static {
    /// Also returns the index of the member that serves it, if that can differ from the address's index.
    fn open(at: SocketAddr) -> impl Future<Output = Result<(Self, Option<usize>)>> + Send;
    /// Returns whether the statement was acknowledged.
    fn run(&mut self, statement: String) -> impl Future<Output = bool> + Send;
    fn has_ended(&self) -> bool;
}

impl Session for Client {
    async fn open(at: SocketAddr) -> Result<(Self, Option<usize>)> {
        Ok((app(at).await?, None))
    }
    async fn run(&mut self, statement: String) -> bool {
        self.batch_execute(&statement).await.is_ok()
    }
    fn has_ended(&self) -> bool {
        self.is_closed()
    }
}

async fn write<S: Session>(target: usize, at: SocketAddr, log: Arc<Mutex<WriteLog>>) {
    loop {
        let Ok((mut client, member)) = S::open(at).await else {
            sleep(RETRY).await;
            continue;
        };
        let mut served = false;
        while served || !client.has_ended() {
            let (id, sent_ns) = (NEXT_ID.fetch_add(1, Ordering::Relaxed), now_ns());
            let acked = client.run(format!("insert into written values ({id})")).await;
            if acked {
                lock(&log).acks.push(Ack { id, member: member.unwrap_or(target), sent_ns, acked_ns: now_ns() });
            } else if served {
                lock(&log).failed += 1;
            }
            served = acked;
            sleep(if acked { WRITE_INTERVAL } else { RETRY }).await;
        }
    }
}
