//! Simulates the process around the real [`tidegate_failover::core::agent::Guard`], which starts and stops PostgreSQL
//! and notifies the agent.

use super::check::Mutation;
use super::world::{Event, World};
use super::{member, postgres};
use tidegate_domain::Mono;

#[derive(Clone, Copy)]
pub(super) enum Input {
    /// An agent has connected.
    Greet,
    Start(Option<Mono>),
    Allow(Mono),
    ShutDown,
    Stop,
    Due,
}

impl World {
    pub(super) fn at_guard(&mut self, host: usize, input: Input) {
        let runs = self.members[host].postgres.is_some();
        match input {
            Input::Greet => self.hand(host, Event::Agent(member::Input::Met { runs })),
            Input::Start(_) if runs => {}
            Input::Start(until) => {
                self.members[host].guard.rest();
                until.into_iter().for_each(|until| self.at_guard(host, Input::Allow(until)));
                self.start_postgres(host);
            }
            Input::Allow(until) => {
                self.members[host].guard.allow(until);
                // PostgreSQL takes a moment to stop.
                let after = self.until(host, until) + self.millis(1..300);
                self.post(after, host, Event::Guard(Input::Due));
            }
            Input::ShutDown if runs => self.hand(host, Event::Postgres(postgres::Input::ShutDown)),
            Input::Due if self.mutation == Some(Mutation::NoGuard) => {}
            Input::Due if !self.members[host].guard.must_stop(self.mono(host)) => {}
            Input::Due | Input::Stop | Input::ShutDown => {
                self.end_postgres(host);
                self.members[host].guard.rest();
                self.hand(host, Event::Agent(member::Input::Stopped));
            }
        }
    }
}
