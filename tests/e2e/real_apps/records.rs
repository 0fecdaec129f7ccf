//! What clients and backends recorded, and what may be in those records in each phase.

use super::cloud::{Cloud, HOME};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::ErrorKind;
use std::path::Path;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    /// A GET that any cloud can answer, and that a proxy may send again.
    Read,
    /// Any cloud can serve it, but a proxy must not send it again.
    Write,
    /// It needs a connection or a session that only one backend has.
    Session,
    /// A wait on an open stream. It sends no request, and fails when the stream is closed.
    Listen,
}

/// Something that a user did, with one request or several. It is recorded when it ends.
#[derive(Debug, Deserialize)]
pub(super) struct Operation {
    id: String,
    /// The proxy and the client.
    user: String,
    kind: Kind,
    pub began_ns: u64,
    pub ended_ns: u64,
    error: Option<String>,
    /// What the backends recorded of it.
    #[serde(skip)]
    requests: Vec<Request>,
}

/// A line in a backend's records.
#[derive(Debug, Deserialize)]
pub(super) struct Arrival {
    pub operation: String,
    /// Starts with the HTTP method, and differs between the requests of one operation.
    pub request: String,
}

#[derive(Debug)]
struct Request {
    name: String,
    cloud: Cloud,
}

impl Operation {
    fn failed(&self) -> bool {
        self.error.is_some()
    }

    fn repeated_requests(&self) -> impl Iterator<Item = &Request> {
        let mut seen = BTreeSet::new();
        self.requests.iter().filter(move |request| !seen.insert(request.name.clone()))
    }

    fn was_repeated(&self) -> bool {
        self.repeated_requests().next().is_some()
    }

    fn left_home(&self) -> bool {
        self.requests.iter().any(|request| request.cloud != HOME)
    }

    pub(super) fn succeeded_in(&self, clouds: &[Cloud]) -> bool {
        !self.failed() && self.requests.iter().all(|request| clouds.contains(&request.cloud))
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clouds: Vec<&str> = self.requests.iter().map(|request| request.cloud.provider).collect();
        let seconds = (self.ended_ns - self.began_ns) as f64 / 1e9;
        let result = self.error.as_deref().unwrap_or("succeeded").replace('\n', " ");
        write!(out, "{} took {seconds:.1} s and reached [{}]: {result}", self.user, clouds.join(", "))
    }
}

/// Operations in the order in which they ended.
#[derive(Debug)]
pub(super) struct Records {
    operations: Vec<Operation>,
}

impl Records {
    pub(super) fn new(mut operations: Vec<Operation>) -> Self {
        operations.sort_by_key(|operation| operation.ended_ns);
        Self { operations }
    }

    /// Arrivals of operations that have not ended yet are ignored.
    pub(super) fn add_arrivals(&mut self, cloud: Cloud, arrivals: Vec<Arrival>) {
        let mut by_operation: BTreeMap<String, Vec<Request>> = BTreeMap::new();
        for arrival in arrivals {
            by_operation.entry(arrival.operation).or_default().push(Request { name: arrival.request, cloud });
        }
        for operation in &mut self.operations {
            operation.requests.extend(by_operation.remove(&operation.id).unwrap_or_default());
        }
    }

    /// Keeps the operations that ended at `since_ns` or later.
    pub(super) fn since(mut self, since_ns: u64) -> Self {
        self.operations.retain(|operation| operation.ended_ns >= since_ns);
        self
    }

    pub(super) fn last_of(&self, user: &str) -> Result<&Operation> {
        self.operations.iter().rfind(|operation| operation.user == user).with_context(|| format!("{user} did nothing"))
    }

    pub(super) fn last_not_served_by(&self, clouds: &[Cloud]) -> Option<&Operation> {
        self.operations.iter().rfind(|operation| !operation.succeeded_in(clouds))
    }

    pub(super) fn first_closed_stream(&self, user: &str) -> Result<&Operation> {
        let closed = self.operations.iter().find(|operation| operation.user == user && operation.kind == Kind::Listen);
        closed.with_context(|| format!("no stream of {user} was closed"))
    }

    pub(super) fn check_healthy(&self) -> Result<()> {
        self.check_any_phase("healthy")?;
        self.forbid("failed", Operation::failed)?;
        self.forbid("ran twice", Operation::was_repeated)?;
        self.forbid("reached another cloud", Operation::left_home)
    }

    /// Other clouds may serve meanwhile. A server that stops takes its sessions with it, and may cut the one write that
    /// each user has under way.
    pub(super) fn check_deploy(&self) -> Result<()> {
        self.check_any_phase("deploy")?;
        self.forbid("failed to read", |operation| operation.kind == Kind::Read && operation.failed())?;
        self.check_one_failure_each()
    }

    pub(super) fn check_detour(&self) -> Result<()> {
        self.check_any_phase("detour")?;
        self.forbid("failed", Operation::failed)
    }

    /// Whatever was under way in the lost cloud may fail.
    pub(super) fn check_loss(&self) -> Result<()> {
        self.check_any_phase("loss")?;
        self.check_one_failure_each()
    }

    /// Sessions are exempt: until the verdict, a new one's requests may reach different standbys.
    fn check_one_failure_each(&self) -> Result<()> {
        let mut interrupted = BTreeSet::new();
        self.forbid("failed after their user's first failure", |operation| {
            operation.kind != Kind::Session && operation.failed() && !interrupted.insert(&operation.user)
        })
    }

    /// Also prints the counts.
    fn check_any_phase(&self, phase: &str) -> Result<()> {
        println!("{phase}: {self}");
        ensure!(!self.operations.is_empty(), "no client did anything");
        // Without this, a backend whose records are not read would pass every check.
        self.forbid("succeeded without a backend's record", |operation| {
            !operation.failed() && operation.requests.is_empty()
        })?;
        self.forbid("wrote twice", |operation| {
            operation.repeated_requests().any(|request| !request.name.starts_with("GET "))
        })
    }

    fn forbid<'a>(&'a self, what: &str, mut is_wrong: impl FnMut(&'a Operation) -> bool) -> Result<()> {
        let wrong: Vec<&Operation> = self.operations.iter().filter(|operation| is_wrong(operation)).collect();
        ensure!(wrong.is_empty(), "{} operations {what}. The first: {}", wrong.len(), wrong[0]);
        Ok(())
    }
}

/// The counts in total, and for each user that met a fault, with an example.
impl fmt::Display for Records {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<&Operation> = self.operations.iter().collect();
        write!(out, "{}", counts(&all))?;
        let mut by_user: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
        for operation in all {
            by_user.entry(&operation.user).or_default().push(operation);
        }
        for (user, own) in by_user {
            let failure = own.iter().find(|operation| operation.failed());
            let detour = own.iter().find(|operation| operation.was_repeated() || operation.left_home());
            if let Some(example) = failure.or(detour) {
                write!(out, "\n  {user}: {}\n      {example}", counts(&own))?;
            }
        }
        Ok(())
    }
}

fn counts(operations: &[&Operation]) -> String {
    let count = |holds: fn(&Operation) -> bool| operations.iter().filter(|operation| holds(operation)).count();
    format!(
        "{} operations, {} failed, {} repeated, {} in another cloud",
        operations.len(),
        count(Operation::failed),
        count(Operation::was_repeated),
        count(Operation::left_home)
    )
}

/// Reads a file of JSON lines that may not exist yet, and whose last line may be unfinished.
pub(super) fn read_lines<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read?,
    };
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).with_context(|| format!("{}: {line}", path.display()))).collect()
}
