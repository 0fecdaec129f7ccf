//! AWS Signature Version 4 (IAM User Guide, "Create a signed AWS API request"), for paths that need no escaping.

use crate::error::{FeedError, FeedErrorKind};
use ring::{digest, hmac};
use std::collections::BTreeMap;

pub(crate) struct Credentials<'a> {
    pub(crate) id: &'a str,
    pub(crate) secret: &'a str,
    pub(crate) session: Option<&'a str>,
}

impl<'a> Credentials<'a> {
    /// From a shared credentials file: its only profile, or `[default]`.
    pub(crate) fn parse(text: &'a str) -> Result<Self, FeedError> {
        let alone = text.lines().filter(|line| line.trim().starts_with('[')).count() <= 1;
        let (mut ours, mut values) = (alone, BTreeMap::new());
        for line in text.lines().map(str::trim) {
            if line.starts_with('[') {
                ours = alone || line == "[default]";
            } else if ours && let Some((key, value)) = line.split_once('=') {
                values.insert(key.trim(), value.trim());
            }
        }
        let session = values.remove("aws_session_token");
        let fix = "write it as an AWS credentials file with one profile, or with [default]";
        let mut need =
            |key| values.remove(key).ok_or_else(|| FeedErrorKind::Key.error(format!("`keyFile` has no {key}"), fix));
        Ok(Self { id: need("aws_access_key_id")?, secret: need("aws_secret_access_key")?, session })
    }
}

/// The parts of a request that are signed.
pub(crate) struct SignedRequest<'a> {
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
    /// Sorted and escaped.
    pub(crate) query: &'a str,
    /// In lower case, with `host` and `x-amz-date`.
    pub(crate) headers: &'a BTreeMap<&'a str, &'a str>,
    pub(crate) body: &'a [u8],
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

impl SignedRequest<'_> {
    pub(crate) fn authorization(&self, credentials: &Credentials, region: &str, service: &str) -> String {
        let hash = |bytes: &[u8]| hex(digest::digest(&digest::SHA256, bytes));
        let stamp = self.headers.get("x-amz-date").copied().unwrap_or_default();
        let names = self.headers.keys().copied().collect::<Vec<_>>().join(";");
        let lines: String = self.headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let canonical = [self.method, self.path, self.query, &lines, &names, &hash(self.body)].join("\n");
        let scope = format!("{stamp:.8}/{region}/{service}/aws4_request");
        let text = format!("AWS4-HMAC-SHA256\n{stamp}\n{scope}\n{}", hash(canonical.as_bytes()));
        let mut key = format!("AWS4{}", credentials.secret).into_bytes();
        for part in scope.split('/').chain([text.as_str()]) {
            key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
        }
        format!("AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={}", credentials.id, hex(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "[default]\naws_access_key_id = AKIDEXAMPLE\n\
        aws_secret_access_key = wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY\n[other]\naws_access_key_id = OTHER";

    #[test]
    fn signatures_match_aws_examples() {
        let credentials = Credentials::parse(FILE).unwrap();
        let with = |host, content_type| {
            BTreeMap::from([("content-type", content_type), ("host", host), ("x-amz-date", "20150830T123600Z")])
        };
        let headers = &with("iam.amazonaws.com", "application/x-www-form-urlencoded; charset=utf-8");
        let query = "Action=ListUsers&Version=2010-05-08";
        let get = SignedRequest { method: "GET", path: "/", query, headers, body: b"" };
        assert_eq!(
            get.authorization(&credentials, "us-east-1", "iam"),
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/iam/aws4_request, \
             SignedHeaders=content-type;host;x-amz-date, \
             Signature=5d672d79c15b13162d9279b0855cfba6789a8edb4c82c400e06b5924a6f2b5d7"
        );
        // post-x-www-form-urlencoded, of AWS's test suite.
        let headers = &with("example.amazonaws.com", "application/x-www-form-urlencoded");
        let post = SignedRequest { method: "POST", path: "/", query: "", headers, body: b"Param1=value1" };
        let signature = "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a";
        assert!(post.authorization(&credentials, "us-east-1", "service").ends_with(signature));
    }
}
