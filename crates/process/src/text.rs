//! Reads text files as editors save them: with or without a byte order mark, in UTF-8 or UTF-16, with any line ends.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Largest file that [`read`] and [`read_lossy`] accept.
pub const SIZE_MAX: usize = 16 << 20;

/// Reads a text file of at most [`SIZE_MAX`] bytes.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_limited(File::open(path)?, SIZE_MAX)?)
}

/// Like [`read`], but replaces bytes that are not UTF-8. PEM files may have comments in any encoding.
pub fn read_lossy(path: &Path) -> io::Result<String> {
    let bytes = read_limited(File::open(path)?, SIZE_MAX)?;
    Ok(decode(&bytes).unwrap_or_else(|_| normalise(&String::from_utf8_lossy(&bytes))))
}

/// Reads all of `file`, unless it has more than `limit` bytes, which must be whole MiB.
pub fn read_limited(file: File, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // One byte beyond the limit shows that the file is too large.
    let length = file.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if length > limit {
        return Err(io::Error::new(ErrorKind::FileTooLarge, format!("it exceeds the limit of {} MiB", limit >> 20)));
    }
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and applies [`normalise`]. The error never quotes the text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let invalid = |what: String| io::Error::new(ErrorKind::InvalidData, what);
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd_byte) = rest.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        match String::from_utf16(&units) {
            Ok(text) if odd_byte.is_empty() => Ok(normalise(&text)),
            _ => Err(invalid("it is not valid UTF-16".to_owned())),
        }
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => str::from_utf8(bytes).map(normalise).map_err(|error| {
            let valid = normalise(&String::from_utf8_lossy(&bytes[..error.valid_up_to()]));
            invalid(format!("line {} is not UTF-8", valid.matches('\n').count() + 1))
        }),
    }
}

/// Replaces each lone CR with LF, and removes byte order marks from the start of lines, where `cat` leaves them. CRLF
/// stays: every parser accepts it, and a policy's hash covers its bytes.
#[must_use]
pub fn normalise(text: &str) -> String {
    let text = text.split("\r\n").map(|part| part.replace('\r', "\n")).collect::<Vec<_>>().join("\r\n");
    text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_and_line_ends_give_the_same_lines() {
        let utf16 = |unit: fn(u16) -> [u8; 2]| "\u{feff}ä\r\nb\r\n".encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let utf8 = ["ä\nb", "\u{feff}ä\rb\r", "ä\r\n\u{feff}b\r\n"].map(|text| text.as_bytes().to_vec());
        for bytes in utf8.into_iter().chain([utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]) {
            assert_eq!(decode(&bytes).unwrap().lines().collect::<Vec<_>>(), ["ä", "b"], "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"a\r# Z\xfcrich\r").unwrap();
        assert_eq!(read(file.path()).unwrap_err().to_string(), "line 2 is not UTF-8");
        assert_eq!(read_lossy(file.path()).unwrap(), "a\n# Z\u{fffd}rich\n");
    }
}
