//! Model-based tests of the stream state machine, and black-box protocol tests over loopback.

mod client;
mod connections;
mod csds;
mod envoy;
mod lrs;
mod model;
mod node_override;
mod rules;
mod sotw_model;
mod sotw_ordering;
mod sotw_rules;
mod sotw_support;
mod support;
