//! Services: their ports and their addresses outside the cluster.

use crate::object::{Entry, Kind, Object, Projection};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::IpAddr;

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RawSpec {
    ports: Vec<Port>,
    selector: BTreeMap<String, String>,
    #[serde(rename = "externalIPs")]
    external_ips: Vec<String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RawStatus {
    load_balancer: RawBalancer,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct RawBalancer {
    ingress: Vec<RawIngress>,
}

#[derive(Clone, Deserialize)]
struct RawIngress {
    ip: Option<String>,
    hostname: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Port {
    pub(crate) name: String,
    pub(crate) port: u16,
    protocol: Option<String>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Service {
    /// TCP ports only.
    pub(crate) ports: Vec<Port>,
    /// The load balancer's addresses; without a load balancer, `externalIPs`.
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) hostnames: Vec<String>,
    selector: BTreeMap<String, String>,
}

impl Projection for Service {
    type Raw = Object<RawSpec, RawStatus>;
    const KIND: Kind = Kind::new("", "v1", "services");

    fn project(Object { metadata, mut spec, status }: Self::Raw) -> Entry<Self> {
        let ingress = status.load_balancer.ingress;
        let mut ips: Vec<IpAddr> = ingress.iter().filter_map(|entry| entry.ip.as_ref()?.parse().ok()).collect();
        let hostnames: Vec<_> = ingress.into_iter().filter(|e| e.ip.is_none()).filter_map(|e| e.hostname).collect();
        if ips.is_empty() && hostnames.is_empty() {
            ips = spec.external_ips.iter().filter_map(|ip| ip.parse().ok()).collect();
        }
        spec.ports.retain(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"));
        let name = metadata.name.clone();
        metadata.entry(name, Self { ports: spec.ports, ips, hostnames, selector: spec.selector })
    }
}

impl Service {
    /// Whether pods with a Deployment's template `labels` can be among its endpoints. A Service without a selector has
    /// its endpoints from elsewhere.
    pub(crate) fn may_select(&self, labels: &BTreeMap<String, String>) -> bool {
        // Controllers add such a hash to the pods themselves.
        self.selector.iter().all(|(key, value)| key.ends_with("pod-template-hash") || labels.get(key) == Some(value))
    }

    /// Finds a port by name or number; an empty `wanted` means the only port.
    pub(crate) fn port(&self, wanted: &str) -> Option<&Port> {
        match (wanted, self.ports.as_slice()) {
            ("", [only]) => Some(only),
            ("", _) => None,
            (_, ports) => ports.iter().find(|port| port.name == wanted || wanted.parse() == Ok(port.port)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;
    use serde_json::json;

    #[test]
    fn service_that_was_switched_to_green_does_not_select_blue() {
        let blue = BTreeMap::from([("app".to_owned(), "blue".to_owned())]);
        let selects = |selector| project::<Service>(json!({"spec": {"selector": selector}})).value.may_select(&blue);
        assert!(!selects(json!({"app": "green"})));
        assert!(selects(json!({"app": "blue", "pod-template-hash": "5d4"})));
        assert!(selects(json!({})));
    }

    #[test]
    fn port_is_found_by_name_or_number_and_never_guessed() {
        let ports = json!([{"name": "quic", "port": 443, "protocol": "UDP"}, {"name": "https", "port": 443}, {"name": "http", "port": 80}]);
        let service = project::<Service>(json!({"spec": {"ports": ports}})).value;
        let name = |wanted| service.port(wanted).map(|port| port.name.as_str());
        assert_eq!([name("443"), name("http"), name(""), name("81")], [Some("https"), Some("http"), None, None]);
    }

    #[test]
    fn load_balancer_takes_precedence_over_external_ips() {
        let spec = json!({"externalIPs": ["192.0.2.1"]});
        assert_eq!(project::<Service>(json!({"spec": spec})).value.ips, [IpAddr::from([192, 0, 2, 1])]);
        let status = json!({"loadBalancer": {"ingress": [{"hostname": "lb.example"}]}});
        let service = project::<Service>(json!({"spec": spec, "status": status})).value;
        assert_eq!((service.ips, service.hostnames), (vec![], vec!["lb.example".to_owned()]));
    }
}
