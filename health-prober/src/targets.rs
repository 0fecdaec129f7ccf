//! Reads target lists from files and caches them in the state directory. A cached copy that fails its checksum is
//! rejected.

use aws_lc_rs::digest::{SHA256, digest};
use prost::Message;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use tidegate_detector::probe::{ListError, ProbeList, skipped_peers};
use tidegate_process::file::{Mode, remove_if_present, replace_file};
use tidegate_proto::v1;

/// Failure to load a list from a file. The current list stays in use.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetFileError {
    #[error(transparent)]
    List(#[from] ListError),
    #[error("{0} does not match its hash: it is truncated or was modified")]
    Hash(PathBuf),
    #[error("{0}: {1}")]
    Io(PathBuf, std::io::Error),
    #[error("not a target list: {0}")]
    Json(#[from] serde_json::Error),
    #[error("not a target list: {0}")]
    Proto(#[from] prost::DecodeError),
    #[error("`revision` is not 64 hexadecimal digits; omit it to use the file's hash")]
    Revision,
}

/// Validates a list and logs the peers it skips.
pub(crate) fn checked(wire: &v1::TargetList) -> Result<ProbeList, ListError> {
    checked_after(None, wire)
}

fn checked_after(current: Option<&ProbeList>, wire: &v1::TargetList) -> Result<ProbeList, ListError> {
    let list = ProbeList::after(current, wire)?;
    for peer in skipped_peers(wire) {
        tracing::warn!(%peer, "skipping peer that is not host:port");
    }
    Ok(list)
}

/// Validates the list that a server has sent to replace `current`, and caches it in `folder`.
pub(crate) fn accept(
    current: Option<&ProbeList>,
    mut wire: v1::TargetList,
    folder: Option<&Path>,
) -> Result<ProbeList, ListError> {
    let list = checked_after(current, &wire)?;
    let Some(folder) = folder else { return Ok(list) };
    let had_sweep = current.is_some_and(|current| current.revision == list.revision && current.sweep.is_some());
    let cached = if had_sweep && list.sweep.is_some() {
        wire.sweep = None;
        save(&resent_path(folder), &wire)
    } else {
        save_cache(folder, &wire)
    };
    if let Err(error) = cached {
        tracing::error!(%error, "using the new target list, but could not cache it");
    }
    Ok(list)
}

/// Path of the cache file, which holds a SHA-256 followed by the list as protobuf.
fn cache_path(folder: &Path) -> PathBuf {
    folder.join("targets.bin")
}

/// Path of the latest list that repeated the cached revision, without its sweep. Discovered pods can change several
/// times a second, which is too often to write the sweep again.
fn resent_path(folder: &Path) -> PathBuf {
    folder.join("targets-resent.bin")
}

fn io(path: &Path) -> impl Fn(std::io::Error) -> TargetFileError + '_ {
    |error| TargetFileError::Io(path.to_owned(), error)
}

/// Caches a list for the next start.
pub(crate) fn save_cache(folder: &Path, wire: &v1::TargetList) -> Result<(), TargetFileError> {
    let resent = resent_path(folder);
    remove_if_present(&resent).map_err(io(&resent))?;
    save(&cache_path(folder), wire)
}

fn save(path: &Path, wire: &v1::TargetList) -> Result<(), TargetFileError> {
    replace_file(path, to_cache_bytes(&wire.encode_to_vec()), Mode::DEFAULT).map_err(io(path))
}

/// Prefixes an encoded list with its checksum.
pub(crate) fn to_cache_bytes(body: &[u8]) -> Vec<u8> {
    [digest(&SHA256, body).as_ref(), body].concat()
}

/// Loads the cached list, if there is one.
pub(crate) fn load_cache(folder: &Path) -> Result<Option<ProbeList>, TargetFileError> {
    let path = cache_path(folder);
    if !path.exists() {
        return Ok(None);
    }
    let list = from_cache_bytes(&path, &std::fs::read(&path).map_err(io(&path))?)?;
    Ok(Some(load_resent(folder, &list).unwrap_or(list)))
}

/// The list that was resent after `cached`, if there is a valid one. Otherwise `cached` still serves.
fn load_resent(folder: &Path, cached: &ProbeList) -> Option<ProbeList> {
    let path = resent_path(folder);
    let wire = decode_cache(&path, &std::fs::read(&path).ok()?).ok()?;
    checked_after(Some(cached), &wire).ok()
}

pub(crate) fn from_cache_bytes(path: &Path, bytes: &[u8]) -> Result<ProbeList, TargetFileError> {
    Ok(checked(&decode_cache(path, bytes)?)?)
}

fn decode_cache(path: &Path, bytes: &[u8]) -> Result<v1::TargetList, TargetFileError> {
    let (hash, body) = bytes.split_at_checked(32).ok_or_else(|| TargetFileError::Hash(path.to_owned()))?;
    if digest(&SHA256, body).as_ref() != hash {
        return Err(TargetFileError::Hash(path.to_owned()));
    }
    Ok(v1::TargetList::decode(body)?)
}

/// Reads a list from a file: JSON if the name ends in `.json`, otherwise the cache format.
pub(crate) fn read(path: &Path) -> Result<ProbeList, TargetFileError> {
    if path.extension().is_some_and(|end| end.eq_ignore_ascii_case("json")) {
        return from_json(tidegate_process::text::read(path).map_err(io(path))?.as_bytes());
    }
    from_cache_bytes(path, &std::fs::read(path).map_err(io(path))?)
}

/// Decodes a revision: exactly 64 hexadecimal digits.
fn decode_revision(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok().filter(|bytes| bytes.len() == 32)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonList {
    format: u32,
    /// 64 hexadecimal digits. Defaults to the hash of the file.
    revision: Option<String>,
    targets: Vec<JsonTarget>,
    #[serde(default)]
    references: Vec<JsonReference>,
    #[serde(default)]
    peers: Vec<String>,
}
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonTarget {
    endpoint: String,
    host: String,
    port: u16,
    check: JsonCheck,
    #[serde(default = "yes")]
    assigned: bool,
}
fn yes() -> bool {
    true
}
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonCheck {
    kind: JsonKind,
    interval_ms: u32,
    timeout_ms: u32,
    unhealthy_after: u32,
    healthy_after: u32,
    user_path: Option<JsonUserPath>,
}
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonUserPath {
    path: String,
    #[serde(default)]
    tls: bool,
    #[serde(default)]
    host: String,
    #[serde(default)]
    header_name: String,
    #[serde(default)]
    header_value: String,
    interval_ms: u32,
    timeout_ms: u32,
}
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum JsonKind {
    Tcp {},
    Grpc {
        #[serde(default)]
        service: String,
        #[serde(default)]
        tls: bool,
        #[serde(default)]
        host: String,
    },
    Http {
        path: String,
        #[serde(default)]
        tls: bool,
        #[serde(default)]
        host: String,
    },
}
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonReference {
    name: String,
    address: String,
    network: String,
}

pub(crate) fn from_json(bytes: &[u8]) -> Result<ProbeList, TargetFileError> {
    let json: JsonList = serde_json::from_slice(bytes)?;
    let revision = match &json.revision {
        None => digest(&SHA256, bytes).as_ref().to_vec(),
        Some(text) => decode_revision(text).ok_or(TargetFileError::Revision)?,
    };
    let user_path = |u: JsonUserPath| v1::UserPath {
        http: Some(v1::HttpCheck { path: u.path, tls: u.tls, host: u.host }),
        header_name: u.header_name,
        header_value: u.header_value,
        interval_ms: u.interval_ms,
        timeout_ms: u.timeout_ms,
    };
    let target = |t: JsonTarget| v1::Target {
        endpoint: t.endpoint,
        host: t.host,
        port: u32::from(t.port),
        assigned: t.assigned,
        sample: Vec::new(),
        tls: None,
        check: Some(v1::Check {
            kind: Some(match t.check.kind {
                JsonKind::Tcp {} => v1::check::Kind::Tcp(v1::TcpCheck {}),
                JsonKind::Http { path, tls, host } => v1::check::Kind::Http(v1::HttpCheck { path, tls, host }),
                JsonKind::Grpc { service, tls, host } => v1::check::Kind::Grpc(v1::GrpcCheck { service, tls, host }),
            }),
            interval_ms: t.check.interval_ms,
            timeout_ms: t.check.timeout_ms,
            unhealthy_after: t.check.unhealthy_after,
            healthy_after: t.check.healthy_after,
            user_path: t.check.user_path.map(user_path),
            options: None,
        }),
    };
    let reference = |r: JsonReference| v1::ReferenceHost { name: r.name, address: r.address, network: r.network };
    Ok(checked(&v1::TargetList {
        format: json.format,
        revision,
        targets: json.targets.into_iter().map(target).collect(),
        references: json.references.into_iter().map(reference).collect(),
        peers: json.peers,
        sweep: None,
    })?)
}
