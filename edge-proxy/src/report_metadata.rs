//! Adds to each load report what its counts cannot express: the requests as clients saw them, when the listeners'
//! certificates expire, and whether the state can be saved. Only this host sees those files.

use crate::listen::Listeners;
use crate::shared::Shared;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use tidegate_proto::load::{CERTIFICATE_ENDS, SAVE_ERROR};
use tidegate_proto::requests;
use tidegate_xds::client::{ClusterTotals, LoadSource};

/// The source of load reports that also carry this metadata.
pub(crate) struct ReportsWithMetadata {
    pub(crate) shared: Arc<Shared>,
    pub(crate) listeners: Arc<Listeners>,
}

impl LoadSource for ReportsWithMetadata {
    fn totals(&self) -> Vec<ClusterTotals> {
        self.shared.totals()
    }

    fn metadata(&self) -> BTreeMap<String, String> {
        let mut metadata = BTreeMap::new();
        if let Some(ends) = self.listeners.certificate_expiry() {
            metadata.insert(CERTIFICATE_ENDS.to_owned(), ends.to_string());
        }
        if let Some(error) = self.shared.origin().save_error {
            metadata.insert(SAVE_ERROR.to_owned(), error);
        }
        let metrics = &self.shared.metrics;
        let rows = metrics.client_requests.take(metrics.loads.take_finished(), Instant::now());
        if !rows.is_empty() {
            metadata.insert(requests::METADATA_KEY.to_owned(), requests::encode(&rows));
        }
        metadata
    }

    fn client_features(&self) -> Vec<String> {
        vec![requests::FEATURE_METADATA.to_owned()]
    }
}
