//! Decodes gRPC-framed requests from an HTTP/2 body. No buffer is kept between messages: Envoy's first request is tens
//! of kilobytes, and a buffer of that size would last for the whole connection.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use http_body::Body as _;
use tonic::Status;
use tonic::body::Body;

use super::body::status_of;
use super::request::{Protocol, Request};

/// gRPC's message prefix: one byte of flags, four of length.
const PREFIX: usize = 5;

#[derive(Debug)]
pub(crate) struct Inbound {
    body: Body,
    protocol: Protocol,
    /// Bytes received so far of the next message.
    partial: BytesMut,
    /// Unread remainder of the latest frame.
    rest: Bytes,
    max: usize,
}

impl Inbound {
    pub(crate) fn new(body: Body, protocol: Protocol, max: usize) -> Self {
        Self { body, protocol, partial: BytesMut::new(), rest: Bytes::new(), max }
    }

    /// The next request; `None` when the client has closed its side.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Request, Status>>> {
        loop {
            if let Some(message) = self.take_message()? {
                return Poll::Ready(Some(Request::decode(self.protocol, message).map_err(status_of)));
            }
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)) else { return Poll::Ready(None) };
            if let Ok(data) = frame?.into_data() {
                self.rest = data;
            }
        }
    }

    fn take_message(&mut self) -> Result<Option<Bytes>, Status> {
        self.fill(PREFIX);
        if self.partial.len() < PREFIX {
            return Ok(None);
        }
        if self.partial[0] != 0 {
            return Err(Status::invalid_argument("compressed messages are not supported"));
        }
        let len = u32::from_be_bytes([self.partial[1], self.partial[2], self.partial[3], self.partial[4]]) as usize;
        if len > self.max {
            let max = self.max;
            return Err(Status::invalid_argument(format!("request of {len} bytes exceeds the limit of {max}")));
        }
        self.fill(PREFIX + len);
        if self.partial.len() < PREFIX + len {
            return Ok(None);
        }
        let mut message = std::mem::take(&mut self.partial).freeze();
        message.advance(PREFIX);
        Ok(Some(message))
    }

    /// Moves available bytes into `partial` until it holds `len`.
    fn fill(&mut self, len: usize) {
        let want = len.saturating_sub(self.partial.len()).min(self.rest.len());
        self.partial.extend_from_slice(&self.rest.split_to(want));
        if self.rest.is_empty() {
            // Even an empty slice may keep the frame's buffer alive.
            self.rest = Bytes::new();
        }
    }
}
