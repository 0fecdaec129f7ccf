//! The demo's scenario `mysql-failover`.

use super::outcome::DatabaseOutcome;
use super::{SECOND, narrate};
use crate::databases::mysql::{AppSession, TestGroup};
use crate::databases::{DatabaseTestbed, TIMEOUT, now_ns};
use crate::timeline::{Icon, Timeline};
use crate::wait::until;
use anyhow::{Result, ensure};

const PROXIES: [&str; 2] = ["Envoy", "the edge"];

/// Failures after the start are recorded in the outcome.
pub(super) async fn run(timeline: &Timeline) -> Result<DatabaseOutcome> {
    timeline.note("starting three MySQL servers, which takes about half a minute");
    let mut group = TestGroup::start(DatabaseTestbed::on_loopback()?, "10s").await?;
    let envoy_version = crate::envoy::find().and_then(|program| crate::envoy::version(&program));
    let (api, mut outcome) = (group.db.api.clone(), DatabaseOutcome { envoy_version, ..DatabaseOutcome::default() });
    let result = tokio::select! {
        result = kill_primary(&mut group, timeline, &mut outcome) => result,
        never = narrate(&api, timeline) => match never {},
    };
    if let Err(error) = result {
        timeline.always(&group.logs());
        outcome.failure = Some(format!("{error:#}"));
    }
    Ok(outcome)
}

async fn kill_primary(group: &mut TestGroup, timeline: &Timeline, outcome: &mut DatabaseOutcome) -> Result<()> {
    ensure!(group.direct.run_for(SECOND).await?.member == 0, "the first member is not the first primary");
    timeline.block(&group.db.tidegate(&["replicas"]).await?);
    outcome.fault_ns = now_ns();
    timeline.zero(outcome.fault_ns);
    group.db.members[0].kill().await;
    timeline.log_at(outcome.fault_ns, Icon::Fault, "the primary my-a dies: its MySQL and agent are killed");
    for (proxy, at_ns) in PROXIES.into_iter().zip(group.writes_resume(0, outcome.fault_ns).await?) {
        timeline.log_at(at_ns, Icon::Moved, &format!("first commit through {proxy}"));
    }
    timeline.log(Icon::Act, "my-a's instance restarts");
    group.db.members[0].start()?;
    let primary = group.steady().await?;
    for (proxy, routes) in PROXIES.into_iter().zip(group.routes) {
        until("a reader reaches the old primary", TIMEOUT, || async {
            ensure!(AppSession::connect(routes.reader).await?.1 == 0);
            Ok(())
        })
        .await?;
        timeline.log(Icon::Passed, &format!("my-a serves readers through {proxy}"));
    }
    timeline.block(&group.db.tidegate(&["replicas"]).await?);
    outcome.promotion = group.db.coordinator().await?.1.last_promotion;
    outcome.evidence = group.evidence(primary).await?;
    Ok(())
}
