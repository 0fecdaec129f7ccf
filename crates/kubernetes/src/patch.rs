//! Writes: one merge patch with the replica count, the fence and the expected `resourceVersion`.

use crate::client::Client;
use crate::scalable::{FIELD_MANAGER, Fence, GENERATION, PAUSED_BY_AGENT, PAUSED_REPLICAS, Pause, Scalable, TERM};
use kube::core::DynamicObject;
use kube::core::params::{GetParams, Patch, PatchParams};
use serde_json::{Value, json};
use std::time::Duration;

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const STATUS_RACE_RETRIES: usize = 5;

/// The change that a write makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// Sets [`crate::ScalableKind::field`], and removes a pause that the agent set.
    Number(u32),
    /// Pauses a ScaledObject at 0 replicas.
    Pause,
}

/// A change of one object, valid only for the version from which it was decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The object as it was observed.
    pub object: Scalable,
    pub setting: Setting,
    /// The plan that requires it.
    pub fence: Fence,
}

/// Why a write did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The object has changed or is gone.
    #[error("the object has changed")]
    Outdated,
    /// RBAC denies `patch`.
    #[error("permission denied")]
    Denied,
    /// Validation or admission refused it, with this message.
    #[error("refused: {0}")]
    Refused(String),
    /// The API is overloaded or did not answer. The write may have been applied.
    #[error("unavailable: {0}")]
    Unavailable(String),
}

impl From<kube::Error> for WriteError {
    fn from(error: kube::Error) -> Self {
        let kube::Error::Api(status) = error else { return Self::Unavailable(error.to_string()) };
        match status.code {
            404 | 409 => Self::Outdated,
            403 if status.message.contains("cannot patch resource") => Self::Denied,
            401 | 429 | 502..=504 => Self::Unavailable(status.message),
            _ => Self::Refused(status.message),
        }
    }
}

impl Write {
    fn body(&self, version: u64) -> Value {
        let annotations = json!({TERM: self.fence.term.to_string(), GENERATION: self.fence.generation.to_string()});
        let mut body = json!({"metadata": {"resourceVersion": version.to_string(), "annotations": annotations}});
        // In a merge patch, null removes an annotation.
        let (paused, marker) = match self.setting {
            Setting::Pause => (json!("0"), json!("true")),
            Setting::Number(number) => {
                body["spec"] = json!({self.object.kind.field(): number});
                (Value::Null, Value::Null)
            }
        };
        if self.setting == Setting::Pause || self.object.pause == Pause::Agent {
            body["metadata"]["annotations"][PAUSED_REPLICAS] = paused;
            body["metadata"]["annotations"][PAUSED_BY_AGENT] = marker;
        }
        body
    }
}

impl Client {
    /// Applies a write and returns the object's new version.
    pub async fn write(&self, write: &Write) -> Result<u64, WriteError> {
        let result = tokio::time::timeout(WRITE_TIMEOUT, self.patch(write)).await;
        result.unwrap_or_else(|_| Err(WriteError::Unavailable("no answer in time".to_owned())))
    }

    async fn patch(&self, write: &Write) -> Result<u64, WriteError> {
        let Scalable { kind, namespace, name, uid, spec_generation, fence, .. } = &write.object;
        let requests = kind.resource().requests(Some(namespace));
        let params =
            PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }.validation_strict();
        let send = async |request: Result<_, _>| {
            let object: DynamicObject = self.kube.request(request.map_err(kube::Error::BuildRequest)?).await?;
            Ok::<_, WriteError>(Scalable::of(*kind, &object))
        };
        let mut version = write.object.version;
        for _ in 0..STATUS_RACE_RETRIES {
            match send(requests.patch(name, &params, &Patch::Merge(write.body(version)))).await {
                Err(WriteError::Outdated) if kind.is_workload() => {}
                result => return result.map(|object| object.version),
            }
            // While pods start, a workload's status changes faster than a watch delivers it. The decision still
            // holds if the fence and `metadata.generation`, which covers the spec, are the same.
            let live = send(requests.get(name, &GetParams::default())).await?;
            if (&live.uid, live.spec_generation, live.fence) != (uid, *spec_generation, *fence) {
                break;
            }
            version = live.version;
        }
        Err(WriteError::Outdated)
    }
}
