//! Sorted lists with unique keys. Edge reports cover the same (service, region) sites, so they are summed by linear
//! merges instead of a lookup per site.

/// Merges `from` into `to`. New keys start from the default value.
pub(crate) fn merge<K: Ord + Copy, V: Default, T>(
    to: &mut Vec<(K, V)>,
    from: impl IntoIterator<Item = (K, T)>,
    mut add: impl FnMut(K, &mut V, T),
) {
    let mut at = 0;
    let mut new = Vec::new();
    for (key, value) in from {
        while to.get(at).is_some_and(|(existing_key, _)| *existing_key < key) {
            at += 1;
        }
        match to.get_mut(at) {
            Some((existing_key, sum)) if *existing_key == key => add(key, sum, value),
            Some(_) | None => {
                let mut sum = V::default();
                add(key, &mut sum, value);
                new.push((key, sum));
            }
        }
    }
    if !new.is_empty() {
        to.append(&mut new);
        // The sort detects the two sorted runs and merges them in one pass.
        to.sort_by_key(|(key, _)| *key);
    }
}

/// Sorts rows and combines those with equal keys.
pub(crate) fn folded<K: Ord + Copy, V: Copy>(mut rows: Vec<(K, V)>, mut add: impl FnMut(&mut V, V)) -> Vec<(K, V)> {
    rows.sort_by_key(|(key, _)| *key);
    rows.dedup_by(|next, previous| {
        let same = next.0 == previous.0;
        if same {
            add(&mut previous.1, next.1);
        }
        same
    });
    rows
}

/// Looks up a key.
pub(crate) fn get<'a, K: Ord, V>(rows: &'a [(K, V)], key: &K) -> Option<&'a V> {
    rows.binary_search_by(|(existing_key, _)| existing_key.cmp(key)).ok().map(|at| &rows[at].1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_added_key_by_key_and_stay_in_order() {
        let add = |_, sum: &mut u32, n: u32| *sum += n;
        let mut sums = Vec::new();
        merge(&mut sums, [(3, 1), (5, 1)], add);
        merge(&mut sums, [(1, 1), (3, 1), (4, 1), (7, 1)], add);
        merge(&mut sums, [], add);
        assert_eq!(sums, [(1, 1), (3, 2), (4, 1), (5, 1), (7, 1)]);
        assert_eq!((get(&sums, &3), get(&sums, &6)), (Some(&2), None));
        assert_eq!(folded(vec![(2, 1), (1, 1), (2, 5), (1, 1)], |sum, n| *sum += n), [(1, 2), (2, 6)]);
    }
}
