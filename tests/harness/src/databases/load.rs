//! The write load: a client at every door, which inserts rows whenever it is let in, and remembers each acknowledgement.
//!
//! No client ever leaves its door. So an old primary that went on serving would be written to, and its rows would be missed.

use super::postgres::connect;
use super::{PATIENCE, until};
use crate::clock::now_ns;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_postgres::{Client, Config};

/// What the load needs. PostgreSQL logs each of its statements once it is committed.
pub(super) const SCHEMA: &str = "create role app login; alter role app set log_min_duration_statement = 0; \
    create table written (id int8 primary key); grant all on written to app;";
/// Between two rows of one client.
const PACE: Duration = Duration::from_millis(10);
/// After a refusal: a first commit is seen at most so much too late.
const RETRY: Duration = Duration::from_millis(25);
/// Shared by all loads, which may follow each other on one table. Lower ids are free for tests.
static NEXT_ID: AtomicI64 = AtomicI64::new(1_000_000);

/// A row whose commit a client was told of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// Its key in `written`.
    pub id: i64,
    /// The number of the door.
    pub door: usize,
    /// Before it was sent, in ns since boot.
    pub sent_ns: u64,
    /// After the answer came.
    pub acked_ns: u64,
}

#[derive(Debug, Default)]
struct Book {
    acks: Vec<Ack>,
    failed: u64,
}

/// Writes until it is dropped.
#[derive(Debug)]
pub struct Load {
    book: Arc<Mutex<Book>>,
    _clients: JoinSet<()>,
}

impl Load {
    /// Starts a client at each of `doors`.
    #[must_use]
    pub fn start(doors: impl IntoIterator<Item = SocketAddr>) -> Self {
        let book = Arc::default();
        let clients = doors.into_iter().enumerate().map(|(door, at)| write(door, at, Arc::clone(&book))).collect();
        Self { book, _clients: clients }
    }

    /// All so far, in the order of their coming.
    #[must_use]
    pub fn acks(&self) -> Vec<Ack> {
        open(&self.book).acks.clone()
    }

    /// Writes that failed at a door which had taken the one before.
    #[must_use]
    pub fn failed(&self) -> u64 {
        open(&self.book).failed
    }

    /// Counts [`Self::failed`] from now on.
    pub fn forget_failures(&self) {
        open(&self.book).failed = 0;
    }

    /// Waits for the first row that is `wanted`.
    ///
    /// # Errors
    /// When none is acknowledged in time.
    pub async fn first(&self, wanted: impl Fn(&Ack) -> bool) -> Result<Ack> {
        let found = || async { open(&self.book).acks.iter().copied().find(&wanted).context("none") };
        until("a write is acknowledged", PATIENCE, found).await
    }

    /// Waits for a row that is sent `time` from now, or later.
    ///
    /// # Errors
    /// When none is acknowledged in time.
    pub async fn goes_on_for(&self, time: Duration) -> Result<Ack> {
        let then = now_ns() + time.as_nanos() as u64;
        self.first(|ack| ack.sent_ns >= then).await
    }

    /// The rows that were acknowledged so far and that `primary` does not have.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub async fn lost(&self, primary: &Client) -> Result<Vec<Ack>> {
        let acks = self.acks();
        let kept = kept(primary).await?;
        Ok(acks.into_iter().filter(|ack| !kept.contains(&ack.id)).collect())
    }
}

/// The ids in the table.
pub(super) async fn kept(client: &Client) -> Result<BTreeSet<i64>> {
    Ok(client.query("select id from written", &[]).await?.iter().map(|row| row.get(0)).collect())
}

/// A session of the role `app` at `door`.
///
/// # Errors
/// When it is not let in.
pub async fn app(door: SocketAddr) -> Result<Client> {
    let mut config = Config::new();
    config.hostaddr(door.ip()).port(door.port()).user("app").dbname("postgres");
    // A session that ended behind a black hole is noticed when packets pass again.
    connect(config.keepalives_idle(Duration::from_secs(1)).keepalives_interval(Duration::from_secs(1))).await
}

fn open(book: &Mutex<Book>) -> MutexGuard<'_, Book> {
    book.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn write(door: usize, at: SocketAddr, book: Arc<Mutex<Book>>) {
    loop {
        let Ok(client) = app(at).await else {
            sleep(RETRY).await;
            continue;
        };
        let mut served = false;
        while served || !client.is_closed() {
            let (id, sent_ns) = (NEXT_ID.fetch_add(1, Ordering::Relaxed), now_ns());
            let acked = client.batch_execute(&format!("insert into written values ({id})")).await.is_ok();
            if acked {
                open(&book).acks.push(Ack { id, door, sent_ns, acked_ns: now_ns() });
            } else if served {
                open(&book).failed += 1;
            }
            served = acked;
            sleep(if acked { PACE } else { RETRY }).await;
        }
    }
}
