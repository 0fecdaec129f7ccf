//! Sizes the next step of an economic ramp: large while the receivers have headroom, smaller as they fill.
//!
//! This is a discrete PID controller with a dead band and conditional integration (Åström and Hägglund, "Advanced PID
//! Control", 3.5). Its error is the receivers' headroom at measured demand.

use tidegate_domain::PidState;

/// Headroom is capped at three times the split's demand.
pub(super) const HEADROOM_MAX: u16 = 30_000;
/// The minimum step, and the minimum remainder after a step, in basis points.
const DEAD_BAND: u16 = 100;
// The gains, in per cent.
const PROPORTIONAL_GAIN: i64 = 50;
const INTEGRAL_GAIN: i64 = 10;
const DERIVATIVE_GAIN: i64 = 10;

/// Returns the step, at most `cap` and `left`, and the next state. Values are basis points of the split's demand.
pub(super) fn step(pid: PidState, headroom: u16, left: u16, cap: u16) -> (u16, PidState) {
    let error = u32::from(headroom);
    let change = if pid.error == 0 { 0 } else { i64::from(error) - i64::from(pid.error) };
    let desired =
        (PROPORTIONAL_GAIN * i64::from(error) + INTEGRAL_GAIN * i64::from(pid.integral) + DERIVATIVE_GAIN * change)
            / 100;
    // Anti-windup: steps limited by the cap must not accumulate into a large step when headroom is short.
    let integral = if desired < i64::from(cap) { pid.integral.saturating_add(error) } else { pid.integral };
    let desired = desired.clamp(i64::from(DEAD_BAND), 10_000) as u16;
    let step = if desired + DEAD_BAND > left { left } else { desired };
    (step.min(cap), PidState { error, integral })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ramp(mut headroom: u16, cap: u16) -> Vec<u16> {
        let (mut left, mut pid, mut steps) = (10_000, PidState::default(), Vec::new());
        while left > 0 && steps.len() < 200 {
            let (size, next) = step(pid, headroom, left, cap);
            (left, headroom, pid) = (left - size, headroom - size, next);
            steps.push(size);
        }
        steps
    }

    #[test]
    fn only_the_cap_limits_steps_with_ample_headroom() {
        assert_eq!(ramp(HEADROOM_MAX, 3_400), [3_400, 3_400, 3_200]);
        assert_eq!(ramp(HEADROOM_MAX, 10_000), [10_000]);
    }
    #[test]
    fn steps_shrink_as_the_receiver_fills() {
        let steps = ramp(10_000, 3_400);
        assert!((4..8).contains(&steps.len()) && steps.is_sorted_by(|a, b| a > b), "{steps:?}");
        assert!(steps.iter().all(|s| *s >= DEAD_BAND), "{steps:?}");
    }
    #[test]
    fn long_saturation_causes_no_integral_windup() {
        let steps = ramp(10_000, 500);
        assert!(steps.iter().rev().take(3).all(|s| *s < 500), "{steps:?}");
    }
}
