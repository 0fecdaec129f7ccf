//! Member failover: requests go to the member that answered last, and move to the next when it fails.
//!
//! Each member has its own client. The balanced channel of `etcd-client` prefers the member with the fewest pending
//! requests, so a dead member that refuses immediately would get most of them.

use crate::fault::Fault;
use crate::place::Place;
use etcd_client::{Client, Error};
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tidegate_store::{Changed, Reason};
use tokio::time::{Instant, sleep, timeout};

/// Timeout after which a read moves to another member.
const READ: Duration = Duration::from_millis(750);
/// Timeout after which a write's outcome is unknown.
const WRITE: Duration = Duration::from_secs(2);
/// Time limit of a call. The attempt in progress may still finish.
const CALL: Duration = Duration::from_secs(4);
/// Pause after trying all members.
const PAUSE: Duration = Duration::from_millis(50);

/// Whether a request may be retried when its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Again {
    /// A read or keep-alive: idempotent, and retried on another member after a short timeout.
    Read,
    /// An idempotent write.
    Same,
    /// A write that must not happen twice.
    Never,
}
impl Again {
    fn patience(self) -> Duration {
        match self {
            Self::Read => READ,
            Self::Same | Self::Never => WRITE,
        }
    }
}

struct Member {
    name: String,
    client: Mutex<Option<Client>>,
}
impl Member {
    fn client(&self) -> Option<Client> {
        self.client.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
    fn set(&self, client: Option<Client>) {
        *self.client.lock().unwrap_or_else(PoisonError::into_inner) = client;
    }
}

pub(crate) struct Members {
    place: Place,
    all: Vec<Member>,
    current: AtomicUsize,
}

impl Members {
    pub(crate) fn new(place: Place) -> Self {
        let member = |name: &String| Member { name: name.clone(), client: Mutex::default() };
        let all = place.members.iter().map(member).collect();
        Self { place, all, current: AtomicUsize::new(0) }
    }
    pub(crate) fn place(&self) -> &Place {
        &self.place
    }

    /// Tries each member in turn until one answers.
    pub(crate) async fn ask<T, F, Fut>(&self, again: Again, call: F) -> Result<T, Fault>
    where
        F: Fn(Client) -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        let end = Instant::now() + CALL;
        let mut faults: Vec<Option<(Reason, String)>> = vec![None; self.all.len()];
        let mut doubt = Changed::No;
        loop {
            for _ in 0..self.all.len() {
                let at = self.current();
                let (reason, why, changed) = match self.attempt(at, again.patience(), &call).await {
                    Err(Fault::Away { reason, why, changed }) => (reason, why, changed),
                    answer => return answer,
                };
                self.leave(at);
                if changed == Changed::Perhaps && again == Again::Never {
                    return Err(Fault::away(reason, format!("{}: {why}", self.all[at].name), changed));
                }
                if changed == Changed::Perhaps && again == Again::Same {
                    doubt = changed;
                }
                faults[at] = Some((reason, why));
                if Instant::now() >= end {
                    return Err(self.sum_up(&faults, doubt));
                }
            }
            if faults.iter().flatten().all(|(reason, _)| *reason == Reason::Denied) {
                return Err(self.sum_up(&faults, doubt));
            }
            sleep(PAUSE).await;
        }
    }

    /// Calls one member. Drops the connection on failure, because one to a vanished host looks healthy for many
    /// minutes.
    async fn attempt<T, F, Fut>(&self, at: usize, patience: Duration, call: &F) -> Result<T, Fault>
    where
        F: Fn(Client) -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        let client = self.client(at).await?;
        let answer = match timeout(patience, call(client)).await {
            Ok(answer) => answer.map_err(Fault::from),
            Err(_) => Err(Fault::away(Reason::TimedOut, format!("no answer in {patience:?}"), Changed::Perhaps)),
        };
        if matches!(answer, Err(Fault::Away { .. })) {
            self.all[at].set(None);
        }
        answer
    }

    /// Returns one member's client. With a user this fetches a token. Otherwise it connects lazily.
    pub(crate) async fn client(&self, at: usize) -> Result<Client, Fault> {
        let member = &self.all[at];
        if let Some(client) = member.client() {
            return Ok(client);
        }
        let options = self.place.options().map_err(|e| Fault::away(Reason::Denied, e.to_string(), Changed::No))?;
        let client = match timeout(READ, Client::connect([self.place.url(&member.name)], Some(options))).await {
            Ok(Ok(client)) => client,
            Ok(Err(e)) => {
                return Err(match Fault::from(e) {
                    Fault::Away { reason, why, .. } => Fault::away(reason, why, Changed::No),
                    other => Fault::away(Reason::Denied, other.plain().to_string(), Changed::No),
                });
            }
            Err(_) => return Err(Fault::away(Reason::TimedOut, format!("no answer in {READ:?}"), Changed::No)),
        };
        member.set(Some(client.clone()));
        Ok(client)
    }
    pub(crate) fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }
    /// Switches to the next member, unless another call already has.
    pub(crate) fn leave(&self, at: usize) {
        let next = (at + 1) % self.all.len();
        let _ = self.current.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn sum_up(&self, faults: &[Option<(Reason, String)>], changed: Changed) -> Fault {
        let told: Vec<(&str, Reason, &str)> = self
            .all
            .iter()
            .zip(faults)
            .filter_map(|(m, fault)| fault.as_ref().map(|(reason, why)| (m.name.as_str(), *reason, why.as_str())))
            .collect();
        let reasons: Vec<Reason> = told.iter().map(|(_, reason, _)| *reason).collect();
        let words: Vec<String> = told.iter().map(|(name, _, why)| format!("{name}: {why}")).collect();
        Fault::away(verdict(&reasons), words.join("; "), changed)
    }
}

/// Combines the members' failures into one reason for the cluster.
fn verdict(reasons: &[Reason]) -> Reason {
    let count = |wanted: &[Reason]| reasons.iter().filter(|r| wanted.contains(r)).count();
    let away = count(&[Reason::Unreachable, Reason::TimedOut]);
    if count(&[Reason::Denied]) > 0 {
        Reason::Denied
    } else if away < reasons.len() && away * 2 > reasons.len() {
        Reason::NoQuorum
    } else if away < reasons.len() {
        Reason::NoLeader
    } else if count(&[Reason::Unreachable]) > 0 {
        Reason::Unreachable
    } else {
        Reason::TimedOut
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_judged_by_all_its_members() {
        use Reason::{Denied, NoLeader, NoQuorum, TimedOut, Unreachable};
        for (said, expected) in [
            ([Unreachable, Unreachable, NoLeader], NoQuorum),
            ([Unreachable, TimedOut, NoLeader], NoQuorum),
            ([Unreachable, NoLeader, NoLeader], NoLeader),
            ([Unreachable, Unreachable, Unreachable], Unreachable),
            ([TimedOut, TimedOut, TimedOut], TimedOut),
            ([Denied, Unreachable, Unreachable], Denied),
        ] {
            assert_eq!(verdict(&said), expected, "{said:?}");
        }
    }
}
