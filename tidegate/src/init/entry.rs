//! Chooses the way by which proxies reach an application in a cluster, and a health check that fails when it is dead.
//!
//! An Ingress or HTTPRoute may authenticate users or limit their addresses, so requests go through its controller. A
//! cloud's own HTTP load balancer has no Service that proxies could use, and only the operator can decide to bypass it.

use super::ingress::{self, Rule};
use super::prompt::Prompt;
use super::survey::Survey;
use super::template::{Gateway, HealthCheck, Reach, Target};
use crate::args::init::{CheckChoice, Init, check_choice};
use crate::failure::Failure;

/// The Service in front of the application.
#[derive(Clone, Copy)]
pub(super) struct Exposed<'a> {
    pub(super) target: &'a Target,
    pub(super) has_load_balancer: bool,
}

/// The way by which requests reach the application in one cluster.
pub(super) struct Entry {
    pub(super) reach: Reach,
    /// The Ingress and HTTPRoute rules whose requests can come this way.
    pub(super) rules: Vec<Rule>,
}

impl Entry {
    pub(super) fn choose(
        survey: &Survey,
        exposed: Exposed<'_>,
        args: &Init,
        prompt: &mut Prompt,
    ) -> Result<Self, Failure> {
        let context = &survey.context;
        let Target { namespace, service, .. } = exposed.target;
        let mut rules = ingress::of_application(ingress::rules(survey, namespace), service);
        if !rules.is_empty() && !args.bypass_ingress {
            if let Some(gateway) = ingress::gateway(&rules, &survey.services) {
                warn_of_gateway(&gateway, &rules, context);
                return Ok(Self { reach: Reach::SharedGateway(gateway), rules });
            }
            let reason = format!("No Service in `{context}` has the address of the Ingress or HTTPRoute of {service}");
            confirm_bypass(&reason, prompt)?;
        } else if survey.has_unread_routes && !args.bypass_ingress {
            let reason = format!("{service} may have an Ingress or HTTPRoute in `{context}` that you may not list");
            confirm_bypass(&reason, prompt)?;
        }
        rules.retain(|rule| rule.service == *service);
        if exposed.has_load_balancer {
            return Ok(Self { reach: Reach::OwnService, rules });
        }
        eprintln!("warning: {service} has no load balancer in `{context}`, so proxies must reach its pods directly");
        Ok(Self { reach: Reach::Pods, rules })
    }

    /// Whether only the application can make `check` pass. Probes go the same way as requests, and a load balancer or
    /// gateway may accept a connection by itself.
    fn is_tested_by(&self, check: &HealthCheck, service: &str) -> bool {
        match (&self.reach, check) {
            (Reach::Pods, _) | (Reach::OwnService, HealthCheck::Http { .. } | HealthCheck::Grpc { .. }) => true,
            (Reach::SharedGateway(_), HealthCheck::Http { path, tls: false }) => {
                ingress::routes_probe(&self.rules, path, service)
            }
            (Reach::OwnService | Reach::SharedGateway(_), _) => false,
        }
    }
}

fn warn_of_gateway(gateway: &Gateway, rules: &[Rule], context: &str) {
    let Gateway { service, port, .. } = gateway;
    eprintln!("Probes go through {service} in `{context}` too, so it must pass the health check without a sign-in.");
    if rules.iter().any(|rule| rule.has_tls) {
        let fix = "if it redirects or refuses plain HTTP, change the gateway's `port` and set `upstream.tls`";
        eprintln!("warning: proxies use port {port} of {service} in `{context}`, which also serves TLS; {fix}");
    }
}

fn confirm_bypass(reason: &str, prompt: &mut Prompt) -> Result<(), Failure> {
    let question = format!("{reason}. Bypass it, and so its authentication, address lists and rewrites? (yes or no)");
    let is_yes = |answer: &str| match answer {
        "yes" => Ok(true),
        "no" => Ok(false),
        _ => Err("write yes or no".to_owned()),
    };
    if prompt.ask(&question, None, "--bypass-ingress", is_yes)? {
        return Ok(());
    }
    let next = "use an ingress controller that has a Service of the type LoadBalancer, and a user who may list it";
    Err(Failure::new("proxies would have no way to the application; nothing was written", next))
}

/// The operator's choice, or else the readiness probe or a TCP check if that tests the application in every cluster.
pub(super) fn health_check(
    target: &Target,
    probe: Option<&HealthCheck>,
    entries: &[Entry],
    args: &Init,
    prompt: &mut Prompt,
) -> Result<HealthCheck, Failure> {
    let service = &target.service;
    let tests_application = |check: &HealthCheck| entries.iter().all(|entry| entry.is_tested_by(check, service));
    let accept = |choice: CheckChoice| {
        let CheckChoice::Path(path) = choice else { return Ok(HealthCheck::Tcp) };
        let check = HealthCheck::Http { path, tls: false };
        if tests_application(&check) { Ok(check) } else { Err(format!("the gateway does not send it to {service}")) }
    };
    if let Some(choice) = &args.health_check {
        let refusal = |why| Failure::usage(format!("--health-check: {why}; nothing was written"), "name another path");
        return accept(choice.clone()).map_err(refusal);
    }
    let found = probe.cloned().unwrap_or(HealthCheck::Tcp);
    if tests_application(&found) {
        if probe.is_none() {
            eprintln!("warning: {service} has no usable readiness probe on its port, so it gets a TCP check");
        }
        return Ok(found);
    }
    let question = format!(
        "No readiness probe of {service} can be sent through its load balancer or gateway, which may pass a TCP check \
         while the application is dead. Path that answers 200 only while it works, or `tcp`"
    );
    prompt.ask(&question, None, "--health-check PATH", |answer| check_choice(answer).and_then(accept))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, Command, FromArgMatches};
    use serde_json::{Value, json};

    fn object<T: serde::de::DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    /// An application with its own load balancer, and an Ingress for `/app` whose controller may have no Service.
    fn survey(has_controller: bool) -> Survey {
        let status = json!({ "loadBalancer": { "ingress": [{ "hostname": "lb.example" }] } });
        let path = json!({ "path": "/app", "pathType": "Prefix", "backend": { "service": { "name": "web" } } });
        let spec = json!({ "rules": [{ "http": { "paths": [path] } }] });
        let ingress = json!({ "metadata": { "name": "shop", "namespace": "shop" }, "spec": spec, "status": status });
        let metadata = json!({ "name": "controller", "namespace": "ingress" });
        let controller = json!({ "metadata": metadata, "spec": { "ports": [{ "port": 80 }] }, "status": status });
        let services = if has_controller { vec![object(controller)] } else { Vec::new() };
        Survey { ingresses: vec![object(ingress)], services, ..Survey::default() }
    }

    fn http(path: &str) -> HealthCheck {
        HealthCheck::Http { path: path.to_owned(), tls: false }
    }

    /// Whether requests go through the gateway, and the check. `typed` is `None` without a terminal.
    fn draft(
        survey: &Survey,
        probe: Option<&HealthCheck>,
        flags: &[&str],
        typed: Option<&'static str>,
    ) -> Result<(bool, HealthCheck), String> {
        let matches = Init::augment_args(Command::new("init"))
            .get_matches_from(["init", "fleet", "--from-kube-context", "eks"].iter().chain(flags));
        let args = Init::from_arg_matches(&matches).unwrap();
        let mut prompt = typed.map_or_else(|| Prompt::new(true).unwrap(), |text| Prompt::reading(text.as_bytes()));
        let target = Target { namespace: "shop".into(), deployment: "web".into(), service: "web".into(), port: None };
        let exposed = Exposed { target: &target, has_load_balancer: true };
        let next_step = |failure: Failure| failure.next;
        let entry = Entry::choose(survey, exposed, &args, &mut prompt).map_err(next_step)?;
        let uses_gateway = matches!(entry.reach, Reach::SharedGateway(_));
        let check = health_check(&target, probe, &[entry], &args, &mut prompt).map_err(next_step)?;
        Ok((uses_gateway, check))
    }

    #[test]
    fn ingress_is_bypassed_only_on_the_operators_word() {
        let ready = http("/app/ready");
        let probe = Some(&ready);
        let direct = Ok((false, http("/app/ready")));
        assert_eq!(draft(&survey(true), probe, &[], None), Ok((true, http("/app/ready"))));
        assert_eq!(draft(&survey(true), probe, &["--bypass-ingress"], None), direct);
        assert_eq!(draft(&survey(false), probe, &[], None), Err("pass --bypass-ingress".to_owned()));
        assert_eq!(draft(&survey(false), probe, &[], Some("\nyes\n")), direct);
        assert!(draft(&survey(false), probe, &[], Some("no\n")).is_err());
        let unread = Survey { has_unread_routes: true, ..Survey::default() };
        assert_eq!(draft(&unread, probe, &[], None), Err("pass --bypass-ingress".to_owned()));
    }

    #[test]
    fn check_that_a_dead_application_could_pass_is_written_only_on_the_operators_word() {
        let asks = Err("pass --health-check PATH".to_owned());
        for probe in [None, Some(HealthCheck::Tcp), Some(http("/ready"))] {
            assert_eq!(draft(&survey(true), probe.as_ref(), &[], None), asks);
        }
        assert_eq!(draft(&Survey::default(), None, &[], None), asks);
        assert_eq!(draft(&survey(true), None, &[], Some("/ready\n/app/up\n")), Ok((true, http("/app/up"))));
        assert_eq!(draft(&survey(true), None, &["--health-check", "tcp"], None), Ok((true, HealthCheck::Tcp)));
        assert_eq!(
            draft(&survey(true), None, &["--health-check", "/ready"], None),
            Err("name another path".to_owned())
        );
    }
}
