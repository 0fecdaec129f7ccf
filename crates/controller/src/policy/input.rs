//! Builds the policy's input document as canonical JSON.

use aws_lc_rs::digest::{SHA256, digest};
use serde_json::json;
use std::collections::BTreeSet;
use tidegate_domain::{ClassIx, Fleet, Jurisdiction, MoveKind, Permitted};

/// The input for one class, country and kind of move: JSON with sorted keys and no floats.
///
/// | key | value |
/// |---|---|
/// | `version` | 1 |
/// | `service`, `class` | names |
/// | `priority` | 0 is the highest |
/// | `client_can_set` | whether a client can choose the class by itself |
/// | `permitted` | `{"anywhere": bool, "countries": [..]}`, sorted |
/// | `place` | `{"jurisdiction": "DE", "providers": [..]}`: the receiver's country and its providers, sorted |
/// | `kind` | `safety`, `voluntary` or `economic` |
#[must_use]
pub fn policy_input(fleet: &Fleet, class: ClassIx, country: Jurisdiction, kind: MoveKind) -> String {
    input_with_providers(fleet, class, country, kind, &providers_in(fleet, country))
}

/// The providers that have a serving region in `country`.
pub(super) fn providers_in(fleet: &Fleet, country: Jurisdiction) -> BTreeSet<&str> {
    let regions = fleet.regions.iter().filter(|r| r.jurisdiction == country && !r.vantage_only);
    regions.map(|r| fleet.providers[r.provider.at()].name.as_str()).collect()
}

/// The input that the policy would get if these were the country's providers.
pub(super) fn input_with_providers(
    fleet: &Fleet,
    class: ClassIx,
    country: Jurisdiction,
    kind: MoveKind,
    providers: &BTreeSet<&str>,
) -> String {
    let class = &fleet.classes[class.at()];
    let (anywhere, countries) = match &class.permitted {
        Permitted::Anywhere => (true, Vec::new()),
        Permitted::Only(set) => (false, set.iter().map(Jurisdiction::as_str).collect()),
    };
    // Keys are in alphabetical order, so the bytes are the same whether or not serde_json sorts them.
    json!({
        "class": class.name.as_str(),
        "client_can_set": class.client_can_set,
        "kind": kind.as_str(),
        "permitted": { "anywhere": anywhere, "countries": countries },
        "place": { "jurisdiction": country.as_str(), "providers": providers },
        "priority": class.priority,
        "service": fleet.services[class.service.at()].name.as_str(),
        "version": 1,
    })
    .to_string()
}

/// SHA-256 of an input document.
pub(crate) fn hash(input: &str) -> [u8; 32] {
    let mut hash = [0_u8; 32];
    hash.copy_from_slice(digest(&SHA256, input.as_bytes()).as_ref());
    hash
}
