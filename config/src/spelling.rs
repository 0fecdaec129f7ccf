//! Older spellings of keys, and suggestions for misspelt names.

/// Keys that have an older spelling, which stays valid: the type that holds the key, its name and its older name.
pub(crate) const KEY_ALIASES: [(&str, &str, &str); 3] = [
    ("RulesSpec", "massFailureWindow", "doubtWindow"),
    ("RulesSpec", "minDwell", "minResidency"),
    ("WorkloadSpec", "perInstance", "perMachine"),
];

/// The most names that a hint lists. It is enough for all kinds of document.
const LISTED_MAX: usize = 24;

/// The known name of which `given` is probably a misspelling.
pub(crate) fn closest<'a>(given: &str, known: &[&'a str]) -> Option<&'a str> {
    let (edits, name) = known.iter().map(|name| (distance(given, name), *name)).min()?;
    let edits_max = 2.min(given.chars().count() / 2);
    (edits <= edits_max).then_some(name)
}

/// Suggests the closest known name, or lists them if none is close.
pub(crate) fn suggestion(given: &str, known: &[&str]) -> String {
    match closest(given, known) {
        Some(name) => format!("did you mean `{name}`?"),
        None if known.is_empty() => "remove it".to_owned(),
        None if known.len() > LISTED_MAX => "declare it, or correct the name".to_owned(),
        None => format!("use one of {}", known.iter().map(|k| format!("`{k}`")).collect::<Vec<_>>().join(", ")),
    }
}

/// Case-insensitive edit distance; `usize::MAX` if the strings are too different or too long to matter.
fn distance(a: &str, b: &str) -> usize {
    let a = a.to_ascii_lowercase();
    let b = b.to_ascii_lowercase();
    if a.len().abs_diff(b.len()) > 2 || a.len() > 128 {
        return usize::MAX;
    }
    strsim::levenshtein(&a, &b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_are_suggested() {
        assert_eq!(suggestion("intervall", &["interval", "timeout"]), "did you mean `interval`?");
        assert_eq!(suggestion("x", &["interval", "timeout"]), "use one of `interval`, `timeout`");
    }
}
