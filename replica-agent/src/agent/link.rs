//! The agent's connection to the watchdog. It reconnects automatically, and the watchdog's first message reports
//! whether PostgreSQL is running.

use crate::watchdog::{WatchdogCommand, WatchdogStatus};
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::mpsc;

/// Delay between connection attempts.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Capacity of the command queue. A live watchdog reads immediately.
const COMMANDS_MAX: usize = 64;

/// An event on the watchdog connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkEvent {
    /// Connected to a watchdog, which reported this status.
    Connected(WatchdogStatus),
    /// The status changed.
    Changed(WatchdogStatus),
    /// The watchdog is gone, and PostgreSQL is shutting down.
    Lost,
}

/// Sends commands to the current watchdog. Commands issued while disconnected are dropped; the next watchdog's first
/// message gives the resulting state.
pub(super) struct WatchdogLink {
    commands: mpsc::Sender<WatchdogCommand>,
}

impl WatchdogLink {
    /// Maintains a connection to the watchdog at `socket` until the sender or receiver is dropped.
    pub(super) fn open(socket: PathBuf) -> (Self, mpsc::Receiver<LinkEvent>, impl Future<Output = ()> + Send) {
        let (commands, mut command_rx) = mpsc::channel(COMMANDS_MAX);
        let (event_tx, event_rx) = mpsc::channel(COMMANDS_MAX);
        let task = async move {
            loop {
                let Ok(stream) = UnixStream::connect(&socket).await else {
                    tokio::time::sleep(RECONNECT_DELAY).await;
                    continue;
                };
                // Discard the commands that were issued while disconnected.
                while command_rx.try_recv().is_ok() {}
                if relay(stream, &mut command_rx, &event_tx).await == RelayEnd::AgentStopping {
                    return;
                }
                if event_tx.send(LinkEvent::Lost).await.is_err() {
                    return;
                }
            }
        };
        (Self { commands }, event_rx, task)
    }

    pub(super) fn send(&self, command: WatchdogCommand) {
        if self.commands.try_send(command).is_err() {
            tracing::error!(%command, "watchdog command dropped: queue full or closed");
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RelayEnd {
    WatchdogLost,
    AgentStopping,
}

/// Relays messages until the connection ends or the agent shuts down.
async fn relay(
    stream: UnixStream,
    command_rx: &mut mpsc::Receiver<WatchdogCommand>,
    event_tx: &mpsc::Sender<LinkEvent>,
) -> RelayEnd {
    let (reader, mut writer) = stream.into_split();
    let mut lines = BufReader::new(reader).lines();
    let mut is_first = true;
    loop {
        tokio::select! {
            line = lines.next_line() => {
                let Ok(Some(line)) = line else { return RelayEnd::WatchdogLost };
                let Ok(status) = line.parse() else {
                    tracing::error!(line, "cannot parse the watchdog's message: it is probably another version");
                    return RelayEnd::WatchdogLost;
                };
                let event = if is_first { LinkEvent::Connected(status) } else { LinkEvent::Changed(status) };
                is_first = false;
                if event_tx.send(event).await.is_err() {
                    return RelayEnd::AgentStopping;
                }
            }
            command = command_rx.recv() => {
                let Some(command) = command else { return RelayEnd::AgentStopping };
                if writer.write_all(format!("{command}\n").as_bytes()).await.is_err() {
                    return RelayEnd::WatchdogLost;
                }
            }
        }
    }
}
