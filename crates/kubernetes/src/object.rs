//! Resource kinds, and the few fields that all objects share.
//!
//! Objects are parsed into structs that name only the fields in use, so the rest of a pod is skipped without allocation.

use kube::Resource;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Debug;

pub(crate) type Labels = BTreeMap<String, String>;

/// A resource of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ApiKind<'a> {
    pub(crate) group: &'a str,
    pub(crate) version: &'a str,
    pub(crate) plural: &'a str,
}

/// A resource that is built into the agent, unlike one that the fleet declares.
pub(crate) type Kind = ApiKind<'static>;

/// Objects per page of a list.
pub(crate) const PAGE_DEFAULT: u32 = 250;

impl<'a> ApiKind<'a> {
    pub(crate) const fn new(group: &'a str, version: &'a str, plural: &'a str) -> Self {
        Self { group, version, plural }
    }

    /// Builds requests for the objects of one namespace, or of all.
    pub(crate) fn requests(self, namespace: Option<&str>) -> kube::core::Request {
        let resource =
            ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(self.group, self.version, ""), self.plural);
        kube::core::Request::new(DynamicObject::url_path(&resource, namespace))
    }

    /// The name that `kubectl auth can-i` takes.
    pub(crate) fn qualified(self) -> String {
        if self.group.is_empty() { self.plural.to_owned() } else { format!("{}.{}", self.plural, self.group) }
    }
}

/// The compact form in which objects of one kind are cached.
pub(crate) trait Projection: Debug + PartialEq + Send + Sync + Sized + 'static {
    type Raw: DeserializeOwned + Clone + Send + 'static;
    const KIND: Kind;
    /// Objects per page of a list.
    const PAGE: u32 = PAGE_DEFAULT;
    const FIELD_SELECTOR: Option<&'static str> = None;

    fn project(raw: Self::Raw) -> Entry<Self>;

    /// Whether a change of this object starts a pass of the agent. If not, the next periodic pass sees it.
    fn is_urgent(_: &Entry<Self>) -> bool {
        true
    }
}

/// A projected object and its position in a store.
#[derive(Debug)]
pub(crate) struct Entry<T> {
    /// Unique within the watch.
    pub(crate) key: String,
    /// Objects that are read together, such as the slices of one Service.
    pub(crate) group: String,
    pub(crate) resource_version: String,
    pub(crate) value: T,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Meta {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) uid: String,
    pub(crate) creation_timestamp: Option<String>,
    pub(crate) resource_version: String,
    pub(crate) generation: i64,
    pub(crate) labels: Labels,
    pub(crate) deletion_timestamp: Option<String>,
    pub(crate) owner_references: Vec<Owner>,
}

impl Meta {
    pub(crate) fn entry<T>(self, group: String, value: T) -> Entry<T> {
        let key = format!("{}/{}", self.namespace, self.name);
        Entry { key, group, resource_version: self.resource_version, value }
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Owner {
    pub(crate) kind: String,
    pub(crate) name: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Object<Spec, Status> {
    pub(crate) metadata: Meta,
    pub(crate) spec: Spec,
    pub(crate) status: Status,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(crate) name: String,
    pub(crate) status: String,
    pub(crate) reason: String,
}

pub(crate) fn is_true(conditions: &[Condition], name: &str) -> bool {
    conditions.iter().any(|condition| condition.name == name && condition.status == "True")
}

pub(crate) fn parse<T: DeserializeOwned + Default>(value: &Value) -> T {
    T::deserialize(value).unwrap_or_default()
}

/// Empty unless `value` is a string.
pub(crate) fn text(value: &Value) -> String {
    parse(value)
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn saturate(count: impl TryInto<u32>) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

#[cfg(test)]
pub(crate) fn project<T: Projection>(json: Value) -> Entry<T> {
    T::project(serde_json::from_value(json).unwrap())
}
