//! Simulates the process around the real [`tidegate_failover::core::agent::Watchdog`], which starts and stops PostgreSQL
//! and notifies the agent.

use super::check::Mutation;
use super::world::{Event, World};
use super::{member, postgres};
use tidegate_domain::Mono;

#[derive(Clone, Copy)]
pub(super) enum Input {
    /// An agent has connected.
    Connected,
    Start(Option<Mono>),
    Allow(Mono),
    ShutDown,
    Stop,
    Due,
}

impl World {
    pub(super) fn at_watchdog(&mut self, host: usize, input: Input) {
        let runs = self.members[host].postgres.is_some();
        match input {
            Input::Connected => self.send_local(host, Event::Agent(member::Input::WatchdogReady { runs })),
            Input::Start(_) if runs => {}
            Input::Start(until) => {
                self.members[host].watchdog.disarm();
                until.into_iter().for_each(|until| self.at_watchdog(host, Input::Allow(until)));
                self.start_postgres(host);
            }
            Input::Allow(until) => {
                self.members[host].watchdog.allow(until);
                // PostgreSQL takes a moment to stop.
                let after = self.until(host, until) + self.millis(1..300);
                self.post(after, host, Event::Watchdog(Input::Due));
            }
            Input::ShutDown if runs => self.send_local(host, Event::Postgres(postgres::Input::ShutDown)),
            Input::Due if self.mutation == Some(Mutation::NoWatchdog) => {}
            Input::Due if !self.members[host].watchdog.must_stop(self.mono(host)) => {}
            Input::Due | Input::Stop | Input::ShutDown => {
                self.end_postgres(host);
                self.members[host].watchdog.disarm();
                self.send_local(host, Event::Agent(member::Input::Stopped));
            }
        }
    }
}
