//! Server for `envoy.service.status.v3.ClientStatusDiscoveryService` (CSDS): the status of every resource of every
//! connected node. A caller sees a node only if admission would accept the caller as that node.
//!
//! Each resource is `SYNCED`, `STALE` (sent but unanswered), `NOT_SENT` or `ERROR` (rejected), and its version is a
//! hash of its content. `node_matchers` supports `node_id`, with a regular expression of at most 1,024 bytes, but not
//! `node_metadatas`. A response over about 4 MB fails, so select fewer nodes or exclude the contents. A server accepts
//! 64 CSDS streams.

use crate::message;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use envoy_types::pb::envoy::admin::v3::UpdateFailureState;
use envoy_types::pb::envoy::config::core::v3::node::UserAgentVersionType;
use envoy_types::pb::envoy::config::core::v3::{Locality, Node};
use envoy_types::pb::envoy::service::status::v3::client_config::GenericXdsConfig;
use envoy_types::pb::envoy::service::status::v3::client_status_discovery_service_server::{
    ClientStatusDiscoveryService, ClientStatusDiscoveryServiceServer,
};
use envoy_types::pb::envoy::service::status::v3::{
    ClientConfig, ClientStatusRequest, ClientStatusResponse, ConfigStatus,
};
use envoy_types::pb::envoy::r#type::matcher::v3::NodeMatcher;
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use envoy_types::pb::google::protobuf::Timestamp;
use prost::Message;
use regex::{RegexSet, RegexSetBuilder, escape};
use tokio::sync::Semaphore;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

use super::admission::{NodeInfo, PeerInfo};
use super::body::{peer_of, status_of};
use super::engine::Shared;
use super::subscription::{Delivery, ResourceStatus};
use crate::TypeUrl;

/// Maximum request size, in bytes. It bounds the work of parsing the matchers.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// Maximum size of one request's compiled matchers, in bytes.
const MATCHER_BYTES_MAX: usize = 1 << 20;
/// Maximum length of one request's regular expressions, in bytes. Parsing expands a class such as `\w` to kilobytes
/// before `MATCHER_BYTES_MAX` applies.
const REGEX_BYTES_MAX: usize = 1 << 10;
/// Maximum concurrent streams. They are counted apart from ADS streams, so that they never lock a proxy out.
const STREAMS_MAX: usize = 64;

/// The CSDS implementation; see [`super::Engine::status_service`].
pub struct ClientStatusService {
    shared: Arc<Shared>,
    slots: Arc<Semaphore>,
}

impl fmt::Debug for ClientStatusService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientStatusService").finish_non_exhaustive()
    }
}

impl ClientStatusService {
    pub(crate) fn server(shared: Arc<Shared>) -> ClientStatusDiscoveryServiceServer<Self> {
        let service = Self { shared, slots: Arc::new(Semaphore::new(STREAMS_MAX)) };
        ClientStatusDiscoveryServiceServer::new(service).max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    fn admit<T>(&self, request: &Request<T>) -> Result<PeerInfo, Status> {
        let caller = peer_of(request.extensions());
        self.shared.config.admission.admit_status_reader(&caller).map_err(|denied| status_of(denied.into()))?;
        Ok(caller)
    }
}

#[tonic::async_trait]
impl ClientStatusDiscoveryService for ClientStatusService {
    type StreamClientStatusStream = Pin<Box<dyn Stream<Item = Result<ClientStatusResponse, Status>> + Send>>;

    async fn stream_client_status(
        &self,
        request: Request<Streaming<ClientStatusRequest>>,
    ) -> Result<Response<Self::StreamClientStatusStream>, Status> {
        let caller = self.admit(&request)?;
        let slot = Arc::clone(&self.slots).try_acquire_owned();
        let slot = slot.map_err(|_| Status::resource_exhausted("too many status streams; use FetchClientStatus"))?;
        let shared = Arc::clone(&self.shared);
        // A request is read only when the connection can take its response, so nothing queues for a slow caller.
        let responses = request.into_inner().map(move |request| {
            let _held_by_the_stream = &slot;
            report(&shared, &caller, &request?)
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn fetch_client_status(
        &self,
        request: Request<ClientStatusRequest>,
    ) -> Result<Response<ClientStatusResponse>, Status> {
        report(&self.shared, &self.admit(&request)?, request.get_ref()).map(Response::new)
    }
}

fn report(shared: &Shared, caller: &PeerInfo, request: &ClientStatusRequest) -> Result<ClientStatusResponse, Status> {
    let ids = node_ids(&request.node_matchers)?;
    let max = shared.config.limits.response_bytes_max;
    let mut config = Vec::new();
    let mut bytes = 0;
    for record in shared.statuses.live() {
        let as_caller = || NodeInfo { peer: caller.clone(), ..NodeInfo::clone(&record.node) };
        let selected = ids.is_empty() || ids.is_match(&record.node.id);
        if !selected || shared.config.admission.admit(&as_caller()).is_err() {
            continue;
        }
        let describe = |(type_url, status)| {
            resource_config(type_url, &status, !request.exclude_resource_contents, shared.now_ms())
        };
        let generic_xds_configs = record.resources().into_iter().map(describe).collect();
        let client = message!(ClientConfig { node: Some(node(&record.node)), generic_xds_configs });
        bytes += client.encoded_len();
        if bytes > max {
            return Err(Status::resource_exhausted(format!(
                "the status exceeds {max} bytes; narrow node_matchers, or set exclude_resource_contents"
            )));
        }
        config.push(client);
    }
    Ok(message!(ClientStatusResponse { config }))
}

/// Compiles the matchers into one set. A node is selected if any of them matches its id.
fn node_ids(matchers: &[NodeMatcher]) -> Result<RegexSet, Status> {
    let regex_bytes = |matcher: &NodeMatcher| match matcher.node_id.as_ref()?.match_pattern.as_ref()? {
        MatchPattern::SafeRegex(pattern) => Some(pattern.regex.len()),
        _ => None,
    };
    if matchers.iter().filter_map(regex_bytes).sum::<usize>() > REGEX_BYTES_MAX {
        return Err(Status::invalid_argument(format!("node_matchers: shorten safe_regex to {REGEX_BYTES_MAX} bytes")));
    }
    let patterns = matchers.iter().map(id_pattern).collect::<Result<Vec<_>, _>>()?;
    let compiled = RegexSetBuilder::new(patterns).size_limit(MATCHER_BYTES_MAX).build();
    compiled.map_err(|error| Status::invalid_argument(format!("node_matchers: {error}")))
}

fn id_pattern(matcher: &NodeMatcher) -> Result<String, Status> {
    if !matcher.node_metadatas.is_empty() {
        return Err(Status::unimplemented("node metadata is not stored; match on node_id instead of node_metadatas"));
    }
    let Some(id) = &matcher.node_id else { return Ok(String::new()) };
    let flags = if id.ignore_case { "(?i)" } else { "" };
    match &id.match_pattern {
        Some(MatchPattern::Exact(text)) => Ok(format!("{flags}^{}$", escape(text))),
        Some(MatchPattern::Prefix(text)) => Ok(format!("{flags}^{}", escape(text))),
        Some(MatchPattern::Suffix(text)) => Ok(format!("{flags}{}$", escape(text))),
        Some(MatchPattern::Contains(text)) => Ok(format!("{flags}{}", escape(text))),
        // Envoy's API defines a regular expression as a match of the whole string, unaffected by `ignore_case`.
        Some(MatchPattern::SafeRegex(matcher)) => Ok(format!("^(?:{})$", matcher.regex)),
        _ => Err(Status::invalid_argument("node_id needs one of exact, prefix, suffix, contains and safe_regex")),
    }
}

fn node(info: &NodeInfo) -> Node {
    let (name, version) = info.user_agent.rsplit_once('/').unwrap_or((&info.user_agent, ""));
    message!(Node {
        id: info.id.clone(),
        cluster: info.cluster.clone(),
        locality: Some(message!(Locality { region: info.region.clone(), zone: info.zone.clone() })),
        user_agent_name: name.to_owned(),
        user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion(version.to_owned()))
    })
}

fn resource_config(type_url: TypeUrl, status: &ResourceStatus, with_content: bool, now_ms: u64) -> GenericXdsConfig {
    let version_info = status.resource.as_ref().map(|resource| resource.version().to_string()).unwrap_or_default();
    let (config_status, rejection) = match &status.delivery {
        Delivery::NotSent => (ConfigStatus::NotSent, None),
        Delivery::Sent => (ConfigStatus::Stale, None),
        Delivery::Accepted => (ConfigStatus::Synced, None),
        Delivery::Rejected(rejection) => (ConfigStatus::Error, Some(rejection)),
    };
    let error_state = rejection.map(|rejection| {
        message!(UpdateFailureState {
            details: rejection.message.clone(),
            version_info: version_info.clone(),
            last_update_attempt: wall_time(now_ms.saturating_sub(rejection.at_ms)),
            failed_configuration: None,
        })
    });
    message!(GenericXdsConfig {
        type_url: type_url.as_str().to_owned(),
        name: status.name.to_string(),
        version_info,
        xds_config: if with_content { status.resource.as_ref().and_then(|resource| resource.to_any()) } else { None },
        config_status: config_status.into(),
        error_state
    })
}

/// The wall time `age_ms` ago. The engine's own clock is monotonic and means nothing to a caller.
fn wall_time(age_ms: u64) -> Option<Timestamp> {
    let now = SystemTime::UNIX_EPOCH.elapsed().ok()?;
    let at = now.checked_sub(Duration::from_millis(age_ms))?;
    let seconds = i64::try_from(at.as_secs()).ok()?;
    let nanos = i32::try_from(at.subsec_nanos()).ok()?;
    Some(message!(Timestamp { seconds, nanos }))
}
