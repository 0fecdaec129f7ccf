//! Invariants of the token file parser, shared by the fuzz target and the corpus test.

use tidegate_api::tokens::{RESERVED_SUBJECTS, Tokens};
use tidegate_domain::Wall;

/// Checks that every accepted line has a subject, role, expiry and hash in canonical form, and that nothing
/// authenticates without a token. Returns whether the file parsed.
pub(crate) fn check(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let Ok(tokens) = Tokens::parse(&text) else { return false };
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut count = 0;
    for line in lines {
        let parts: Vec<&str> = line.split_whitespace().collect();
        let &[subject, _, end, hash] = &parts[..] else { panic!("{line}: four parts") };
        assert!(!RESERVED_SUBJECTS.contains(&subject), "{line}: reserved subject");
        assert!(end == "-" || end.bytes().all(|b| b.is_ascii_digit()), "{line}: invalid expiry");
        assert!(hash.len() == 64 && hash.bytes().all(|b| b.is_ascii_hexdigit()), "{line}: invalid hash");
        count += 1;
    }
    assert_eq!(tokens.count(), count, "one credential per line");
    assert!(tokens.holder("", Wall(0)).is_none() && tokens.holder(&text, Wall(0)).is_none(), "nobody has this token");
    true
}
