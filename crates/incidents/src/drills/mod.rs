//! Measures a drill from samples of the controller's snapshot, and writes its report.

mod record;
mod sample;
mod tracker;

pub use record::{DrillHistory, DrillRecord, histories};
pub use sample::{PlanPrice, Sample, price};
pub use tracker::{Tracker, micros, pause_ms};
