//! The stages of a configuration rollout: a canary on one edge, then either full rollout or rollback.

/// A stage of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RolloutStage {
    /// The configuration was sent to the canary edge, which has not acknowledged it yet.
    Trying,
    /// The canary edge has accepted it, and its requests are being monitored.
    Watched,
    /// It was rolled out to all edges. A later configuration may have replaced it.
    Taken,
    /// It was rolled back before any other edge received it.
    Back,
}
impl RolloutStage {
    /// All stages, in order.
    pub const ALL: [Self; 4] = [Self::Trying, Self::Watched, Self::Taken, Self::Back];
    /// The name shown to operators and in the API.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Trying => "trying",
            Self::Watched => "watched",
            Self::Taken => "taken",
            Self::Back => "rolled back",
        }
    }
    /// Whether only the canary edge has the configuration.
    #[must_use]
    pub fn is_trial(self) -> bool {
        matches!(self, Self::Trying | Self::Watched)
    }
}
