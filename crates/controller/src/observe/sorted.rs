//! Lists in order of their keys, each key once: sums over thousands of edges that all speak of the same thousands of places are
//! made by going along both lists, and not by looking each place up.

/// Adds `from` to `to`. What is new there begins as its default.
pub(crate) fn merge<K: Ord + Copy, V: Default, T>(
    to: &mut Vec<(K, V)>,
    from: impl IntoIterator<Item = (K, T)>,
    mut add: impl FnMut(K, &mut V, T),
) {
    let (mut at, mut new) = (0, Vec::new());
    for (key, value) in from {
        while to.get(at).is_some_and(|(known, _)| *known < key) {
            at += 1;
        }
        match to.get_mut(at) {
            Some((known, held)) if *known == key => add(key, held, value),
            Some(_) | None => {
                let mut held = V::default();
                add(key, &mut held, value);
                new.push((key, held));
            }
        }
    }
    if !new.is_empty() {
        to.append(&mut new);
        // Two lists in order: that is found, and costs one pass.
        to.sort_by_key(|(key, _)| *key);
    }
}

/// Brings rows in order, those of one key as one.
pub(crate) fn folded<K: Ord + Copy, V: Copy>(mut rows: Vec<(K, V)>, mut add: impl FnMut(&mut V, V)) -> Vec<(K, V)> {
    rows.sort_by_key(|(key, _)| *key);
    rows.dedup_by(|next, kept| {
        let same = next.0 == kept.0;
        if same {
            add(&mut kept.1, next.1);
        }
        same
    });
    rows
}

/// What stands under a key.
pub(crate) fn get<'a, K: Ord, V>(rows: &'a [(K, V)], key: &K) -> Option<&'a V> {
    rows.binary_search_by(|(known, _)| known.cmp(key)).ok().map(|at| &rows[at].1)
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
