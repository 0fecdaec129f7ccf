//! Divides the tests into two lanes that run at the same time.
//!
//! Tests with real processes mostly wait, but must get a CPU at once when they need it. Tests that only compute can use
//! whatever is left, because no timeout in them depends on it.

/// The packages whose tests wait for no socket, process or real clock.
const COMPUTING_PACKAGES: &[&str] = &[
    "tidegate-api",
    "tidegate-backtest",
    "tidegate-balance",
    "tidegate-cells",
    "tidegate-config",
    "tidegate-controller",
    "tidegate-decisions",
    "tidegate-dns",
    "tidegate-domain",
    "tidegate-health",
    "tidegate-planner",
    "tidegate-readiness",
    "tidegate-report",
    "tidegate-runs",
    "tidegate-simulator",
    "tidegate-volumes",
    "tidegate-yaml",
];
/// Such tests in other packages.
const OTHER_COMPUTING_TESTS: &str = "binary_id(=tidegate-failover::failover)";
/// The tests in those packages that do read a real clock. The economics policy has a time limit, and so has any policy of
/// more than 256 steps. To find such tests, run a package's tests under `faketime -f '+0 x10000'`.
const TIMED_TESTS: &str = "test(/^(speed|policy|economy::limits)::/)";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    Foreground,
    Background,
}

impl Lane {
    /// The lane's profile in `.config/nextest.toml`.
    pub(super) fn profile(self) -> &'static str {
        match self {
            Self::Foreground => "default",
            Self::Background => "background",
        }
    }

    pub(super) fn niceness(self) -> &'static str {
        match self {
            Self::Foreground => "0",
            Self::Background => "19",
        }
    }

    /// nextest's expression for the lane's share of the tests in `selected`.
    pub(super) fn filterset(self, selected: &str) -> String {
        let packages = COMPUTING_PACKAGES.join("|");
        let computing = format!("(package(/^({packages})$/) or {OTHER_COMPUTING_TESTS}) and not ({TIMED_TESTS})");
        match self {
            Self::Foreground => format!("({selected}) and not ({computing})"),
            Self::Background => format!("({selected}) and ({computing})"),
        }
    }
}
