//! The watchdog: a separate process that starts PostgreSQL and stops it when the agent no longer extends its deadline.
//!
//! It knows nothing of the store, epochs or other hosts, so there is little in it that can fail. If it dies, the kernel
//! sends PostgreSQL SIGQUIT ([`exec`]).

mod processes;
#[cfg(test)]
mod tests;
mod words;

pub use processes::{Cluster, exec, reload};
pub(crate) use processes::{LOCK, free_dead_lock};
pub use words::{News, Order};

use crate::clock;
use std::io;
use std::time::Duration;
use tidegate_domain::Millis;
use tidegate_failover::core::agent::Guard;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::Child;

/// Maximum time between clock checks while there is a deadline, because timers do not advance while the host is
/// suspended.
const LOOK: Duration = Duration::from_millis(100);
/// Time allowed for reading a command that is already in the socket.
const UNREAD: Duration = Duration::from_millis(10);
/// Time between SIGQUIT and SIGKILL. The whole stop takes less than the half second that coordinators wait.
const QUIT: Duration = Duration::from_millis(250);

/// Connection to the agent.
struct Agent {
    says: Lines<BufReader<OwnedReadHalf>>,
    hears: OwnedWriteHalf,
}

/// The watchdog. It must run on the main thread, because PostgreSQL exits when the thread that started it does.
#[derive(Debug)]
pub struct Watchman {
    cluster: Cluster,
    rule: Guard,
    postgres: Option<Child>,
}

impl Watchman {
    /// Creates an idle watchdog, after stopping any PostgreSQL left by a previous one.
    pub async fn new(cluster: Cluster) -> Self {
        cluster.end(QUIT).await;
        Self { cluster, rule: Guard::default(), postgres: None }
    }

    /// Executes commands from the most recent connection on `agents`, until dropped or until `until` completes. Then
    /// shuts PostgreSQL down.
    ///
    /// # Errors
    /// If accepting a connection fails.
    pub async fn run(mut self, agents: UnixListener, until: impl Future<Output = ()>) -> io::Result<()> {
        let mut agent: Option<Agent> = None;
        tokio::pin!(until);
        loop {
            let order = tokio::select! {
                () = &mut until => break,
                came = agents.accept() => {
                    agent = Some(self.greet(came?.0).await);
                    continue;
                }
                () = ended(&mut self.postgres) => Happened::Ended,
                // After a pause of the watchdog itself, first read any commands that the agent sent meanwhile.
                () = due(self.rule) => tokio::time::timeout(UNREAD, next(&mut agent)).await.unwrap_or(Happened::Due),
                order = next(&mut agent) => order,
            };
            let news = match order {
                Happened::Said(order) => self.obey(order).await,
                Happened::Due => {
                    tracing::error!("the agent did not extend the primary's deadline in time: stopping PostgreSQL");
                    self.stop().await
                }
                Happened::Ended => {
                    tracing::warn!("PostgreSQL exited unexpectedly");
                    self.stop().await
                }
                Happened::Left => {
                    agent = None;
                    None
                }
            };
            if let (Some(news), Some(there)) = (news, &mut agent)
                && there.hears.write_all(format!("{news}\n").as_bytes()).await.is_err()
            {
                agent = None;
            }
        }
        self.shut_down().await;
        Ok(())
    }

    async fn greet(&self, stream: UnixStream) -> Agent {
        let (says, mut hears) = stream.into_split();
        let news = if self.postgres.is_some() { News::Runs } else { News::Stopped };
        // If this fails, the next read detects the disconnect.
        let _ = hears.write_all(format!("{news}\n").as_bytes()).await;
        Agent { says: BufReader::new(says).lines(), hears }
    }

    async fn obey(&mut self, order: Order) -> Option<News> {
        match order {
            Order::Start(_) if self.postgres.is_some() => Some(News::Runs),
            Order::Start(until) => {
                self.rule.rest();
                until.into_iter().for_each(|until| self.rule.allow(until));
                match self.cluster.start() {
                    Ok(postgres) => self.postgres = Some(postgres),
                    Err(error) => {
                        tracing::error!(%error, "cannot start PostgreSQL");
                        return Some(News::Stopped);
                    }
                }
                Some(News::Runs)
            }
            Order::Allow(until) => {
                self.rule.allow(until);
                None
            }
            Order::ShutDown => self.shut_down().await,
            Order::Stop => self.stop().await,
        }
    }

    /// Shuts down cleanly, but only until the primary's deadline, since a stalled standby would keep it running.
    async fn shut_down(&mut self) -> Option<News> {
        tokio::select! {
            () = self.cluster.shut_down() => {}
            () = due(self.rule) => tracing::warn!("PostgreSQL did not shut down cleanly within its lease"),
        }
        self.stop().await
    }

    /// Stops every PostgreSQL process, and reports only once all are gone.
    async fn stop(&mut self) -> Option<News> {
        let begun = clock::now();
        self.cluster.end(QUIT).await;
        self.rule.rest();
        if let Some(mut postgres) = self.postgres.take() {
            // A just-started process has not entered the data directory yet, so the scan missed it. It may have
            // children by now.
            let _ = postgres.kill().await;
            self.cluster.end(Duration::ZERO).await;
            let took: Millis = clock::now().since(begun);
            tracing::info!(%took, "PostgreSQL stopped");
        }
        Some(News::Stopped)
    }
}

enum Happened {
    Said(Order),
    /// The agent disconnected. Its last deadline still applies.
    Left,
    Due,
    Ended,
}

async fn next(agent: &mut Option<Agent>) -> Happened {
    let Some(agent) = agent else { return std::future::pending().await };
    match agent.says.next_line().await {
        Ok(Some(line)) => match line.parse() {
            Ok(order) => Happened::Said(order),
            Err(error) => {
                tracing::error!(%error, "unknown command: the agent is probably another version");
                Happened::Left
            }
        },
        Ok(None) | Err(_) => Happened::Left,
    }
}

async fn ended(postgres: &mut Option<Child>) {
    match postgres {
        Some(postgres) => drop(postgres.wait().await),
        None => std::future::pending().await,
    }
}

/// Completes when PostgreSQL must be stopped.
async fn due(rule: Guard) {
    while !rule.must_stop(clock::now()) {
        let Some(deadline) = rule.deadline() else { return std::future::pending().await };
        let left = Duration::from_nanos(deadline.0.saturating_sub(clock::now().0));
        tokio::time::sleep(left.min(LOOK)).await;
    }
}
