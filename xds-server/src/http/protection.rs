//! The losses that the live state could not absorb, computed as `GET /v1/plan` computes them.
//!
//! This takes one planning cycle for each provider and region, so it runs on demand, off the I/O threads, and its result
//! is cached.

use crate::app::App;
use crate::runtime::clock;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_api::WhatIf;
use tidegate_controller::Model;
use tidegate_domain::Health;
use tokio::sync::Mutex;

/// `status` waits this long for the result. The CLI tries another server after 3 s.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// While only measurements change, a result is reused for this multiple of the time that it took.
const REUSE_FACTOR: u32 = 20;

/// The latest result. The lock admits one computation at a time.
#[derive(Default)]
pub(crate) struct Protection(Arc<Mutex<Option<Computed>>>);

struct Computed {
    model: Arc<Model>,
    expires: Instant,
    gaps: Vec<(String, Vec<String>)>,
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

/// Describes each loss of one provider or region that `tidegate plan --lose` would call unsafe.
pub(super) async fn unprotected(app: &App, model: &Arc<Model>) -> Vec<String> {
    let Ok(Some(losses)) = tokio::time::timeout(WAIT_MAX, traffic_gaps(&app.protection, model)).await else {
        return vec!["not known yet: the losses are still being planned; try again in a few seconds".to_owned()];
    };
    let describe = |(lost, gaps): (String, Vec<String>)| {
        let traffic = WhatIf { lost: vec![lost.clone()], gaps, ..WhatIf::default() };
        let traffic = crate::volumes::render::what_if(app, model, traffic);
        // Only the leader knows the databases.
        let gaps = app.databases.what_if(model, traffic.clone()).unwrap_or(traffic).gaps;
        (!gaps.is_empty()).then(|| format!("losing {lost}: {}", gaps.join("; ")))
    };
    losses.into_iter().filter_map(describe).collect()
}

async fn traffic_gaps(protection: &Protection, model: &Arc<Model>) -> Option<Vec<(String, Vec<String>)>> {
    let mut latest = Arc::clone(&protection.0).lock_owned().await;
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
