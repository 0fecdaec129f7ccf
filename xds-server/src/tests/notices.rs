//! Tests of eviction notices from feeds that the server polls.

use super::TestServer;
use crate::runtime::clock;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{FeedFact, FeedReading, Millis};
use tidegate_feeds::ReadingBatch;
use tokio_util::task::AbortOnDropHandle;

impl TestServer {
    async fn until_notice_is_active(&mut self, expected: bool) -> Result<()> {
        while self.app.model.latest().context("no model")?.economy.notices.is_empty() == expected {
            let input = tokio::time::timeout(Duration::from_secs(60), self.inputs.recv()).await?;
            self.process(input.context("the input channel closed")?)?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn withdrawal_during_a_manual_notice_takes_effect_after_it() -> Result<()> {
    let mut server = TestServer::new()?;
    let (app, token) = (Arc::clone(&server.app), server.token.clone());
    let endpoint = app.model.latest().context("no model")?.fleet.endpoints[0].name.to_string();
    let (feed, batches) = tokio::sync::mpsc::channel(2);
    let run = Arc::clone(&app.market).run(batches, app.model.clone());
    let _market = AbortOnDropHandle::new(tokio::spawn(run));
    let batch = |duration: Millis| {
        let (fact, at) = (FeedFact::Eviction { endpoint: endpoint.clone() }, clock::wall());
        let readings = vec![FeedReading { fact, at, available_at: at, fresh_until: at + duration }];
        ReadingBatch { feed: "notices".to_owned(), readings }
    };
    feed.send(batch(Millis::HOUR)).await?;
    server.until_notice_is_active(true).await?;

    let manual_until = clock::now().mono + Millis(1_000);
    let manual = json!({"endpoint": endpoint, "for_ms": 1_000, "reason": "a test"});
    let (status, text) = server.post("/v1/notices", Some(&token), &manual).await?;
    ensure!(status.is_success(), "{text}");
    feed.send(batch(Millis(0))).await?;
    server.until_notice_is_active(false).await?;
    assert!(clock::now().mono >= manual_until);
    Ok(())
}
