//! Writes the text of a first fleet.

use std::fmt;
use tidegate_config::TARIFF_EDITION;
use tidegate_domain::{IpNet, Name, RegionName, Scaler};

const LINE_MAX: usize = 120;
/// The gossip port of a prober that has an address of its own.
const GOSSIP_PORT: u16 = 7946;
/// The paths of the default and the public class, in a fleet with a region for public requests only.
pub(crate) const ORDER_PATH: &str = "/orders";
pub(crate) const PUBLIC_PATH: &str = "/catalog";

pub(super) struct Draft {
    pub(super) service: Name,
    /// In order of preference.
    pub(super) regions: Vec<Region>,
    pub(super) check: HealthCheck,
    pub(super) routing: Routing,
    /// The gateways in front of the proxies.
    pub(super) trusted_hops: Vec<IpNet>,
    pub(super) backends: Backends,
    pub(super) has_prices: bool,
    /// A region whose country the default class forbids. A second class, for [`PUBLIC_PATH`], may be served there.
    pub(super) public_only: Option<RegionName>,
}

pub(super) struct Region {
    pub(super) name: RegionName,
    pub(super) country: String,
}

/// An example price. It is shown in dollars, without the sign.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cents(pub(crate) usize);

impl Cents {
    /// $0.20, $0.30 and so on, so that the regions fill in order of preference.
    pub(crate) fn example(rank: usize) -> Self {
        Self(20 + 10 * rank)
    }
}

impl fmt::Display for Cents {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{:02}", self.0 / 100, self.0 % 100)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HealthCheck {
    Tcp,
    Http { path: String, tls: bool },
    Grpc { service: Option<String> },
}

/// The requests that the service accepts. An empty list accepts all.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Routing {
    pub(super) domains: Vec<String>,
    pub(super) paths: Vec<PathMatch>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PathMatch {
    Exact(String),
    Prefix(String),
}

pub(super) enum Backends {
    /// One endpoint on loopback for each region.
    Local,
    /// The address of one machine in each region.
    Machines(Vec<String>),
    Pods {
        clusters: Vec<Cluster>,
        application: Application,
    },
}

pub(super) struct Application {
    pub(super) target: Target,
    /// `None` if Tidegate is only to route.
    pub(super) scaler: Option<Scaler>,
    pub(super) followers: Vec<Follower>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Follower {
    pub(super) name: String,
    pub(super) size: FollowerSize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FollowerSize {
    /// `ratio` is its pods for each pod of the target, in thousandths.
    Scaled { ratio: u64, scaler: Scaler },
    /// Nothing shows that more pods would be safe.
    Fixed,
    /// It seems to keep data in its cluster.
    LocalData { is_stateful_set: bool },
}

/// How proxies reach the pods of a cluster.
#[derive(Clone)]
pub(super) enum Reach {
    Pods,
    OwnService,
    SharedGateway(Gateway),
}

/// The Service of an ingress controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gateway {
    pub(super) namespace: String,
    pub(super) service: String,
    pub(super) port: i32,
}

pub(super) struct Cluster {
    pub(super) name: String,
    pub(super) region: RegionName,
    /// The host at which the other clusters reach its prober.
    pub(super) address: String,
    pub(super) pods_max: u32,
    pub(super) node_autoscaling: bool,
    pub(super) reach: Reach,
    /// The workload's present replicas.
    pub(super) replicas: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) namespace: String,
    pub(super) deployment: String,
    pub(super) service: String,
    /// Set only if the Service has several ports.
    pub(super) port: Option<i32>,
}

impl Draft {
    /// A fleet on loopback needs two `ports` for each region: first those of the backends, then those of the probers.
    pub(super) fn render(&self, listener: u16, ports: &[u16]) -> String {
        let is_local = matches!(self.backends, Backends::Local);
        let name = scalar(self.service.as_str());
        let providers = list(self.regions.iter().map(|region| region.name.provider.as_str()));
        let heading = if is_local {
            "# Check this fleet with `tidegate config check .` and run it on this machine with `tidegate dev .`"
        } else {
            "# Check this fleet with `tidegate config check .`"
        };
        let mut lines: Vec<String> = vec![
            heading.into(),
            "apiVersion: tidegate/v1".into(),
            "kind: Fleet".into(),
            format!("name: {name}"),
            "spec:".into(),
            format!("  providers: {providers}"),
            "  areas: { main: { rings: [[main]] } } # regions in one area count as equally near".into(),
            "  regions: # the cheapest healthy region is filled first; costs are examples; an estimated capacity sheds nothing".into(),
        ];
        lines.extend(self.regions.iter().enumerate().map(|(rank, Region { name, country })| {
            let country = scalar(country);
            let cost = format!("${}", Cents::example(rank));
            let capacity = "capacity: 1000 rps, estimated: true";
            let keys = format!("jurisdiction: {country}, area: main, {capacity}, costPerMillion: {cost}");
            let line = format!("    {name}: {{ {keys} }}");
            if line.len() <= LINE_MAX { line } else { format!("    {name}: {{{keys}}}") }
        }));
        lines.push("  vantages: # one health-prober each; they vote on which regions are down".into());
        lines.extend(self.vantages(ports));
        lines.extend(self.client_groups());
        let address = if is_local { "127.0.0.1" } else { "0.0.0.0" };
        if !self.has_prices {
            lines.push(format!(
                "  economics: {{ tariffs: {TARIFF_EDITION}, paybackWindow: 24h }} # applies once you add prices"
            ));
        }
        let hops: Vec<String> = self.trusted_hops.iter().map(|range| scalar(&range.to_string())).collect();
        let keys = format!("name: public, address: {address}, port: {listener}, trustedHops: [{}]", hops.join(", "));
        lines.extend([
            "  services:".into(),
            format!("    {name}:"),
            format!("      listener: {{ {keys} }} # hops are gateways in front"),
        ]);
        lines.extend(self.routing.render());
        lines.push(format!("      healthCheck: {{ {} }}", self.check.render()));
        lines.extend(self.classes());
        match &self.backends {
            Backends::Local => {
                lines.push("      endpoints: # `dev` starts a sample backend wherever nothing listens".into());
                lines.extend(self.regions.iter().zip(ports).map(|(region, port)| {
                    format!("        - {{ region: {}, host: 127.0.0.1, port: {port} }}", region.name)
                }));
            }
            Backends::Machines(hosts) => {
                lines.push("      endpoints: # examples; list your backends".into());
                lines.extend(self.regions.iter().zip(hosts).map(|(region, host)| {
                    format!("        - {{ region: {}, host: {}, port: 8080 }}", region.name, scalar(host))
                }));
            }
            Backends::Pods { clusters, application } => {
                lines.push("  clusters: # one cluster-agent each".into());
                lines.extend(clusters.iter().map(Cluster::render));
                lines.extend(application.render(&self.service, clusters));
            }
        }
        lines.join("\n") + "\n"
    }

    /// Whether the fleet is for trying prices on this machine, with a fast clock.
    pub(super) fn is_rehearsal(&self) -> bool {
        self.has_prices && matches!(self.backends, Backends::Local)
    }

    fn permitted_regions(&self) -> impl Iterator<Item = &Region> {
        self.regions.iter().filter(|region| Some(&region.name) != self.public_only.as_ref())
    }

    fn classes(&self) -> Vec<String> {
        let countries = list(self.permitted_regions().map(|region| region.country.as_str()));
        // A class without load costs nothing anywhere, so no price would move it.
        let demand = if self.is_rehearsal() { ", demand: { edge: 100 rps }" } else { "" };
        let default = format!("name: default, permitted: {countries}{demand}");
        if self.public_only.is_none() {
            return vec![format!("      classes: [{{ {default} }}] # no other country may serve it")];
        }
        vec![
            "      unmatched: default".to_owned(),
            "      classes:".to_owned(),
            format!("        - {{ {default}, match: {{ pathPrefix: {ORDER_PATH} }} }}"),
            format!("        - {{ name: public, permitted: [anywhere], match: {{ pathPrefix: {PUBLIC_PATH} }} }}"),
        ]
    }

    /// A cluster's vantage has the cluster's name, by which `generate helm` knows where to install it.
    fn vantages(&self, ports: &[u16]) -> Vec<String> {
        let line = |name: &str, region: &RegionName, host: &str, port: u16| {
            format!("    {}: {{ region: {region}, gossip: \"{host}:{port}\" }}", scalar(name))
        };
        let numbered =
            self.regions.iter().zip(1..).map(|(region, number): (_, u32)| (format!("prober-{number}"), region));
        match &self.backends {
            Backends::Local => {
                let with_ports = numbered.zip(&ports[self.regions.len()..]);
                with_ports.map(|((name, region), port)| line(&name, &region.name, "127.0.0.1", *port)).collect()
            }
            Backends::Machines(hosts) => {
                numbered.zip(hosts).map(|((name, region), host)| line(&name, &region.name, host, GOSSIP_PORT)).collect()
            }
            Backends::Pods { clusters, .. } => clusters
                .iter()
                .map(|cluster| line(&cluster.name, &cluster.region, &cluster.address, GOSSIP_PORT))
                .collect(),
        }
    }

    fn client_groups(&self) -> Vec<String> {
        let line = |name: &str, region: &Region| {
            format!("    {}: {{ area: main, jurisdiction: {} }}", scalar(name), scalar(&region.country))
        };
        let Backends::Pods { clusters, .. } = &self.backends else {
            let heading = "  clientGroups: # proxies by location; this one is placed in the first region's country";
            let home = self.permitted_regions().next().unwrap_or(&self.regions[0]);
            return vec![heading.into(), line("edge", home)];
        };
        let mut lines = vec!["  clientGroups: # the proxies in each cluster".to_owned()];
        for cluster in clusters {
            let region = self.regions.iter().find(|region| region.name == cluster.region);
            let Some(Region { name, country }) = region else { continue };
            let keys = format!("area: main, jurisdiction: {}, region: {name}", scalar(country));
            lines.push(format!("    {}: {{ {keys} }}", scalar(&cluster.name)));
        }
        lines
    }
}

impl Routing {
    fn render(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.domains.is_empty() {
            let domains: Vec<String> = self.domains.iter().map(|domain| scalar(domain)).collect();
            lines.extend(wrapped_list("domains", &domains));
        }
        if !self.paths.is_empty() {
            let routes: Vec<String> = self.paths.iter().map(PathMatch::render).collect();
            lines.extend(wrapped_list("routes", &routes));
        }
        lines
    }
}

impl PathMatch {
    pub(super) fn everything() -> Self {
        Self::Prefix("/".to_owned())
    }

    pub(super) fn text(&self) -> &str {
        match self {
            Self::Exact(text) | Self::Prefix(text) => text,
        }
    }

    /// Whether this matches every request that `other` does.
    pub(super) fn covers(&self, other: &Self) -> bool {
        match self {
            Self::Exact(_) => self == other,
            Self::Prefix(prefix) => other.text().starts_with(prefix.as_str()),
        }
    }

    fn render(&self) -> String {
        match self {
            Self::Exact(path) => format!("{{ path: {} }}", scalar(path)),
            Self::Prefix(prefix) => format!("{{ prefix: {} }}", scalar(prefix)),
        }
    }
}

impl HealthCheck {
    fn render(&self) -> String {
        match self {
            Self::Tcp => "tcp: {}".to_owned(),
            Self::Http { path, tls } => {
                format!("http: {{ path: {}{} }}", scalar(path), if *tls { ", tls: true" } else { "" })
            }
            Self::Grpc { service: None } => "grpc: {}".to_owned(),
            Self::Grpc { service: Some(service) } => format!("grpc: {{ service: {} }}", scalar(service)),
        }
    }
}

impl Cluster {
    fn render(&self) -> String {
        let Self { region, pods_max, .. } = self;
        let name = scalar(&self.name);
        let reach = match &self.reach {
            Reach::Pods => "reach: pods".to_owned(),
            Reach::OwnService => "reach: gateway".to_owned(),
            Reach::SharedGateway(Gateway { namespace, service, port }) => {
                format!("gateway: {{ namespace: {}, service: {}, port: {port} }}", scalar(namespace), scalar(service))
            }
        };
        let autoscaling = if self.node_autoscaling { ", nodeAutoscaling: true" } else { "" };
        format!("    {name}: {{ region: {region}, podsMax: {pods_max}{autoscaling}, {reach} }}")
    }
}

impl Target {
    fn render(&self) -> String {
        let namespace = scalar(&self.namespace);
        let deployment = scalar(&self.deployment);
        let service = scalar(&self.service);
        let port = self.port.map(|port| format!(", port: {port}")).unwrap_or_default();
        format!("target: {{ namespace: {namespace}, deployment: {deployment}, service: {service}{port} }}")
    }
}

impl Application {
    fn render(&self, owner: &Name, clusters: &[Cluster]) -> Vec<String> {
        let hint = if self.scaler.is_some() { "" } else { "; add `scaledBy` to move pods" };
        let heading =
            format!("  placements: # set perPod to what one pod serves; it sheds nothing while it is estimated{hint}");
        let target = self.target.render();
        let mut more = Vec::new();
        more.extend(self.scaler.map(|scaler| format!("      scaledBy: {}", scaler.as_str())));
        if !self.followers.is_empty() {
            // Followers would inherit a minimum. Without one, every workload keeps its own present pods.
            let followers: Vec<String> = self.followers.iter().map(|follower| follower.render(self.scaler)).collect();
            more.extend(wrapped_list("followers", &followers));
        } else if !matches!(self.scaler, Some(Scaler::Hpa | Scaler::Keda)) {
            more.extend(minimum(clusters).map(|minimum| format!("      {minimum}")));
        }
        let line = format!("    {owner}/default: {{ {target}, perPod: 50 rps, estimated: true }}");
        if more.is_empty() && line.len() <= LINE_MAX {
            return vec![heading, line];
        }
        let mut lines =
            vec![heading, format!("    {owner}/default:"), format!("      {target}"), "      perPod: 50 rps".into()];
        lines.push("      estimated: true".into());
        lines.extend(more);
        lines
    }
}

impl Follower {
    /// The ratio of one pod for each pod.
    pub(super) const ONE: u64 = 1_000;

    /// Leaves out what is the default, which for the scaler is the target's.
    fn render(&self, target_scaler: Option<Scaler>) -> String {
        let name = scalar(&self.name);
        let (ratio, scaler) = match self.size {
            FollowerSize::Scaled { ratio, scaler } => (ratio, scaler),
            FollowerSize::Fixed => return format!("{{ deployment: {name}, fixed: true }}"),
            FollowerSize::LocalData { is_stateful_set: false } => {
                return format!("{{ deployment: {name}, data: local }}");
            }
            FollowerSize::LocalData { is_stateful_set: true } => {
                return format!("{{ statefulSet: {name}, data: local }}");
            }
        };
        let mut keys = vec![format!("deployment: {name}")];
        if ratio != Self::ONE {
            let decimal = format!("{}.{:03}", ratio / Self::ONE, ratio % Self::ONE);
            keys.push(format!("ratio: {}", decimal.trim_end_matches('0').trim_end_matches('.')));
        }
        if target_scaler.is_some_and(|of_target| of_target != scaler) {
            keys.push(format!("scaledBy: {}", scaler.as_str()));
        }
        format!("{{ {} }}", keys.join(", "))
    }
}

/// A key of a service or placement whose value is a list, with as many items on each line as fit.
fn wrapped_list(key: &str, items: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = format!("      {key}: [");
    for (i, item) in items.iter().enumerate() {
        if i > 0 {
            line.push(',');
            // The item needs a space before it, and a comma or bracket after it.
            if line.len() + item.len() + 2 > LINE_MAX {
                lines.push(std::mem::replace(&mut line, " ".repeat(7)));
            }
            line.push(' ');
        }
        line.push_str(item);
    }
    lines.push(line + "]");
    lines
}

/// The line of a Placement that keeps the present replicas, unless there are none.
fn minimum(clusters: &[Cluster]) -> Option<String> {
    let most = clusters.iter().map(|cluster| cluster.replicas).max().filter(|most| *most > 0)?;
    if clusters.iter().all(|cluster| cluster.replicas == most && most <= cluster.pods_max) {
        return Some(format!("minReplicas: {most} # as today; lower it once all traffic comes through Tidegate"));
    }
    // One number for all clusters would add pods to some of them, or let others shrink.
    let counts: Vec<String> =
        clusters.iter().map(|cluster| format!("{}: {}", cluster.name, cluster.replicas)).collect();
    Some(format!("# without minReplicas, each cluster keeps at least its present pods ({})", counts.join(", ")))
}

/// A YAML list without repeated items.
fn list<'a>(items: impl Iterator<Item = &'a str>) -> String {
    let mut distinct = Vec::new();
    for item in items.map(scalar) {
        if !distinct.contains(&item) {
            distinct.push(item);
        }
    }
    format!("[{}]", distinct.join(", "))
}

/// Quotes text that a YAML parser could read as anything else, such as Norway's code.
fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
        && !["null", "true", "false", "yes", "no", "on", "off", "y", "n"].contains(&&*text.to_ascii_lowercase());
    if is_plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn present_replicas_are_the_minimum_only_if_all_clusters_have_them() {
        let line = |counts: [u32; 2]| {
            let region = RegionName::new("aws/a").unwrap();
            let cluster = |replicas| Cluster {
                name: "a".into(),
                region: region.clone(),
                address: "a.example".into(),
                pods_max: 10,
                node_autoscaling: false,
                reach: Reach::OwnService,
                replicas,
            };
            minimum(&counts.map(cluster))
        };
        assert!(line([4, 4]).unwrap().starts_with("minReplicas: 4 #"));
        assert!(line([4, 0]).unwrap().ends_with("its present pods (a: 4, a: 0)"));
        assert!(line([11, 11]).unwrap().starts_with('#'));
        assert_eq!(line([0, 0]), None);
    }

    #[test]
    fn twelve_deployments_behind_an_ingress_load_and_fit_in_forty_lines() {
        let regions = [("aws/eu-central-1", "DE"), ("gcp/europe-west4", "NL")]
            .map(|(name, country)| Region { name: RegionName::new(name).unwrap(), country: country.into() });
        let gateway = Gateway { namespace: "ingress".into(), service: "controller".into(), port: 80 };
        let cluster = |region: &Region| Cluster {
            name: region.name.provider.to_string(),
            region: region.name.clone(),
            address: format!("{}.tidegate.internal", region.name.provider),
            pods_max: 1_000,
            node_autoscaling: true,
            reach: Reach::SharedGateway(gateway.clone()),
            replicas: 3,
        };
        let clusters: Vec<Cluster> = regions.iter().map(cluster).collect();
        let follower = |i: u64| Follower {
            name: format!("recommendation-{i}"),
            size: FollowerSize::Scaled { ratio: i * 250, scaler: Scaler::Tidegate },
        };
        let application = Application {
            target: Target { namespace: "shop".into(), deployment: "web".into(), service: "web".into(), port: None },
            scaler: Some(Scaler::Tidegate),
            followers: (1..=11).map(follower).collect(),
        };
        let domains = vec!["shop.example".into(), "*.shop.example".into()];
        let draft = Draft {
            service: Name::new("web").unwrap(),
            regions: regions.into(),
            check: HealthCheck::Tcp,
            routing: Routing { domains, paths: vec![PathMatch::Exact("/up".into()), PathMatch::Prefix("/app".into())] },
            trusted_hops: vec!["10.0.9.0/24".parse().unwrap(), "::1/128".parse().unwrap()],
            backends: Backends::Pods { clusters, application },
            has_prices: false,
            public_only: None,
        };
        let text = draft.render(80, &[]);
        assert!(text.lines().count() <= 40 && !text.contains("127.0.0.1"), "{text}");
        assert!(
            text.contains("-1, ratio: 0.25 }") && text.contains("-4 }") && text.contains("-8, ratio: 2 }"),
            "{text}"
        );
        let fleet = tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text)]).unwrap().fleet;
        assert_eq!(fleet.kubernetes.placements.iter().filter(|placement| placement.is_follower()).count(), 11);
        assert!(fleet.kubernetes.clusters.iter().all(|cluster| cluster.node_autoscaling));
        assert_eq!(fleet.services[0].routes.len(), 2);
        assert_eq!(fleet.services[0].listener.settings.trusted_hops.as_ref().unwrap().ranges, draft.trusted_hops);
    }
}
