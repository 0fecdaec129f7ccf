//! Writes: one merge patch with the replica count, its original, the fence and the expected `resourceVersion`.

use crate::client::Client;
use crate::kinds::{ScalableKind, nested};
use crate::object::items;
use crate::scalable::{
    FIELD_MANAGER, Fence, GENERATION, ORIGINAL, PAUSED_BY_AGENT, PAUSED_REPLICAS, Pause, RELEASED, Scalable, TERM,
    WRITTEN,
};
use kube::core::DynamicObject;
use kube::core::params::{GetParams, ListParams, Patch, PatchParams};
use serde_json::{Value, json};
use std::time::Duration;

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const STATUS_RACE_RETRIES: usize = 5;
/// Part of every message with which `deploy/kubernetes/admission-policy.yaml` refuses a change to a field.
const FIELD_REFUSAL: &str = "denied request: the agent may ";

/// The change that a write makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// Sets [`ScalableKind::field`], and undoes a pause that the agent set.
    Number(u32),
    /// Pauses a ScaledObject at 0 replicas.
    Pause,
    /// Gives up the agent's ownership of the field, so that a server-side apply of another value is no conflict.
    Disown,
    /// Like [`Self::Disown`], and records that the agent has stopped scaling the object.
    Release,
}

/// A change of one object, valid only for the version from which it was decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The object as it was observed.
    pub object: Scalable,
    pub setting: Setting,
    /// The owner's count, if it is known. It is recorded on the object.
    pub original: Option<u32>,
    /// The plan that requires it.
    pub fence: Fence,
}

/// Why a write did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The object has changed or is gone.
    #[error("the object has changed")]
    Outdated,
    /// RBAC denies the request.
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
            403 if status.message.contains("cannot create resource") => Self::Denied,
            403 if status.message.contains("cannot delete resource") => Self::Denied,
            401 | 429 | 502..=504 => Self::Unavailable(status.message),
            _ => Self::Refused(status.message),
        }
    }
}

/// The contents of a patch. The admission policy may permit only the smaller one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// The setting, the fence and the record of the original count.
    Recorded,
    /// Only the count, through the scale subresource, which webhooks on the workload do not see.
    Scale,
}

impl Write {
    fn body(&self, form: Form, version: u64) -> Value {
        let mut body = match self.setting {
            Setting::Number(number) => nested(self.object.kind.field(), json!(number)),
            Setting::Pause | Setting::Disown | Setting::Release => json!({}),
        };
        body["metadata"] = json!({"resourceVersion": version.to_string()});
        if form == Form::Recorded {
            body["metadata"]["annotations"] = self.annotations();
        }
        body
    }

    /// In a merge patch, null removes an annotation.
    fn annotations(&self) -> Value {
        let mut annotations = json!({TERM: self.fence.term.to_string(), GENERATION: self.fence.generation.to_string()});
        annotations[ORIGINAL] = json!(self.original.map(|count| count.to_string()));
        annotations[WRITTEN] = match self.setting {
            Setting::Number(number) => json!(number.to_string()),
            Setting::Pause | Setting::Disown => json!(self.object.value.to_string()),
            Setting::Release => json!(RELEASED),
        };
        match self.setting {
            Setting::Pause => {
                annotations[PAUSED_REPLICAS] = json!("0");
                annotations[PAUSED_BY_AGENT] = json!(self.object.owners_pause.as_deref().unwrap_or("true"));
            }
            Setting::Number(_) if self.object.pause == Pause::Agent => {
                annotations[PAUSED_REPLICAS] = json!(self.object.owners_pause);
                annotations[PAUSED_BY_AGENT] = Value::Null;
            }
            Setting::Number(_) | Setting::Disown | Setting::Release => {}
        }
        annotations
    }
}

/// Whether the shipped admission policy refused a write with a message that contains `text`.
fn is_refused(result: &Result<u64, WriteError>, text: &str) -> bool {
    matches!(result, Err(WriteError::Refused(message)) if message.contains(text))
}

pub(crate) fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }.validation_strict()
}

/// Gives up on a request that takes longer than a write may.
pub(crate) async fn in_time<T>(request: impl Future<Output = Result<T, WriteError>>) -> Result<T, WriteError> {
    let result = tokio::time::timeout(WRITE_TIMEOUT, request).await;
    result.unwrap_or_else(|_| Err(WriteError::Unavailable("no answer in time".to_owned())))
}

impl Client {
    /// Applies a write and returns the object's new version.
    pub async fn write(&self, write: &Write) -> Result<u64, WriteError> {
        let attempt = async {
            match write.setting {
                Setting::Number(_) | Setting::Pause => self.patch_in_permitted_form(write, &patch_params()).await,
                Setting::Disown | Setting::Release => self.disown(write).await,
            }
        };
        in_time(attempt).await
    }

    /// Sends the requests that would set `object` to `count`, as dry runs. They pass admission, and are not stored.
    pub(crate) async fn dry_run(&self, object: &Scalable, count: u32, fence: Fence) -> Result<(), WriteError> {
        let write =
            Write { object: object.clone(), setting: Setting::Number(count), original: object.original(), fence };
        let params = patch_params().dry_run();
        in_time(self.patch_in_permitted_form(&write, &params)).await.map(drop)
    }

    async fn patch_in_permitted_form(&self, write: &Write, params: &PatchParams) -> Result<u64, WriteError> {
        let result = self.patch(write, Form::Recorded, params).await;
        // A mutating webhook has changed a field that the agent may not, such as the pod template. The policy checks
        // the fence first, so this refusal also shows that the fence holds. A declared kind may have no such subresource.
        let has_scale = matches!(write.object.kind, ScalableKind::Deployment | ScalableKind::StatefulSet);
        if has_scale && is_refused(&result, FIELD_REFUSAL) {
            let scaled = self.patch(write, Form::Scale, params).await;
            if scaled != Err(WriteError::Denied) {
                return scaled;
            }
        }
        result
    }

    async fn patch(&self, write: &Write, form: Form, params: &PatchParams) -> Result<u64, WriteError> {
        let Scalable { kind, namespace, name, uid, spec_generation, fence, .. } = &write.object;
        let requests = kind.resource().requests(Some(namespace));
        let mut version = write.object.version;
        for _ in 0..STATUS_RACE_RETRIES {
            let patch = Patch::Merge(write.body(form, version));
            let request = match form {
                Form::Recorded => requests.patch(name, params, &patch),
                Form::Scale => requests.patch_subresource("scale", name, params, &patch),
            };
            match self.request_scalable(kind, request).await {
                Err(WriteError::Outdated) if kind.is_workload() => {}
                result => return result.map(|object| object.version),
            }
            // While pods start, a workload's status changes faster than a watch delivers it. The decision still
            // holds if the fence and `metadata.generation`, which covers the spec, are the same.
            let live = self.request_scalable(kind, requests.get(name, &GetParams::default())).await?;
            if (&live.uid, live.spec_generation, live.fence) != (uid, *spec_generation, *fence) {
                break;
            }
            // An annotation does not change the generation of a custom resource.
            if live.is_scaling_paused != write.object.is_scaling_paused {
                break;
            }
            version = live.version;
        }
        Err(WriteError::Outdated)
    }

    /// Removes the agent's claim on the count from `managedFields`, and leaves the count as it is.
    async fn disown(&self, write: &Write) -> Result<u64, WriteError> {
        let Scalable { kind, namespace, name, version, .. } = &write.object;
        let requests = kind.resource().requests(Some(namespace));
        // The agent may list autoscalers, but not get them.
        let by_name = ListParams::default().fields(&format!("metadata.name={name}"));
        let request = requests.list(&by_name).map_err(kube::Error::BuildRequest)?;
        let list: Value = self.kube.request(request).await?;
        let live = &list["items"][0]["metadata"];
        if live["resourceVersion"].as_str() != Some(&version.to_string()) {
            return Err(WriteError::Outdated);
        }
        let mut entries: Vec<Value> = items(&live["managedFields"]).cloned().collect();
        for entry in entries.iter_mut().filter(|entry| entry["manager"] == FIELD_MANAGER) {
            if let Some(fields) = entry["fieldsV1"].as_object_mut() {
                fields.remove("f:spec");
            }
        }
        let mut body = write.body(Form::Recorded, *version);
        body["metadata"]["managedFields"] = Value::Array(entries);
        let request = requests.patch(name, &patch_params(), &Patch::Merge(body));
        self.request_scalable(kind, request).await.map(|object| object.version)
    }

    async fn request_scalable(
        &self,
        kind: &ScalableKind,
        request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
    ) -> Result<Scalable, WriteError> {
        let object: DynamicObject = self.kube.request(request.map_err(kube::Error::BuildRequest)?).await?;
        Ok(Scalable::of(kind, &object))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::example_kind;

    #[test]
    fn declared_kind_gets_its_count_and_the_fence_in_one_patch() {
        let object = Scalable { kind: example_kind(), ..Scalable::default() };
        let fence = Fence { term: 7, generation: 9 };
        let body = Write { object, setting: Setting::Number(5), original: None, fence }.body(Form::Recorded, 40);
        assert_eq!(body["spec"], json!({"pool": {"size": 5}}));
        assert_eq!(body["metadata"]["annotations"][TERM], "7");
        assert_eq!(body["metadata"]["resourceVersion"], "40");
    }
}
