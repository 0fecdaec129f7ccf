//! Lists the fleet's servers, so that a console whose own server fails can offer the others.
//!
//! `GET /v1/servers` lists the servers of all cells with their `--api-url`, and with their regions if the
//! `ControlPlane` document has `locations`. The console uses it to offer another server when its own fails, and asks
//! each one's `/healthz` whether it is alive. For that, the console's Content-Security-Policy names every server's
//! origin, and anyone who can load the page can read it. A policy cannot name an IPv6 address, so use a host name in
//! `--api-url`.

use super::auth::Caller;
use super::{JsonResult, Shared};
use crate::app::App;
use crate::runtime::clock;
use axum::Json;
use reqwest::Url;
use std::collections::BTreeSet;
use tidegate_api::servers::{FleetServer, Servers};
use tidegate_controller::Model;
use tidegate_domain::Fleet;
use tidegate_readiness::control_plane::{ComponentHealth, Member, region_of};

/// Maximum origins in the console's content security policy, which is a response header.
const ORIGINS_MAX: usize = 64;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/servers", responses((status = 200, body = Servers))))]
pub(super) async fn servers(_: Caller, app: Shared) -> JsonResult<Servers> {
    let model = app.model()?;
    Ok(Json(Servers { api_version: tidegate_api::VERSION.to_owned(), servers: all_servers(&app, &model) }))
}

/// The origins of all servers, which the console must be allowed to fetch from. Empty if there is only one server.
pub(super) fn console_origins(app: &App) -> Vec<String> {
    let Some(model) = app.model.latest() else { return Vec::new() };
    let servers = all_servers(app, &model);
    if servers.len() < 2 {
        return Vec::new();
    }
    let urls = servers.iter().filter_map(|server| Url::parse(server.url.as_deref()?).ok());
    let origins: BTreeSet<String> = urls.filter_map(|url| exact_origin(&url)).collect();
    origins.into_iter().take(ORIGINS_MAX).collect()
}

fn all_servers(app: &App, model: &Model) -> Vec<FleetServer> {
    let mut servers = servers_of_store(app, model);
    for remote in app.cells.remote_servers(&model.fleet) {
        let address = remote.grpc_url.split_once("://").map_or(remote.grpc_url.as_str(), |(_, address)| address);
        let reported = remote.introduction;
        let name = if reported.name.is_empty() { address.to_owned() } else { reported.name };
        servers.push(FleetServer {
            location: location(&model.whole_fleet, &name, address),
            name,
            cell: Some(remote.cell),
            url: browser_url(&reported.api_url),
            here: false,
            is_leader: false,
            is_reachable: remote.is_reachable,
        });
    }
    servers
}

/// This server, and those that share its store.
fn servers_of_store(app: &App, model: &Model) -> Vec<FleetServer> {
    let members = app.peers.servers(clock::mono());
    let describe = |name: &str, api_url: &str| {
        let listed = members.iter().find(|server| server.member.name == name);
        let address = listed.map_or("", |server| server.member.address.as_str());
        FleetServer {
            name: name.to_owned(),
            cell: model.fleet.local_cell.as_ref().map(ToString::to_string),
            location: location(&model.whole_fleet, name, address),
            url: browser_url(api_url),
            ..FleetServer::default()
        }
    };
    let me = app.flags.me(None);
    let own = FleetServer { here: true, is_leader: model.is_leader, is_reachable: true, ..describe(&me.name, &me.api) };
    let mut servers = vec![own];
    let leader = model.leader.as_ref().map_or("", |leader| leader.name.as_str());
    for line in app.peers.lines(leader).iter().filter(|line| line.name != me.name) {
        let is_reachable = line.state == "alive";
        servers.push(FleetServer { is_leader: line.is_leader, is_reachable, ..describe(&line.name, &line.api) });
    }
    servers
}

/// The region of the server `name`, whose gRPC port is at `address`.
fn location(fleet: &Fleet, name: &str, address: &str) -> Option<String> {
    let member = Member { address: address.to_owned(), ..Member::new(name, ComponentHealth::Working) };
    let region = region_of(fleet, &member)?;
    Some(fleet.regions.get(region.at())?.name.to_string())
}

/// An advertised URL, unless a browser cannot open it. A server that listens on all addresses and has no `--api-url`
/// advertises the unspecified address.
fn browser_url(advertised: &str) -> Option<String> {
    let url = Url::parse(advertised).ok()?;
    let is_web = matches!(url.scheme(), "http" | "https");
    let is_unspecified = matches!(url.host_str()?, "0.0.0.0" | "[::]");
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    if !is_web || is_unspecified || has_credentials {
        return None;
    }
    Some(url.as_str().trim_end_matches('/').to_owned())
}

/// The origin of `url`, if a content security policy can name it. Its grammar has no IPv6 addresses, and a host with
/// `;` or `*` would change the policy's meaning.
pub(super) fn exact_origin(url: &Url) -> Option<String> {
    let is_plain_host = url.host_str()?.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    is_plain_host.then(|| url.origin().ascii_serialization())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_urls_that_a_browser_can_open_are_listed() {
        assert_eq!(browser_url("https://ops.test/tidegate/").as_deref(), Some("https://ops.test/tidegate"));
        assert_eq!(browser_url("http://127.0.0.1:8400").as_deref(), Some("http://127.0.0.1:8400"));
        for url in ["", "http://0.0.0.0:8400", "https://[::]:8400", "javascript:alert(1)", "https://a:b@ops.test"] {
            assert_eq!(browser_url(url), None, "{url}");
        }
    }

    #[test]
    fn origin_cannot_change_the_policy() {
        let policy_origin = |url: &str| exact_origin(&Url::parse(url).ok()?);
        assert_eq!(policy_origin("https://ops.test:8400/tidegate").as_deref(), Some("https://ops.test:8400"));
        for url in ["https://*.test", "https://a;script-src", "https://[::1]:8400"] {
            assert_eq!(policy_origin(url), None, "{url}");
        }
    }
}
