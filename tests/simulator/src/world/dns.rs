//! Feeds and queries the DNS servers, and checks their answers.

use crate::check::answers::{self, SeenAnswer};
use crate::edges::dns::DnsCounts;
use crate::faults::{self, Backend, HostState};
use crate::world::World;
use anyhow::{Context, Result};
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name as WireName, RecordType};
use rand::RngExt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use tidegate_dns::Request;
use tidegate_dns::answers::Answers;
use tidegate_dns::choice::{ProbeResults, Reachability};
use tidegate_dns::table::{self, Table};
use tidegate_domain::{Bps, ClassIx, DnsNameIx, EdgeIx, GroupIx, Mono, Plan, RegionIx};

/// Answers are drawn by weight, so each name is asked several times a second.
const QUERIES_PER_NAME: usize = 3;
const RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 7, 0, 1));

fn query(answers: &Answers, name: &str, random: u32) -> Result<SeenAnswer> {
    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(WireName::from_ascii(format!("{name}."))?, RecordType::A));
    let mut response = Vec::new();
    tidegate_dns::answer(Some(answers), &Request::udp(&message.to_vec()?, RESOLVER, random), &mut response);
    let response = Message::from_vec(&response).with_context(|| format!("the answer for {name}"))?;
    let addresses = response.answers.iter().filter_map(|record| record.data.ip_addr()).collect();
    Ok(SeenAnswer { is_error: response.metadata.response_code != ResponseCode::NoError, addresses })
}

impl World {
    /// Whether clients get a response from the edge.
    pub(crate) fn is_edge_alive(&self, edge: EdgeIx) -> bool {
        let is_cut = self.fleet.ingress.edges[edge.at()].region.is_some_and(|region| self.network.is_cut(region));
        !is_cut && matches!(faults::edge(&self.faults, &self.fleet, edge), Backend::Serves { .. })
    }

    /// The rate, in thousandths of a request per second, at which clients of `class` arrive at `group`.
    ///
    /// A group keeps its declared clients unless it is dead and their name no longer leads to it. They then go to the
    /// name's other edges, by their shares.
    pub(crate) fn arriving_demand(&self, plan: &Plan, class: ClassIx, group: GroupIx) -> u64 {
        let fleet = &*self.fleet;
        let own = fleet.demand(class, group).0;
        let Some(edge) = fleet.edge_of(group) else { return own };
        let mut names = plan.dns.names.iter();
        let Some(name) = names.find(|name| fleet.ingress.names[name.name.at()].classes.contains(&class)) else {
            return own;
        };
        let withdrawn = name.edges.iter().filter(|other| other.share == Bps::ZERO && !self.is_edge_alive(other.edge));
        let groups = withdrawn.filter_map(|other| fleet.group_of(other.edge));
        let displaced: u64 = groups.map(|other| fleet.demand(class, other).0).sum();
        own + name.edge(edge).map_or(0, |planned| planned.share.of(displaced))
    }

    /// Updates each running DNS server, and checks its answers for every name.
    pub(crate) fn query_dns_servers(&mut self) -> Result<()> {
        for server in 0..self.dns.servers.len() {
            let region = self.dns.servers[server].region;
            let host = region.map_or(HostState::Runs, |region| faults::host_state(&self.faults, &self.fleet, region));
            if host == HostState::Runs {
                self.follow_feed(server)?;
                self.check_answers(server)?;
            } else {
                self.dns.dead_since.retain(|(of, _), _| *of != server);
            }
        }
        Ok(())
    }

    fn is_open_from_dns_server(&self, server: usize, to: Option<RegionIx>) -> bool {
        match (self.dns.servers[server].region, to) {
            (Some(from), Some(to)) => self.network.is_open(from, to) && self.network.is_open(to, from),
            (Some(only), None) | (None, Some(only)) => !self.network.is_cut(only),
            (None, None) => true,
        }
    }

    fn follow_feed(&mut self, server: usize) -> Result<()> {
        let leader = self.leader();
        let process = &self.processes[self.server_at() + leader];
        let is_running = process.node.is_some() && process.paused == 0;
        if !is_running || !self.is_open_from_dns_server(server, Some(self.server_regions[leader])) {
            return Ok(());
        }
        let Some(plan) = &self.monitor.plan else { return Ok(()) };
        let at = self.server_now(leader);
        let model = self.servers[leader].controller.model().filter(|model| !model.needs_own_dns_probes(at.wall));
        let state = &mut self.dns.servers[server];
        if let Some(term) = model.and_then(|model| model.planning_term(at.mono)) {
            state.leadership.confirm(term, Mono(self.now));
        }
        if state.plan.as_ref().is_none_or(|known| !Arc::ptr_eq(known, plan)) {
            state.table = Some(Table::try_from(&table::build(&self.fleet, plan, state.name.as_str()))?);
            state.plan = Some(Arc::clone(plan));
        }
        Ok(())
    }

    fn own_probes(&self, server: usize) -> ProbeResults {
        let mut results = ProbeResults::default();
        for target in self.fleet.ingress.targets() {
            let edge = &self.fleet.ingress.edges[target.edge.at()];
            let passes = self.is_edge_alive(target.edge) && self.is_open_from_dns_server(server, edge.region);
            let seen = if passes { Reachability::Passing } else { Reachability::Failing };
            results.set(edge.group.as_str(), &target.host, seen);
        }
        results
    }

    fn check_answers(&mut self, server: usize) -> Result<()> {
        let state = &self.dns.servers[server];
        let Some(table) = &state.table else { return Ok(()) };
        let uses_own_probes = state.leadership.uses_own_probes(table.detection_time(), Mono(self.now));
        let own_probes = uses_own_probes.then(|| self.own_probes(server));
        let prepared = Answers::new(table, own_probes.as_ref())?;
        let is_reachable = self.is_open_from_dns_server(server, None);
        let fleet = Arc::clone(&self.fleet);
        for name in (0..fleet.ingress.names.len()).map(DnsNameIx::from) {
            let zone = fleet.ingress.zone_of(name);
            let own_name = &self.dns.servers[server].name;
            if !zone.is_some_and(|zone| zone.servers.iter().any(|listed| listed.name == *own_name)) {
                continue;
            }
            let mut has_dead_edge = false;
            for _ in 0..QUERIES_PER_NAME {
                let answer = query(&prepared, &fleet.ingress.names[name.at()].name, self.rng.random())?;
                self.monitor.check(self.now, answers::permitted_and_not_empty(&fleet, name, &answer));
                let mut edges = answer.addresses.iter().filter_map(|address| answers::edge_at(&fleet, *address));
                has_dead_edge |= edges.any(|edge| !self.is_edge_alive(edge));
                self.dns.counts.answers += 1;
                self.dns.counts.by_own_probes += u64::from(uses_own_probes);
            }
            let mut permitted = answers::permitted_edges(&fleet, name).into_iter();
            let has_alternative = permitted.any(|edge| self.is_edge_alive(edge));
            self.record_dead_edge(server, name, has_dead_edge && has_alternative && is_reachable);
        }
        Ok(())
    }

    fn record_dead_edge(&mut self, server: usize, name: DnsNameIx, is_given_out: bool) {
        if is_given_out {
            self.dns.dead_since.entry((server, name)).or_insert(self.now);
        } else if let Some(since) = self.dns.dead_since.remove(&(server, name)) {
            self.dns.counts.dead_edge_periods.push(self.now - since);
        }
    }

    /// The counts at the end of a run. A period that has not ended counts up to now.
    pub(crate) fn dns_counts(&self) -> DnsCounts {
        let mut counts = self.dns.counts.clone();
        counts.dead_edge_periods.extend(self.dns.dead_since.values().map(|since| self.now - since));
        counts
    }
}
