//! The stages of a configuration rollout: a canary on one edge, then either full rollout or rollback.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RolloutStage {
    /// The configuration was sent to the canary edge, which has not acknowledged it yet.
    CanarySent,
    /// The canary edge has accepted it, and its requests are being monitored.
    CanaryRunning,
    /// It was rolled out to all edges. A later configuration may have replaced it.
    Complete,
    /// It was rolled back before any other edge received it.
    RolledBack,
}
impl RolloutStage {
    pub const ALL: [Self; 4] = [Self::CanarySent, Self::CanaryRunning, Self::Complete, Self::RolledBack];
    /// The name shown to operators and in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::CanarySent => "trying",
            Self::CanaryRunning => "watched",
            Self::Complete => "taken",
            Self::RolledBack => "rolled back",
        }
    }
    /// Whether only the canary edge has the configuration.
    #[must_use]
    pub fn is_canary(self) -> bool {
        matches!(self, Self::CanarySent | Self::CanaryRunning)
    }
}
