//! Observations of Kubernetes clusters. They change no configuration and are not journalled; the next cycle reads them.

pub(crate) mod clusters;
pub(crate) mod endpoints;
