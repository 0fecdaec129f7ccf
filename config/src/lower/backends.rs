//! A route's weighted backends.

use super::name;
use super::text::number_in;
use crate::diagnostic::{Sink, Src};
use crate::raw::{At, RouteSpec};
use std::collections::BTreeSet;
use tidegate_domain::WeightedBackend;

/// Both limits are those of Gateway API.
const BACKENDS_MAX: usize = 16;
const WEIGHT_MAX: u32 = 1_000_000;

pub(super) fn lower(route: &RouteSpec, src: &Src, key: &str, sink: &mut Sink) -> Vec<WeightedBackend> {
    let Some(At { value: specs, line }) = &route.backend_refs else { return Vec::new() };
    if route.backend_ref.is_some() {
        sink.error(src, *line, key, "both `backendRef` and `backendRefs` are set", "keep one of them");
    }
    if specs.len() > BACKENDS_MAX {
        sink.error(src, *line, key, format!("the route has more than {BACKENDS_MAX} backends"), "list fewer");
    }
    let mut names = BTreeSet::new();
    let mut backends = Vec::new();
    for (i, spec) in specs.iter().enumerate() {
        let name_key = format!("{key}[{i}].name");
        if !names.insert(&spec.name.value) {
            let what = format!("`{}` is listed twice", spec.name.value);
            sink.error(src, spec.name.line, &name_key, what, "list it once, with the sum of its weights");
        }
        let weight_key = format!("{key}[{i}].weight");
        let weight = spec.weight.as_ref().map(|weight| number_in(weight, 0..=WEIGHT_MAX, src, &weight_key, sink));
        backends.push(WeightedBackend { service: name(&spec.name, src, &name_key, sink), weight: weight.unwrap_or(1) });
    }
    if backends.iter().all(|backend| backend.weight == 0) {
        sink.error(src, *line, key, "no backend would get a request", "list one with a weight above 0");
    }
    backends
}
