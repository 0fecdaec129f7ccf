//! Tests the protocol between agent and watchdog. The watchdog's behaviour is tested with a real PostgreSQL in
//! `tests/databases`.

use super::*;
use tidegate_domain::Mono;

#[test]
fn words_are_read_as_they_are_written() {
    // An upgraded agent talks to the already running watchdog, so these strings must not change.
    for (order, words) in [
        (Order::Start(None), "start"),
        (Order::Start(Some(Mono(7))), "start 7"),
        (Order::Allow(Mono(u64::MAX)), "allow 18446744073709551615"),
        (Order::ShutDown, "shut-down"),
        (Order::Stop, "stop"),
    ] {
        assert_eq!((order.to_string().as_str(), words.parse()), (words, Ok(order)));
    }
    for (news, words) in [(News::Runs, "runs"), (News::Stopped, "stopped")] {
        assert_eq!((news.to_string().as_str(), words.parse()), (words, Ok(news)));
    }
    for wrong in ["", "allow", "allow -1", "start  7", "stop 7", "Stop"] {
        assert!(wrong.parse::<Order>().is_err(), "{wrong}");
    }
}
