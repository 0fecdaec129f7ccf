//! Validates country codes against ISO 3166-1 alpha-2 as of 2026 (249 codes), and suggests fixes for common mistakes.
//! Reserved codes (`UK`, `EU`) and user-assigned codes (`XX`, `ZZ`) are rejected.

/// Every code, in order.
const CODES: &str = "\
    AD AE AF AG AI AL AM AO AQ AR AS AT AU AW AX AZ BA BB BD BE BF BG BH BI \
    BJ BL BM BN BO BQ BR BS BT BV BW BY BZ CA CC CD CF CG CH CI CK CL CM CN \
    CO CR CU CV CW CX CY CZ DE DJ DK DM DO DZ EC EE EG EH ER ES ET FI FJ FK \
    FM FO FR GA GB GD GE GF GG GH GI GL GM GN GP GQ GR GS GT GU GW GY HK HM \
    HN HR HT HU ID IE IL IM IN IO IQ IR IS IT JE JM JO JP KE KG KH KI KM KN \
    KP KR KW KY KZ LA LB LC LI LK LR LS LT LU LV LY MA MC MD ME MF MG MH MK \
    ML MM MN MO MP MQ MR MS MT MU MV MW MX MY MZ NA NC NE NF NG NI NL NO NP \
    NR NU NZ OM PA PE PF PG PH PK PL PM PN PR PS PT PW PY QA RE RO RS RU RW \
    SA SB SC SD SE SG SH SI SJ SK SL SM SN SO SR SS ST SV SX SY SZ TC TD TF \
    TG TH TJ TK TL TM TN TO TR TT TV TW TZ UA UG UM US UY UZ VA VC VE VG VI \
    VN VU WF WS YE YT ZA ZM ZW";

/// Common invalid codes and their hints.
const COMMON_MISTAKES: &[(&str, &str)] = &[
    ("UK", "did you mean `GB`?"),
    ("EN", "did you mean `GB`?"),
    ("EL", "did you mean `GR`?"),
    ("EU", "the EU is not a country: write one code for `jurisdiction`, or a list such as `[DE, NL]` for `permitted`"),
    ("SU", "did you mean `RU`?"),
    ("YU", "did you mean `RS`?"),
    ("XK", "Kosovo has no ISO 3166-1 code: use the jurisdiction that applies, such as `AL` or `RS`"),
];

/// Whether `code` is a valid country code.
pub(super) fn is_country(code: &str) -> bool {
    CODES.split_ascii_whitespace().any(|c| c == code)
}

/// Checks a country code as the configuration does. The error is a hint.
pub fn check_country(code: &str) -> Result<(), String> {
    if is_country(code) { Ok(()) } else { Err(hint_for(code)) }
}

/// A hint for the invalid code `given`.
pub(super) fn hint_for(given: &str) -> String {
    let upper = given.to_ascii_uppercase();
    if is_country(&upper) {
        return format!("write it in upper case: `{upper}`");
    }
    let mistake = COMMON_MISTAKES.iter().find(|(code, _)| *code == upper);
    mistake.map_or("write a two-letter upper-case ISO 3166-1 code, such as `DE`", |(_, hint)| *hint).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_assigned_country_codes_are_valid() {
        let codes: Vec<&str> = CODES.split_ascii_whitespace().collect();
        assert_eq!(codes.len(), 249);
        assert!(codes.windows(2).all(|w| w[0] < w[1]) && codes.iter().all(|c| c.len() == 2));
        for good in ["DE", "NL", "US", "SG", "BE", "GB", "CH"] {
            assert!(is_country(good), "{good}");
        }
        for bad in ["XX", "UK", "EU", "ZZ", "de", "DEU", "", "D"] {
            assert!(!is_country(bad), "{bad}");
        }
        assert_eq!(hint_for("UK"), "did you mean `GB`?");
        assert_eq!(hint_for("de"), "write it in upper case: `DE`");
    }
}
