//! Logging to standard error.

use std::io::{self, Write};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The value of `--log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable lines.
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts logging. The filter is `TIDEGATE_LOG`, or else `RUST_LOG`, or else `default_filter`.
pub fn init(format: LogFormat, default_filter: &str) {
    let filter = filter(|name| std::env::var(name).ok(), default_filter);
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogLines(io::stderr()));
    match format {
        LogFormat::Text => log.with_ansi(false).init(),
        LogFormat::Json => log.json().init(),
    }
}

/// Writes each event as one escaped line. Write errors are dropped: a closed log pipe must not stop the program.
struct LogLines<W>(W);

impl<W: Write> Write for LogLines<W> {
    /// The subscriber passes one whole event in each call.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        let line = crate::terminal::escape(&text) + "\n";
        let _ = self.0.write_all(line.as_bytes());
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn filter(variable: impl Fn(&str) -> Option<String>, default_filter: &str) -> EnvFilter {
    for name in ["TIDEGATE_LOG", "RUST_LOG"] {
        let Some(value) = variable(name).filter(|value| !value.is_empty()) else { continue };
        match EnvFilter::try_new(&value) {
            // A plain word that is not a level would be read as a target, and would silence the whole log.
            Ok(_) if value.bytes().all(|b| b.is_ascii_alphabetic()) && value.parse::<LevelFilter>().is_err() => {
                eprintln!("ignoring {name}: `{value}` is not a level. Use error, warn, info, debug or `TARGET=LEVEL`");
            }
            Ok(filter) => return filter,
            Err(error) => eprintln!("ignoring {name}: {error}. Use a filter such as `debug` or `info,h2=warn`"),
        }
    }
    EnvFilter::new(default_filter)
}

#[cfg(test)]
mod tests {
    use super::{LogLines, filter};
    use std::io::Write;

    #[test]
    fn event_is_one_escaped_line_and_survives_a_closed_pipe() {
        let mut log = LogLines(Vec::new());
        log.write_all(b"drained: a\nINFO forged\x1b[2J\n").unwrap();
        assert_eq!(log.0, b"drained: a\\nINFO forged\\u001b[2J\n");
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        assert!(LogLines(writer).write_all(b"lost\n").is_ok());
    }

    #[test]
    fn tidegate_log_wins_over_rust_log_unless_it_is_empty_or_invalid() {
        let level = |own: Option<&str>, rust: Option<&str>| {
            filter(|name| if name == "TIDEGATE_LOG" { own } else { rust }.map(str::to_owned), "info").to_string()
        };
        assert_eq!(level(None, None), "info");
        assert_eq!(level(None, Some("warn")), "warn");
        assert_eq!(level(Some("debug"), Some("warn")), "debug");
        assert_eq!(level(Some("warning"), None), "info");
        assert_eq!(level(Some(""), Some("warn")), "warn");
        assert_eq!(level(Some("h2=loud"), Some("warn")), "warn");
    }
}
