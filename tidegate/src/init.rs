//! `tidegate init`: writes a first fleet from flags, answers and Kubernetes clusters.

mod cron_jobs;
mod entry;
mod followers;
mod ingress;
mod kubernetes;
pub(crate) mod prices;
mod prompt;
mod survey;
mod template;

pub(crate) use template::{Cents, ORDER_PATH, PUBLIC_PATH};

use crate::args::Output;
use crate::args::init::{Init, country, port, region_name};
use crate::failure::Failure;
use crate::output::shell_word;
use crate::ui::{out, show};
use prices::{ECONOMICS_FILE, PRICE_FILE, SIGNALS_FILE};
use prompt::Prompt;
use serde_json::json;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use template::{Backends, Draft, HealthCheck, Region, Routing};
use tidegate_config::EXAMPLES;
use tidegate_domain::{Mode, Name, RegionName};

const FILE: &str = "fleet.yaml";
const SAMPLE_SERVICE: &str = "shop";
const SAMPLE_HEALTH_PATH: &str = "/healthz";
const SAMPLE_REGIONS: [(&str, &str); 3] =
    [("aws/eu-central-1", "DE"), ("gcp/europe-west4", "NL"), ("azure/northeurope", "IE")];
/// Failover needs two regions, and more than four would not fit in 30 lines.
const REGION_COUNT: RangeInclusive<usize> = 2..=4;
const FIRST_PORT: u16 = 10_000;
/// The edge's port in a fleet that does not run on this machine.
const HTTP_PORT: u16 = 80;
const OBSERVING_RULES: &str = "---
apiVersion: tidegate/v1
kind: Rules
name: rules
spec:
  mode: observe # `failover` acts on outages, and `full` also moves for cost and carbon
";

pub(crate) async fn init(output: Output, args: &Init) -> Result<u8, Failure> {
    check_unused(&args.dir)?;
    if let Some((name, files)) = EXAMPLES.iter().find(|(name, _)| args.example.as_deref() == Some(name)) {
        create(&args.dir, files)?;
        let dir = args.dir.to_string_lossy();
        return show(output, &json!({ "api_version": tidegate_api::VERSION, "dir": dir }), |_| {
            out!("Wrote the example {name} to {dir}. Check it:\n\n  tidegate config check {}", shell_word(&dir));
        });
    }
    let mut prompt = Prompt::new(args.yes)?;
    let draft = if args.from_kube_context.is_empty() {
        from_answers(args, &mut prompt)?
    } else {
        kubernetes::from_clusters(args, &mut prompt).await?
    };
    let is_local = matches!(draft.backends, Backends::Local);
    let port = match args.port {
        Some(port) => port,
        None if is_local => {
            let first_free = free_ports(FIRST_PORT, 1)?[0].to_string();
            prompt.ask("Port of the proxy", Some(&first_free), "--port", port)?
        }
        None => HTTP_PORT,
    };
    if args.observe && is_local {
        let fix = "name your clusters with --from-kube-context, or your machines with --address";
        return Err(Failure::usage("--observe needs a running application to watch", fix));
    }
    write_fleet(&args.dir, &draft, port, if args.observe { Mode::Observe } else { Mode::Full })?;
    let path = args.dir.join(FILE);
    show(output, &json!({ "api_version": tidegate_api::VERSION, "file": path.to_string_lossy() }), |_| {
        let regions: Vec<String> = draft.regions.iter().map(|r| format!("{} ({})", r.name, r.country)).collect();
        let dir = shell_word(&args.dir.display().to_string());
        out!("Wrote {}: service {} in {}.", path.display(), draft.service, regions.join(", "));
        if draft.has_prices {
            out!(
                "Its example prices are in {PRICE_FILE}, their feed in {SIGNALS_FILE}, and the cost model in {ECONOMICS_FILE}."
            );
        }
        if draft.has_prices && !is_local {
            out!("Copy the first two to each server, and start it with --signals FILE. Until then, list prices apply.");
        }
        match draft.backends {
            Backends::Local => {
                out!("\nCheck it, and run it on this machine:\n\n  tidegate config check {dir}\n  tidegate dev {dir}");
            }
            Backends::Machines(_) => {
                out!("\nList your backends in it, and write the machines' files:\n\n  tidegate generate systemd {dir}");
            }
            Backends::Pods { .. } => {
                out!("\nReview it, and write the Helm values:\n\n  tidegate generate helm {dir} --image REPOSITORY");
            }
        }
        if args.observe {
            out!("\nTidegate will only observe. Once it is installed, run `tidegate report observed`.");
        }
    })
}

/// Validates the fleet, and writes all of its files or none. `port` is that of the edge.
fn write_fleet(dir: &Path, draft: &Draft, port: u16, mode: Mode) -> Result<(), Failure> {
    // On loopback, each region needs one port for its backend and one for its prober.
    let is_local = matches!(draft.backends, Backends::Local);
    let region_ports = if is_local { free_ports(port + 1, 2 * draft.regions.len())? } else { Vec::new() };
    let mut text = draft.render(port, &region_ports);
    if mode == Mode::Observe {
        text.push_str(OBSERVING_RULES);
    }
    let mut files = vec![(FILE.to_owned(), text)];
    if draft.has_prices {
        files.push((ECONOMICS_FILE.to_owned(), prices::economics(draft)));
    }
    let loaded = tidegate_config::load_new_documents(files.clone());
    loaded.map_err(|errors| Failure::usage(format!("the fleet would be invalid:\n{errors}"), "nothing was written"))?;
    if draft.has_prices {
        files.push((SIGNALS_FILE.to_owned(), prices::signals(draft)));
        files.push((PRICE_FILE.to_owned(), prices::example_prices(draft)));
    }
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    create(dir, &files)
}

/// Writes the fleet of `init --prices` for these regions and their countries. The first region is the cheapest, but only
/// public requests may be served there.
pub(crate) fn write_demo_fleet(dir: &Path, sample_regions: &[(&str, &str)], port: u16) -> Result<(), Failure> {
    let mut regions = Vec::new();
    for (name, country) in sample_regions {
        let name = region_name(name).map_err(|why| Failure::new(why, ""))?;
        regions.push(Region { name, country: (*country).to_owned() });
    }
    let draft = Draft {
        service: Name::new(SAMPLE_SERVICE).map_err(|error| Failure::new(error.to_string(), ""))?,
        public_only: regions.first().map(|region| region.name.clone()),
        regions,
        check: HealthCheck::Http { path: SAMPLE_HEALTH_PATH.to_owned(), tls: false },
        routing: Routing::default(),
        trusted_hops: Vec::new(),
        backends: Backends::Local,
        has_prices: true,
    };
    write_fleet(dir, &draft, port, Mode::Full)
}

fn from_answers(args: &Init, prompt: &mut Prompt) -> Result<Draft, Failure> {
    let service = service(args, SAMPLE_SERVICE, prompt)?;
    let names = if args.region.is_empty() {
        let samples = SAMPLE_REGIONS.map(|(name, _)| name).join(", ");
        prompt.ask("Regions, the preferred one first", Some(&samples), "--region", region_list)?
    } else {
        check_regions(args.region.clone()).map_err(|why| Failure::usage(why, "correct --region"))?
    };
    let regions = countries(names, &SAMPLE_REGIONS, args, prompt)?;
    let path = prompt.ask("Path of the health check", Some(SAMPLE_HEALTH_PATH), "", http_path)?;
    let backends = if args.address.is_empty() { Backends::Local } else { machines(&args.address, regions.len())? };
    Ok(Draft {
        service,
        regions,
        check: HealthCheck::Http { path, tls: false },
        routing: Routing::default(),
        trusted_hops: args.trusted_hop.clone(),
        backends,
        has_prices: args.prices,
        public_only: None,
    })
}

fn machines(hosts: &[String], regions: usize) -> Result<Backends, Failure> {
    if hosts.len() != regions || hosts.iter().any(|host| host.parse::<Ipv4Addr>().is_err()) {
        let what = format!("--address must give an IPv4 address for each of the {regions} regions");
        return Err(Failure::usage(what, "list one machine per region, in the same order"));
    }
    Ok(Backends::Machines(hosts.to_vec()))
}

fn service(args: &Init, default: &str, prompt: &mut Prompt) -> Result<Name, Failure> {
    let parse = |text: &str| Name::new(text).map_err(|error| error.to_string());
    match &args.service {
        Some(name) => Ok(name.clone()),
        None => prompt.ask("Name of the service", Some(default), "--service NAME", parse),
    }
}

/// Finds each region's country. Residency depends on it, so only the regions in `known` have a default.
fn countries(
    names: Vec<RegionName>,
    known: &[(&str, &str)],
    args: &Init,
    prompt: &mut Prompt,
) -> Result<Vec<Region>, Failure> {
    for (region, code) in &args.country {
        if !names.contains(region) {
            let all: Vec<String> = names.iter().map(ToString::to_string).collect();
            let what = format!("--country names {region}, which is not one of the fleet's regions");
            return Err(Failure::usage(what, format!("use one of {}", all.join(", "))));
        }
        if args.country.iter().any(|(other_region, other_code)| other_region == region && other_code != code) {
            return Err(Failure::usage(format!("--country gives {region} two countries"), "keep one"));
        }
    }
    let find = |name: RegionName| {
        let default = known.iter().find(|(known, _)| *known == name.to_string()).map(|(_, code)| *code);
        let country = match args.country.iter().find(|(region, _)| *region == name) {
            Some((_, code)) => code.clone(),
            None => prompt.ask(&format!("Country of {name}"), default, &format!("--country {name}=CODE"), country)?,
        };
        if let Some(known) = name.known_country().filter(|known| *known != country) {
            let what = format!("{name} is in {known}, not in {country}");
            return Err(Failure::usage(what, format!("pass --country {name}={known}, or choose another region")));
        }
        Ok(Region { name, country })
    };
    names.into_iter().map(find).collect()
}

fn region_list(text: &str) -> Result<Vec<RegionName>, String> {
    let names = text.split([',', ';', ' ', '\t']).filter(|name| !name.is_empty());
    check_regions(names.map(region_name).collect::<Result<_, _>>()?)
}

fn check_regions(names: Vec<RegionName>) -> Result<Vec<RegionName>, String> {
    if let Some((_, name)) = names.iter().enumerate().find(|(i, name)| names[..*i].contains(name)) {
        return Err(format!("{name} is listed twice"));
    }
    if !REGION_COUNT.contains(&names.len()) {
        let (least, most) = REGION_COUNT.into_inner();
        return Err(format!("name {least} to {most} regions; you can add more to the file later"));
    }
    Ok(names)
}

fn http_path(text: &str) -> Result<String, String> {
    if text.starts_with('/') && tidegate_domain::HealthCheck::is_sendable(text) {
        return Ok(text.to_owned());
    }
    Err("write a path that starts with `/` and has no spaces".to_owned())
}

/// Skipping taken ports keeps the fleet from pointing at another program.
pub(crate) fn free_ports(first: u16, count: usize) -> Result<Vec<u16>, Failure> {
    let is_free = |at| TcpListener::bind(at).is_ok() && UdpSocket::bind(at).is_ok();
    let ports: Vec<u16> = (first..=u16::MAX).filter(|port| is_free((Ipv4Addr::LOCALHOST, *port))).take(count).collect();
    if ports.len() < count {
        return Err(Failure::new(format!("too few ports above {first} are free"), "pass a lower --port"));
    }
    Ok(ports)
}

/// Refuses a directory with files that would be read together with the new one.
fn check_unused(dir: &Path) -> Result<(), Failure> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(|error| unwritable(dir, &error))?,
    };
    let is_document = |name: &str| !name.starts_with('.') && (name.ends_with(".yaml") || name.ends_with(".yml"));
    match entries.flatten().find(|entry| is_document(&entry.file_name().to_string_lossy().to_lowercase())) {
        Some(entry) => {
            let what = format!("{} already exists; nothing was written", entry.path().display());
            Err(Failure::usage(what, "choose a new or empty directory"))
        }
        None => Ok(()),
    }
}

/// Writes all of the files or none, and replaces no file.
fn create(dir: &Path, files: &[(&str, &str)]) -> Result<(), Failure> {
    let mut created = Vec::new();
    for (name, text) in files {
        let path = dir.join(name);
        if let Err(error) = create_file(&path, text, &mut created) {
            for path in &created {
                let _ = fs::remove_file(path);
            }
            return Err(unwritable(&path, &error));
        }
    }
    Ok(())
}

/// Writes a new file. Its path is added to `created` as soon as it exists, even if writing to it then fails.
fn create_file(path: &Path, text: &str, created: &mut Vec<PathBuf>) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    let mut file = File::create_new(path)?;
    created.push(path.to_owned());
    file.write_all(text.as_bytes())
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("cannot write to {}: {error}", path.display()), "choose another directory")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Verb};
    use clap::Parser;

    fn answer(typed: &'static str) -> Result<Draft, Failure> {
        let Verb::Init(args) = Cli::parse_from(["tidegate", "init", "fleet"]).verb else { unreachable!() };
        from_answers(&args, &mut Prompt::reading(typed.as_bytes()))
    }

    #[test]
    fn invalid_answers_are_asked_again() {
        let typed = "My Shop\nnull\r\naws\naws/a aws/a\naws/a\naws/a, gcp/europe-west4\n\nUK\nno\n\nup\n/up?a=[1]#b\n";
        let text = answer(typed).unwrap().render(2000, &[2001, 2002, 2003, 2004]);
        let fleet = tidegate_config::load_documents(vec![(FILE.to_owned(), text)]).unwrap().fleet;
        let countries: Vec<&str> = fleet.regions.iter().map(|region| region.jurisdiction.as_str()).collect();
        assert_eq!((fleet.services[0].name.as_str(), countries), ("null", vec!["NO", "NL"]));
        let path = "/up?a=[1]#b".to_owned();
        assert_eq!(fleet.services[0].check.kind, tidegate_domain::CheckKind::Http { path, tls: false, host: None });
    }

    #[test]
    fn observing_fleet_loads_with_prices() {
        let mut draft = answer("\n\n\n\n\n\n").unwrap();
        draft.backends = Backends::Machines(["192.0.2.1", "192.0.2.2", "192.0.2.3"].map(str::to_owned).into());
        draft.has_prices = true;
        let dir = tempfile::tempdir().unwrap();
        write_fleet(dir.path(), &draft, HTTP_PORT, Mode::Observe).unwrap();
        let files =
            [FILE, ECONOMICS_FILE].map(|name| (name.to_owned(), fs::read_to_string(dir.path().join(name)).unwrap()));
        assert!(tidegate_config::load_documents(files.to_vec()).unwrap().fleet.is_observing());
    }

    #[test]
    fn end_of_input_is_an_error_and_not_a_default() {
        assert!(answer("shop\n").is_err_and(|failure| failure.message.contains("the input ended")));
    }
}
