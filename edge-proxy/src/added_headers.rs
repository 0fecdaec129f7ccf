//! The headers that the edge adds to every request for the next hop.
//!
//! Pingora sizes a head's two maps for the received fields, and parses and copies each name that is inserted. Four more
//! fields would take a tenth of a request's instructions, so they stay in a list until the request is sent.

use http::{HeaderName, HeaderValue};

pub(crate) static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Fields that a backend gets after those of the request's head.
#[derive(Debug, Default)]
pub(crate) struct AddedHeaders(Vec<(HeaderName, HeaderValue)>);

impl AddedHeaders {
    pub(crate) fn push(&mut self, name: &HeaderName, value: HeaderValue) {
        self.0.push((name.clone(), value));
    }

    pub(crate) fn remove(&mut self, name: &HeaderName) {
        self.0.retain(|(added, _)| added != name);
    }

    /// The first value of `name`, which may have any case.
    pub(crate) fn get(&self, name: &str) -> Option<&HeaderValue> {
        let (_, value) = self.0.iter().find(|(added, _)| added == name)?;
        Some(value)
    }

    pub(crate) fn fields(&self) -> &[(HeaderName, HeaderValue)] {
        &self.0
    }
}
