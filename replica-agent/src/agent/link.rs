//! The agent's connection to the watchdog. It reconnects automatically, and the watchdog's first message reports
//! whether PostgreSQL is running.

use crate::guard::{News, Order};
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::mpsc;

/// Delay between connection attempts.
const AGAIN: Duration = Duration::from_millis(100);
/// Capacity of the command queue. A live watchdog reads immediately.
const ORDERS_MAX: usize = 64;

/// An event on the watchdog connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Heard {
    /// Connected to a watchdog, which reported this status.
    Met(News),
    /// The status changed.
    Said(News),
    /// The watchdog is gone, and PostgreSQL is shutting down.
    Lost,
}

/// Sends commands to the current watchdog. Commands issued while disconnected are dropped; the next watchdog's first
/// message gives the resulting state.
pub(super) struct Link {
    orders: mpsc::Sender<Order>,
}

impl Link {
    /// Maintains a connection to the watchdog at `socket` until the sender or receiver is dropped.
    pub(super) fn open(socket: PathBuf) -> (Self, mpsc::Receiver<Heard>, impl Future<Output = ()> + Send) {
        let (orders, mut given) = mpsc::channel(ORDERS_MAX);
        let (tell, heard) = mpsc::channel(ORDERS_MAX);
        let keep = async move {
            loop {
                let Ok(stream) = UnixStream::connect(&socket).await else {
                    tokio::time::sleep(AGAIN).await;
                    continue;
                };
                while given.try_recv().is_ok() {}
                if !speak(stream, &mut given, &tell).await || tell.send(Heard::Lost).await.is_err() {
                    return;
                }
            }
        };
        (Self { orders }, heard, keep)
    }

    pub(super) fn order(&self, order: Order) {
        if self.orders.try_send(order).is_err() {
            tracing::error!(%order, "watchdog command dropped: queue full or closed");
        }
    }
}

/// Relays messages until the connection ends. Returns false if the agent is shutting down.
async fn speak(stream: UnixStream, given: &mut mpsc::Receiver<Order>, tell: &mpsc::Sender<Heard>) -> bool {
    let (says, mut hears) = stream.into_split();
    let (mut lines, mut is_new) = (BufReader::new(says).lines(), true);
    loop {
        tokio::select! {
            line = lines.next_line() => {
                let Ok(Some(line)) = line else { return true };
                let Ok(news) = line.parse() else {
                    tracing::error!(line, "cannot parse the watchdog's message: it is probably another version");
                    return true;
                };
                let heard = if std::mem::take(&mut is_new) { Heard::Met(news) } else { Heard::Said(news) };
                if tell.send(heard).await.is_err() {
                    return false;
                }
            }
            order = given.recv() => {
                let Some(order) = order else { return false };
                if hears.write_all(format!("{order}\n").as_bytes()).await.is_err() {
                    return true;
                }
            }
        }
    }
}
