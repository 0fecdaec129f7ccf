//! The syntax of points in time, in files and in providers' responses: RFC 3339 and ISO 8601, with a zone.

use time::OffsetDateTime;
use time::format_description::well_known::{Iso8601, Rfc3339};

/// Parses a time such as `2026-12-24T00:00:00Z`, `2026-12-24T01:00:00.000+01:00` or `2026-12-24 00:00 UTC`. A time
/// without a zone is ambiguous, and gives `None`.
#[must_use]
pub fn parse(text: &str) -> Option<OffsetDateTime> {
    let text = text.trim().to_ascii_uppercase().replace("UTC", "Z");
    let (date, time) = text.split_once(['T', ' '])?;
    let (clock, zone) = time.split_at(time.find(['Z', '+', '-'])?);
    // `date +%z` and `strftime` omit the colon.
    let zone = match zone.split_at_checked(3) {
        Some((hours, minutes)) if minutes.len() == 2 => format!("{hours}:{minutes}"),
        _ => zone.to_owned(),
    };
    let text = format!("{date}T{}{zone}", clock.trim());
    OffsetDateTime::parse(&text, &Rfc3339).or_else(|_| OffsetDateTime::parse(&text, &Iso8601::DEFAULT)).ok()
}

/// Like [`parse`], in Unix milliseconds. Finer digits are dropped.
#[must_use]
pub fn parse_millis(text: &str) -> Option<i64> {
    i64::try_from(parse(text)?.unix_timestamp_nanos() / 1_000_000).ok()
}

/// Formats Unix milliseconds as `2026-12-24T00:00:00Z`, with a fraction only if there is one.
#[must_use]
pub fn format_millis(ms: i64) -> String {
    let Ok(at) = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000) else {
        return format!("{ms} ms since 1970");
    };
    let fraction = if at.millisecond() == 0 { String::new() } else { format!(".{:03}", at.millisecond()) };
    format!("{}T{:02}:{:02}:{:02}{fraction}Z", at.date(), at.hour(), at.minute(), at.second())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_instant_are_equal() {
        for text in [
            "2026-12-24T00:00:00Z",
            "2026-12-24T00:00:00+00:00",
            "2026-12-24T00:00:00.000Z",
            "2026-12-24t00:00:00z",
            "2026-12-24T00:00Z",
            "2026-12-24 00:00:00 UTC",
            "2026-12-24 01:00:00 +0100",
            "2026-12-24 01:00:00+01",
            "2026-12-23T18:30:00-05:30",
        ] {
            assert_eq!(parse_millis(text), Some(1_798_070_400_000), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_impossible_times_are_refused() {
        for text in ["", "2026-12-24", "2026-12-24T00:00:00", "2026-02-30T00:00:00Z", "01/02/2026 00:00Z", "T+é1"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
