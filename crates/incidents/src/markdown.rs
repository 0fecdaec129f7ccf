//! Writes an incident as a Markdown document for a postmortem.
//!
//! Reasons, names and error messages come from users and other programs, so all text passes through [`literal`]. No
//! line begins with such text, and none of it is in a table, where a code span cannot hold every character.

use tidegate_api::incidents::{IncidentLine, TimelineEntry};
use tidegate_api::problems::ProblemSeverity;
use tidegate_api::render::counted;
use tidegate_domain::{Bps, Millis};
use tidegate_process::terminal;
use tidegate_process::timestamp::format_millis;

/// The characters that can begin formatting, a link, HTML, an entity or a formula within a line.
const MARKUP: &str = "\\`*_[]<>&~|$";

pub(crate) fn document(incident: &IncidentLine, timeline: &[TimelineEntry], omitted: u32) -> String {
    let severity = if incident.severity == ProblemSeverity::Critical { "critical" } else { "major" };
    let recovered = match incident.ended_ms.zip(incident.duration_ms()) {
        Some((ended_ms, duration_ms)) => format!("{}, after {}", format_millis(ended_ms), Millis(duration_ms)),
        None => format!("not yet; last recorded at {}", format_millis(incident.updated_ms)),
    };
    let mut lines = vec![
        format!("# Incident {}: {}", literal(&incident.id), literal(&incident.title)),
        String::new(),
        "All times are in UTC.".to_owned(),
        String::new(),
        format!("- **Severity:** {severity}"),
        format!("- **First symptom:** {}", format_millis(incident.started_ms)),
        format!("- **Detected:** {}", format_millis(incident.detected_ms)),
        format!("- **Recovered:** {recovered}"),
        format!("- **Cause:** {}", literal(&incident.cause)),
        format!("- **Impact:** {}", literal(&incident.impact.summary)),
    ];
    if incident.impact.services.len() > 1 {
        for service in &incident.impact.services {
            let name = literal(&service.service);
            let peak = Bps::clamped(u64::from(service.peak_error_bps));
            lines.push(format!("  - Requests to {name}: about {} failed, {peak} at the peak", service.failed_requests));
        }
    }
    lines.extend([String::new(), "## Timeline".to_owned(), String::new()]);
    for entry in timeline {
        lines.push(format!("- {} **{}:** {}", format_millis(entry.at_ms), entry.kind.as_str(), literal(&entry.text)));
    }
    if omitted > 0 {
        let events = counted(omitted as usize, "similar event");
        lines.extend([String::new(), format!("Not shown: {events}.")]);
    }
    lines.join("\n") + "\n"
}

/// Markdown that shows `text` on one line. Code in backticks stays code, and nothing else is formatting.
fn literal(text: &str) -> String {
    let text = terminal::escape(text);
    with_code_spans(&text).unwrap_or_else(|| literal_words(&text))
}

/// `None` unless the backticks form simple pairs. Backticks that touch would form a longer fence, so none may.
fn with_code_spans(text: &str) -> Option<String> {
    let mut markdown = String::new();
    let mut rest = text;
    while let Some((before, from_code)) = rest.split_once('`') {
        let (code, after) = from_code.split_once('`')?;
        markdown.push_str(&literal_words(before));
        markdown.extend(["`", code, "`"]);
        rest = after;
    }
    markdown.push_str(&literal_words(rest));
    (!markdown.contains("``")).then_some(markdown)
}

fn literal_words(text: &str) -> String {
    let words: Vec<String> = text.split(' ').map(literal_word).collect();
    words.join(" ")
}

fn literal_word(word: &str) -> String {
    // Issue trackers make links, mentions and emoji of these even after a backslash, but never within code.
    let has_emoji = word.split(':').count() > 2 && word.contains(char::is_alphabetic);
    let has_url = word.contains("://") || word.to_ascii_lowercase().contains("www.");
    if has_emoji || has_url || word.contains(['@', '#']) {
        let punctuation: &[char] = if has_emoji { &[',', '.', ';'] } else { &[',', '.', ';', ':'] };
        let code = word.trim_end_matches(punctuation);
        return code_span(code) + word.strip_prefix(code).unwrap_or_default();
    }
    let mut escaped = String::new();
    for character in word.chars() {
        if MARKUP.contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

fn code_span(word: &str) -> String {
    let longest_run = word.split(|character: char| character != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest_run + 1);
    let padding = if longest_run > 0 { " " } else { "" };
    format!("{fence}{padding}{word}{padding}{fence}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_text_stays_text() {
        for (text, expected) in [
            ("aws/us-east-1 is down (2 of 3): größe, 08:00:00", "aws/us-east-1 is down (2 of 3): größe, 08:00:00"),
            ("**now** <img src=x> a_b &amp; $1", r"\*\*now\*\* \<img src=x\> a\_b \&amp; \$1"),
            ("![a](b) `c` | ~d~ \\", r"!\[a\](b) `c` \| \~d\~ \\"),
            ("run `tidegate check`: `http://a:1` is <b>", r"run `tidegate check`: `http://a:1` is \<b\>"),
            (
                "by oidc:anna@example.org, to bob@example.org: ok",
                "by `oidc:anna@example.org`, to `bob@example.org`: ok",
            ),
            ("a ` <b>", r"a \` \<b\>"),
            ("@a`<b>`", "`` @a`<b>` ``"),
            ("one\n# two", r"`one\n#` two"),
            ("one\r\n- two\u{202e}", r"one\\r\\n- two\\u202e"),
            ("@sre #12 :fire: WWW.example.org", "`@sre` `#12` `:fire:` `WWW.example.org`"),
            ("[a](https://example.org)", "`[a](https://example.org)`"),
            ("@`<b>``", "``` @`<b>`` ```"),
        ] {
            assert_eq!(literal(text), expected);
        }
    }
}
