//! Shows the current problems to the incident recorder, and journals its records while this server leads.

use super::Delivery;
use crate::app::App;
use crate::runtime::clock;
use anyhow::Result;
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::problems::Problem;
use tidegate_controller::{Input, Model, Now, StoreState};
use tidegate_domain::{Millis, Mono};
use tidegate_incidents::{Recorder, Round, first_failing_endpoint};
use tidegate_store::record::{AuditRecord, IncidentRecord, IncidentSubject};

const INTERVAL: Duration = Duration::from_secs(1);
/// Every server reads the journal's new entries this often, so that a request or a takeover has little left to read.
const READ_INTERVAL: Millis = Millis(30_000);

/// Runs until the server stops.
pub(super) async fn record(app: Arc<App>) -> Result<()> {
    let mut recorder = Recorder::default();
    // The period for which the recorder has been aligned with the journal.
    let mut aligned: Option<Delivery> = None;
    let mut caught_up: Option<Mono> = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(model) = app.model.latest() else { continue };
        let delivery = Delivery::of(&model);

        let must_align = delivery.is_some() && delivery != aligned;
        let is_read_due = must_align || caught_up.is_none_or(|at| clock::mono().since(at) >= READ_INTERVAL);
        let is_store_available = !matches!(model.store, StoreState::Unavailable { .. });
        if is_read_due && is_store_available && catch_up(&app).await? {
            caught_up = Some(clock::mono());
            if must_align {
                recorder.take_over(&app.incidents.records(), clock::now());
                aligned = delivery;
            }
        }

        // Before the first problems are known, an empty list would look like a recovery.
        let Some(problems) = app.problems.latest() else { continue };
        let now = clock::now();
        let mut records = observe(&app, &mut recorder, &model, &problems.problems, now);
        if delivery.is_none() || delivery != aligned {
            continue;
        }
        records.extend(recorder.take_due_records(now));
        for record in records {
            let record = AuditRecord::Incident(Box::new(record));
            app.inputs.send(Input::Audit { by: "server".to_owned(), record }).await?;
        }
    }
}

/// Returns whether the journal has been read to its end.
async fn catch_up(app: &App) -> Result<bool> {
    let incidents = Arc::clone(&app.incidents);
    let store = Arc::clone(&app.store);
    match tokio::task::spawn_blocking(move || incidents.catch_up(&*store)).await? {
        Ok(is_complete) => Ok(is_complete),
        Err(error) => {
            // A failing store has its own alarm, and requests for incidents report the error.
            tracing::debug!("cannot read the journal for incidents: {error:#}");
            Ok(false)
        }
    }
}

fn observe(app: &App, recorder: &mut Recorder, model: &Model, problems: &[Problem], now: Now) -> Vec<IncidentRecord> {
    // The figures cost a pass over all classes, which a healthy fleet is spared.
    let has_impact = problems.iter().any(|problem| !problem.impact.services.is_empty());
    let failing = if has_impact { app.impact.failing_services(now.mono) } else { Vec::new() };
    let first_symptom = |subjects: &[IncidentSubject]| first_failing_endpoint(model, subjects, now);
    recorder.observe(&Round { problems, failing: &failing, first_symptom: &first_symptom, now })
}
