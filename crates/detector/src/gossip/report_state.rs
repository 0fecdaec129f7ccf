//! What a node remembers about sending its own report.

use crate::gossip::report::OwnReport;
use tidegate_domain::{Mono, ProbeFailure};

/// A report that was sent in full. Later digests refer to it.
#[derive(Debug, Clone, Copy)]
pub(super) struct FullReport {
    pub(super) sequence: u64,
    pub(super) hash: u64,
    pub(super) sent_at: Mono,
}

/// The node's own report and how much of it has been sent.
#[derive(Debug, Default)]
pub(super) struct ReportState {
    pub(super) current: Option<OwnReport>,
    /// When the prober last published `current`, changed or not.
    pub(super) confirmed: Mono,
    pub(super) sequence: u64,
    pub(super) last_full: Option<FullReport>,
    /// The causes in the last full report.
    pub(super) sent_causes: Vec<(u32, ProbeFailure)>,
    /// The vantage's own health in the last report that was sent.
    pub(super) sent_own: Option<tidegate_domain::VantageHealth>,
    pub(super) sent_at: Option<Mono>,
    pub(super) flush_pending: bool,
    pub(super) full_wanted: bool,
    /// Remaining full retransmissions of the last change.
    pub(super) retransmissions: u8,
}

impl ReportState {
    /// Sends the next report in full, and `times` more after it.
    pub(super) fn resend_full(&mut self, times: u8) {
        self.full_wanted = true;
        self.retransmissions = self.retransmissions.max(times);
    }
}
