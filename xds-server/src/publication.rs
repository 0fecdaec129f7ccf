//! The outcome of the latest attempt to give the committed plan to the proxies.

use crate::runtime::lock;
use std::sync::Mutex;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_translate::RESOURCE_BYTES_MAX;

#[derive(Debug, Clone, Default)]
pub(crate) enum PublicationOutcome {
    /// It was published, or there is nothing to publish.
    #[default]
    Published,
    /// It was published, although a new configuration with so large a resource would be refused.
    Oversized { resource: String },
    /// Proxies keep the previous plan.
    Failed { cause: String },
}

#[derive(Debug, Default)]
pub(crate) struct Publication(Mutex<PublicationOutcome>);

impl Publication {
    pub(crate) fn record(&self, outcome: PublicationOutcome) {
        *lock(&self.0) = outcome;
    }

    pub(crate) fn outcome(&self) -> PublicationOutcome {
        lock(&self.0).clone()
    }

    pub(crate) fn condition(&self) -> Option<Condition> {
        match self.outcome() {
            PublicationOutcome::Published => None,
            PublicationOutcome::Oversized { resource } => {
                let evidence = format!(
                    "the active configuration has a fault: the resource `{resource}` takes more than the limit of {} \
                     MiB; spread the services over several listeners, or give a service fewer classes or routes",
                    RESOURCE_BYTES_MAX >> 20
                );
                Some(Condition::failed(Kind::ConfigurationFault, evidence))
            }
            PublicationOutcome::Failed { cause } => {
                let evidence =
                    format!("no failover or narrowing reaches the proxies, because publishing fails: {cause}");
                Some(Condition::failed(Kind::PublishFailed, evidence))
            }
        }
    }
}
