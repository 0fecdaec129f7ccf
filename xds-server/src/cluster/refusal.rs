//! Maps controller denials to API errors: the code, whether to retry, and which server to use instead.

use tidegate_api::{ApiError, Code};
use tidegate_controller::Denial;

/// Converts a denial to an API error.
#[must_use]
pub fn refusal(denial: Denial) -> ApiError {
    use tidegate_controller::DenialKind as K;
    let Denial { kind, why, remedy, details, leader_url } = denial;
    let code = match kind {
        K::NotFound => Code::NotFound,
        K::BadRequest => Code::BadRequest,
        K::Unsafe => Code::DrainRefused,
        K::Covered => Code::RestoreRefused,
        K::TooMany => Code::TooManyDrains,
        K::Checker => Code::PlanRefused,
        K::Removes => Code::ReloadRefused,
        K::Raced => Code::ReloadRaced,
        K::Gap => Code::GapRefused,
        K::CanaryRunning => Code::CanaryRunning,
        K::NoCanaryEdge => Code::NoCanaryEdge,
        K::Full => Code::StoreFull,
        K::Unavailable => Code::StoreUnavailable,
        K::NotReady => Code::NotReady,
        K::NotLeader => Code::NotLeader,
    };
    let error = ApiError::new(code, why, remedy).with_details(details).with_redirect(leader_url);
    match kind {
        K::Full | K::Unavailable | K::NotReady | K::Raced | K::NotLeader | K::CanaryRunning => error.retryable(),
        K::NotFound
        | K::BadRequest
        | K::Unsafe
        | K::Covered
        | K::TooMany
        | K::Checker
        | K::Removes
        | K::Gap
        | K::NoCanaryEdge => error,
    }
}
