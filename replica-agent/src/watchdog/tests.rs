//! Tests the protocol between agent and watchdog. The watchdog's behaviour is tested with a real PostgreSQL in
//! tests/e2e/databases/watchdog.rs.

use super::*;
use tidegate_domain::Mono;

#[test]
fn messages_round_trip() {
    // An upgraded agent talks to the already running watchdog, so these strings must not change.
    for (command, line) in [
        (WatchdogCommand::Start(None), "start"),
        (WatchdogCommand::Start(Some(Mono(7))), "start 7"),
        (WatchdogCommand::Allow(Mono(u64::MAX)), "allow 18446744073709551615"),
        (WatchdogCommand::ShutDown, "shut-down"),
        (WatchdogCommand::Stop, "stop"),
    ] {
        assert_eq!((command.to_string().as_str(), line.parse().ok()), (line, Some(command)));
    }
    for (status, line) in [(WatchdogStatus::Running, "runs"), (WatchdogStatus::Stopped, "stopped")] {
        assert_eq!((status.to_string().as_str(), line.parse().ok()), (line, Some(status)));
    }
    for wrong in ["", "allow", "allow -1", "start  7", "stop 7", "Stop"] {
        assert!(wrong.parse::<WatchdogCommand>().is_err(), "{wrong}");
    }
}
