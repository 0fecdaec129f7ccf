//! Every DNS answer and every request of a run, and the results that follow from them.
//!
//! Results come from these records alone, never from what Tidegate reports about itself.

use crate::clock::ms_between;
use crate::raw::RequestOutcome;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recording {
    pub(crate) edges: BTreeMap<Ipv4Addr, RecordedEdge>,
    /// The permitted countries of each class that has a residency rule.
    pub(crate) permitted: BTreeMap<String, BTreeSet<String>>,
    pub clients: Vec<Client>,
    /// The authoritative servers that are polled. They are all outside the cloud that dies.
    pub(crate) authorities: Vec<String>,
    pub(crate) outage: Option<Outage>,
    /// In the order of their arrival.
    pub(crate) answers: Vec<RecordedAnswer>,
    /// In the order of their completion.
    pub requests: Vec<RecordedRequest>,
}

/// The proxy at an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedEdge {
    pub group: String,
    pub country: String,
    pub provider: String,
}

/// The users of one class behind one resolver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    pub resolver: String,
    pub class: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outage {
    pub provider: String,
    /// Just before the first packet was dropped. Times count from here.
    pub begun_ns: u64,
    /// When all of the provider's sites were cut off.
    pub complete_ns: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordedAnswer {
    pub t_ns: u64,
    /// A resolver or an authoritative server.
    pub source: String,
    pub class: String,
    pub addresses: Vec<Ipv4Addr>,
    /// Why there was no answer.
    pub error: Option<String>,
    /// Nothing came back, which a busy machine can cause.
    pub is_timeout: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedRequest {
    /// Position in [`Recording::clients`].
    pub client: usize,
    /// Before the host was resolved, if it had to be.
    pub begun_ns: u64,
    pub done_ns: u64,
    /// `None` if the host did not resolve.
    pub address: Option<Ipv4Addr>,
    pub outcome: RequestOutcome,
    pub detail: String,
}

impl Recording {
    /// The number of answers with an address for a class that has a residency rule.
    #[must_use]
    pub fn restricted_answers(&self) -> usize {
        let is_restricted = |answer: &&RecordedAnswer| self.permitted.contains_key(&answer.class);
        self.answers.iter().filter(is_restricted).filter(|answer| !answer.addresses.is_empty()).count()
    }

    /// Describes each answer that led a class to an edge in a forbidden country, or to an unknown address.
    #[must_use]
    pub fn forbidden_answers(&self) -> Vec<String> {
        let mut found = Vec::new();
        for answer in &self.answers {
            let Some(permitted) = self.permitted.get(&answer.class) else { continue };
            let is_permitted =
                |address: &Ipv4Addr| self.edges.get(address).is_some_and(|edge| permitted.contains(&edge.country));
            if !answer.addresses.iter().all(is_permitted) {
                found.push(format!("{} gave {:?} for {}", answer.source, answer.addresses, answer.class));
            }
        }
        found
    }

    /// Describes each response without an address from a polled authority. Resolvers would cache it for a TTL, and an
    /// outage must never cause one.
    #[must_use]
    pub fn empty_answers(&self) -> Vec<String> {
        let mut found = Vec::new();
        for answer in self.answers.iter().filter(|answer| self.authorities.contains(&answer.source)) {
            if answer.addresses.is_empty() && !answer.is_timeout {
                let without_error = || format!("{} gave no address for {}", answer.source, answer.class);
                found.push(answer.error.clone().unwrap_or_else(without_error));
            }
        }
        found
    }

    /// The number of requests that ended with `outcome`.
    pub fn count(&self, outcome: RequestOutcome) -> usize {
        self.requests.iter().filter(|request| request.outcome == outcome).count()
    }

    /// Describes each request that failed or was shed.
    #[must_use]
    pub fn unserved_requests(&self) -> Vec<String> {
        let unserved = self.requests.iter().filter(|request| request.outcome != RequestOutcome::Ok);
        let describe = |request: &RecordedRequest| {
            let Client { resolver, class } = &self.clients[request.client];
            format!("{class} through {resolver} to {:?}: {}", request.address, request.detail)
        };
        unserved.map(describe).collect()
    }

    /// From the outage until every polled authority answers only with live edges. `None` while one does not.
    pub fn answers_change_ms(&self) -> Option<i64> {
        let outage = self.outage.as_ref()?;
        let mut slowest: Option<u64> = None;
        for authority in &self.authorities {
            let newest_first = self.answers.iter().rev().filter(|answer| answer.source == *authority);
            let good = newest_first.take_while(|answer| answer.t_ns > outage.begun_ns && self.is_live(answer));
            slowest = slowest.max(Some(good.last()?.t_ns));
        }
        Some(ms_between(outage.begun_ns, slowest?))
    }

    /// From the outage until every client of `resolver` is served again. `None` while one is not.
    #[must_use]
    pub fn recovery_ms(&self, resolver: &str) -> Option<i64> {
        let outage = self.outage.as_ref()?;
        let mut slowest: Option<u64> = None;
        for (index, client) in self.clients.iter().enumerate() {
            if client.resolver == resolver {
                slowest = slowest.max(Some(self.served_again_ns(index, outage)?));
            }
        }
        Some(ms_between(outage.begun_ns, slowest?))
    }

    /// The end of the client's first successful request after the outage and after its last failure.
    fn served_again_ns(&self, index: usize, outage: &Outage) -> Option<u64> {
        // A client that was just given a dead address has no failure yet, because its requests are still waiting.
        let Client { resolver, class } = &self.clients[index];
        let newest = self.answers.iter().rfind(|answer| answer.source == *resolver && answer.class == *class)?;
        if !self.is_live(newest) {
            return None;
        }
        let own = self.requests.iter().filter(|request| request.client == index);
        let failures = own.clone().filter(|request| request.outcome != RequestOutcome::Ok);
        let last_failure_ns = failures.map(|request| request.begun_ns).max().unwrap_or(0);
        let since_ns = last_failure_ns.max(outage.complete_ns);
        own.filter(|request| request.begun_ns > since_ns).map(|request| request.done_ns).min()
    }

    /// Whether the answer has an address, and none in the cloud that died.
    fn is_live(&self, answer: &RecordedAnswer) -> bool {
        let dead = self.outage.as_ref().map(|outage| &outage.provider);
        let is_live = |address: &Ipv4Addr| self.edges.get(address).is_some_and(|edge| Some(&edge.provider) != dead);
        !answer.addresses.is_empty() && answer.addresses.iter().all(is_live)
    }

    /// The client group that served the client's newest successful request.
    pub(crate) fn serving_group(&self, client: usize) -> Option<&str> {
        let is_served = |request: &&RecordedRequest| request.client == client && request.outcome == RequestOutcome::Ok;
        let address = self.requests.iter().rfind(is_served)?.address?;
        self.edges.get(&address).map(|edge| edge.group.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const DEAD: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
    const LIVE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
    const FORBIDDEN: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 3);

    /// One client and two authorities. aws dies at 1,000 ms.
    fn recording() -> Recording {
        let edge = |country: &str, provider: &str| RecordedEdge {
            group: provider.to_owned(),
            country: country.to_owned(),
            provider: provider.to_owned(),
        };
        Recording {
            edges: [(DEAD, edge("DE", "aws")), (LIVE, edge("DE", "azure")), (FORBIDDEN, edge("US", "gcp"))].into(),
            permitted: [("eu".to_owned(), ["DE".to_owned()].into())].into(),
            clients: vec![Client { resolver: "resolver".to_owned(), class: "eu".to_owned() }],
            authorities: vec!["one".to_owned(), "two".to_owned()],
            outage: Some(Outage { provider: "aws".to_owned(), begun_ns: 1_000 * MS, complete_ns: 1_050 * MS }),
            ..Recording::default()
        }
    }

    fn answer(ms: u64, source: &str, addresses: &[Ipv4Addr]) -> RecordedAnswer {
        let addresses = addresses.to_vec();
        RecordedAnswer {
            t_ns: ms * MS,
            source: source.to_owned(),
            class: "eu".to_owned(),
            addresses,
            error: None,
            is_timeout: false,
        }
    }

    fn request(ms: u64, outcome: RequestOutcome) -> RecordedRequest {
        let detail = String::new();
        RecordedRequest { client: 0, begun_ns: ms * MS, done_ns: (ms + 10) * MS, address: None, outcome, detail }
    }

    #[test]
    fn answers_change_when_the_slowest_authority_stays_correct() {
        let mut recording = recording();
        recording.answers = vec![answer(1_500, "one", &[LIVE]), answer(1_500, "two", &[LIVE])];
        assert_eq!(recording.answers_change_ms(), Some(500));
        for relapse in [vec![DEAD, LIVE], Vec::new()] {
            recording.answers.push(answer(1_600, "two", &relapse));
            assert_eq!(recording.answers_change_ms(), None);
        }
        recording.answers.extend([answer(1_700, "two", &[LIVE]), answer(1_800, "two", &[LIVE])]);
        assert_eq!(recording.answers_change_ms(), Some(700));
    }

    #[test]
    fn client_recovers_after_its_last_failure_and_not_while_it_holds_a_dead_address() {
        let mut recording = recording();
        recording.answers = vec![answer(1_200, "resolver", &[DEAD])];
        recording.requests = vec![request(1_100, RequestOutcome::Ok)];
        assert_eq!(recording.recovery_ms("resolver"), None);
        recording.answers.push(answer(9_000, "resolver", &[LIVE]));
        recording.requests.extend([request(9_000, RequestOutcome::Ok), request(8_800, RequestOutcome::Failed)]);
        assert_eq!(recording.recovery_ms("resolver"), Some(8_010));
        recording.requests.push(request(9_200, RequestOutcome::Shed));
        assert_eq!(recording.recovery_ms("resolver"), None);
    }

    #[test]
    fn empty_answer_of_an_authority_is_found_but_a_timeout_is_not() {
        let mut recording = recording();
        let timeout = RecordedAnswer { is_timeout: true, ..answer(2, "one", &[]) };
        recording.answers = vec![answer(1, "one", &[LIVE]), timeout, answer(3, "two", &[])];
        assert_eq!(recording.empty_answers(), ["two gave no address for eu"]);
    }

    #[test]
    fn forbidden_and_unknown_addresses_are_found() {
        let mut recording = recording();
        recording.answers = vec![answer(1, "one", &[DEAD, LIVE]), answer(2, "one", &[])];
        assert!(recording.forbidden_answers().is_empty());
        recording.answers.extend([answer(3, "one", &[LIVE, FORBIDDEN]), answer(4, "two", &[Ipv4Addr::LOCALHOST])]);
        assert_eq!(recording.forbidden_answers().len(), 2);
        assert_eq!(recording.restricted_answers(), 3);
    }
}
