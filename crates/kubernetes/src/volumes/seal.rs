//! The seal: the newest order that this cluster has seen, stored in the annotations of a Lease.

use super::api::{Api, Result, StepError, is_name};
use crate::client::Client;
use crate::object::{Kind, text};
use serde_json::{Value, json};
use tidegate_proto::v1::VolumeOrder;
use tidegate_volumes::marks::EPOCH_ANNOTATION;

pub(super) const LEASES: Kind = Kind::new("coordination.k8s.io", "v1", "leases");
const INCARNATION: &str = "tidegate/incarnation";
const REVISION: &str = "tidegate/revision";
const HOLDER: &str = "tidegate/holder";
const HOLDER_EPOCH: &str = "tidegate/holder-epoch";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Seal {
    pub(super) incarnation: u64,
    pub(super) revision: u64,
    pub(super) epoch: u64,
    pub(super) holder: String,
    pub(super) holder_epoch: u64,
}

/// The seal could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SealError(String);

impl Seal {
    /// A damaged seal is an error: taking it for epoch 0 would confirm writers that have been fenced.
    fn of(lease: &Value) -> Result<Self> {
        let metadata = &lease["metadata"];
        let number = |key: &str| {
            text(&metadata["annotations"][key]).parse().map_err(|_| {
                let namespace = text(&metadata["namespace"]);
                let name = text(&metadata["name"]);
                StepError::Failed(format!("Lease {namespace}/{name} has no valid annotation {key}: delete the Lease"))
            })
        };
        Ok(Self {
            incarnation: number(INCARNATION)?,
            revision: number(REVISION)?,
            epoch: number(EPOCH_ANNOTATION)?,
            holder: text(&metadata["annotations"][HOLDER]),
            holder_epoch: number(HOLDER_EPOCH)?,
        })
    }

    /// The seal once `order` is obeyed; `None` if it must be ignored.
    pub(super) fn after(&self, order: &VolumeOrder) -> Option<Self> {
        let VolumeOrder { incarnation, revision, holder_epoch, .. } = *order;
        let epoch = order.epoch.max(self.epoch);
        // Revision 0 asks only for a report.
        let obeyed = revision > 0 && (incarnation, revision) >= (self.incarnation, self.revision);
        obeyed.then_some(Self { incarnation, revision, epoch, holder: order.holder.clone(), holder_epoch })
    }

    fn annotations(&self) -> Value {
        json!({
            INCARNATION: self.incarnation.to_string(),
            REVISION: self.revision.to_string(),
            EPOCH_ANNOTATION: self.epoch.to_string(),
            HOLDER: self.holder,
            HOLDER_EPOCH: self.holder_epoch.to_string(),
        })
    }
}

pub(super) fn lease_name(workload: &str) -> String {
    format!("tidegate-{workload}")
}

/// Stores `order` by compare-and-set unless it must be ignored. Returns the seal that is then stored.
pub(super) async fn store(client: &Client, namespace: &str, workload: &str, order: &VolumeOrder) -> Result<Seal> {
    let leases = Api::new(client, LEASES, Some(namespace));
    let name = lease_name(workload);
    let lease = leases.get(&name).await?;
    let stored = match &lease {
        Some(lease) => Seal::of(lease)?,
        None => Seal::default(),
    };
    let Some(next) = stored.after(order).filter(|next| *next != stored) else { return Ok(stored) };
    let mut object = json!({"metadata": {"name": name, "annotations": next.annotations()}});
    match lease {
        Some(lease) => {
            object["metadata"]["resourceVersion"] = lease["metadata"]["resourceVersion"].clone();
            leases.patch(&name, &object).await?
        }
        None => leases.create("Lease", object).await?,
    };
    if next.epoch != stored.epoch {
        tracing::info!(namespace, workload, next.epoch, next.holder, "sealed");
    }
    Ok(next)
}

impl Client {
    /// The epoch with which this cluster is sealed for `NAMESPACE/NAME`; `None` if there is no seal. The read is
    /// linearizable: it sees every seal that has been reported.
    pub async fn sealed_epoch(&self, workload: &str) -> std::result::Result<Option<u64>, SealError> {
        let names = workload.split_once('/').filter(|(namespace, name)| is_name(namespace) && is_name(name));
        let Some((namespace, name)) = names else { return Ok(None) };
        let lease = Api::new(self, LEASES, Some(namespace)).get(&lease_name(name)).await;
        let failed = |error: StepError| SealError(error.to_string());
        let Some(lease) = lease.map_err(failed)? else { return Ok(None) };
        let seal = Seal::of(&lease).map_err(failed)?;
        Ok(Some(seal.epoch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_order_is_ignored_and_the_epoch_never_falls() {
        let stored = Seal { incarnation: 2, revision: 5, epoch: 3, ..Seal::default() };
        let epoch_after = |incarnation, revision, epoch| {
            stored.after(&VolumeOrder { incarnation, revision, epoch, ..VolumeOrder::default() }).map(|seal| seal.epoch)
        };
        assert_eq!([epoch_after(2, 4, 9), epoch_after(1, 9, 9), epoch_after(3, 0, 9)], [None; 3]);
        assert_eq!([epoch_after(2, 5, 3), epoch_after(2, 6, 4), epoch_after(3, 1, 1)], [Some(3), Some(4), Some(3)]);
    }

    #[test]
    fn damaged_seal_is_an_error() {
        let seal = Seal { incarnation: 1, revision: 2, epoch: 4, holder: "a".into(), holder_epoch: 3 };
        let mut lease = json!({"metadata": {"annotations": seal.annotations()}});
        assert_eq!(Seal::of(&lease), Ok(seal));
        lease["metadata"]["annotations"][EPOCH_ANNOTATION] = Value::Null;
        assert!(Seal::of(&lease).is_err());
    }
}
