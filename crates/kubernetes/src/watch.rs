//! The list-then-watch loop that fills a store.
//!
//! kube-rs's own watcher does not report when a watch has been re-established, and writes depend on knowing that.

use crate::object::{ApiKind, Entry, PAGE_DEFAULT, Projection};
use crate::store::{ListState, Store};
use futures::TryStreamExt;
use kube::core::params::{ListParams, WatchParams};
use kube::core::{Request, Status, WatchEvent};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

const WATCH_SECONDS: u32 = 10;
/// A watch that the server has neither ended nor sent an event on for this long is dead.
const WATCH_IDLE: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(3);
/// Denials fill audit logs, and last until an operator acts.
const RETRY_DENIED_MAX: Duration = Duration::from_secs(20);
/// A starting API server answers 403 and 404 until its own caches are filled.
const ERROR_GRACE: Duration = Duration::from_secs(10);

/// A store, kept up to date until this is dropped.
#[derive(Debug)]
pub(crate) struct Watch<T> {
    pub(crate) namespace: Option<String>,
    store: Arc<Store<T>>,
    _task: AbortOnDropHandle<()>,
}

impl<T> Deref for Watch<T> {
    type Target = Store<T>;
    fn deref(&self) -> &Store<T> {
        &self.store
    }
}

/// The objects that a watch lists, and the form in which it caches them.
pub(crate) struct Source<Raw, T> {
    requests: Request,
    namespace: Option<String>,
    page: u32,
    pub(crate) field_selector: Option<&'static str>,
    pub(crate) label_selector: Option<String>,
    project: Box<dyn Fn(Raw) -> Entry<T> + Send + Sync>,
    pub(crate) is_urgent: fn(&Entry<T>) -> bool,
    /// Gets the last state of a deleted object, before it leaves the store. A broken watch misses deletions.
    pub(crate) on_delete: Option<Box<dyn Fn(T) + Send + Sync>>,
}

impl<Raw, T> Source<Raw, T> {
    /// All objects of `kind` in one namespace, or in all.
    pub(crate) fn new(
        kind: ApiKind<'_>,
        namespace: Option<&str>,
        project: impl Fn(Raw) -> Entry<T> + Send + Sync + 'static,
    ) -> Self {
        Self {
            requests: kind.requests(namespace),
            namespace: namespace.map(str::to_owned),
            page: PAGE_DEFAULT,
            field_selector: None,
            label_selector: None,
            project: Box::new(project),
            is_urgent: |_| true,
            on_delete: None,
        }
    }
}

impl<T: Projection> Watch<T> {
    pub(crate) fn start(client: kube::Client, namespace: Option<&str>, changed: Arc<Notify>) -> Self {
        let mut source = Source::new(T::KIND, namespace, T::project);
        source.page = T::PAGE;
        source.is_urgent = T::is_urgent;
        source.field_selector = T::FIELD_SELECTOR;
        Self::start_from(client, source, changed)
    }
}

impl<T: PartialEq + Send + Sync + 'static> Watch<T> {
    pub(crate) fn start_from<Raw>(client: kube::Client, source: Source<Raw, T>, changed: Arc<Notify>) -> Self
    where
        Raw: DeserializeOwned + Clone + Send + 'static,
    {
        let store = Arc::new(Store::default());
        let namespace = source.namespace.clone();
        let watcher = Watcher { client, source, store: Arc::clone(&store), changed };
        let _task = AbortOnDropHandle::new(tokio::spawn(watcher.run()));
        Self { namespace, store, _task }
    }
}

#[derive(Debug, thiserror::Error)]
enum WatchError {
    #[error("{0}: {1}")]
    Api(&'static str, Box<Status>),
    #[error("unexpected JSON: {0}")]
    Parse(#[from] serde_json::Error),
    #[error("{0}")]
    Transport(String),
}

impl WatchError {
    fn of(verb: &'static str, error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Api(verb, status),
            kube::Error::SerdeError(error) => Self::Parse(error),
            other => Self::transport(other),
        }
    }

    fn transport(error: impl std::fmt::Display) -> Self {
        Self::Transport(error.to_string())
    }

    /// The state after this error, when the API has been answering with errors for `lasted`.
    fn state(&self, before: &ListState, lasted: Duration) -> ListState {
        // Before the first list an error counts at once. Later ones must outlast `ERROR_GRACE`.
        let confirmed = *before == ListState::Pending || lasted >= ERROR_GRACE;
        match (self, before) {
            (Self::Api(verb, status), _) if confirmed && status.code == 403 => ListState::Denied(verb),
            (Self::Api(_, status), _) if confirmed && status.code == 404 => ListState::NotServed,
            (Self::Api(..) | Self::Parse(_), ListState::Stale) if confirmed => ListState::Failing,
            (_, ListState::Current) => ListState::Stale,
            _ => before.clone(),
        }
    }

    fn retry_after(&self) -> Duration {
        let Self::Api(_, status) = self else { return Duration::ZERO };
        let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
        Duration::from_secs(seconds.min(60).into())
    }
}

#[derive(Deserialize)]
struct Page<R> {
    metadata: PageMeta,
    items: Option<Vec<R>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PageMeta {
    resource_version: String,
    r#continue: String,
}

struct Watcher<Raw, T> {
    client: kube::Client,
    source: Source<Raw, T>,
    store: Arc<Store<T>>,
    changed: Arc<Notify>,
}

impl<Raw: DeserializeOwned + Clone + Send + 'static, T: PartialEq> Watcher<Raw, T> {
    async fn run(self) {
        let mut delay = RETRY_MIN;
        let mut refused_since = None;
        let mut logged = String::new();
        loop {
            let started = Instant::now();
            let Err(error) = self.list_and_watch().await;
            let before = self.store.state();
            // The watch had been working for a while, so this is a new outage.
            if before == ListState::Current && started.elapsed() > RETRY_MAX {
                delay = RETRY_MIN;
                refused_since = None;
            }
            let answered = !matches!(error, WatchError::Transport(_));
            refused_since = answered.then(|| refused_since.unwrap_or_else(Instant::now));
            let state = error.state(&before, refused_since.map_or(Duration::ZERO, |since| since.elapsed()));
            if state == ListState::NotServed {
                self.store.replace(Vec::new());
            }
            let state_changed = self.store.set_state(&state);
            if state_changed || logged != error.to_string() {
                logged = error.to_string();
                tracing::warn!(path = self.source.requests.url_path, %error, "watch interrupted; listing again");
                self.changed.notify_one();
            }
            // Jitter keeps the watches of all agents from listing at once after an API server restart.
            sleep(delay.mul_f64(0.5 + fastrand::f64() / 2.0) + error.retry_after()).await;
            let denied = matches!(state, ListState::Denied(_) | ListState::NotServed);
            delay = (delay * 2).min(if denied { RETRY_DENIED_MAX } else { RETRY_MAX });
        }
    }

    async fn list(&self) -> Result<(Vec<Entry<T>>, String), WatchError> {
        let mut params = ListParams {
            field_selector: self.source.field_selector.map(str::to_owned),
            label_selector: self.source.label_selector.clone(),
            limit: Some(self.source.page),
            ..ListParams::default()
        };
        let mut entries = Vec::new();
        loop {
            let request = self.source.requests.list(&params).map_err(WatchError::transport)?;
            let answer =
                timeout(PAGE_TIMEOUT, self.client.request_text(request)).await.map_err(WatchError::transport)?;
            let text = answer.map_err(|error| WatchError::of("list", error))?;
            // Not `Client::request`, which logs a body that it cannot parse: pods carry secrets in their environment.
            let page: Page<Raw> = serde_json::from_str(&text)?;
            entries.extend(page.items.into_iter().flatten().map(&self.source.project));
            if page.metadata.r#continue.is_empty() {
                return Ok((entries, page.metadata.resource_version));
            }
            params.continue_token = Some(page.metadata.r#continue);
        }
    }

    async fn list_and_watch(&self) -> Result<std::convert::Infallible, WatchError> {
        let (entries, mut version) = self.list().await?;
        self.store.replace(entries);
        let params = WatchParams {
            field_selector: self.source.field_selector.map(str::to_owned),
            label_selector: self.source.label_selector.clone(),
            timeout: Some(WATCH_SECONDS),
            ..WatchParams::default()
        };
        loop {
            let opened = tokio::time::Instant::now();
            let request = self.source.requests.watch(&params, &version).map_err(WatchError::transport)?;
            let events = timeout(WATCH_IDLE, self.client.request_events::<Raw>(request)).await;
            let events = events.map_err(WatchError::transport)?.map_err(|error| WatchError::of("watch", error))?;
            let mut events = std::pin::pin!(events);
            if self.store.set_state(&ListState::Current) {
                self.changed.notify_one();
            }
            loop {
                let next = timeout(WATCH_IDLE, events.try_next()).await.map_err(WatchError::transport)?;
                let Some(event) = next.map_err(|error| WatchError::of("watch", error))? else { break };
                version = self.apply(event)?;
            }
            // A proxy that ends every watch at once must not cause a busy loop.
            tokio::time::sleep_until(opened + RETRY_MIN).await;
        }
    }

    /// Returns the version from which to resume.
    fn apply(&self, event: WatchEvent<Raw>) -> Result<String, WatchError> {
        let (version, needs_pass) = match event {
            WatchEvent::Added(raw) | WatchEvent::Modified(raw) => {
                let entry = (self.source.project)(raw);
                let is_urgent = (self.source.is_urgent)(&entry);
                (entry.resource_version.clone(), self.store.insert(entry) && is_urgent)
            }
            WatchEvent::Deleted(raw) => {
                let entry = (self.source.project)(raw);
                let is_urgent = (self.source.is_urgent)(&entry);
                if let Some(on_delete) = &self.source.on_delete {
                    on_delete(entry.value);
                }
                (entry.resource_version, self.store.remove(&entry.key) && is_urgent)
            }
            WatchEvent::Bookmark(bookmark) => (bookmark.metadata.resource_version, false),
            WatchEvent::Error(status) => return Err(WatchError::Api("watch", status)),
        };
        if needs_pass {
            self.changed.notify_one();
        }
        Ok(version)
    }
}

#[cfg(test)]
mod tests {
    use super::ListState::{Current, Denied, Failing, NotServed, Pending, Stale};
    use super::*;
    use crate::scalable::Deployment;
    use serde_json::{Value, json};
    use tokio::sync::{mpsc, oneshot};

    /// The API's requests, each with its query and the sender of its response.
    type FakeApi = mpsc::UnboundedReceiver<(String, oneshot::Sender<Value>)>;

    fn fake_api() -> (kube::Client, FakeApi) {
        let (sender, requests) = mpsc::unbounded_channel();
        let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let (respond, response) = oneshot::channel::<Value>();
            sender.send((request.uri().query().unwrap_or_default().to_owned(), respond)).unwrap();
            let body = |json| kube::client::Body::from(format!("{json}\n").into_bytes());
            async move { response.await.map(|json| http::Response::new(body(json))) }
        });
        (kube::Client::new(service, "default"), requests)
    }

    #[tokio::test]
    async fn expired_watch_keeps_its_objects_until_a_new_list_replaces_them() {
        let (client, mut api) = fake_api();
        let watch = Watch::<Deployment>::start(client, Some("payroll"), Arc::default());
        let list =
            |version, name| json!({"metadata": {"resourceVersion": version}, "items": [{"metadata": {"name": name}}]});
        api.recv().await.unwrap().1.send(list("7", "old")).unwrap();
        let expired = json!({"type": "ERROR", "object": {"status": "Failure", "reason": "Expired", "code": 410}});
        api.recv().await.unwrap().1.send(expired).unwrap();

        let (query, respond) = api.recv().await.unwrap();
        assert!(!query.contains("watch") && !query.contains("resourceVersion"), "{query}");
        assert!(watch.state() == Stale && watch.first("old").is_some());
        respond.send(list("90", "new")).unwrap();
        let (query, _respond) = api.recv().await.unwrap();
        assert!(query.contains("watch=true") && query.contains("resourceVersion=90"), "{query}");
        assert!(watch.first("old").is_none() && watch.first("new").is_some());
    }

    #[test]
    fn errors_of_a_restarting_api_server_count_only_after_a_grace_period() {
        let after = |code, before, seconds| {
            let error = WatchError::Api("list", Status::failure("", "").with_code(code).boxed());
            error.state(&before, Duration::from_secs(seconds))
        };
        assert_eq!(after(403, Pending, 0), Denied("list"));
        assert_eq!(after(404, Pending, 0), NotServed);
        assert_eq!(after(500, Pending, 60), Pending);
        assert_eq!(after(410, Current, 0), Stale);
        assert_eq!(after(403, Stale, 2), Stale);
        assert_eq!(after(403, Stale, 11), Denied("list"));
        assert_eq!(after(429, Stale, 11), Failing);
    }
}
