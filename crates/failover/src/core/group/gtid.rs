//! Sets of MySQL's global transaction identifiers.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

/// Sorted, disjoint and inclusive ranges of transaction numbers, by `UUID` or `UUID:TAG`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GtidSet(BTreeMap<String, Vec<(u64, u64)>>);

/// The text is not a GTID set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a range of transactions")]
pub struct GtidError(String);

impl GtidSet {
    /// The number of transactions.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.0.values().flatten().fold(0, |sum, (first, last)| sum.saturating_add(last - first + 1))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Those that this server committed outside any group.
    #[must_use]
    pub fn written_by(&self, uuid: &str) -> Self {
        let own = self.0.iter().filter(|(source, _)| source.split(':').next() == Some(uuid));
        Self(own.map(|(source, ranges)| (source.clone(), ranges.clone())).collect())
    }

    /// The transactions that `other` lacks.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        for (source, ranges) in &mut rest.0 {
            for &(from, to) in other.0.get(source).into_iter().flatten() {
                // Each range keeps its parts below `from` and above `to`, either of which may be empty.
                let parts = |&(first, last): &(u64, u64)| [(first, last.min(from - 1)), (first.max(to + 1), last)];
                *ranges = ranges.iter().flat_map(parts).filter(|(first, last)| first <= last).collect();
            }
        }
        rest.0.retain(|_, ranges| !ranges.is_empty());
        rest
    }
}

impl FromStr for GtidSet {
    type Err = GtidError;

    /// Parses `UUID:1-5:7:TAG:1-2,UUID:3`. Ranges may overlap, so a comma joins two sets.
    fn from_str(text: &str) -> Result<Self, GtidError> {
        let mut all = BTreeMap::<String, Vec<(u64, u64)>>::new();
        for group in text.to_lowercase().split(',') {
            let mut fields = group.trim().split(':');
            let uuid = fields.next().unwrap_or_default();
            let mut source = uuid.to_owned();
            for field in fields {
                if !field.starts_with(|c: char| c.is_ascii_digit()) {
                    source = format!("{uuid}:{field}");
                    continue;
                }
                let (first, last) = field.split_once('-').unwrap_or((field, field));
                let range = first.parse().ok().zip(last.parse().ok());
                let range = range.filter(|&(first, last)| 0 < first && first <= last && last < u64::MAX);
                all.entry(source.clone()).or_default().push(range.ok_or_else(|| GtidError(field.to_owned()))?);
            }
        }
        for ranges in all.values_mut() {
            ranges.sort_unstable();
            // Merges each range into the one before it, if they overlap or are adjacent.
            ranges.dedup_by(|(next_first, next_last), (_, last)| {
                let touches = *next_first <= *last + 1;
                if touches {
                    *last = (*last).max(*next_last);
                }
                touches
            });
        }
        Ok(Self(all))
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (source, ranges)) in self.0.iter().enumerate() {
            write!(f, "{}{source}", if i == 0 { "" } else { "," })?;
            for (first, last) in ranges {
                if first == last { write!(f, ":{first}")? } else { write!(f, ":{first}-{last}")? }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn tags_line_breaks_and_overlaps_are_parsed() {
        let set: GtidSet = "A:1-5:7:nightly:1-2,\nb:3,,a:4-6".parse().unwrap();
        assert_eq!((set.to_string().as_str(), set.len()), ("a:1-7,a:nightly:1-2,b:3", 10));
        assert_eq!(set.difference(&"a:2-9,b:3".parse().unwrap()).to_string(), "a:1,a:nightly:1-2");
        for wrong in ["a:0", "a:5-3", "a:1-x", "a:18446744073709551615"] {
            assert!(wrong.parse::<GtidSet>().is_err(), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn difference_agrees_with_plain_sets(sets in prop::array::uniform2(prop::collection::btree_set(1_u64..30, 0..25))) {
            let set = |numbers: &BTreeSet<u64>| -> GtidSet {
                numbers.iter().fold("a".to_owned(), |text, n| format!("{text}:{n}")).parse().unwrap()
            };
            let rest = set(&sets[0]).difference(&set(&sets[1]));
            prop_assert_eq!(&rest, &set(&(&sets[0] - &sets[1])));
            prop_assert_eq!(rest.to_string().parse(), Ok(rest));
        }
    }
}
