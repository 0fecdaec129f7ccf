//! Wraps long lines so that they keep their indentation.

use textwrap::{Options, WordSplitter};

/// The columns by which a list item's further lines are indented beyond its first.
const HANGING_INDENT: usize = 2;
/// The gap between a name and its description.
const COLUMN_GAP: &str = "  ";
const USAGE_HEADING: &str = "Usage: ";

/// Wraps help, in which a description continues in its own column.
pub(crate) fn help(text: &str, width: usize) -> String {
    let lines = text.lines().map(str::trim_end).map(|line| {
        let (name, description) = line.split_at(description_start(line));
        fill(name, description, name.chars().count(), width)
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Wraps the indented lines of `text`, and leaves the others whole.
pub(crate) fn list_items(text: &str, width: usize) -> String {
    let lines = text.lines().map(|line| {
        let item = line.trim_start_matches(' ');
        match line.len() - item.len() {
            0 => line.to_owned(),
            indent => fill(&line[..indent], item, indent + HANGING_INDENT, width),
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn description_start(line: &str) -> usize {
    if line.starts_with(USAGE_HEADING) {
        return USAGE_HEADING.len();
    }
    line.rfind(COLUMN_GAP).map_or(0, |gap| gap + COLUMN_GAP.len())
}

/// Wraps `text` after `prefix`, and indents its further lines. Flags and names have hyphens, so no word is split.
fn fill(prefix: &str, text: &str, indent: usize, width: usize) -> String {
    let indent = " ".repeat(indent);
    let whole_words = Options::new(width).break_words(false).word_splitter(WordSplitter::NoHyphenation);
    textwrap::fill(text, whole_words.initial_indent(prefix).subsequent_indent(&indent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_continues_in_its_column() {
        assert_eq!(help("  --all   one two three", 17), "  --all   one two\n          three");
        assert_eq!(help("one two three\n\nfour", 7), "one two\nthree\n\nfour");
    }

    #[test]
    fn word_longer_than_the_line_stays_whole() {
        assert_eq!(list_items("  unbreakable word", 8), "  unbreakable\n    word");
        assert_eq!(help("use --tls-ca", 10), "use\n--tls-ca");
    }
}
