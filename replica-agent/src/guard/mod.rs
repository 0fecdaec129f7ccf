//! The guard: a process apart that starts and owns PostgreSQL, and stops it when nobody speaks for it any more.
//!
//! Owns PostgreSQL's processes, and nothing else: it knows no store, no epoch and no other machine, so that there is little in it to
//! fail. When it dies itself PostgreSQL goes with it: the kernel sends it SIGQUIT ([`exec`]).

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

/// The longest time between two looks at the clock while there is a deadline: timers stand still while the machine sleeps.
const LOOK: Duration = Duration::from_millis(100);
/// For an order that lies in the socket already.
const UNREAD: Duration = Duration::from_millis(10);
/// What SIGQUIT is given before everything is killed; both together take less than the half second that drivers wait for.
const QUIT: Duration = Duration::from_millis(250);

/// The agent at the other end.
struct Agent {
    says: Lines<BufReader<OwnedReadHalf>>,
    hears: OwnedWriteHalf,
}

/// The guard at work. Its runtime must be that of the main thread: PostgreSQL ends with the thread that started it.
#[derive(Debug)]
pub struct Watchman {
    cluster: Cluster,
    rule: Guard,
    postgres: Option<Child>,
}

impl Watchman {
    /// A guard that starts nothing before it is told to. What an earlier one left behind is ended first.
    pub async fn new(cluster: Cluster) -> Self {
        cluster.end(QUIT).await;
        Self { cluster, rule: Guard::default(), postgres: None }
    }

    /// Obeys whoever speaks at `agents`, the newest alone, until it is dropped or `until` ends. Then PostgreSQL is shut down.
    ///
    /// # Errors
    /// When the socket breaks.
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
                // A guard that stood still reads first what its agent has said meanwhile.
                () = due(self.rule) => tokio::time::timeout(UNREAD, next(&mut agent)).await.unwrap_or(Happened::Due),
                order = next(&mut agent) => order,
            };
            let news = match order {
                Happened::Said(order) => self.obey(order).await,
                Happened::Due => {
                    tracing::error!("nobody has spoken for this primary in time: PostgreSQL is stopped");
                    self.stop().await
                }
                Happened::Ended => {
                    tracing::warn!("PostgreSQL has ended by itself");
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
        // who cannot be told will be found gone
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
                        tracing::error!(%error, "PostgreSQL cannot be started");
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

    /// In order, but no longer than a primary may run: a standby that takes nothing would keep it alive.
    async fn shut_down(&mut self) -> Option<News> {
        tokio::select! {
            () = self.cluster.shut_down() => {}
            () = due(self.rule) => tracing::warn!("PostgreSQL has not ended in order within its lease"),
        }
        self.stop().await
    }

    /// Ends every process of this PostgreSQL, and says so only then.
    async fn stop(&mut self) -> Option<News> {
        let begun = clock::now();
        self.cluster.end(QUIT).await;
        self.rule.rest();
        if let Some(mut postgres) = self.postgres.take() {
            // One that was started just now is not in the data folder yet, and was not found. It may have children by now.
            let _ = postgres.kill().await;
            self.cluster.end(Duration::ZERO).await;
            let took: Millis = clock::now().since(begun);
            tracing::info!(%took, "PostgreSQL is stopped");
        }
        Some(News::Stopped)
    }
}

enum Happened {
    Said(Order),
    /// The agent's connection has ended. What it allowed stands until it is over.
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
                tracing::error!(%error, "an order that this guard does not know: the agent is of another version");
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

/// Ends when PostgreSQL must be stopped.
async fn due(rule: Guard) {
    while !rule.must_stop(clock::now()) {
        let Some(deadline) = rule.deadline() else { return std::future::pending().await };
        let left = Duration::from_nanos(deadline.0.saturating_sub(clock::now().0));
        tokio::time::sleep(left.min(LOOK)).await;
    }
}
