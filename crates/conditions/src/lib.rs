//! One account of what is wrong, without I/O.
//!
//! Subsystems report [`tidegate_api::conditions::Condition`]s, and [`controller`] derives those of the control loop.
//! [`status`], [`checks`], [`alerts`] and [`problems`] are views of them. The catalogue is part of `tidegate-api`, so
//! that the CLI can read it too.

pub mod alerts;
pub mod checks;
pub mod controller;
pub mod diagnosis;
pub mod outages;
pub mod problems;
pub mod status;
