//! What agent and guard say to each other: a line of text each, so that either can be renewed alone.

use std::fmt;
use std::str::FromStr;
use tidegate_domain::Mono;

/// The agent's word. Times are those of `CLOCK_BOOTTIME`, which both read from the same machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Start PostgreSQL as its folder says; as a primary until then at most.
    Start(Option<Mono>),
    /// It may run as a primary until then. Nothing takes it back but [`Self::Stop`].
    Allow(Mono),
    /// Let it write down what it has, send that to its standbys, and end.
    ShutDown,
    /// Stop it at once.
    Stop,
}
impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(None) => f.write_str("start"),
            Self::Start(Some(until)) => write!(f, "start {}", until.0),
            Self::Allow(until) => write!(f, "allow {}", until.0),
            Self::ShutDown => f.write_str("shut-down"),
            Self::Stop => f.write_str("stop"),
        }
    }
}
impl FromStr for Order {
    type Err = String;
    fn from_str(line: &str) -> Result<Self, String> {
        let unknown = || format!("`{line}` is no order");
        let until = |text: &str| text.parse().map(Mono).map_err(|_| unknown());
        match line.split_once(' ') {
            None if line == "start" => Ok(Self::Start(None)),
            None if line == "stop" => Ok(Self::Stop),
            None if line == "shut-down" => Ok(Self::ShutDown),
            Some(("start", text)) => Ok(Self::Start(Some(until(text)?))),
            Some(("allow", text)) => Ok(Self::Allow(until(text)?)),
            None | Some(_) => Err(unknown()),
        }
    }
}

/// The guard's word: the first line of a connection, and after every change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum News {
    /// PostgreSQL was started. It may still refuse clients.
    Runs,
    /// No process of it is left.
    Stopped,
}
impl fmt::Display for News {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Runs => "runs",
            Self::Stopped => "stopped",
        })
    }
}
impl FromStr for News {
    type Err = String;
    fn from_str(line: &str) -> Result<Self, String> {
        match line {
            "runs" => Ok(Self::Runs),
            "stopped" => Ok(Self::Stopped),
            _ => Err(format!("`{line}` is no news")),
        }
    }
}
