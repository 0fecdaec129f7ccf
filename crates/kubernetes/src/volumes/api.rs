//! Uncached requests with JSON objects. Writes use strict field validation, because the API would otherwise drop an
//! unknown field, such as one that an older Velero lacks, with only a warning.

use crate::client::Client;
use crate::object::{Kind, PAGE_DEFAULT, items, text};
use crate::scalable::FIELD_MANAGER;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a step of an order did not succeed. Messages name the cause and the fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StepError {
    /// The object has changed, exists already or is gone. The step starts again from a new read.
    #[error("an object changed during a write")]
    Outdated,
    #[error("the Kubernetes API is unavailable: {0}")]
    Unavailable(String),
    /// RBAC, validation, admission or a controller refuses the request. It is final only if it persists.
    #[error("{0}")]
    Refused(String),
    /// Another attempt would not help.
    #[error("{0}")]
    Failed(String),
}

pub(crate) type Result<T> = std::result::Result<T, StepError>;

pub(crate) fn fail<T>(message: String) -> Result<T> {
    Err(StepError::Failed(message))
}

pub(crate) fn denied(verb: &str, kind: Kind) -> String {
    let is_for_unmount = matches!(kind.plural, "namespaces" | "nodes" | "csidrivers" | "volumeattachments")
        || (kind.plural == "persistentvolumes" && verb == "get");
    let fix = if is_for_unmount {
        "apply fence-rbac.yaml, and fence-role.yaml in the workload's namespace, from deploy/kubernetes"
    } else if kind.plural == "pods" {
        "apply workload-role.yaml in the workload's namespace, from deploy/kubernetes"
    } else {
        "apply volumes-rbac.yaml, and volume-role.yaml in the workload's namespace, from deploy/kubernetes"
    };
    let first = if kind.group == "velero.io" { "install Velero, then " } else { "" };
    format!("the agent may not {verb} {}: {first}{fix}", kind.qualified())
}

/// Whether `name` can be an object's name, and so is safe in a URL.
pub(crate) fn is_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
    name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(allowed)
}

/// The objects of one kind, in one namespace or cluster-wide.
pub(crate) struct Api<'a> {
    client: &'a Client,
    kind: Kind,
    path: String,
}

impl<'a> Api<'a> {
    pub(crate) fn new(client: &'a Client, kind: Kind, namespace: Option<&str>) -> Self {
        Self { client, kind, path: kind.requests(namespace).url_path }
    }

    /// `None` if the object or its CRD does not exist.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Value>> {
        self.send("get", Method::GET, &object_path(name)?, None).await
    }

    /// An empty `selector` lists everything.
    pub(crate) async fn list(&self, selector: &str) -> Result<Vec<Value>> {
        let query = format!("?labelSelector={}", selector.replace('/', "%2F").replace('=', "%3D"));
        let list = self.send("list", Method::GET, &query, None).await?.ok_or_else(|| self.not_served())?;
        Ok(items(&list["items"]).cloned().collect())
    }

    /// Lists everything, for kinds that have too many objects to keep whole. The pages are of one snapshot. An object
    /// that cannot be parsed is an error, because leaving it out could pass for a proof.
    pub(crate) async fn list_as<T: DeserializeOwned>(&self) -> Result<Vec<T>> {
        let mut all = Vec::new();
        let mut token = String::new();
        loop {
            let query = format!("?limit={PAGE_DEFAULT}&continue={token}");
            let page = self.send("list", Method::GET, &query, None).await?.ok_or_else(|| self.not_served())?;
            for item in items(&page["items"]) {
                let parsed = <T as serde::Deserialize>::deserialize(item);
                all.push(
                    parsed.map_err(|error| StepError::Failed(format!("unexpected JSON in {}: {error}", self.path)))?,
                );
            }
            token = text(&page["metadata"]["continue"]);
            if token.is_empty() {
                return Ok(all);
            }
        }
    }

    pub(crate) async fn create(&self, kind: &str, object: Value) -> Result<Value> {
        let created = self.post(kind, object, &strict("")).await?;
        tracing::info!(kind, path = self.path, name = created["metadata"]["name"].as_str(), "created");
        Ok(created)
    }

    /// Passes through authorisation and admission like [`Self::create`], and stores nothing.
    pub(crate) async fn dry_run_create(&self, kind: &str, object: Value) -> Result<()> {
        let query = format!("{}&dryRun=All", strict(""));
        self.post(kind, object, &query).await.map(drop)
    }

    async fn post(&self, kind: &str, mut object: Value, query: &str) -> Result<Value> {
        let Kind { group, version, .. } = self.kind;
        object["apiVersion"] = json!(format!("{group}/{version}").trim_start_matches('/'));
        object["kind"] = json!(kind);
        self.send("create", Method::POST, query, Some(&object)).await?.ok_or_else(|| self.not_served())
    }

    /// A merge patch. With `metadata.resourceVersion` it is a compare-and-set.
    pub(crate) async fn patch(&self, name: &str, patch: &Value) -> Result<Value> {
        self.send("patch", Method::PATCH, &strict(&object_path(name)?), Some(patch)).await?.ok_or(StepError::Outdated)
    }

    /// Deletes the object only in this version.
    pub(crate) async fn delete(&self, name: &str, version: &str) -> Result<()> {
        let options = json!({"preconditions": {"resourceVersion": version}});
        self.send("delete", Method::DELETE, &object_path(name)?, Some(&options)).await.map(drop)
    }

    fn not_served(&self) -> StepError {
        StepError::Refused(format!("the API has no {}: create the namespace, or install the CRD", self.path))
    }

    async fn send(&self, verb: &str, method: Method, suffix: &str, body: Option<&Value>) -> Result<Option<Value>> {
        let format = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = http::Request::builder().method(method).uri(format!("{}{suffix}", self.path));
        let request =
            request.header("content-type", format).body(body.map(Value::to_string).unwrap_or_default().into());
        let request = request.map_err(|error| StepError::Failed(format!("{}{suffix}: {error}", self.path)))?;
        let status = match tokio::time::timeout(TIMEOUT, self.client.kube.request(request)).await {
            Ok(Ok(object)) => return Ok(Some(object)),
            Ok(Err(kube::Error::Api(status))) => status,
            Ok(Err(error)) => return Err(StepError::Unavailable(error.to_string())),
            Err(_) => return Err(StepError::Unavailable("no answer in time".to_owned())),
        };
        Err(match status.code {
            404 => return Ok(None),
            409 => StepError::Outdated,
            403 if status.message.contains(&format!("cannot {verb} resource")) => {
                StepError::Refused(denied(verb, self.kind))
            }
            401 | 429 | 500.. => StepError::Unavailable(status.message),
            _ => StepError::Refused(format!("the API refuses to {verb} {}: {}", self.kind.qualified(), status.message)),
        })
    }
}

fn object_path(name: &str) -> Result<String> {
    if is_name(name) { Ok(format!("/{name}")) } else { fail(format!("`{name}` is not a valid Kubernetes name")) }
}

fn strict(path: &str) -> String {
    format!("{path}?fieldManager={FIELD_MANAGER}&fieldValidation=Strict")
}
