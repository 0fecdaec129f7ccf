//! Encodes and decodes edge updates between servers. Names are sent once per response and counts in flat rows.
//! Inconsistent responses are rejected.

use anyhow::{anyhow, bail};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_controller::{ClassLoad, EndpointLoad, EndpointLoads, Judgement, LoadEvent, RegionLoad};
use tidegate_domain::{EndpointIx, Millis, Revision};
use tidegate_proto::v1::{LoadEventKind, PeerClassLoad, PeerEdge, PeerLoad, PeerResourceType, UpdatesReply};
use tidegate_xds::TypeUrl;
use tidegate_xds::server::{
    GenerationAge, NackStatus, NodeInfo, NodeStatus, PeerInfo, StreamSummary, TypeStatus, Variant,
};

/// Message format version.
pub(crate) const FORMAT: u32 = 1;

/// Encodes a stream's state.
pub(crate) fn edge(source: &NodeStatus) -> PeerEdge {
    let convert = |t: &TypeStatus| {
        let answered = t.nacked.as_ref().map(|n| n.generation).or(t.acked);
        PeerResourceType {
            kind: u32::try_from(t.type_url.index()).unwrap_or(u32::MAX),
            sent: t.sent.map(|m| m.tag),
            acked: t.acked.map(|m| m.tag),
            synced: t.synced_tag,
            nacked: t.nacked.as_ref().map(|n| n.generation.tag),
            message: t.nacked.as_ref().map_or_else(String::new, |n| n.message.clone()),
            answered_ms: answered.map_or(0, |m| m.age_ms),
        }
    };
    let variant = source.variant.as_str();
    PeerEdge {
        stream: source.stream,
        node: source.node.id.clone(),
        group: source.node.region.clone(),
        agent: source.node.user_agent.clone(),
        peer: source.node.peer.address.map_or_else(String::new, |a| a.to_string()),
        connected_ms: source.age_ms,
        is_first_stream: source.node.is_first_stream,
        types: source.types.iter().map(convert).collect(),
        // Most variants are named as their group is, and are sent as empty.
        variant: if variant == source.node.region { String::new() } else { variant.to_owned() },
    }
}

/// Adds `by` to the ages in a stream's state.
pub(crate) fn aged(source: &PeerEdge, by: Millis) -> PeerEdge {
    let mut edge = source.clone();
    edge.connected_ms = edge.connected_ms.saturating_add(by.0);
    for t in &mut edge.types {
        t.answered_ms = t.answered_ms.saturating_add(by.0);
    }
    edge
}

/// Compares two stream states, ignoring their ages.
pub(crate) fn same(a: &PeerEdge, b: &PeerEdge) -> bool {
    let ageless = |t: &PeerResourceType| PeerResourceType { answered_ms: 0, ..t.clone() };
    (a.stream, &a.node, &a.group, &a.agent, &a.peer, &a.variant)
        == (b.stream, &b.node, &b.group, &b.agent, &b.peer, &b.variant)
        && a.types.iter().map(ageless).eq(b.types.iter().map(ageless))
}

/// Decodes a stream's state. Response counts and rejected resources are not transmitted.
pub(crate) fn node(source: &PeerEdge) -> NodeStatus {
    let convert = |t: &PeerResourceType| {
        let mark = |tag| GenerationAge { tag, age_ms: t.answered_ms };
        let nack = |tag| NackStatus { generation: mark(tag), message: t.message.clone(), resources: Vec::new() };
        Some(TypeStatus {
            type_url: *TypeUrl::ALL.get(t.kind as usize)?,
            wildcard: false,
            sent: t.sent.map(mark),
            acked: t.acked.map(mark),
            synced_tag: t.synced,
            nacked: t.nacked.map(nack),
            sent_count: 0,
            acked_count: 0,
            nacked_count: 0,
        })
    };
    let node = NodeInfo {
        id: source.node.clone(),
        region: source.group.clone(),
        user_agent: source.agent.clone(),
        is_first_stream: source.is_first_stream,
        peer: PeerInfo { address: source.peer.parse().ok(), identity: None },
        ..NodeInfo::default()
    };
    NodeStatus {
        node: Arc::new(node),
        stream: source.stream,
        variant: Variant::new(if source.variant.is_empty() { &source.group } else { &source.variant }),
        connected: true,
        age_ms: source.connected_ms,
        types: source.types.iter().filter_map(convert).collect(),
    }
}

/// Summarises a stream's state that was reported `elapsed` ago. Like [`node`], it leaves out unknown types.
pub(crate) fn summary(source: &PeerEdge, elapsed: Millis) -> StreamSummary<'_> {
    let known_types = || source.types.iter().filter(|status| (status.kind as usize) < TypeUrl::COUNT);
    // A type that is not synced has the tag `None`, which is the least.
    let least_tag = known_types().map(|status| status.synced).min();
    let rejected = known_types().find(|status| status.nacked.is_some());
    StreamSummary {
        node: &source.node,
        region: &source.group,
        user_agent: &source.agent,
        address: source.peer.parse().ok(),
        variant: if source.variant.is_empty() { &source.group } else { &source.variant },
        age_ms: source.connected_ms.saturating_add(elapsed.0),
        has_subscription: least_tag.is_some(),
        takes_listeners: known_types().any(|status| TypeUrl::ALL[status.kind as usize] == TypeUrl::Lds),
        is_first_stream: source.is_first_stream,
        synced_tag: least_tag.flatten(),
        nack_message: rejected.map(|status| status.message.as_str()),
    }
}

/// The string table of a response.
#[derive(Debug, Default)]
pub(crate) struct NameTable {
    pub(crate) all: Vec<String>,
    indexes: BTreeMap<String, u32>,
}
impl NameTable {
    fn intern(&mut self, name: &str) -> u32 {
        if let Some(index) = self.indexes.get(name) {
            return *index;
        }
        let index = u32::try_from(self.all.len()).unwrap_or(u32::MAX);
        self.all.push(name.to_owned());
        self.indexes.insert(name.to_owned(), index);
        index
    }
}

/// Encodes a load event, omitting endpoint rows whose indexes are not for `revision`.
pub(crate) fn load(names: &mut NameTable, source: &LoadEvent, age: Millis, revision: Revision) -> PeerLoad {
    let base = PeerLoad { age_ms: age.0, ..PeerLoad::default() };
    let event = |kind: LoadEventKind, edge, stream| PeerLoad { kind: kind.into(), edge, stream, ..base };
    match source {
        LoadEvent::Opened { edge, stream } => event(LoadEventKind::Opened, names.intern(edge), *stream),
        LoadEvent::Gone { edge, stream } => event(LoadEventKind::Gone, names.intern(edge), *stream),
        LoadEvent::Reported { edge, group, stream, classes, endpoints } => {
            let mut message = event(LoadEventKind::Reported, names.intern(edge), *stream);
            message.group = names.intern(group);
            message.classes = classes.iter().map(|c| class(names, c)).collect();
            if endpoints.revision == revision {
                for &EndpointLoad { endpoint, issued, errors, is_failing } in &endpoints.rows {
                    message.failing_endpoints.extend(is_failing.then_some(endpoint.0));
                    message.endpoints.extend([u64::from(endpoint.0), issued, errors, 0, 0]);
                }
            }
            message
        }
    }
}

fn class(names: &mut NameTable, source: &ClassLoad) -> PeerClassLoad {
    let ClassLoad { class, interval, dropped, regions } = source;
    let mut message = PeerClassLoad {
        class: names.intern(class),
        interval_ms: interval.0,
        dropped: *dropped,
        ..PeerClassLoad::default()
    };
    for (at, RegionLoad { region, issued, errors, open, timed, took, successful, judgement }) in (0..).zip(regions) {
        if let Some(Judgement { endpoints, failing, are_errors_isolated }) = *judgement {
            message.judgements.extend([at, endpoints, failing, are_errors_isolated.into()]);
        }
        message.successful.extend(successful);
        message.regions.extend([u64::from(names.intern(region)), *issued, *errors, *open, *timed, took.0]);
    }
    message
}

/// Decodes a response's load events, each with its age. On error, the whole response must be discarded.
pub(crate) fn loads(message: &UpdatesReply) -> anyhow::Result<Vec<(Millis, LoadEvent)>> {
    if message.format != FORMAT {
        bail!("it uses message version {}, but this server uses {FORMAT}", message.format);
    }
    let revision = match message.revision.as_slice() {
        [] => Revision::default(),
        bytes => Revision(bytes.try_into().map_err(|_| anyhow!("a fleet revision must be 32 bytes"))?),
    };
    message.loads.iter().map(|load| Ok((Millis(load.age_ms), decode_load(load, &message.names, revision)?))).collect()
}

fn name(names: &[String], index: u64) -> anyhow::Result<String> {
    let named = usize::try_from(index).ok().and_then(|index| names.get(index));
    named.cloned().ok_or_else(|| anyhow!("name index {index} is out of range for {} names", names.len()))
}

/// Splits `numbers` into rows of `N`.
fn rows<const N: usize>(numbers: &[u64]) -> anyhow::Result<&[[u64; N]]> {
    let (rows, rest) = numbers.as_chunks::<N>();
    if rest.is_empty() { Ok(rows) } else { Err(anyhow!("{} numbers do not divide into rows of {N}", numbers.len())) }
}

fn decode_load(source: &PeerLoad, names: &[String], revision: Revision) -> anyhow::Result<LoadEvent> {
    let edge = name(names, source.edge.into())?;
    let stream = source.stream;
    match LoadEventKind::try_from(source.kind) {
        Ok(LoadEventKind::Opened) => return Ok(LoadEvent::Opened { edge, stream }),
        Ok(LoadEventKind::Gone) => return Ok(LoadEvent::Gone { edge, stream }),
        Ok(LoadEventKind::Reported) => {}
        Err(_) => bail!("unknown load event type {}", source.kind),
    }
    let class = |c: &PeerClassLoad| {
        let region = |(at, &[region, issued, errors, open, timed, took]): (usize, &[u64; 6])| {
            let region = name(names, region)?;
            let successful = c.successful.get(at).copied();
            Ok(RegionLoad { region, issued, errors, open, timed, took: Millis(took), successful, judgement: None })
        };
        let mut regions: Vec<_> = rows(&c.regions)?.iter().enumerate().map(region).collect::<anyhow::Result<_>>()?;
        for &[at, endpoints, failing, isolated] in rows(&c.judgements)? {
            let load = usize::try_from(at).ok().and_then(|at| regions.get_mut(at));
            let load = load.ok_or_else(|| anyhow!("a judgement names the missing region {at}"))?;
            load.judgement = Some(Judgement { endpoints, failing, are_errors_isolated: isolated != 0 });
        }
        let class = name(names, c.class.into())?;
        let interval = Millis(c.interval_ms);
        Ok(ClassLoad { class, interval, dropped: c.dropped, regions })
    };
    let failing: BTreeSet<u32> = source.failing_endpoints.iter().copied().collect();
    let endpoint = |&[index, issued, errors, _, _]: &[u64; 5]| {
        let endpoint = EndpointIx(u32::try_from(index).map_err(|_| anyhow!("{index} is not a valid endpoint index"))?);
        Ok(EndpointLoad { endpoint, issued, errors, is_failing: failing.contains(&endpoint.0) })
    };
    let classes = source.classes.iter().map(class).collect::<anyhow::Result<_>>()?;
    let endpoints = rows(&source.endpoints)?.iter().map(endpoint).collect::<anyhow::Result<_>>()?;
    let group = name(names, source.group.into())?;
    let endpoints = EndpointLoads { revision, rows: endpoints };
    Ok(LoadEvent::Reported { edge, group, stream, classes, endpoints })
}
