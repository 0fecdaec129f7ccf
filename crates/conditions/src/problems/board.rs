//! Collects symptoms into problems, then sorts and limits them.

use super::symptom::{Symptom, Tag};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::problems::{AffectedService, Consequence, Problem, ProblemSeverity, Problems, ReferenceKind};
use tidegate_api::render::counted;
use tidegate_controller::Now;
use tidegate_domain::{Bps, Millis, Mono};

const PROBLEMS_MAX: usize = 200;
/// Maximum entries in each list of a problem. Consequences have this many for each kind of subject.
const ENTRIES_MAX: usize = 20;

struct Entry {
    problem: Problem,
    since: Option<Mono>,
    lasted: Millis,
    risk: Option<String>,
    /// Services that had errors in the last minute, even if too few to count as failing.
    with_errors: Vec<AffectedService>,
}

#[derive(Default)]
pub(super) struct Board {
    entries: Vec<Entry>,
    by_id: BTreeMap<String, usize>,
    /// The first problem that explained each tag.
    by_tag: BTreeMap<Tag, usize>,
}

impl Board {
    pub(super) fn explains(&self, tag: &Tag) -> bool {
        self.by_tag.contains_key(tag)
    }

    /// Adds a symptom as a consequence of its cause, as more evidence for the problem with its ID, or as a new problem.
    pub(super) fn add(&mut self, symptom: Symptom) {
        let Symptom { problem, since, lasted, risk, caused_by, explains } = symptom;
        let cause = caused_by.iter().find_map(|tag| self.by_tag.get(tag).copied());
        let same_id = self.by_id.get(&problem.id).copied();
        let index = match (cause, same_id) {
            (Some(index), _) if cause != same_id => {
                self.entries[index].add_consequence(problem);
                index
            }
            (_, Some(index)) => {
                self.entries[index].merge(problem);
                index
            }
            (_, None) => {
                self.by_id.insert(problem.id.clone(), self.entries.len());
                self.entries.push(Entry { problem, since, lasted, risk, with_errors: Vec::new() });
                self.entries.len() - 1
            }
        };
        for tag in explains {
            self.by_tag.entry(tag).or_insert(index);
        }
    }

    /// The problem that explains `tag`.
    pub(super) fn problem(&mut self, tag: &Tag) -> Option<&mut Problem> {
        let index = *self.by_tag.get(tag)?;
        Some(&mut self.entries[index].problem)
    }

    /// Lets the problem that explains `tag` explain `more` too.
    pub(super) fn extend(&mut self, tag: &Tag, more: impl IntoIterator<Item = Tag>) {
        let Some(index) = self.by_tag.get(tag).copied() else { return };
        for tag in more {
            self.by_tag.entry(tag).or_insert(index);
        }
    }

    /// Counts a service's failing requests against each problem that explains one of `tags`.
    pub(super) fn add_impact(&mut self, tags: &[Tag], service: &AffectedService) {
        for index in self.explaining(tags) {
            let problem = &mut self.entries[index].problem;
            problem.severity = ProblemSeverity::Critical;
            problem.impact.services.push(service.clone());
        }
    }

    /// Notes a service's errors of the last minute on each problem that explains one of `tags`. Severities stay.
    pub(super) fn add_recent_errors(&mut self, tags: &[Tag], service: &AffectedService) {
        for index in self.explaining(tags) {
            self.entries[index].with_errors.push(service.clone());
        }
    }

    fn explaining(&self, tags: &[Tag]) -> BTreeSet<usize> {
        tags.iter().filter_map(|tag| self.by_tag.get(tag).copied()).collect()
    }

    /// `has_requests` says whether the proxies report any requests.
    pub(super) fn finish(self, now: Now, has_requests: bool) -> Problems {
        let mut entries = self.entries;
        // The sort is stable, so a cause stays ahead of equally severe problems that were found after it.
        entries.sort_by_key(|entry| Reverse(entry.problem.severity));
        let omitted = entries.len().saturating_sub(PROBLEMS_MAX);
        entries.truncate(PROBLEMS_MAX);
        Problems {
            api_version: tidegate_api::VERSION.to_owned(),
            at_ms: now.wall.0,
            problems: entries.into_iter().map(|entry| entry.finish(now, has_requests)).collect(),
            omitted: u32::try_from(omitted).unwrap_or(u32::MAX),
        }
    }
}

impl Entry {
    fn add_consequence(&mut self, effect: Problem) {
        let problem = &mut self.problem;
        problem.severity = problem.severity.max(effect.severity);
        if effect.severity == ProblemSeverity::Critical && problem.impact.summary.is_empty() {
            problem.impact.summary = effect.impact.summary;
        }
        let subject = effect.references.into_iter().next();
        problem.consequences.push(Consequence { text: effect.cause, subject });
    }

    fn merge(&mut self, other: Problem) {
        let problem = &mut self.problem;
        problem.severity = problem.severity.max(other.severity);
        if other.cause != problem.cause {
            problem.evidence.push(other.cause);
        }
        problem.evidence.extend(other.evidence);
        problem.references.extend(other.references);
    }

    fn finish(self, now: Now, has_requests: bool) -> Problem {
        let mut problem = self.problem;
        let age = self.since.map_or(Millis(0), |since| now.mono.since(since)).max(self.lasted);
        problem.since_ms = now.wall.0.saturating_sub_unsigned(age.0);

        problem.impact.services.sort_by_key(|service| Reverse(service.error_bps));
        problem.impact.summary = impact_summary(&problem, &self.with_errors, has_requests);
        if let Some(risk) = self.risk {
            problem.impact.summary += &format!(" {risk}");
        }
        problem.impact.services.truncate(ENTRIES_MAX);

        if problem.evidence.len() > ENTRIES_MAX {
            let rest = problem.evidence.len() - (ENTRIES_MAX - 1);
            problem.evidence.truncate(ENTRIES_MAX - 1);
            problem.evidence.push(format!("and {rest} more"));
        }
        limit_consequences(&mut problem.consequences);

        let mut seen = BTreeSet::new();
        problem.references.retain(|reference| seen.insert(reference.clone()));
        problem.references.truncate(ENTRIES_MAX);
        problem
    }
}

fn impact_summary(problem: &Problem, with_errors: &[AffectedService], has_requests: bool) -> String {
    let known_effect = &problem.impact.summary;
    let Some((worst, others)) = problem.impact.services.split_first() else {
        return if known_effect.is_empty() { slight_impact(with_errors, has_requests) } else { known_effect.clone() };
    };
    let share = rounded_share(worst.error_bps);
    let mut summary = format!("{share} of the requests to {} fail", worst.service);
    if !others.is_empty() {
        summary += &format!(", and so do requests to {}", counted(others.len(), "other service"));
    }
    summary.push('.');
    if !known_effect.is_empty() {
        summary += &format!(" {known_effect}");
    }
    summary
}

/// The impact of a problem for which no service counts as failing. Users may still get errors: a region that hangs
/// costs a few requests each time that the proxies try it again.
fn slight_impact(with_errors: &[AffectedService], has_requests: bool) -> String {
    if let Some(worst) = with_errors.iter().max_by_key(|service| service.error_bps) {
        let share = rounded_share(worst.error_bps);
        return format!("{share} of the requests to {} failed in the last minute.", worst.service);
    }
    if has_requests {
        return "No service is seen failing because of this.".to_owned();
    }
    "The proxies report no requests, so the effect on users is not known.".to_owned()
}

/// Rounds to a tenth of a percent, as the console's banner does, but never to zero.
fn rounded_share(bps: u16) -> Bps {
    let exact = u64::from(bps);
    let rounded = (exact + 5) / 10 * 10;
    Bps::clamped(if rounded == 0 { exact } else { rounded })
}

/// Keeps the first of each kind, so that a thousand services cannot hide a store member.
fn limit_consequences(consequences: &mut Vec<Consequence>) {
    let all = consequences.len();
    let mut counts: BTreeMap<Option<ReferenceKind>, usize> = BTreeMap::new();
    consequences.retain(|consequence| {
        let kind = consequence.subject.as_ref().map(|subject| subject.kind);
        let count = counts.entry(kind).or_default();
        *count += 1;
        *count <= ENTRIES_MAX
    });
    let rest = all - consequences.len();
    if rest > 0 {
        consequences.push(Consequence { text: format!("and {rest} more"), subject: None });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{RegionIx, Wall};

    const NOW: Now = Now { mono: Mono(0), wall: Wall(0) };

    fn symptom(id: &str, severity: ProblemSeverity) -> Symptom {
        Symptom::new(id, severity, "README").cause(id)
    }

    #[test]
    fn many_consequences_of_one_kind_hide_no_other_kind() {
        let lost = Tag::Lost(RegionIx(0));
        let effect = |kind| symptom("effect", ProblemSeverity::Warning).about(kind, "x").caused_by([lost.clone()]);
        let mut board = Board::default();
        board.add(symptom("cloud", ProblemSeverity::Major).explains([lost.clone()]));
        for _ in 0..1_000 {
            board.add(effect(ReferenceKind::Service));
        }
        board.add(effect(ReferenceKind::StoreMember));
        let problems = board.finish(NOW, true).problems;
        assert_eq!(problems.len(), 1);
        let last = &problems[0].consequences[ENTRIES_MAX..];
        assert_eq!(last[0].subject.as_ref().map(|subject| subject.kind), Some(ReferenceKind::StoreMember));
        assert_eq!(last[1].text, "and 980 more");
    }

    #[test]
    fn share_has_one_decimal_unless_that_hides_it() {
        assert_eq!(rounded_share(4_022).to_string(), "40.2 %");
        assert_eq!(rounded_share(4).to_string(), "0.04 %");
    }

    #[test]
    fn limit_keeps_the_worst_problems() {
        let mut board = Board::default();
        for number in 0..PROBLEMS_MAX {
            board.add(symptom(&number.to_string(), ProblemSeverity::Warning));
        }
        board.add(symptom("last", ProblemSeverity::Critical));
        let found = board.finish(NOW, true);
        assert_eq!(found.problems[0].id, "last");
        assert_eq!((found.problems.len(), found.omitted), (PROBLEMS_MAX, 1));
    }
}
