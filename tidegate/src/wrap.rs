//! Wraps long lines so that they keep their indentation.

/// The columns by which a list item's further lines are indented beyond its first.
const HANGING_INDENT: usize = 2;
/// The gap between a name and its description.
const COLUMN_GAP: &str = "  ";
const USAGE_HEADING: &str = "Usage: ";

/// Wraps help, in which a description continues in its own column.
pub(crate) fn help(text: &str, width: usize) -> String {
    let lines = text.lines().map(str::trim_end).map(|line| wrap_line(line, description_column(line), width));
    lines.collect::<Vec<_>>().join("\n")
}

/// Wraps the indented lines of `text`, and leaves the others whole.
pub(crate) fn list_items(text: &str, width: usize) -> String {
    let lines = text.lines().map(|line| match indentation(line) {
        0 => line.to_owned(),
        indent => wrap_line(line, indent + HANGING_INDENT, width),
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

fn description_column(line: &str) -> usize {
    if line.starts_with(USAGE_HEADING) {
        return USAGE_HEADING.len();
    }
    line.rsplit_once(COLUMN_GAP).map_or(0, |(name, _)| name.chars().count() + COLUMN_GAP.len())
}

/// Breaks `line` at spaces, and indents every line after the first. A word is never split.
fn wrap_line(line: &str, indent: usize, width: usize) -> String {
    let mut words = line.split(' ');
    let mut wrapped = words.next().unwrap_or_default().to_owned();
    let mut column = wrapped.chars().count();
    for word in words {
        let length = word.chars().count();
        if column > indent && column + 1 + length > width {
            wrapped.push('\n');
            wrapped.push_str(&" ".repeat(indent));
            column = indent;
        } else {
            wrapped.push(' ');
            column += 1;
        }
        wrapped.push_str(word);
        column += length;
    }
    wrapped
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
    }
}
