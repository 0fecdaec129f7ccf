//! History against mocks of the documented limits and responses of Thanos, Cortex and Mimir.

use crate::fixture::{load, until};
use crate::history::readings;
use crate::mock::{Mock, MockRequest, header, reply};
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidegate_domain::Wall;
use tidegate_feeds::{FeedErrorKind, History};

const HOUR: i64 = 3_600_000;
const T0: i64 = 480_000 * HOUR;

fn history(mock: &Mock) -> History {
    let (directory, url) = (tempfile::tempdir().unwrap(), mock.url());
    let urls = format!("writeUrl: '{url}/api/v1/push', queryUrl: '{url}/prometheus/'");
    let settings = load(directory.path(), &format!("history: {{ prometheus: {{ {urls}, tenant: ours }} }}")).unwrap();
    History::open(&settings.history, directory.path(), "one")
}

fn parameter(request: &MockRequest, name: &str) -> String {
    let url = reqwest::Url::parse(&format!("http://mock{}", request.uri())).unwrap();
    url.query_pairs().find(|(key, _)| key == name).unwrap().1.into_owned()
}

/// One spot reading at `T0`, stored twice. Each series is on other receivers, as in a Thanos hash ring.
fn replicated_reading() -> serde_json::Value {
    let parts = [("", "0.5".to_owned()), ("_at_ms", T0.to_string()), ("_fresh_until_ms", (T0 + 1).to_string())];
    let series = parts.iter().chain(&parts).enumerate().map(|(replica, (suffix, value))| {
        let name = format!("tidegate_history_reading{suffix}");
        let labels = json!({"__name__": name, "subject": "a/b", "signal": "spot", "replica": replica.to_string()});
        json!({"metric": labels, "values": [[T0 / 1000, value]]})
    });
    json!({"status": "success", "data": {"resultType": "matrix", "result": series.collect::<Vec<_>>()}})
}

#[tokio::test]
async fn oversized_write_is_split() {
    for (status, message) in [(413, "too many samples"), (400, "its message size is larger than the allowed limit")] {
        let is_large = |request: &MockRequest| snap::raw::decompress_len(request.body()).unwrap() > 2000;
        let mock = Mock::start(move |request| if is_large(request) { reply(status, message) } else { reply(200, "") });
        let mock = mock.await;
        let history = history(&mock);
        history.record_readings(&readings(T0, 1, 50));
        history.flush().await.unwrap();
        assert_eq!((history.status().written, history.status().dropped), (50, 0));
        let first = &mock.requests()[0];
        assert!(is_large(first) && ["x-scope-orgid", "thanos-tenant"].iter().all(|name| header(first, name) == "ours"));
    }
}

#[tokio::test]
async fn write_is_retried_unless_its_samples_are_rejected() {
    for (status, dropped) in [(429, 0), (408, 0), (401, 0), (503, 0), (400, 1), (409, 1), (413, 1)] {
        let count = AtomicUsize::new(0);
        let first = move || count.fetch_add(1, Ordering::Relaxed) == 0;
        let mock = Mock::start(move |_| if first() { reply(status, "the reason") } else { reply(204, "") }).await;
        let history = history(&mock);
        history.record_readings(&readings(T0, 1, 1));
        let end = until("the queue is empty", async || Some(history.status()).filter(|now| now.waiting == 0)).await;
        assert_eq!((end.written, end.dropped), (1 - dropped, dropped), "{status}");
        assert_eq!(end.last_error.unwrap().1.what.contains("the reason"), status < 500);
    }
}

#[tokio::test]
async fn query_is_narrowed_to_the_limit_and_replicas_are_merged() {
    let mock = Mock::start(|request| {
        let query = parameter(request, "query");
        if query.rsplit_once('[').unwrap().1.trim_end_matches("s]").parse::<u32>().unwrap() > 3600 {
            return reply(422, json!({"status": "error", "error": "the query exceeded a limit on chunks"}).to_string());
        }
        reply(200, replicated_reading().to_string())
    })
    .await;
    let found = history(&mock).readings(Wall(T0 - 3 * HOUR), Wall(T0 + 3 * HOUR)).await.unwrap();
    assert_eq!(found.iter().map(|reading| reading.available_at).collect::<Vec<_>>(), [Wall(T0)]);
    let request = &mock.requests()[0];
    assert_eq!((request.uri().path(), header(request, "x-scope-orgid")), ("/prometheus/api/v1/query", "ours"));
    assert_eq!(["partial_response", "dedup"].map(|name| parameter(request, name)), ["false"; 2]);
}

#[tokio::test]
async fn incomplete_query_fails_the_export() {
    let mut partial = replicated_reading();
    partial["warnings"] = json!(["a store is unreachable"]);
    let over_limit = json!({"status": "error", "error": "the query exceeded a limit on series"});
    for (status, body, cause) in [(200, partial, FeedErrorKind::Partial), (422, over_limit, FeedErrorKind::TooLarge)] {
        let mock = Mock::start(move |_| reply(status, body.to_string())).await;
        assert_eq!(history(&mock).readings(Wall(T0), Wall(T0 + HOUR)).await.unwrap_err().cause, cause);
    }
}
