//! The responses that the edge sends when it refuses a request, or gets no response from a backend.

use crate::model::DirectResponse;
use http::{HeaderName, HeaderValue, header};
use std::borrow::Cow;
use tidegate_proto::{reason, refusal};

/// A response that the edge sends because it cannot forward a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LocalReply {
    status: u16,
    /// The access log's `reason`.
    pub(crate) reason: &'static str,
    /// The edge refused the request, and names the reason in a header. Otherwise a backend or the client failed.
    pub(super) is_refusal: bool,
    message: Cow<'static, str>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl LocalReply {
    pub(crate) fn refusal(status: u16, reason: &'static str, message: impl Into<Cow<'static, str>>) -> Self {
        let reply = Self::new(status, reason, true, message.into());
        reply.with_header(HeaderName::from_static(refusal::HEADER), HeaderValue::from_static(reason))
    }

    pub(super) fn malformed(message: &'static str) -> Self {
        Self::refusal(400, reason::MALFORMED, message)
    }

    pub(super) fn failure(status: u16, reason: &'static str, message: &'static str) -> Self {
        Self::new(status, reason, false, message.into())
    }

    fn new(status: u16, reason: &'static str, is_refusal: bool, message: Cow<'static, str>) -> Self {
        let reply = Self { status, reason, is_refusal, message, headers: Vec::new() };
        match status {
            401 => {
                let challenge = HeaderValue::from_static("Bearer error=\"invalid_token\"");
                reply.with_header(header::WWW_AUTHENTICATE, challenge)
            }
            503 => reply.with_header(header::RETRY_AFTER, HeaderValue::from_static(refusal::RETRY_AFTER_SECONDS)),
            _ => reply,
        }
    }

    pub(crate) fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    pub(super) fn response(&self) -> DirectResponse {
        DirectResponse {
            class: None,
            checks: Default::default(),
            status: self.status,
            headers: self.headers.clone(),
            body: format!("{}: {}.\n", self.status, self.message).into(),
        }
    }
}
