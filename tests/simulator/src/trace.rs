//! The trace of a run: a hash that is equal for two runs of one seed, and optional readable lines. Nothing from real
//! time or memory addresses may enter it.

use crate::units::{MILLI, Nanos, SECOND};
use aws_lc_rs::digest::{Context, SHA256};

/// The legend for trace lines.
pub const LEGEND: &str = "one line per second; t = seconds since the start\nprobers, in fleet order: o running, p paused, x dead, m cut off (cannot send, cannot receive, or has no outbound path), s lossy\nservers, if there are several: the same, and D for the leader\nregions, as the server sees them: . healthy, D down, ~ degraded, ? unknown; ! marks a real fault\ngen = committed generation, store = its state; events within a second are listed below its line";

pub(crate) struct Trace {
    hash: Context,
    lines: Option<Vec<String>>,
    pub(crate) events: u64,
}

impl Trace {
    pub(crate) fn new(record_lines: bool) -> Self {
        Self { hash: Context::new(&SHA256), lines: record_lines.then(Vec::new), events: 0 }
    }

    /// Adds an event to the hash.
    pub(crate) fn event(&mut self, at: Nanos, kind: &str, process: usize, bytes: &[u8]) {
        self.events += 1;
        self.hash.update(&at.to_be_bytes());
        self.hash.update(kind.as_bytes());
        self.hash.update(&(process as u64).to_be_bytes());
        self.hash.update(&(bytes.len() as u64).to_be_bytes());
        self.hash.update(bytes);
    }

    /// Adds a readable line, if tracing is on.
    pub(crate) fn note(&mut self, at: Nanos, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(format!("  {:>4}.{:03} {}", at / SECOND, at % SECOND / MILLI, text()));
        }
    }
    pub(crate) fn line(&mut self, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(text());
        }
    }

    /// The hash of everything so far.
    pub(crate) fn hash(&self) -> [u8; 32] {
        let mut hash = [0; 32];
        hash.copy_from_slice(self.hash.clone().finish().as_ref());
        hash
    }

    /// Takes the recorded lines.
    pub(crate) fn lines(&mut self) -> Vec<String> {
        self.lines.take().unwrap_or_default()
    }
}
