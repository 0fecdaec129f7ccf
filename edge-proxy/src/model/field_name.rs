//! The part of a request that a route's matcher tests.

use http::HeaderName;
use std::borrow::Cow;

/// The name of a header or pseudo-header. It is parsed once, because a lookup by text would parse it for each request.
#[derive(Debug, Clone)]
pub(crate) struct FieldName {
    text: Cow<'static, str>,
    header: Option<HeaderName>,
}

pub(super) static PATH: FieldName = FieldName { text: Cow::Borrowed(":path"), header: None };

impl FieldName {
    pub(super) fn new(text: String) -> Self {
        Self { header: HeaderName::try_from(&text).ok(), text: Cow::Owned(text) }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// `None` for a pseudo-header, and for a name that no header can have.
    pub(crate) fn header(&self) -> Option<&HeaderName> {
        self.header.as_ref()
    }
}
