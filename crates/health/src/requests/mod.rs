//! Stage 3: evaluates services and endpoints by the proxies' real requests.
//!
//! It first sets aside what a shared slowdown explains, in the votes too. A failure that is found here concerns one
//! service, and never gives a verdict on a region or provider.

mod followed;
mod outliers;
pub(crate) mod passive;
mod shared;
pub(crate) mod signal;
pub(crate) mod slowdown;
pub(crate) mod stats;

use crate::inputs::Inputs;
use crate::votes::panel::EndpointVotes;
use signal::PassiveSignal;
use tidegate_domain::{FollowedFailure, Outlier, PassiveFailure, SharedSlowdown};

/// The result of this stage.
#[derive(Debug)]
pub(crate) struct RequestFindings {
    pub(crate) slowdowns: Vec<SharedSlowdown>,
    pub(crate) followed_failures: Vec<FollowedFailure>,
    pub(crate) passive_failures: Vec<PassiveFailure>,
    pub(crate) outliers: Vec<Outlier>,
    /// By endpoint: what the lists above mean for it.
    pub(crate) signals: Vec<PassiveSignal>,
}

pub(crate) fn evaluate(inputs: &Inputs<'_>, votes: &mut [EndpointVotes]) -> RequestFindings {
    let (mut sites, mut endpoints) = stats::measured(inputs.view, inputs.before);
    let slowdowns = shared::discard(inputs, &mut sites, &mut endpoints, votes);
    let followed_failures = followed::evaluate(inputs, &sites);
    let passive_failures = passive::evaluate(inputs, &sites, votes, &followed_failures);
    let outliers = outliers::evaluate(inputs, &sites, &endpoints, votes, &passive_failures);
    let signals = signal::by_endpoint(inputs.fleet, &passive_failures, &outliers, &sites, &endpoints);
    RequestFindings { slowdowns, followed_failures, passive_failures, outliers, signals }
}
