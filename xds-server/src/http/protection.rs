//! The losses that the live state could not absorb, in traffic, volumes or databases.

use crate::app::App;
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::WhatIf;
use tidegate_controller::Model;

/// `status` waits this long for the result. The CLI tries another server after 3 s.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Describes each loss of one provider or region that `tidegate plan --lose` would call unsafe.
pub(super) async fn unprotected(app: &App, model: &Arc<Model>) -> Vec<String> {
    let Ok(Some(losses)) = tokio::time::timeout(WAIT_MAX, app.protection.traffic_gaps(model)).await else {
        return vec!["not known yet: the losses are still being planned; try again in a few seconds".to_owned()];
    };
    let describe = |(lost, gaps): (String, Vec<String>)| {
        let traffic = WhatIf { lost: vec![lost.clone()], gaps, ..WhatIf::default() };
        let traffic = app.volumes.what_if(model, traffic);
        // Only the leader knows the databases.
        let gaps = app.databases.what_if(model, traffic.clone()).unwrap_or(traffic).gaps;
        (!gaps.is_empty()).then(|| format!("losing {lost}: {}", gaps.join("; ")))
    };
    losses.into_iter().filter_map(describe).collect()
}
