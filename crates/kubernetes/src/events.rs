//! Kubernetes Events that tell a workload's owners why its count changed. They are best effort.

use crate::client::Client;
use crate::object::Kind;
use crate::patch::{Setting, Write, WriteError, in_time};
use crate::problems::shorten;
use crate::scalable::{FIELD_MANAGER, Scalable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::core::params::PostParams;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::mpsc;

const EVENTS: Kind = Kind::new("events.k8s.io", "v1", "events");
/// Further Events are dropped while this many wait.
const QUEUE_MAX: usize = 512;
/// Events are sent one at a time and this far apart, so that they leave the API to a failover's writes.
const SEND_GAP: Duration = Duration::from_millis(100);

#[derive(Debug)]
struct Event {
    namespace: String,
    body: Value,
}

/// The queue of Events. Its task ends after the last clone has been dropped.
#[derive(Debug, Clone)]
pub struct Events {
    cluster: String,
    queue: mpsc::Sender<Event>,
}

impl Events {
    /// `cluster` names the reporting instance.
    #[must_use]
    pub fn start(client: Client, cluster: &str) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(send_all(client, waiting));
        Self { cluster: cluster.to_owned(), queue }
    }

    /// Queues an Event on `workload` for a write that succeeded, if that changed a count. It never waits.
    pub fn record(&self, workload: &Scalable, write: &Write, reason: &str) {
        let Some(note) = note(write, reason) else { return };
        let resource = workload.kind.resource();
        let body = json!({
            "apiVersion": "events.k8s.io/v1",
            "kind": "Event",
            "metadata": {"generateName": "tidegate-"},
            "eventTime": MicroTime(Timestamp::now()),
            "reportingController": "tidegate/cluster-agent",
            "reportingInstance": self.cluster,
            "type": "Normal",
            "action": "Scale",
            "reason": "Scaled",
            "note": note,
            "regarding": {
                "apiVersion": format!("{}/{}", resource.group, resource.version),
                "kind": workload.kind.to_string(),
                "namespace": workload.namespace,
                "name": workload.name,
                "uid": workload.uid,
            },
        });
        if self.queue.try_send(Event { namespace: workload.namespace.clone(), body }).is_err() {
            tracing::debug!(%workload, "Event dropped: queue full");
        }
    }
}

fn note(write: &Write, reason: &str) -> Option<String> {
    let object = &write.object;
    let change = match write.setting {
        Setting::Number(count) if count != object.value => {
            format!("changed {} of {object} from {} to {count}", object.kind.field(), object.value)
        }
        Setting::Pause => format!("paused {object} at 0 replicas"),
        Setting::Number(_) | Setting::Disown | Setting::Release => return None,
    };
    Some(shorten(format!("Tidegate {change}: {reason}")))
}

async fn send_all(client: Client, mut waiting: mpsc::Receiver<Event>) {
    // The Role may deny every Event, so only the first failure is a warning.
    let mut has_warned = false;
    while let Some(event) = waiting.recv().await {
        match in_time(send(&client, &event)).await {
            Ok(()) => {}
            Err(error) if has_warned => tracing::debug!(%error, "Event not recorded"),
            Err(error) => {
                has_warned = true;
                let fix = "the agent's Role needs `create` on events.events.k8s.io";
                tracing::warn!(namespace = event.namespace, %error, "Event not recorded; {fix}");
            }
        }
        tokio::time::sleep(SEND_GAP).await;
    }
}

async fn send(client: &Client, event: &Event) -> Result<(), WriteError> {
    let params = PostParams { dry_run: false, field_manager: Some(FIELD_MANAGER.to_owned()) };
    let create = EVENTS.requests(Some(&event.namespace)).create(&params, event.body.to_string().into_bytes());
    client.kube.request_text(create.map_err(kube::Error::BuildRequest)?).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scalable::Fence;

    fn write(setting: Setting) -> Write {
        let object = Scalable { namespace: "shop".into(), name: "cart".into(), value: 2, ..Scalable::default() };
        Write { object, setting, original: None, fence: Fence::default() }
    }

    #[test]
    fn only_a_changed_count_is_an_event() {
        let expected = "Tidegate changed spec.replicas of Deployment shop/cart from 2 to 5: more load";
        assert_eq!(note(&write(Setting::Number(5)), "more load").unwrap(), expected);
        assert_eq!(note(&write(Setting::Number(2)), ""), None);
        assert_eq!(note(&write(Setting::Disown), ""), None);
    }

    #[test]
    fn full_queue_drops_events_instead_of_waiting() {
        let (queue, waiting) = mpsc::channel(1);
        let events = Events { cluster: "one".to_owned(), queue };
        let write = write(Setting::Number(5));
        events.record(&write.object, &write, "first");
        events.record(&write.object, &write, "second");
        assert_eq!(waiting.len(), 1);
    }
}
