//! Entry points for fuzzers and corpus replay tests. Behind the `fuzzing` feature, which no binary enables.
//!
//! Each accepts arbitrary bytes, returns whether they were valid, and signals a bug only by panicking.

use super::admission::{NodeInfo, PeerInfo};
use super::engine::Limits;
use super::inbound::Inbound;
use super::lrs::{self, LoadLimits, METRICS_MAX};
use super::request::{Protocol, Request};
use super::resource::Resource;
use super::snapshot::{Published, Snapshot, Variant};
use super::stream_state::StreamState;
use crate::TypeUrl;
use bytes::Bytes;
use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsRequest;
use http_body::Frame;
use prost::Message;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tonic::Status;
use tonic::body::Body;

/// Maximum request size. Kept small so that fuzzers reach the limit.
const REQUEST_MAX: usize = 2_048;

/// An in-memory body.
struct Chunks(VecDeque<Bytes>);

impl http_body::Body for Chunks {
    type Data = Bytes;
    type Error = Infallible;
    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.pop_front().map(|data| Ok(Frame::data(data))))
    }
}

/// Decodes `data` delivered in frames of `size` bytes. Returns the requests and the error that ended them, if any.
fn requests(data: &[u8], protocol: Protocol, size: usize) -> (Vec<Request>, Option<Status>) {
    let chunks = data.chunks(size.max(1)).map(Bytes::copy_from_slice).collect();
    let mut inbound = Inbound::new(Body::new(Chunks(chunks)), protocol, REQUEST_MAX);
    let mut read = Vec::new();
    let mut cx = Context::from_waker(Waker::noop());
    loop {
        match inbound.poll_next(&mut cx) {
            Poll::Ready(Some(Ok(request))) => read.push(request),
            Poll::Ready(Some(Err(status))) => return (read, Some(status)),
            Poll::Ready(None) => return (read, None),
            Poll::Pending => panic!("an in-memory body is always ready"),
        }
    }
}

fn published() -> Option<Arc<Published>> {
    let variant = Variant::new("all");
    let mut builder = Snapshot::builder();
    builder.variant(&variant);
    for (type_url, name) in TypeUrl::ALL.into_iter().flat_map(|t| [(t, "a"), (t, "b")]) {
        builder.insert(&variant, Resource::from_any_bytes(type_url, name, name.as_bytes()).ok()?);
    }
    Some(Arc::new(Published { snapshot: builder.build(), tag: 7, seq: 1 }))
}

/// Treats `data` as the client side of a delta stream.
pub fn inbound(data: &[u8]) -> bool {
    stream(data, Protocol::Delta)
}

/// Treats `data` as the client side of a state-of-the-world stream.
pub fn inbound_sotw(data: &[u8]) -> bool {
    stream(data, Protocol::Sotw)
}

/// Checks that the decoded requests do not depend on frame boundaries, and that at most one response per type is
/// unacknowledged.
fn stream(data: &[u8], protocol: Protocol) -> bool {
    let (read, error) = requests(data, protocol, data.len());
    for size in [1, 7] {
        let (again, status) = requests(data, protocol, size);
        assert_eq!(again, read, "frames of {size}");
        assert_eq!(status.map(|s| s.message().to_owned()), error.as_ref().map(|s| s.message().to_owned()));
    }
    let Some(published) = published() else { return false };
    let Ok(mut state) = StreamState::new(Limits::default(), Variant::new("all"), published, 0) else {
        return false;
    };
    let mut valid = error.is_none();
    for request in &read {
        let type_url = TypeUrl::parse(request.type_url());
        assert!(type_url.is_none_or(|t| t.as_str() == request.type_url()), "a type has one name");
        if let Some(node) = request.node() {
            let node = NodeInfo::of(node, PeerInfo::default());
            assert!(node.client_features.len() <= 64 && node.region.chars().count() <= 256);
        }
        if state.on_request(request, 0).is_err() {
            return false;
        }
        valid &= type_url.is_some();
        let responses = std::iter::from_fn(|| state.next_response(0)).take(5).count();
        assert!(responses <= TypeUrl::ALL.len(), "at most one response per type");
    }
    valid && !read.is_empty()
}

/// Treats `data` as a load report. Checks that an accepted report is within limits and that every sum is finite.
pub fn lrs(data: &[u8]) -> bool {
    let Ok(report) = LoadStatsRequest::decode(data) else { return false };
    let limits = LoadLimits { clusters_max: 16, localities_max: 32, ..LoadLimits::default() };
    let Ok(clusters) = lrs::read(report.cluster_stats, &limits) else { return false };
    for cluster in &clusters {
        let localities: Vec<_> = cluster.localities.iter().map(|l| (&l.region, &l.zone)).collect();
        assert!(localities.is_sorted_by(|a, b| a < b), "localities are unique");
        for locality in &cluster.localities {
            assert!(locality.metrics.len() <= METRICS_MAX);
            assert!(locality.endpoints.iter().all(|e| e.metrics.len() <= METRICS_MAX));
            for metric in locality.metrics.iter().chain(locality.endpoints.iter().flat_map(|e| &e.metrics)) {
                assert!(metric.total.is_finite() && metric.total >= 0.0, "{}", metric.total);
            }
        }
    }
    !clusters.is_empty()
}
