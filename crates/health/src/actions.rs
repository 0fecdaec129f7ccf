//! The table of which finding permits which action. The planner asks it before it moves traffic for a failure.

/// The finding on a service in a region, as one client group sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocationStatus {
    /// It has no endpoint there.
    Empty,
    Healthy,
    /// It is slow, or fails a part of its requests.
    Degraded,
    /// The evidence is missing, or contradicts itself.
    Unknown,
    /// Alive, but unreachable for the group's clients.
    Unreachable,
    /// Down, but not acted on, because of a mass-failure hold or because safety moves are paused.
    Held,
    Down,
}

/// What the planner may do with a service's traffic in a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Move all of it away in one step.
    LeaveAtOnce,
    /// Move it away in paced steps.
    LeaveInSteps,
    /// Send more there.
    Receive,
    /// Send load there that would otherwise be shed.
    ReceiveOverflow,
    /// Take single failing endpoints out of the routes.
    RemoveEndpoints,
}

impl LocationStatus {
    /// The actions that this finding permits. Without any, the weights stay as they are.
    #[must_use]
    pub const fn actions(self) -> &'static [Action] {
        use Action::{LeaveAtOnce, LeaveInSteps, Receive, ReceiveOverflow, RemoveEndpoints};
        match self {
            Self::Healthy => &[Receive, ReceiveOverflow, RemoveEndpoints],
            Self::Degraded => &[LeaveInSteps, ReceiveOverflow, RemoveEndpoints],
            Self::Unknown => &[RemoveEndpoints],
            // Other groups still use the region.
            Self::Unreachable => &[LeaveAtOnce, RemoveEndpoints],
            Self::Down => &[LeaveAtOnce],
            Self::Held | Self::Empty => &[],
        }
    }

    #[inline]
    #[must_use]
    pub fn permits(self, action: Action) -> bool {
        self.actions().contains(&action)
    }
}
