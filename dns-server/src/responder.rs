//! The data that the UDP threads and the TCP connections answer from.

use crate::metrics::Metrics;
use arc_swap::ArcSwapOption;
use std::net::IpAddr;
use std::sync::Arc;
use tidegate_dns::answers::Answers;
use tidegate_dns::geography::Geography;
use tidegate_dns::{Request, Transport, answer};

#[derive(Debug)]
pub(crate) struct Responder {
    /// Empty until the instance has a table.
    pub(crate) answers: ArcSwapOption<Answers>,
    pub(crate) geography: Option<Geography>,
    pub(crate) metrics: Arc<Metrics>,
}

impl Responder {
    /// Writes the response to `message`, and counts it. `response` is left empty if nothing must be sent.
    pub(crate) fn respond(&self, message: &[u8], source: IpAddr, transport: Transport, response: &mut Vec<u8>) {
        let random = fastrand::u32(..);
        let request = Request { message, source, transport, random, geography: self.geography.as_ref() };
        let outcome = answer(self.answers.load().as_deref(), &request, response);
        match transport {
            Transport::Udp | Transport::LimitedUdp => self.metrics.udp_queries.count(outcome),
            Transport::Tcp => self.metrics.tcp_queries.count(outcome),
        }
    }
}
