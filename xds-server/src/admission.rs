//! Admits xDS clients. A node's `locality.region` names its client group.

use arc_swap::ArcSwap;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_domain::Fleet;
use tidegate_identity::{ComponentRole, expect};
use tidegate_xds::server::{Admission, AdmissionError, NodeInfo, PeerInfo, Variant};

/// Client groups of the published fleet.
#[derive(Debug, Default)]
pub(crate) struct Groups(ArcSwap<BTreeSet<String>>);

impl Groups {
    pub(crate) fn set(&self, fleet: &Fleet) {
        self.0.store(Arc::new(fleet.groups.iter().map(|g| g.name.to_string()).collect()));
    }
}

impl Admission for Groups {
    fn admit(&self, node: &NodeInfo) -> Result<Variant, AdmissionError> {
        let groups = self.0.load();
        if groups.is_empty() {
            return Err(AdmissionError::Unavailable("the fleet is not loaded yet".to_owned()));
        }
        expect(node.peer.identity.as_deref(), ComponentRole::Edge, Some(&node.region))
            .map_err(|error| AdmissionError::Permission(error.to_string()))?;
        if groups.contains(&node.region) {
            return Ok(Variant::new(&node.region));
        }
        let known: Vec<&str> = groups.iter().map(String::as_str).collect();
        Err(AdmissionError::Permission(format!(
            "node `{}` has the locality region `{}`, which is not a client group of the fleet; set node.locality.region to one of: {}",
            node.id,
            node.region,
            known.join(", ")
        )))
    }

    /// No other role can subscribe to resources. An operator's certificate grants nothing without the token file, which
    /// only the operator API consults.
    fn admit_status_reader(&self, peer: &PeerInfo) -> Result<(), AdmissionError> {
        expect(peer.identity.as_deref(), ComponentRole::Edge, None)
            .map_err(|error| AdmissionError::Permission(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_is_refused_to_certificates_of_other_roles_than_edge() {
        let admitted = |identity| Groups::default().admit_status_reader(&PeerInfo { address: None, identity }).is_ok();
        for role in ComponentRole::ALL {
            assert_eq!(admitted(Some(format!("{role}/name"))), role == ComponentRole::Edge, "{role}");
        }
        assert!(admitted(None), "a plaintext peer can already subscribe as any node");
    }
}
