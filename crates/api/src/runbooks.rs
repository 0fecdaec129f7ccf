//! The runbooks, built into the CLI and the server. Alerts name them by path, and there may be no network during an
//! incident.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Path prefix used in an alert's `runbook` annotation.
const FOLDER: &str = "docs/runbooks/";

/// Names and texts, which `build.rs` lists.
const PAGES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/runbooks.rs"));

/// `GET /v1/runbooks/{name}`, and the JSON output of `explain runbook NAME`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Runbook {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Its name. `README` is the index.
    pub runbook: String,
    /// Its text in Markdown. A link to `NAME.md` leads to another runbook.
    pub page: String,
}

/// Extracts the name from a path such as `docs/runbooks/provider-down.md`.
#[must_use]
pub fn named(path: &str) -> Option<&str> {
    path.strip_prefix(FOLDER).map(|file| file.strip_suffix(".md").unwrap_or(file))
}

/// The names of all runbooks.
#[must_use]
pub fn names() -> Vec<&'static str> {
    PAGES.iter().map(|(name, _)| *name).collect()
}

/// Finds a runbook by its name, in any case.
#[must_use]
pub fn find(name: &str) -> Option<Runbook> {
    let (name, page) = PAGES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name))?;
    Some(Runbook { api_version: crate::VERSION.to_owned(), runbook: (*name).to_owned(), page: (*page).to_owned() })
}

/// A runbook's heading, without the alarm's name with which some begin.
#[must_use]
pub fn title(name: &str) -> Option<String> {
    let (_, page) = PAGES.iter().find(|(known, _)| *known == name)?;
    let heading = page.lines().next()?.strip_prefix("# ")?;
    let text = heading.split_once("`: ").map_or(heading, |(_, text)| text);
    let (first, rest) = text.split_at_checked(1)?;
    Some(format!("{}{rest}", first.to_ascii_uppercase()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_runbook_is_built_in() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(FOLDER);
        let files = std::fs::read_dir(folder).unwrap().map(|f| f.unwrap().file_name().into_string().unwrap());
        let on_disk: BTreeSet<String> = files.map(|f| f.trim_end_matches(".md").to_owned()).collect();
        assert_eq!(on_disk, PAGES.iter().map(|(name, _)| (*name).to_owned()).collect());
        assert_eq!(named("docs/runbooks/provider-down.md"), Some("provider-down"));
        assert_eq!(named("service"), None);
    }

    #[test]
    fn title_is_the_heading_without_the_name_of_an_alarm() {
        assert_eq!(title("store-full").as_deref(), Some("The store is full"));
        assert_eq!(title("plan-refused").as_deref(), Some("A plan was rejected"));
        assert_eq!(title("../README"), None);
    }
}
