//! The limits on residency that hold after a restore of the store, until an admin applies a configuration.
//!
//! A backup lacks every later narrowing. The limits are stored as one more file of its policy, so each server and each
//! new leader has them. The next configuration lacks that file, and whatever it then permits is an ordinary widening.

use crate::Jurisdiction;
use std::collections::BTreeSet;

/// Where a backup permits more than the files that it was compared with. Classes are named as `service/class`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreLimits {
    /// The countries that only the backup permits.
    pub withheld: BTreeSet<(String, Jurisdiction)>,
    /// The classes whose service the files lack. They keep the backup's countries.
    pub unknown: BTreeSet<String>,
}

impl RestoreLimits {
    /// The name of the stored file. No directory yields it, because hidden files are never read.
    pub const FILE: &str = ".restore/limits.rego";

    /// Whether a policy's files show a restore that no admin has confirmed. Its limits may be empty.
    #[must_use]
    pub fn is_unconfirmed(files: &[(String, String)]) -> bool {
        files.iter().any(|(name, _)| name == Self::FILE)
    }

    /// The limits among a policy's files, which are given as name and text.
    #[must_use]
    pub fn among(files: &[(String, String)]) -> Self {
        let mut limits = Self::default();
        let Some((_, text)) = files.iter().find(|(name, _)| name == Self::FILE) else { return limits };
        for line in text.lines() {
            if let Some(class) = line.strip_prefix("# unknown ") {
                limits.unknown.insert(class.to_owned());
            } else if let Some((class, code)) = line.strip_prefix("# withheld ").and_then(|rest| rest.split_once(' '))
                && let Ok(country) = Jurisdiction::new(code)
            {
                limits.withheld.insert((class.to_owned(), country));
            }
        }
        limits
    }

    /// The stored text. It has only comments, so that it adds no document to the configuration.
    #[must_use]
    pub fn text(&self) -> String {
        let withheld = self.withheld.iter().map(|(class, country)| format!("# withheld {class} {country}\n"));
        let unknown = self.unknown.iter().map(|class| format!("# unknown {class}\n"));
        withheld.chain(unknown).collect()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.withheld.is_empty() && self.unknown.is_empty()
    }

    /// The classes whose countries wait for a confirmation.
    #[must_use]
    pub fn classes(&self) -> BTreeSet<&String> {
        self.withheld.iter().map(|(class, _)| class).chain(&self.unknown).collect()
    }

    /// One line for each limit.
    #[must_use]
    pub fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (class, country) in &self.withheld {
            lines.push(format!("{class} is not served in {country}, where the backup permits more than the files"));
        }
        for class in &self.unknown {
            lines.push(format!("{class} keeps the backup's countries unchecked, because the files lack its service"));
        }
        lines
    }
}
