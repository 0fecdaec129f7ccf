//! Applies the rule for [`Fault`]s: the active revision keeps serving under an alarm, and a new one is refused.

use crate::backup::residency::HOW_TO_CONFIRM;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::render::counted;
use tidegate_api::{ApiError, Code};
use tidegate_config::{BUNDLE_PREFIX, Fault, Narrowing, compare, faults, policy_warnings};
use tidegate_controller::policy::lifted_denials;
use tidegate_controller::{Candidate, Model};
use tidegate_domain::{Fleet, RestoreLimits};
use tidegate_translate::try_translation;

/// A narrowing can cause a fault itself, by leaving another class wider, so applying it alone may not be enough.
const NARROWING_REFUSED: &str = "its narrowing of residency is NOT in force; to narrow now, apply only that, together \
                                 with any class that an error says to narrow";

fn active_faults(model: &Model) -> Vec<Fault> {
    let mut found = faults(&model.whole_fleet, &model.mask);
    // The policy or a deny can narrow a class until a redirect or a lost selector leads to a wider one.
    for fault in faults(&model.fleet, &model.mask) {
        if !fault.is_among(&found) {
            found.push(fault);
        }
    }
    found
}

/// The fault of a fleet that proxies should not be given. It translates the fleet, so it blocks.
pub(crate) fn translation_fault(fleet: &Fleet) -> Option<Fault> {
    let error = try_translation(fleet).err()?;
    Some(Fault { subject: "the translation".to_owned(), what: error.to_string(), hint: error.hint().to_owned() })
}

/// One problem for each fault of the active configuration.
pub(crate) fn conditions(model: &Model) -> Vec<Condition> {
    let mut messages: Vec<String> =
        active_faults(model).iter().map(|fault| format!("the active configuration has a fault: {fault}")).collect();
    let mut limits = RestoreLimits::among(model.bundle.files()).describe();
    if limits.is_empty() && RestoreLimits::is_unconfirmed(model.bundle.files()) {
        limits.push("a narrowing of residency may be missing".to_owned());
    }
    for limit in limits {
        messages.push(format!("since the store was restored, {limit}; {HOW_TO_CONFIRM}"));
    }
    messages.into_iter().map(|message| Condition::failed(Kind::ConfigurationFault, message)).collect()
}

/// Refuses a configuration with faults, or else returns notes for the operator. It evaluates the policy, so it blocks.
///
/// `is_restored` means a rollback to a stored revision, which keeps its faults because it may be ending an outage.
pub(crate) fn admit(model: &Model, new: &Candidate, is_restored: bool) -> Result<Vec<String>, Box<ApiError>> {
    let mask = new.bundle.mask(&new.fleet, None).mask;
    let mut found = faults(&new.fleet, &mask);
    // A change of only the policy adds no route, and must not wait for a trial.
    let untranslatable = if new.fleet.revision == model.fleet.revision { None } else { translation_fault(&new.fleet) };
    found.extend(untranslatable.clone());
    let mut notes: Vec<String> = policy_warnings(&new.fleet, &mask).iter().map(ToString::to_string).collect();
    if found.is_empty() {
        return Ok(notes);
    }
    // A denial that a change from the new policy to the old would lift is one that the new policy adds.
    let denies_more = !lifted_denials((&new.fleet, &mask), (&model.whole_fleet, &model.mask)).is_empty();
    // Some narrowings, such as a host that passes to a stricter service, show only in the comparison.
    let narrows = Narrowing::between(&model.whole_fleet, &new.fleet, denies_more).is_some()
        || !compare(&model.whole_fleet, &new.fleet).narrowings.is_empty();
    // An OPA bundle replaces only the policy, and its publisher cannot repair the rest.
    let has_bundle = new.bundle.files().iter().any(|(path, _)| path.starts_with(BUNDLE_PREFIX));
    let is_only_bundle = has_bundle && mask.bundle != model.mask.bundle && new.fleet.revision == model.fleet.revision;
    let mut tolerated = Vec::new();
    if narrows || is_only_bundle {
        tolerated = active_faults(model);
        if untranslatable.is_some() {
            tolerated.extend(translation_fault(&model.whole_fleet));
        }
    }
    let refused: Vec<&Fault> = found.iter().filter(|fault| !is_restored && !fault.is_among(&tolerated)).collect();
    if refused.is_empty() {
        notes.extend(found.iter().map(|fault| format!("still to fix: {fault}")));
        return Ok(notes);
    }
    let what = format!("{}; nothing was changed", counted(refused.len(), "error"));
    let mut details: Vec<String> = refused.iter().map(|fault| format!("error: {fault}")).collect();
    if narrows {
        details.push(NARROWING_REFUSED.to_owned());
    }
    let next = "fix them and apply the files again; `tidegate config check DIR` shows the lines of most";
    Err(Box::new(ApiError::new(Code::ConfigFaults, what, next).with_details(details)))
}
