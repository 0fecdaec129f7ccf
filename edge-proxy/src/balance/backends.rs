//! Picks one of a route's weighted backends for a request.

use super::{affinity, random_below};
use crate::model::{Forward, WeightedCluster};

/// The name of the cluster that serves a request of `route`. All requests with one `session_key` get the same.
pub(crate) fn pick_cluster<'a>(route: &'a Forward, session_key: Option<&[u8]>) -> &'a str {
    match pick(&route.weighted_clusters, session_key) {
        Some(index) => &route.weighted_clusters[index].name,
        None => &route.cluster,
    }
}

fn pick(clusters: &[WeightedCluster], session_key: Option<&[u8]>) -> Option<usize> {
    if clusters.is_empty() {
        return None;
    }
    if let Some(key) = session_key {
        let candidates = clusters.iter().enumerate().map(|(index, cluster)| (index, &cluster.name, cluster.weight));
        return affinity::preferred(key, candidates);
    }
    let point = random_below(clusters.iter().map(|cluster| cluster.weight).sum());
    let mut end = 0;
    clusters.iter().position(|cluster| {
        end += cluster.weight;
        point < end
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_follow_the_weights_with_and_without_sessions() {
        let clusters =
            [("shop/eu", 9), ("beta/eu", 1)].map(|(name, weight)| WeightedCluster { name: name.to_owned(), weight });
        let picks = std::iter::repeat_with(|| pick(&clusters, None));
        let by_chance = picks.take(10_000).filter(|picked| *picked == Some(1)).count();
        let keys = (0..10_000).map(|number| format!("user-{number}"));
        let by_session = keys.filter(|key| pick(&clusters, Some(key.as_bytes())) == Some(1)).count();
        // The standard deviation is 30.
        assert!(by_chance.abs_diff(1_000) < 300, "{by_chance}");
        assert!(by_session.abs_diff(1_000) < 300, "{by_session}");
    }
}
