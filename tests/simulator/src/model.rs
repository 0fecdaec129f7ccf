//! Describes a scenario's network model in words, including what it does not model, since results depend on it.

use crate::matrix;
use crate::network::REORDER;
use crate::scenario::{Bursts, Scenario};
use crate::units::{Length, Share, Span};
use anyhow::Result;
use tidegate_domain::Fleet;

/// Describes latency, jitter, loss, duplicates, reordering and stalls.
pub fn network(scenario: &Scenario, fleet: &Fleet) -> Result<String> {
    let spec = &scenario.spec.network;
    let latency = match &spec.latency {
        Some(latency) => {
            let latencies = matrix::read(latency, fleet, &scenario.folder)?;
            let (from, to) = (latencies.values().min().copied(), latencies.values().max().copied());
            let span = Span { from: from.unwrap_or(0), to: to.unwrap_or(0) };
            format!("{span} one way, half of the round trips in {}", latency.matrix.display())
        }
        None => format!("{} one way, drawn once for each pair of regions", spec.delay),
    };
    let jitter = describe_if(spec.jitter.0 > 0, "no jitter", || {
        format!("up to {} more for each datagram (jitter)", spec.jitter)
    });
    let loss = describe_if(spec.loss.0 > 0, "no independent loss", || format!("{} lost independently", spec.loss));
    let twice =
        describe_if(spec.duplicates.0 > 0, "none arrives twice", || format!("{} arrive twice", spec.duplicates));
    let late = describe_if(spec.reorders.0 > 0, "no reordering beyond jitter", || {
        format!("{} come up to {} late, behind others", spec.reorders, Length(REORDER))
    });
    let stalls = scenario.spec.stalls.as_ref().map_or("no process stalls".to_owned(), |s| {
        format!("every process stalls for {}, once in {} on average", s.lasts, s.every)
    });
    let bursts = spec.bursts.as_ref().map_or("none lost in bursts".to_owned(), bursts);
    Ok([latency, jitter, loss, bursts, twice, late, stalls].join("; "))
}

fn describe_if(enabled: bool, none: &str, describe: impl FnOnce() -> String) -> String {
    if enabled { describe() } else { none.to_owned() }
}

fn bursts(Bursts { mean, lasts, loss, hosts }: &Bursts) -> String {
    let scope = match hosts.0 {
        0 => "on single links".to_owned(),
        Share::ALL => "on whole hosts".to_owned(),
        _ => format!("{hosts} of it on whole hosts, the rest on single links"),
    };
    format!(
        "{mean} lost on average in bursts (Gilbert-Elliott: a burst lasts {lasts} on average and drops {loss}), {scope}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn description(name: &str) -> String {
        let scenario = crate::fixtures::shipped(name);
        network(&scenario, &crate::run::fleet(&scenario).unwrap().fleet).unwrap()
    }

    #[test]
    fn description_covers_every_parameter() {
        assert_eq!(
            description("mesh-5"),
            "0.2 ms to 1 ms one way, drawn once for each pair of regions; up to 1 ms more for each datagram (jitter); no independent loss; 5 % lost on average in bursts (Gilbert-Elliott: a burst lasts 150 ms on average and drops 60 %), 50 % of it on whole hosts, the rest on single links; 0.1 % arrive twice; 1 % come up to 50 ms late, behind others; every process stalls for 50 ms to 500 ms, once in 1 min on average"
        );
        let far = description("mesh-far");
        let latency = "1 ms to 106 ms one way, half of the round trips in latency/invented.csv; up to 5 ms";
        assert!(far.starts_with(latency) && far.ends_with("no process stalls"), "{far}");
        assert!(far.contains("; 5 % lost independently; none lost in bursts; "), "{far}");
    }
}
