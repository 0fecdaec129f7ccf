//! Splits a PEM file into its blocks, and finds what Envoy would read differently.
//!
//! PEM parsers skip the text that they do not recognise. A damaged marker therefore hides a whole certificate, and each
//! parser has its own idea of what is damaged. This one returns every block of a file, or an error.

use crate::IdentityError;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs::File;
use tidegate_process::text;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// `cat` writes this where one of its files lacks a final newline.
const JOINED_MARKERS: &str = "----------BEGIN ";

/// This type has no `Debug`, because the body may be a key. For the same reason, no error quotes the file.
struct Block {
    label: String,
    /// The line of its `BEGIN` marker.
    line: usize,
    base64: String,
    /// Whether it has a header such as `Proc-Type: 4,ENCRYPTED`.
    has_header: bool,
    has_blank_line: bool,
}

impl Block {
    fn decode<T: PemObject>(&self, label: &str) -> Option<T> {
        let pem = format!("{BEGIN}{label}{DASHES}\n{}\n{END}{label}{DASHES}\n", self.base64);
        T::from_pem_slice(pem.as_bytes()).ok()
    }

    fn is_base64(&self) -> bool {
        let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'/';
        self.base64.len().is_multiple_of(4) && self.base64.trim_end_matches('=').bytes().all(is_digit)
    }
}

pub(super) struct PemFile<'a> {
    path: &'a str,
    blocks: Vec<Block>,
    /// Why Envoy would reject the file or skip a part of it, although all its blocks could be read here.
    pub(super) defect: Option<IdentityError>,
}

impl<'a> PemFile<'a> {
    pub(super) fn read(path: &'a str) -> Result<Self, IdentityError> {
        let bytes = File::open(path).and_then(|file| text::read_limited(file, text::SIZE_MAX)).map_err(|error| {
            IdentityError::with_fix(format!("{path} cannot be read: {error}"), "check the path and its permissions")
        })?;
        let separated = text::decode_lossy(&bytes).replace(JOINED_MARKERS, &format!("{DASHES}\n{BEGIN}"));
        let blocks = split(&separated).map_err(|problem| problem.about(path))?;
        let defect = layout_defect(&String::from_utf8_lossy(&bytes), &blocks).map(|problem| problem.about(path));
        Ok(Self { path, blocks, defect })
    }

    pub(super) fn has_revocation_list(&self) -> bool {
        self.blocks.iter().any(|block| block.label == "X509 CRL")
    }

    /// All certificates in the file's order. There is at least one.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
        let path = self.path;
        let mut certificates = Vec::new();
        for block in &self.blocks {
            let line = block.line;
            match block.label.as_str() {
                "CERTIFICATE" | "X509 CERTIFICATE" => {
                    let der = block.decode::<CertificateDer<'static>>("CERTIFICATE").filter(|der| is_certificate(der));
                    certificates.push(der.ok_or_else(|| {
                        IdentityError::with_fix(
                            format!("{path} has a damaged certificate at line {line}"),
                            "copy the file again",
                        )
                    })?);
                }
                // Envoy reads these in some positions and skips them in others.
                "TRUSTED CERTIFICATE" => {
                    return Err(IdentityError::with_fix(
                        format!("{path} has a TRUSTED CERTIFICATE at line {line}"),
                        "convert it with `openssl x509`",
                    ));
                }
                "PKCS7" => {
                    return Err(IdentityError::with_fix(
                        format!("{path} has a PKCS #7 bundle at line {line}"),
                        "convert it with `openssl pkcs7 -print_certs`",
                    ));
                }
                _ => {}
            }
        }
        if certificates.is_empty() {
            return Err(IdentityError::with_fix(format!("{path} holds no certificate"), "write it as PEM"));
        }
        Ok(certificates)
    }

    /// The first private key, which is the one that Envoy uses.
    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, IdentityError> {
        let path = self.path;
        let no_key = || IdentityError::with_fix(format!("{path} holds no private key"), "write it as unencrypted PEM");
        let block = self.blocks.iter().find(|block| block.label.ends_with("PRIVATE KEY")).ok_or_else(no_key)?;
        if block.has_header || block.label == "ENCRYPTED PRIVATE KEY" {
            return Err(IdentityError::with_fix(
                format!("the key in {path} is encrypted"),
                "decrypt it with `openssl pkey`",
            ));
        }
        block.decode(&block.label).ok_or_else(no_key)
    }
}

fn is_certificate(der: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(der).is_ok_and(|(rest, _)| rest.is_empty())
}

/// The label of a line that consists of one marker.
fn marker_label<'a>(line: &'a str, marker: &str) -> Option<&'a str> {
    let label = line.trim_ascii_end().strip_prefix(marker)?.strip_suffix(DASHES)?;
    (!label.contains(DASHES)).then_some(label)
}

/// An error is the rest of a sentence that starts with the file's path.
fn split(text: &str) -> Result<Vec<Block>, IdentityError> {
    let mut blocks = Vec::new();
    let mut lines = (1..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        let has_marker = line.contains("-----BEG") || line.contains("-----END");
        if let Some(label) = marker_label(line, BEGIN) {
            blocks.push(read_block(label, number, &mut lines)?);
        } else if has_marker && !line.trim_start().starts_with('#') {
            return Err(IdentityError::with_fix(
                format!("has a stray PEM marker at line {number}"),
                "start a line of its own with each BEGIN and END",
            ));
        }
    }
    Ok(blocks)
}

/// Reads the lines after the `BEGIN` marker at line `start`, up to and including the `END` marker.
fn read_block<'a>(
    label: &str,
    start: usize,
    lines: impl Iterator<Item = (usize, &'a str)>,
) -> Result<Block, IdentityError> {
    let damaged = || {
        IdentityError::with_fix(
            format!("has an incomplete or damaged PEM block at line {start}"),
            "copy the file again",
        )
    };
    let mut block =
        Block { label: label.to_owned(), line: start, base64: String::new(), has_header: false, has_blank_line: false };
    let mut body_lines = 0;
    let mut starts_blank = false;
    for (_, line) in lines {
        if line.contains(DASHES) {
            let is_whole = marker_label(line, END) == Some(label) && block.is_base64();
            return if is_whole { Ok(block) } else { Err(damaged()) };
        }
        body_lines += 1;
        if line.contains(':') {
            block.has_header = true;
        } else if !line.trim_ascii().is_empty() {
            block.base64.extend(line.split_ascii_whitespace());
        } else if body_lines == 1 {
            starts_blank = true;
        } else if !starts_blank && !block.has_header {
            // Envoy takes everything before a block's first blank line as its header.
            block.has_blank_line = true;
        }
    }
    Err(damaged())
}

/// Compares the blocks with what Envoy finds in `raw`, the file as it is stored.
fn layout_defect(raw: &str, blocks: &[Block]) -> Option<IdentityError> {
    if raw.contains(JOINED_MARKERS) {
        return Some(IdentityError::with_fix(
            "has two PEM blocks without a line break between them",
            "end each part with a newline",
        ));
    }
    let is_marker = |line: &&str| marker_label(line, BEGIN).or_else(|| marker_label(line, END)).is_some();
    if raw.lines().filter(is_marker).count() != 2 * blocks.len() {
        let problem = "has a byte order mark, UTF-16 or CR line ends, which Envoy cannot read";
        return Some(IdentityError::with_fix(problem, "save it as ASCII with LF or CRLF line ends"));
    }
    let is_key = |block: &Block| block.label.ends_with("PRIVATE KEY");
    let block = blocks.iter().find(|block| block.has_blank_line || (block.has_header && !is_key(block)))?;
    Some(IdentityError::with_fix(
        format!("has a blank line or other text inside the PEM block at line {}", block.line),
        "remove it",
    ))
}
