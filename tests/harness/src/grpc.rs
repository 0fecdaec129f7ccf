//! The framing of the unary gRPC calls that the load generator sends and the backends answer.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header::CONTENT_TYPE};
use http_body_util::StreamBody;
use hyper::body::{Body, Frame};
use std::convert::Infallible;

pub(crate) const METHOD: &str = "/payslips.Payslips/Issue";
pub(crate) const HEALTH_METHOD: &str = "/grpc.health.v1.Health/Check";
pub(crate) const MEDIA_TYPE: &str = "application/grpc";
const STATUS: &str = "grpc-status";

/// An uncompressed gRPC message.
pub(crate) fn frame(message: &impl prost::Message) -> Bytes {
    let bytes = message.encode_to_vec();
    [&[0][..], &(bytes.len() as u32).to_be_bytes(), &bytes].concat().into()
}

pub(crate) fn is_call(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(MEDIA_TYPE.as_bytes()))
}

/// The body that expresses `status`: a message and `OK`, or `UNAVAILABLE`. To a health check, the message means
/// `SERVING`.
pub(crate) fn reply(status: StatusCode) -> impl Body<Data = Bytes, Error = Infallible> {
    let message = status.is_success().then(|| Frame::data(frame(&1_u32)));
    let mut trailers = HeaderMap::new();
    trailers.insert(STATUS, HeaderValue::from_static(if status.is_success() { "0" } else { "14" }));
    StreamBody::new(futures::stream::iter(message.into_iter().chain([Frame::trailers(trailers)]).map(Ok)))
}

/// The error of a call that ended with these trailers, or with these headers if there were no trailers.
pub(crate) fn error(last: &HeaderMap) -> Option<String> {
    let status = last.get(STATUS).and_then(|value| value.to_str().ok()).unwrap_or("missing");
    (status != "0").then(|| format!("{STATUS} {status}"))
}
