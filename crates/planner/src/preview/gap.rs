//! Gaps: the ways in which the plan for an outage falls short.

use tidegate_domain::{Alarm, DnsNameIx};

/// Something that an outage would leave unserved, or a limit that its plan would exceed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    pub kind: GapKind,
    /// A sentence without a full stop.
    pub message: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GapKind {
    /// The linter would reject the plan.
    Violation,
    /// The plan would raise this alarm.
    Alarm(Alarm),
    /// A class would lack regions, and a drain withholds one that it may use.
    Drained,
    /// The name would lead some of its clients to no live edge.
    DnsName(DnsNameIx),
    /// A zone would have no DNS server.
    DnsZone,
    /// No DNS name would move the clients of a lost edge.
    StrandedClients,
    /// Pods would take longer to start than `moveWithin` allows.
    LatePods,
    /// The traffic would stay, because safety automation is paused.
    AutomationPaused,
}

impl Gap {
    /// The message of each gap, in order.
    #[must_use]
    pub fn messages(gaps: &[Self]) -> Vec<String> {
        gaps.iter().map(|gap| gap.message.clone()).collect()
    }
}

/// The loss of one provider or region for which the configuration has gaps, however healthy the fleet is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclaredGap {
    /// The name of the provider or region.
    pub location: String,
    /// A sentence without a full stop that starts like `if aws fails, payroll/eu `. The journal stores it.
    pub message: String,
}
