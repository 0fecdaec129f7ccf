//! The things that a problem concerns, and whether two problems concern the same.

use tidegate_api::problems::{Problem, Reference, ReferenceKind};
use tidegate_store::record::IncidentSubject;

pub(crate) const PROVIDER: &str = "provider";
pub(crate) const REGION: &str = "region";
pub(crate) const SERVICE: &str = "service";
pub(crate) const ENDPOINT: &str = "endpoint";
pub(crate) const EDGE: &str = "edge";
pub(crate) const DATABASE: &str = "database";
pub(crate) const WORKLOAD: &str = "workload";

pub(crate) fn subject(kind: &str, name: &str) -> IncidentSubject {
    IncidentSubject { kind: kind.to_owned(), name: name.to_owned() }
}

fn from_reference(reference: &Reference) -> Option<IncidentSubject> {
    let kind = serde_json::to_value(reference.kind).ok()?;
    Some(subject(kind.as_str()?, &reference.name))
}

/// `None` for a kind that only a later release knows.
pub(crate) fn to_reference(subject: &IncidentSubject) -> Option<Reference> {
    let kind: ReferenceKind = serde_json::from_value(subject.kind.as_str().into()).ok()?;
    Some(Reference::new(kind, &subject.name))
}

/// The subjects of `problem`, the main one first. An incident has a limit, so the least useful come last.
pub(crate) fn of_problem(problem: &Problem) -> Vec<IncidentSubject> {
    let mut consequences: Vec<&Reference> =
        problem.consequences.iter().filter_map(|consequence| consequence.subject.as_ref()).collect();
    consequences.sort_by_key(|reference| match reference.kind {
        ReferenceKind::Region => 0,
        ReferenceKind::Database => 1,
        _ => 2,
    });
    let mut subjects: Vec<IncidentSubject> = problem.references.iter().filter_map(from_reference).collect();
    let mut effects: Vec<IncidentSubject> = consequences.into_iter().filter_map(from_reference).collect();
    // A problem without references, such as the failure of all regions, is mainly about its first consequence.
    if subjects.is_empty() {
        subjects.append(&mut effects);
    }
    subjects.extend(problem.impact.services.iter().map(|affected| subject(SERVICE, &affected.service)));
    subjects.append(&mut effects);
    subjects
}

/// Whether the main subject of either list occurs in the other. Two services that fail in the same region share only
/// a lesser subject, so they are not related.
pub(crate) fn are_related(one: &[IncidentSubject], other: &[IncidentSubject]) -> bool {
    main_occurs_in(one, other) || main_occurs_in(other, one)
}

fn main_occurs_in(subjects: &[IncidentSubject], others: &[IncidentSubject]) -> bool {
    let Some(main) = subjects.first() else { return false };
    others.iter().any(|other| main == other || is_region_of(main, other) || is_region_of(other, main))
}

fn is_region_of(region: &IncidentSubject, provider: &IncidentSubject) -> bool {
    region.kind == REGION && provider.kind == PROVIDER && region.name.split('/').next() == Some(provider.name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_have_the_names_of_the_api() {
        for (kind, name) in [
            (ReferenceKind::Provider, PROVIDER),
            (ReferenceKind::Region, REGION),
            (ReferenceKind::Service, SERVICE),
            (ReferenceKind::Endpoint, ENDPOINT),
            (ReferenceKind::Edge, EDGE),
            (ReferenceKind::Database, DATABASE),
            (ReferenceKind::Workload, WORKLOAD),
        ] {
            let reference = Reference::new(kind, "x");
            assert_eq!(from_reference(&reference), Some(subject(name, "x")));
            assert_eq!(to_reference(&subject(name, "x")), Some(reference));
        }
    }

    #[test]
    fn services_in_one_region_relate_to_its_provider_but_not_to_each_other() {
        let site = |service| [subject(SERVICE, service), subject(REGION, "aws/a")];
        assert!(are_related(&site("shop"), &[subject(PROVIDER, "aws")]));
        assert!(!are_related(&site("shop"), &[subject(PROVIDER, "aws2")]));
        assert!(!are_related(&site("shop"), &site("mail")));
    }
}
