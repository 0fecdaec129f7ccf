//! Building and validating target lists.

use crate::probe::{Assignment, ProbeList, build_target_list, skipped_peers};
use tidegate_domain::{
    AreaIx, CheckKind, CheckOptions, Edge, EdgeLocation, Endpoint, Fleet, HealthCheck, Jurisdiction, Listener, Millis,
    Name, Provider, ProviderApi, ProviderIx, PublicAddress, ReferenceHost, RegionIx, Revision, Service, ServiceIx,
    UserPath, Vantage,
};
use tidegate_proto::v1;

fn wire() -> v1::TargetList {
    let target = v1::Target {
        endpoint: "e0".to_owned(),
        host: "127.0.0.1".to_owned(),
        port: 80,
        assigned: true,
        check: Some(v1::Check {
            kind: Some(v1::check::Kind::Tcp(v1::TcpCheck {})),
            interval_ms: 500,
            timeout_ms: 1_000,
            unhealthy_after: 3,
            healthy_after: 2,
            user_path: None,
            options: None,
        }),
        sample: Vec::new(),
        tls: None,
    };
    v1::TargetList { format: 1, revision: vec![1; 32], targets: vec![target], ..Default::default() }
}

#[test]
fn bad_lists_are_refused_whole() {
    let refused = |change: fn(&mut v1::TargetList)| {
        let mut list = wire();
        change(&mut list);
        ProbeList::try_from(&list).unwrap_err().to_string()
    };
    assert!(refused(|l| l.format = 2).contains("format 2 must have a sweep"));
    assert!(refused(|l| l.format = 3).contains("format 3"));
    assert!(refused(|l| l.revision = vec![1; 8]).contains("8 bytes"));
    assert!(refused(|l| l.targets[0].port = 70_000).contains("bad port"));
    assert!(refused(|l| l.targets[0].check = None).contains("no check"));
    assert!(refused(|l| l.targets[0].check.as_mut().unwrap().interval_ms = 0).contains("interval"));
    for address in ["x", "[]:53"] {
        let references = vec![v1::ReferenceHost { address: address.to_owned(), ..Default::default() }];
        let error = ProbeList::try_from(&v1::TargetList { references, ..wire() }).unwrap_err();
        assert!(error.to_string().contains("host:port"), "{address}");
    }
    for host in ["", "a b", "a\r\nx: y"] {
        let mut list = wire();
        host.clone_into(&mut list.targets[0].host);
        assert!(ProbeList::try_from(&list).unwrap_err().to_string().contains("the host"), "{host:?}");
    }
    let path = |l: &mut v1::TargetList| {
        let http = v1::HttpCheck { path: "/a\r\nx: y".to_owned(), ..Default::default() };
        l.targets[0].check.as_mut().unwrap().kind = Some(v1::check::Kind::Http(http));
    };
    assert!(refused(path).contains("path"), "no header can be smuggled in");
    let service = |l: &mut v1::TargetList| {
        let grpc = v1::GrpcCheck { service: "a\r\nb".to_owned(), ..Default::default() };
        l.targets[0].check.as_mut().unwrap().kind = Some(v1::check::Kind::Grpc(grpc));
    };
    assert!(refused(service).contains("gRPC service"));
    let user_path = |change: fn(&mut v1::UserPath)| {
        let http = Some(v1::HttpCheck { path: "/ping".to_owned(), ..Default::default() });
        let (header_name, header_value) = ("x-class".to_owned(), "eu".to_owned());
        let mut user = v1::UserPath { http, header_name, header_value, interval_ms: 2_000, timeout_ms: 1_000 };
        change(&mut user);
        let mut list = wire();
        list.targets[0].check.as_mut().unwrap().user_path = Some(user);
        ProbeList::try_from(&list).map_or_else(|refused| refused.to_string(), |_| String::new())
    };
    assert_eq!(user_path(|_| ()), "");
    assert!(user_path(|u| u.http = None).contains("without a path"));
    assert!(user_path(|u| u.http.as_mut().unwrap().path = "/a b".to_owned()).contains("path"));
    assert!(user_path(|u| u.interval_ms = 0).contains("interval"));
    assert!(user_path(|u| u.header_value = "eu\r\nx: y".to_owned()).contains("header"), "header injection");
    assert!(user_path(|u| u.header_name = "host".to_owned()).contains("header"));
    assert!(user_path(|u| u.header_name = String::new()).contains("header"), "a value without a name");
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn service(service_name: &str, kind: CheckKind) -> Service {
    let (interval, timeout) = (Millis(500), Millis(400));
    let check = HealthCheck {
        kind,
        interval,
        timeout,
        unhealthy_after: 2,
        healthy_after: 3,
        user_path: None,
        options: CheckOptions::default(),
    };
    let listener =
        Listener { name: name("public"), address: "0.0.0.0".to_owned(), port: 8443, settings: Default::default() };
    let (domains, routes, classes) = (Vec::new(), Vec::new(), Vec::new());
    Service {
        name: name(service_name),
        listener,
        domains,
        routes,
        classes,
        unmatched: None,
        accepted_gaps: Vec::new(),
        upstream: Default::default(),
        jwt: None,
        check,
    }
}

/// Five regions with one endpoint each, checked by HTTP, HTTPS with a user path, TCP, gRPC and gRPC over TLS.
pub(super) fn fleet() -> Fleet {
    let http = |tls, host: Option<&str>| CheckKind::Http { path: "/up".to_owned(), tls, host: host.map(str::to_owned) };
    let grpc = |service: &str, host: Option<&str>| CheckKind::Grpc {
        service: service.to_owned(),
        tls: host.is_some(),
        host: host.map(str::to_owned),
    };
    let hosts = ["10.0.0.1", "one.example", "::1", "10.0.0.3", "four.example"];
    let endpoint = |(at, host): (usize, &str)| Endpoint {
        name: name(&format!("e{at}")),
        service: ServiceIx::from(at),
        region: RegionIx::from(at),
        host: host.to_owned(),
        port: 8000,
    };
    let mut named = service("named", http(true, Some("named.example")));
    named.check.user_path = Some(UserPath {
        path: "/ping".to_owned(),
        tls: true,
        host: Some("users.example".to_owned()),
        header: Some(("x-class".to_owned(), "eu".to_owned())),
        interval: Millis(2_000),
        timeout: Millis(1_000),
    });
    Fleet {
        revision: Revision([7; 32]),
        services: vec![
            service("plain", http(false, None)),
            named,
            service("tcp", CheckKind::Tcp),
            service("grpc", grpc("", None)),
            service("custom", grpc("a.B", Some("custom.example"))),
        ],
        endpoints: hosts.into_iter().enumerate().map(endpoint).collect(),
        vantages: vec![Vantage { name: name("v0"), region: RegionIx(0), gossip: "10.0.0.9:7946".to_owned() }],
        references: vec![ReferenceHost {
            name: name("r0"),
            address: "[2001:db8::1]:53".to_owned(),
            network: name("n0"),
        }],
        providers: vec![Provider { name: name("aws") }, Provider { name: name("gcp") }],
        apis: ["api.aws.example", "api.gcp.example"].iter().enumerate().map(|(i, host)| api(i, host)).collect(),
        ..Fleet::default()
    }
}

fn api(provider: usize, host: &str) -> ProviderApi {
    let kind = CheckKind::Http { path: "/ping".to_owned(), tls: true, host: None };
    let (interval, timeout) = (Millis(5_000), Millis(3_000));
    let check = HealthCheck {
        kind,
        interval,
        timeout,
        unhealthy_after: 3,
        healthy_after: 3,
        user_path: None,
        options: CheckOptions::default(),
    };
    ProviderApi { provider: ProviderIx::from(provider), host: host.to_owned(), port: 443, check }
}

#[test]
fn providers_apis_follow_the_endpoints() {
    let fleet = fleet();
    let assignment = Assignment { regions: vec![true], apis: vec![false, true] };
    let list = ProbeList::try_from(&build_target_list(&fleet, &assignment, &[], &Default::default())).unwrap();
    assert_eq!(list.targets.len(), fleet.targets());
    let apis = list.targets[fleet.endpoints.len()..].iter();
    let apis: Vec<_> = apis.map(|t| (t.endpoint.as_str(), t.host.as_str(), t.assigned)).collect();
    assert_eq!(apis, [("api/aws", "api.aws.example", false), ("api/gcp", "api.gcp.example", true)]);
    let sent = CheckKind::Http { path: "/ping".to_owned(), tls: true, host: Some("api.gcp.example".to_owned()) };
    assert_eq!(list.targets.last().unwrap().check.kind, sent);
}

#[test]
fn edges_follow_the_apis_and_every_vantage_probes_them() {
    let mut fleet = fleet();
    let kind = CheckKind::Http { path: "/.tidegate/alive/de".to_owned(), tls: true, host: None };
    let check = HealthCheck { kind, ..fleet.apis[0].check.clone() };
    let edge = |group: &str, location: Option<EdgeLocation>| Edge {
        group: name(group),
        area: AreaIx(0),
        jurisdiction: Jurisdiction::new("DE").unwrap(),
        region: None,
        public: location.map(|location| PublicAddress { location, port: 443, check: check.clone() }),
        demand: Vec::new(),
    };
    let addresses = vec!["192.0.2.10".parse().unwrap(), "2001:db8::10".parse().unwrap()];
    fleet.ingress.edges = vec![
        edge("de", Some(EdgeLocation::Addresses(addresses))),
        edge("inside", None),
        edge("nl", Some(EdgeLocation::Hostname("lb.example".to_owned()))),
    ];
    let wire = build_target_list(&fleet, &Assignment::default(), &[], &Default::default());
    let list = ProbeList::try_from(&wire).unwrap();
    assert_eq!(list.targets.len(), fleet.targets());
    let (others, edges) = list.targets.split_at(fleet.first_edge_target());
    assert!(others.iter().all(|target| !target.is_edge() && !target.assigned));
    assert!(edges.iter().all(|target| target.is_edge() && target.assigned && target.port == 443));
    let names: Vec<&str> = edges.iter().map(|target| target.endpoint.as_str()).collect();
    assert_eq!(names, ["edge/de/192.0.2.10", "edge/de/2001:db8::10", "edge/nl/lb.example"]);
    let hosts: Vec<&str> = edges.iter().map(|target| target.host.as_str()).collect();
    assert_eq!(hosts, ["192.0.2.10", "2001:db8::10", "lb.example"]);
}

#[test]
fn built_list_is_valid_and_matches_the_fleet() {
    let fleet = fleet();
    let assignment = Assignment { regions: vec![true, false], apis: vec![true] };
    let servers = ["10.0.0.8:7946".to_owned(), "no address".to_owned()];
    let wire = build_target_list(&fleet, &assignment, &servers, &Default::default());
    let list = ProbeList::try_from(&wire).unwrap();
    assert_eq!(list.revision, fleet.revision);
    let assigned: Vec<bool> = list.targets.iter().map(|t| t.assigned).collect();
    assert_eq!(assigned, [true, false, false, false, false, true, false]);
    for (target, endpoint) in list.targets.iter().zip(&fleet.endpoints) {
        assert_eq!((target.endpoint.as_str(), &target.host), (endpoint.name.as_str(), &endpoint.host));
        assert_eq!(target.port, endpoint.port);
        let mut declared = fleet.services[endpoint.service.at()].check.clone();
        if let CheckKind::Http { host: host @ None, .. } | CheckKind::Grpc { host: host @ None, .. } =
            &mut declared.kind
        {
            *host = Some(endpoint.host.clone());
        }
        assert_eq!(target.check, declared);
    }
    let reference = &list.references[0];
    assert_eq!((reference.host.as_str(), reference.port, reference.network.as_str()), ("2001:db8::1", 53, "n0"));
    assert_eq!(list.peers, ["10.0.0.9:7946".parse().unwrap(), "10.0.0.8:7946".parse().unwrap()]);
    assert_eq!(skipped_peers(&wire).collect::<Vec<_>>(), ["no address"]);
}
