//! The alarm about proxies that keep rejecting their configuration.

use tidegate_api::EdgeLine;
use tidegate_api::render::counted;

/// A rejection that the next update resolves within this time raises no alarm.
const LASTING_MS: u64 = 10_000;

/// One message for all such proxies, with the error of the first.
pub(super) fn alarm(edges: &[EdgeLine]) -> Option<String> {
    let mut rejecting = edges.iter().filter_map(|edge| Some((edge, lasting_error(edge)?)));
    let (first, error) = rejecting.next()?;
    let others = match rejecting.count() {
        0 => String::new(),
        count => format!(" (like {})", counted(count, "other edge")),
    };
    Some(format!("edge {}{others} keeps rejecting its configuration: {error}; see `tidegate edges`", first.node))
}

fn lasting_error(edge: &EdgeLine) -> Option<String> {
    let mut lasting = edge.types.iter().filter(|kind| kind.age_ms.is_some_and(|age| age >= LASTING_MS));
    let error = lasting.find_map(|kind| kind.error.as_deref())?;
    Some(error.trim().replace(char::is_control, " "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::EdgeType;

    fn edge(error: Option<&str>, age_ms: u64) -> EdgeLine {
        let listeners = EdgeType {
            kind: "LDS".to_owned(),
            state: String::new(),
            sent: 2,
            acked: 1,
            nacked: error.map(|_| 2),
            error: error.map(str::to_owned),
            age_ms: Some(age_ms),
        };
        EdgeLine {
            node: "edge-1".to_owned(),
            group: String::new(),
            agent: String::new(),
            peer: String::new(),
            server: String::new(),
            state: String::new(),
            types: vec![listeners],
        }
    }

    #[test]
    fn only_a_lasting_rejection_raises_the_alarm() {
        assert_eq!(alarm(&[edge(None, LASTING_MS), edge(Some("no log"), LASTING_MS - 1)]), None);
        let message = alarm(&[edge(Some("no\nlog\n"), LASTING_MS), edge(Some("no port"), LASTING_MS)]).unwrap();
        assert!(message.starts_with("edge edge-1 (like 1 other edge) keeps rejecting its configuration: no log;"));
    }
}
