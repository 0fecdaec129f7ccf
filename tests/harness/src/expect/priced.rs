//! Invariants of the cost scenarios. The timings in `payroll` are product guarantees, so they are checked here too.

use crate::scenarios::cost::{NAMES, SPIKE, STORM, has_database};
use crate::schema::ScenarioRow;

/// 15 minutes of simulated prices, which is longer than the short spike that must not cause a move.
const MIN_WAIT_MS: i64 = 15_000;

pub(super) fn violations(row: &ScenarioRow) -> Vec<String> {
    let (name, m) = (row.name.as_str(), &row.measures);
    if !NAMES.contains(&name) {
        return Vec::new();
    }
    let (cost, storm) = (m.cost.clone().unwrap_or_default(), m.storm.clone().unwrap_or_default());
    let mut all = vec![
        (cost.belgium_others == 0, "Belgium received requests that are forbidden there"),
        (cost.belgium_open > 0, "Belgium served nothing at all, so the absence of forbidden requests proves little"),
        (cost.unfounded_moves == 0, "a move had too little evidence, or was not forecast to pay off"),
        (has_database(name) || m.failed_get + m.failed_post + m.failed_in_flight == 0, "requests failed"),
    ];
    if name == SPIKE || has_database(name) {
        all.extend([
            (cost.refusals > 0, "no refused move was reported with its figures"),
            (cost.moves == 1, "payroll/eu did not move exactly once"),
            (cost.spike_to_move_ms > Some(MIN_WAIT_MS), "the move came within 15 simulated minutes of the spike"),
            (cost.hourly_end_micros < cost.hourly_peak_micros, "the hourly cost did not fall"),
            (cost.left_at_azure == 0, "payroll/eu requests still reach Azure, or reach it again"),
        ]);
    }
    if name == STORM {
        let most_evicted = storm.evicted > 0 && storm.evicted * 10 >= storm.machines * 6 && storm.within_ms <= 90_000;
        all.extend([
            (most_evicted, "less than 60 % of the pool was evicted within 90 s"),
            (storm.notice_to_empty_ms < 5_000, "an instance received requests 5 s after its notice"),
            (storm.largest_gain_bps <= 8_000, "stampede: one region took more than 80 % of the displaced traffic"),
            (storm.spans_over_limit == 0, "a region or the remaining instances exceeded their limit"),
        ]);
    }
    if has_database(name) {
        let promoted_in_time = m.database.as_ref().is_some_and(|d| d.kill_to_first_commit_ms < 10_000);
        all.extend([
            (m.fault_to_all_acked_ms.is_some_and(|ms| ms < 5_000), "traffic had not moved within 5 s"),
            (m.failed_high_after_ack == 0, "highest-class requests failed after every proxy had the plan"),
            (promoted_in_time, "no standby accepted writes within 10 s"),
        ]);
    }
    all.into_iter().filter(|(held, _)| !held).map(|(_, message)| message.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios::cost::PAYROLL;
    use crate::schema::{CostMeasures, DatabaseMeasures, EvictionMeasures, Measures};

    type Change = fn(&mut Measures, &mut CostMeasures, &mut EvictionMeasures);

    fn count(name: &str, change: Change) -> usize {
        let mut m = Measures {
            fault_to_all_acked_ms: Some(2_000),
            database: Some(DatabaseMeasures::default()),
            ..Measures::default()
        };
        let mut cost = CostMeasures {
            refusals: 1,
            moves: 1,
            spike_to_move_ms: Some(40_000),
            hourly_peak_micros: 1,
            belgium_open: 1,
            ..CostMeasures::default()
        };
        let mut storm = EvictionMeasures { machines: 10, evicted: 6, ..EvictionMeasures::default() };
        change(&mut m, &mut cost, &mut storm);
        let measures = Measures { cost: Some(cost), storm: Some(storm), ..m };
        violations(&ScenarioRow { name: name.into(), measures, ..Default::default() }).len()
    }

    #[test]
    fn each_cost_invariant_can_fail() {
        let cases: [(&str, Change); 17] = [
            (SPIKE, |m, _, _| m.failed_post = 1),
            (SPIKE, |_, cost, _| cost.unfounded_moves = 1),
            (SPIKE, |_, cost, _| cost.refusals = 0),
            (SPIKE, |_, cost, _| cost.moves = 2),
            (SPIKE, |_, cost, _| cost.spike_to_move_ms = Some(-9_000)),
            (SPIKE, |_, cost, _| cost.hourly_end_micros = 1),
            (SPIKE, |_, cost, _| cost.left_at_azure = 1),
            (STORM, |_, _, storm| storm.evicted = 5),
            (STORM, |_, _, storm| storm.within_ms = 91_000),
            (STORM, |_, _, storm| storm.notice_to_empty_ms = 30_000),
            (STORM, |_, _, storm| storm.largest_gain_bps = 10_000),
            (STORM, |_, _, storm| storm.spans_over_limit = 1),
            (PAYROLL, |_, cost, _| cost.belgium_others = 1),
            (PAYROLL, |_, cost, _| cost.belgium_open = 0),
            (PAYROLL, |m, _, _| m.fault_to_all_acked_ms = Some(5_000)),
            (PAYROLL, |m, _, _| m.failed_high_after_ack = 1),
            (PAYROLL, |m, _, _| m.database = None),
        ];
        for (i, (name, change)) in cases.into_iter().enumerate() {
            assert_eq!((count(name, |_, _, _| ()), count(name, change)), (0, 1), "{i}");
        }
    }
}
