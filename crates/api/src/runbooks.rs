//! Finds runbooks in a program's copy of `docs/runbooks`. The CLI and the server each embed one, because there may be
//! no network during an incident.

use include_dir::Dir;
use serde::{Deserialize, Serialize};

/// Path prefix used in an alert's `runbook` annotation.
const FOLDER: &str = "docs/runbooks/";

/// `GET /v1/runbooks/{name}`, and the JSON output of `explain runbook NAME`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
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

/// The names of all runbooks, in order.
#[must_use]
pub fn names(folder: &Dir<'static>) -> Vec<&'static str> {
    let mut names: Vec<_> = folder.files().filter_map(|file| file.path().to_str()?.strip_suffix(".md")).collect();
    names.sort_unstable();
    names
}

/// Finds a runbook by its name, in any case.
#[must_use]
pub fn find(folder: &Dir<'static>, name: &str) -> Option<Runbook> {
    let name = names(folder).into_iter().find(|known| known.eq_ignore_ascii_case(name))?;
    let page = folder.get_file(format!("{name}.md"))?.contents_utf8()?;
    Some(Runbook { api_version: crate::VERSION.to_owned(), runbook: name.to_owned(), page: page.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use include_dir::{DirEntry, File};

    static PAGES: Dir<'static> = Dir::new(
        "",
        &[
            DirEntry::File(File::new("store-full.md", b"# The store is full")),
            DirEntry::File(File::new("store-full.md~", b"an editor's copy")),
            DirEntry::File(File::new("README.md", b"# Runbooks")),
        ],
    );

    #[test]
    fn markdown_pages_are_found_in_any_case() {
        assert_eq!(names(&PAGES), ["README", "store-full"]);
        let index = find(&PAGES, "readme").unwrap();
        assert_eq!(index.runbook, "README");
        assert_eq!(index.page, "# Runbooks");
        assert_eq!(find(&PAGES, "../README"), None);
    }

    #[test]
    fn path_of_an_alert_gives_the_name() {
        assert_eq!(named("docs/runbooks/provider-down.md"), Some("provider-down"));
        assert_eq!(named("service"), None);
    }
}
