//! Writes to stdout and stderr. All output passes through here, so that:
//!
//! - values are escaped, and only the command's own layout can break a line or set a colour;
//! - a closed pipe neither interrupts a command nor changes its exit code.

use std::fmt::{self, Write as _};
use std::io::{ErrorKind, Write};
use std::sync::{LazyLock, OnceLock};
use tidegate_process::terminal::escape;
use tokio::sync::Notify;

/// Like `ui::out!`, for stderr. It replaces the standard macro, which escapes nothing and panics on a closed pipe.
macro_rules! eprintln {
    ($format:literal $($arguments:tt)*) => {
        $crate::output::stderr(&($crate::output::render($format, format_args!($format $($arguments)*)) + "\n"))
    };
}

/// Stand-ins for a line break and ESC that survive escaping. They are random, so that outside text cannot contain them.
static LINE_BREAK_MARK: LazyLock<String> = LazyLock::new(random_mark);
static ESC_MARK: LazyLock<String> = LazyLock::new(random_mark);

fn random_mark() -> String {
    format!("<{:032x}>", rand::random::<u128>())
}

/// Lets the line breaks and colours of `text` through to the output. Any outside text in it must be escaped already.
pub(crate) fn layout(text: &str) -> String {
    text.replace('\n', LINE_BREAK_MARK.as_str()).replace('\x1b', ESC_MARK.as_str())
}

/// Joins items into a block with one line each.
pub(crate) fn lines(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    items.into_iter().map(|item| escape(item.as_ref())).collect::<Vec<_>>().join(LINE_BREAK_MARK.as_str())
}

/// Escapes `text`, except for what `layout` and `lines` let through.
pub(crate) fn resolve(text: &str) -> String {
    escape(text).replace(LINE_BREAK_MARK.as_str(), "\n").replace(ESC_MARK.as_str(), "\x1b")
}

/// Formats `arguments`, escaping everything but the pieces of their `format` string.
pub(crate) fn render(format: &str, arguments: fmt::Arguments<'_>) -> String {
    struct Pieces<'a> {
        format: &'a str,
        written: String,
    }
    impl fmt::Write for Pieces<'_> {
        fn write_str(&mut self, piece: &str) -> fmt::Result {
            // The formatter writes the literal parts of the format string and the arguments as separate pieces. A piece
            // that occurs in the format string is the command's own text, so its line breaks are kept.
            let is_own = piece.contains('\n') && self.format.contains(piece);
            self.written.write_str(&if is_own { layout(piece) } else { piece.to_owned() })
        }
    }
    let mut pieces = Pieces { format, written: String::new() };
    // Only a `Display` implementation can fail here, and what it wrote is still printed.
    let _ = pieces.write_fmt(arguments);
    resolve(&pieces.written)
}

/// Quotes an argument of a command that the user may paste into a shell.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "/._-+:@".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The error that ended the output to stdout.
static STDOUT_ERROR: OnceLock<ErrorKind> = OnceLock::new();
static STDOUT_ENDED: Notify = Notify::const_new();

/// Writes rendered text to stdout. After an error, the command goes on without output.
pub(crate) fn stdout(text: &str) {
    if STDOUT_ERROR.get().is_some() {
        return;
    }
    let mut stdout = std::io::stdout().lock();
    let Err(error) = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) else { return };
    if error.kind() != ErrorKind::BrokenPipe {
        eprintln!("tidegate: cannot write the output: {error}");
    }
    STDOUT_ERROR.get_or_init(|| error.kind());
    STDOUT_ENDED.notify_one();
}

/// Writes rendered text to stderr. There is nowhere to report an error.
pub(crate) fn stderr(text: &str) {
    let _ = std::io::stderr().write_all(text.as_bytes());
}

/// Why some output was lost, if it was.
pub(crate) fn stdout_error() -> Option<ErrorKind> {
    STDOUT_ERROR.get().copied()
}

/// Completes once stdout has failed.
pub(crate) async fn stdout_ended() {
    STDOUT_ENDED.notified().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_layout_breaks_lines_and_sets_colours() {
        let reason = "a\n\x1b[31mb";
        let block = lines(["c\nd", "e"]) + &layout("\x1b[0m");
        let rendered = render("\n{reason}:\n{block}", format_args!("\n{reason}:\n{block}"));
        assert_eq!(rendered, "\na\\n\\u001b[31mb:\nc\\nd\ne\x1b[0m");
    }
}
