//! Reads the facts that journal entries and rollouts hold only as text.
//!
//! The hash chain forbids rewriting an entry, so these texts must stay readable. Do not reword one, and do not add one:
//! give a new fact a field or a variant.

#[cfg(test)]
mod tests;

/// The thing that a finding in the journal is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FindingTopic<'a> {
    Database(&'a str),
    Volumes {
        workload: &'a str,
    },
    Drill {
        location: &'a str,
    },
    Service(&'a str),
    ServiceInRegion {
        service: &'a str,
        region: &'a str,
    },
    Region(&'a str),
    Endpoint(&'a str),
    ProviderApi(&'a str),
    /// A network path to a region.
    Path {
        to: &'a str,
    },
}

impl<'a> FindingTopic<'a> {
    /// Reads a finding's `about`, such as `database orders`. Returns `None` for any other topic.
    #[must_use]
    pub fn parse(about: &'a str) -> Option<Self> {
        let (kind, name) = about.split_once(' ')?;
        match kind {
            "database" => Some(Self::Database(name)),
            "volumes" => Some(Self::Volumes { workload: name }),
            "drill" => name.split_once(" of ").map(|(_, location)| Self::Drill { location }),
            "service" => Some(Self::Service(name)),
            "place" => name.split_once(" in ").map(|(service, region)| Self::ServiceInRegion { service, region }),
            "region" => Some(Self::Region(name)),
            "endpoint" => Some(Self::Endpoint(name)),
            "api" => Some(Self::ProviderApi(name)),
            "path" => name.rsplit_once(" to ").map(|(_, to)| Self::Path { to }),
            _ => None,
        }
    }
}

/// A journalled step of a database failover that stops writes, or that ends the failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailoverStep {
    Fencing,
    /// The writer's route is closed.
    Unrouted,
    Promoting,
    Blocked,
    Steady,
}

impl FailoverStep {
    /// Reads the sentence of a finding about a database. Returns `None` for any other step.
    #[must_use]
    pub fn parse(about: &str, sentence: &str) -> Option<Self> {
        let predicate = sentence.strip_prefix(about)?.strip_prefix(" is ")?;
        let (step, _evidence) = predicate.split_once(' ')?;
        match step {
            "fencing" => Some(Self::Fencing),
            "unrouted" => Some(Self::Unrouted),
            "promoting" => Some(Self::Promoting),
            "blocked" => Some(Self::Blocked),
            "steady" => Some(Self::Steady),
            _ => None,
        }
    }
}

/// Whether the sentence of a verdict reports a change to Down. A repeated verdict does not count.
#[must_use]
pub fn declares_down(sentence: &str) -> bool {
    sentence.contains(" to down (")
}

/// Whether a decision's summary begins with a safety move.
#[must_use]
pub fn is_safety_decision(summary: &str) -> bool {
    summary.starts_with("safety")
}

/// Whether a journalled command for a database or for volumes overrides a safety rule.
#[must_use]
pub fn is_break_glass_command(command: &str) -> bool {
    let marks = [" by break-glass", "attested as destroyed", "attesting that the holder is fenced"];
    marks.iter().any(|mark| command.contains(mark))
}

/// Whether this is the alarm that `xds-server --restore` appends to the journal.
#[must_use]
pub fn is_restore_alarm(alarm: &str) -> bool {
    alarm.starts_with("the store was restored from a backup")
}

/// The shortened ID of the policy bundle that a rollout applied, from the rollout's stored reason.
#[must_use]
pub fn rollout_bundle(reason: &str) -> Option<&str> {
    let (id, _) = reason.strip_prefix("bundle ")?.split_once(": ")?;
    Some(id)
}

/// The rest of a line after its mark as a widening of residency, or `None` if it has no such mark.
///
/// The line is one of a rollout's changes, a message in a server's response, or a cell's journal entry.
#[must_use]
pub fn strip_widening_mark(line: &str) -> Option<&str> {
    line.strip_prefix("WIDENS")
}

/// Whether the line reports a widening of residency. See [`strip_widening_mark`].
#[must_use]
pub fn is_widening(line: &str) -> bool {
    strip_widening_mark(line).is_some()
}

/// Whether one of a rollout's changes narrows residency.
#[must_use]
pub fn is_narrowing(change: &str) -> bool {
    change.starts_with("narrows")
}
