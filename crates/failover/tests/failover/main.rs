//! Tests of the failover decisions, and the model check of the protocol.

mod model;
mod promote;
