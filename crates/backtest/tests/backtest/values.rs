//! Numbers and times as spreadsheets write them.

use tidegate_backtest::traces::values::{ValueError, is_day_first, number, time};
use tidegate_domain::Wall;
use tidegate_process::timestamp::parse_millis;

#[test]
fn numbers_are_read_in_any_locale_and_never_guessed() {
    for text in ["1234.5", "1234,5", "1,234.5", "1.234,5", "1\u{202f}234,5", "1'234.50", "$1234.5", "1,2345E+03"] {
        assert_eq!(number(text, || None), Ok(1234.5), "{text}");
    }
    assert_eq!(["0,033", "1.234.567"].map(|text| number(text, || None)), [Ok(0.033), Ok(1_234_567.0)]);
    let by_file = [Some(','), Some('.'), None].map(|mark| number("3,600", || mark));
    assert_eq!(by_file, [Ok(3.6), Ok(3600.0), Err(ValueError::Ambiguous)]);
    for text in ["", "1.2.3", "12,34.5", "01.03.2025", "1,5 g", "€1.5"] {
        assert_eq!(number(text, || Some('.')), Err(ValueError::Invalid), "{text}");
    }
}

#[test]
fn times_are_read_in_any_locale_and_never_guessed() {
    let expected = Ok(Wall(parse_millis("2025-03-14T13:00:00Z").unwrap()));
    for text in [
        "2025-03-14 13:00:00",
        "2025-03-14T14:00:00+01:00",
        "2025/3/14 13:00",
        "14.03.2025 13:00",
        "14/03/25 13:00",
        "3/14/2025 1:00:00 PM",
    ] {
        assert_eq!(time(text, || is_day_first(text)), expected, "{text}");
    }
    assert_eq!(time("3/4/2025 12:00 AM", || Some(false)), time("2025-03-04", || None));
    for text in ["3/4/2025 0:00", "25-03-01"] {
        assert_eq!(time(text, || None), Err(ValueError::Ambiguous), "{text}");
    }
    for text in ["", "45717.5", "2025-02-30 00:00", "2025-03-01 00:00 CET", "14/03/2025 0:00"] {
        assert_eq!(time(text, || Some(false)), Err(ValueError::Invalid), "{text}");
    }
}
