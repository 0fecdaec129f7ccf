//! A live status line on stderr for long commands. It only adds to a command's output, and leaves nothing behind.

use crate::args::Output;
use crate::output::{resolve, stderr};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle, TermLike};
use nix::sys::signal::{SigSet, Signal, raise};
use std::io::{self, IsTerminal};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SPINNER: &str = "{spinner} {elapsed:>3} {wide_msg}";
const BAR: &str = "{spinner} {elapsed:>3} [{bar:20}] {pos}/{len} {wide_msg}";
const REDRAWS_PER_SECOND: u8 = 10;
const CLEAR_LINE: &str = "\r\x1b[2K";

/// Whether the cursor's line holds a status, and not, for example, a prompt.
static DRAWN: AtomicBool = AtomicBool::new(false);

/// Whether a command shows status lines. By default it does not.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    visible: bool,
}

impl Progress {
    /// Shows status lines if stderr is a capable terminal and the output is not JSON. Call it before the command starts
    /// a thread, which even a DNS lookup does: Ctrl-C could otherwise end the process with the line still on screen.
    pub(crate) fn new(out: Output) -> Self {
        let capable = io::stderr().is_terminal() && std::env::var_os("TERM").is_some_and(|term| term != "dumb");
        let visible = capable && out != Output::Json;
        if visible {
            clear_on_interrupt();
        }
        Self { visible }
    }

    /// Starts a status line for a wait of unknown length.
    pub(crate) fn spinner(self, message: &str) -> StatusLine {
        self.start(SPINNER, None, message)
    }

    /// Starts a status line that counts up to `total`.
    pub(crate) fn bar(self, total: usize, message: &str) -> StatusLine {
        self.start(BAR, Some(total as u64), message)
    }

    fn start(self, template: &str, total: Option<u64>, message: &str) -> StatusLine {
        if !self.visible {
            return StatusLine(ProgressBar::hidden());
        }
        let target = ProgressDrawTarget::term_like_with_hz(Box::new(CursorLine), REDRAWS_PER_SECOND);
        let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());
        let line = StatusLine(ProgressBar::with_draw_target(total, target).with_style(style.progress_chars("=> ")));
        line.set_message(message);
        line.0.enable_steady_tick(Duration::from_secs(1) / u32::from(REDRAWS_PER_SECOND));
        line
    }
}

/// A line that is redrawn in place, and cleared when it is dropped.
#[derive(Debug)]
pub(crate) struct StatusLine(ProgressBar);

impl StatusLine {
    /// Replaces the text, which may come from outside.
    pub(crate) fn set_message(&self, message: &str) {
        self.0.set_message(resolve(message));
    }

    pub(crate) fn advance(&self) {
        self.0.inc(1);
    }

    /// Runs `print`, whose output stays on screen above the status line.
    pub(crate) fn above(&self, print: impl FnOnce()) {
        self.0.suspend(print);
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

/// Clears the status line on Ctrl-C, and then lets the signal end the process. After a mere exit code of 130, a shell
/// would go on with its script, perhaps to the next drain.
fn clear_on_interrupt() {
    let interrupt = SigSet::from(Signal::SIGINT);
    // Later threads inherit the mask, so only the waiting thread receives the signal.
    if interrupt.thread_block().is_err() {
        return;
    }
    let waiter = std::thread::Builder::new().spawn(move || {
        let _ = interrupt.wait();
        let _no_more_redraws = io::stderr().lock();
        if DRAWN.load(Ordering::SeqCst) {
            stderr(CLEAR_LINE);
        }
        let _ = interrupt.thread_unblock().and_then(|()| raise(Signal::SIGINT));
    });
    if waiter.is_err() {
        let _ = interrupt.thread_unblock();
    }
}

/// Draws on the cursor's line, and never leaves it. Indicatif's own target parks the cursor in the last column, from
/// where the echo of `^C` wraps to the next line, so that the wrong line would be cleared.
#[derive(Debug)]
struct CursorLine;

impl TermLike for CursorLine {
    fn width(&self) -> u16 {
        comfy_table::Table::new().use_stderr().width().filter(|columns| *columns > 0).unwrap_or(80)
    }
    fn write_str(&self, text: &str) -> io::Result<()> {
        // Blank text is the padding up to the last column.
        if !text.trim().is_empty() {
            DRAWN.store(true, Ordering::SeqCst);
            // Wrapping is off for this write, because a character may take two columns.
            stderr(&format!("\x1b[?7l{text}\x1b[?7h\r"));
        }
        Ok(())
    }
    fn write_line(&self, text: &str) -> io::Result<()> {
        self.write_str(text)
    }
    fn clear_line(&self) -> io::Result<()> {
        stderr(CLEAR_LINE);
        DRAWN.store(false, Ordering::SeqCst);
        Ok(())
    }
    fn move_cursor_up(&self, _: usize) -> io::Result<()> {
        Ok(())
    }
    fn move_cursor_down(&self, _: usize) -> io::Result<()> {
        Ok(())
    }
    fn move_cursor_right(&self, _: usize) -> io::Result<()> {
        Ok(())
    }
    fn move_cursor_left(&self, _: usize) -> io::Result<()> {
        Ok(())
    }
    fn flush(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_cannot_break_the_line_or_control_the_terminal() {
        let line = Progress::default().spinner("");
        line.set_message("edge\n\x1b[2Ja\0");
        assert_eq!(line.0.message(), "edge\\n\\u001b[2Ja\\u0000");
    }
}
