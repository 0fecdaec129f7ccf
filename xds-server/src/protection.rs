//! The traffic that would have nowhere to go after the loss of one provider or region,
//! computed as `GET /v1/plan` computes them.
//!
//! This takes one planning cycle for each provider and region, so it runs on demand, off the I/O threads, and its
//! result is cached.

use crate::runtime::clock;
use std::sync::Arc;
use std::time::Instant;
use tidegate_controller::Model;
use tidegate_domain::Health;
use tokio::sync::Mutex;

/// While only measurements change, a result is reused for this multiple of the time that it took.
const REUSE_FACTOR: u32 = 20;

/// Providers and regions by name, each with the gaps that its loss would leave.
type LossGaps = Vec<(String, Vec<String>)>;

/// The latest result. The lock admits one computation at a time.
#[derive(Default)]
pub(crate) struct Protection(Arc<Mutex<Option<Computed>>>);

struct Computed {
    model: Arc<Model>,
    expires: Instant,
    gaps: LossGaps,
}

impl Computed {
    fn holds_for(&self, model: &Model) -> bool {
        let health = |m: &Model| m.verdicts.iter().map(|v| v.health).collect::<Vec<Health>>();
        let old = &*self.model;
        Instant::now() < self.expires
            && (old.generation, &old.intents, &old.alarms) == (model.generation, &model.intents, &model.alarms)
            && health(old) == health(model)
    }
}

impl Protection {
    /// The gaps that each loss would leave. `None` if the computation failed.
    pub(crate) async fn traffic_gaps(&self, model: &Arc<Model>) -> Option<LossGaps> {
        let mut latest = Arc::clone(&self.0).lock_owned().await;
        let model = Arc::clone(model);
        if let Some(computed) = latest.as_ref().filter(|computed| computed.holds_for(&model)) {
            return Some(computed.gaps.clone());
        }
        // The work keeps the lock and stores its result even if the request stops waiting.
        let compute = move || {
            let started = Instant::now();
            let gaps = model.single_loss_gaps(clock::now());
            let expires = Instant::now() + started.elapsed() * REUSE_FACTOR;
            *latest = Some(Computed { model, expires, gaps: gaps.clone() });
            gaps
        };
        tokio::task::spawn_blocking(compute).await.ok()
    }
}
