//! Splits a file into documents, and parses each by itself, so that a syntax error in one hides no error in another.

use tidegate_yaml::{At, Node, Partial, Value, YamlError};

/// One document of a file.
#[derive(Debug)]
pub(crate) struct Document {
    /// Number of lines before it in the file.
    pub(crate) offset: usize,
    pub(crate) text: String,
    /// If there is an `error`, it holds only the top-level keys before that.
    pub(crate) root: Node,
    pub(crate) error: Option<YamlError>,
}

impl Document {
    /// The value of `apiVersion`, `kind` or `name`, with the line of its key.
    pub(crate) fn header(&self, key: &str) -> Option<At<&str>> {
        let node = self.root.get(key)?;
        let mut text = node.text()?;
        // Stored documents may have stray text on the lines after these values, and a stray quote or no-break space
        // beside them, because that has always been accepted.
        if matches!(&node.value, Value::Scalar(scalar) if scalar.is_multiline) {
            text = text.split_whitespace().next()?;
        }
        Some(At { value: text.trim().trim_matches(['"', '\'']), line: node.key_line() })
    }

    /// The text of [`Self::header`], or an empty one.
    pub(crate) fn header_text(&self, key: &str) -> &str {
        self.header(key).map_or("", |header| header.value)
    }
}

/// The documents of a file. Each is parsed only when the iterator reaches it, because the trees of a large fleet would
/// take several times the memory of its text.
pub(crate) fn documents(text: &str) -> impl ExactSizeIterator<Item = Document> + use<> {
    split(text).into_iter().map(|(offset, text)| {
        let Partial { root, error } = tidegate_yaml::parse_partial(&text);
        Document { offset, text, root, error }
    })
}

/// Splits at `---` and `...` in the first column, which YAML reserves for this even inside a block scalar. Returns each
/// document with the number of lines before it.
fn split(text: &str) -> Vec<(usize, String)> {
    let mut documents = Vec::new();
    let mut offset = 0;
    let mut current = String::new();
    // A text that came through the API was never decoded from a file, and is stored as it was sent.
    for (i, line) in tidegate_process::text::normalise(text).lines().enumerate() {
        let after_marker = line.strip_prefix("---").or_else(|| line.strip_prefix("..."));
        if let Some(rest) = after_marker
            && (rest.is_empty() || rest.starts_with([' ', '\t']))
        {
            documents.push((offset, std::mem::take(&mut current)));
            offset = i;
            // Spaces replace the marker, so that the rest of its line keeps its columns.
            current.push_str("   ");
            current.push_str(rest);
        } else {
            current.push_str(line);
        }
        current.push('\n');
    }
    documents.push((offset, current));
    let is_content = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with(['#', '%']);
    documents.retain(|(_, text)| text.lines().any(is_content));
    documents
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_split_at_yaml_document_markers() {
        let got = split("# head\n---\na: 1\nb: |\n  ---\n--- # next\nc: 2\n...\n---\n# nothing\n");
        let lines: Vec<usize> = got.iter().map(|d| d.0).collect();
        assert_eq!(lines, [1, 5]);
        assert!(got[1].1.contains("c: 2"));
    }
}
