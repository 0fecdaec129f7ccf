//! Reads text files as editors save them: with or without a byte order mark, in UTF-8 or UTF-16, with any line ends.

use encoding_rs::UTF_8;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Largest file that [`read`] and [`read_lossy`] accept.
pub const SIZE_MAX: usize = 16 << 20;

/// Reads a text file of at most [`SIZE_MAX`] bytes.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_limited(File::open(path)?, SIZE_MAX)?)
}

/// Like [`read`], but with [`decode_lossy`].
pub fn read_lossy(path: &Path) -> io::Result<String> {
    Ok(decode_lossy(&read_limited(File::open(path)?, SIZE_MAX)?))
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
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    let text = normalise(&text);
    if has_errors {
        let valid_lines = text.lines().take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER)).count();
        let message = format!("line {} is not {}", valid_lines + 1, encoding.name());
        return Err(io::Error::new(ErrorKind::InvalidData, message));
    }
    Ok(text)
}

/// Like [`decode`], but replaces invalid bytes. PEM files may have comments in any encoding.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> String {
    normalise(&UTF_8.decode(bytes).0)
}

/// Replaces each lone CR with LF, and removes byte order marks from the start of lines, where `cat` leaves them. A PEM
/// parser would silently skip the certificate after such a mark, and stored configurations may have both. CRLF stays:
/// every parser accepts it, and a policy's hash covers its bytes.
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
        assert_eq!(decode(b"\xff\xfea\0b").unwrap_err().to_string(), "line 1 is not UTF-16LE");
    }
}
