//! The encoding of everything that cells store or exchange: a format byte, then JSON compressed with zstd.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::Read;

const FORMAT: u8 = 1;
/// A few bytes from another cell or from a damaged record can decompress to gigabytes, so decoding reads no more than
/// this.
const DECODED_MAX: u64 = 64 << 20;

/// Why bytes could not be decoded. Retrying with the same bytes will not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("it has format {0}, and this build reads {FORMAT}; upgrade this server")]
    Format(u8),
    #[error("it is damaged: {0}")]
    Malformed(String),
}

#[must_use]
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    compress(&serde_json::to_vec(value).expect("all map keys are strings or integers"))
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    serde_json::from_slice(&decompress(bytes)?).map_err(|error| DecodeError::Malformed(error.to_string()))
}

pub(crate) fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![FORMAT];
    zstd::stream::copy_encode(bytes, &mut out, 1).expect("writing to a vector cannot fail");
    out
}

pub(crate) fn decompress(bytes: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let (format, body) = bytes.split_first().ok_or_else(|| DecodeError::Malformed("it is empty".to_owned()))?;
    if *format != FORMAT {
        return Err(DecodeError::Format(*format));
    }
    let mut out = Vec::new();
    let read = zstd::Decoder::new(body).and_then(|decoder| decoder.take(DECODED_MAX).read_to_end(&mut out));
    read.map_err(|error| DecodeError::Malformed(error.to_string()))?;
    Ok(out)
}

/// The first 128 bits of the SHA-256, in hexadecimal.
#[must_use]
pub fn digest(bytes: &[u8]) -> String {
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes);
    hex::encode(&hash.as_ref()[..16])
}
