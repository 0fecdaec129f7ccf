//! The versions of the running programs, for `status`, `check` and the metrics.

use crate::app::App;
use tidegate_api::skew::{ComponentInfo, proxy_version, versions};

/// Every connected component that reports its version. Only servers and probers also report their clocks.
pub(super) fn components(app: &App) -> Vec<ComponentInfo> {
    let mut all = app.peers.components();
    let mut add = |name: String, version: &str| {
        all.push(ComponentInfo { name, version: version.to_owned(), ahead: None });
    };
    app.peers.for_each_stream(|stream| {
        if let Some(version) = proxy_version(stream.user_agent) {
            add(format!("proxy {}", stream.node), version);
        }
    });
    for (_, stream) in app.peers.dns_streams() {
        add(format!("DNS server {}", stream.name), &stream.version);
    }
    let model = app.model.latest();
    for cluster in model.iter().flat_map(|model| &model.fleet.kubernetes.clusters) {
        let agent = app.discovery.agent(&cluster.name);
        if agent.connected {
            add(format!("cluster agent {}", cluster.name), &agent.version);
        }
    }
    all
}

/// One message for each component whose version is not this server's.
pub(super) fn others(app: &App) -> Vec<String> {
    let all = components(app);
    let mut messages = Vec::new();
    for (version, names) in versions(&all) {
        if version != env!("CARGO_PKG_VERSION") {
            messages.extend(names.iter().map(|name| format!("{name} runs {version}")));
        }
    }
    messages
}
