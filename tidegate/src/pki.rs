//! `pki`: certificate commands for operators without their own PKI. `tidegate-identity` creates the certificates; this
//! file prints results and next steps.

use crate::args::Output;
use crate::args::pki::{CaRotationStep as StepArg, PkiIssue, PkiVerb};
use crate::failure::Failure;
use crate::output::shell_word;
use crate::ui::{lines, out, show};
use serde::Serialize;
use std::path::{Path, PathBuf};
use tidegate_identity::ca::{CA, CA_KEY, CaRotationStep, CertificateAuthority, issued};
use tidegate_identity::{Certificate, ComponentId, ComponentRole, day};

/// JSON output listing the certificates written.
#[derive(Serialize)]
struct Written {
    api_version: &'static str,
    certificates: Vec<Line>,
}

#[derive(Serialize)]
struct Line {
    file: String,
    id: String,
    hosts: Vec<String>,
    /// Expiry time, in Unix milliseconds.
    ends_ms: i64,
}

fn line(file: &Path, certificate: &Certificate) -> Line {
    let id = certificate.display_name().to_owned();
    let hosts = certificate.hosts.clone();
    Line { file: file.display().to_string(), id, hosts, ends_ms: certificate.not_after * 1_000 }
}

fn print(out: Output, certificates: Vec<Line>) -> Result<u8, Failure> {
    show(out, &Written { api_version: tidegate_api::VERSION, certificates }, |written| {
        for Line { file, id, hosts, ends_ms } in &written.certificates {
            let hosts = if hosts.is_empty() { String::new() } else { format!(", for {}", hosts.join(", ")) };
            out!("{file}: {id}{hosts}, until {}", day(ends_ms / 1_000));
        }
    })
}

fn now() -> i64 {
    crate::ui::now_ms() / 1_000
}

/// Warns when the CA's expiry shortens a certificate, because renewing it will not help.
fn warn_if_capped_by_ca(issuer: &CertificateAuthority, new_certificate: &Certificate) {
    if issuer.is_capped_by_ca(new_certificate) {
        let next = "start a CA rotation with `tidegate pki rotate --ca add`";
        eprintln!("no certificate can outlast its CA, which expires on {}: {next}", day(new_certificate.not_after));
    }
}

pub(crate) fn pki(out: Output, verb: &PkiVerb) -> Result<u8, Failure> {
    match verb {
        PkiVerb::Init { dir, trust_domain, days } => init(out, dir, trust_domain, *days)?,
        PkiVerb::Issue(args) => issue(out, args)?,
        PkiVerb::Rotate { ca_step: Some(step), dir, .. } => rotate_ca(out, *step, dir)?,
        PkiVerb::Rotate { file, all, dir, days, .. } => rotate(out, dir, file, *all, *days)?,
    }
    Ok(0)
}

fn init(out: Output, dir: &Path, domain: &str, days: u32) -> Result<(), Failure> {
    let issuer = CertificateAuthority::init(dir, domain, now(), days)?;
    print(out, vec![line(&dir.join(CA), issuer.signing_certificate())])?;
    if is_for_etcd(&issuer) {
        let dir = shell_word(&dir.to_string_lossy());
        eprintln!(
            "This CA is for etcd. Keep {CA_KEY} off the servers, with an offline backup.\nnext, for each member and each \
             server:\n  tidegate pki issue server m1 --dir {dir} --san 10.0.1.5\n  \
             tidegate pki issue server server-1 --dir {dir}"
        );
        return Ok(());
    }
    let ca = dir.join(CA);
    let key = dir.join(CA_KEY);
    eprintln!(
        "Copy {} to every component.\n{} stays here. Anyone with it can impersonate any component, so keep {} off the servers, \
         with an offline backup.\nnext, for each component:\n  \
         tidegate pki issue server server-1 --san 10.0.0.1\n  \
         tidegate pki issue prober aws-1\n  \
         tidegate pki issue edge edge-de",
        ca.display(),
        key.display(),
        dir.display()
    );
    Ok(())
}

fn issue(out: Output, args: &PkiIssue) -> Result<(), Failure> {
    let component = ComponentId::new(args.role, &args.name).map_err(|error| Failure::usage(error.to_string(), ""))?;
    if !component.role.accepts_connections() && !args.san.is_empty() {
        return Err(Failure::usage(
            "--san is only for servers and agents: other components are not checked by host name",
            "omit --san",
        ));
    }
    let issuer = CertificateAuthority::open(&args.dir)?;
    let mut hosts = args.san.clone();
    if component.role.accepts_connections() {
        let loopback = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
        hosts.extend(loopback.into_iter().filter(|host| !args.san.contains(host)));
    }
    let file = args.out.clone().unwrap_or_else(|| args.dir.join(format!("{}.pem", component.name)));
    let new_certificate = issuer.issue(&component, &hosts, now(), args.days, &file)?;
    print(out, vec![line(&file, &new_certificate)])?;
    warn_if_capped_by_ca(&issuer, &new_certificate);
    if is_for_etcd(&issuer) {
        print_etcd_steps(args);
        return Ok(());
    }
    if component.role.accepts_connections() && args.san.is_empty() {
        eprintln!("valid only for localhost: to reach it from other hosts, pass `--san` with the address they use");
    }
    let name = file.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned());
    let files = format!("--tls-cert /etc/tidegate/{name} --tls-ca /etc/tidegate/{CA}");
    let start = match component.role {
        ComponentRole::Server => format!("xds-server {files} ..."),
        ComponentRole::Agent => format!("replica-agent run --config FILE {files} ..."),
        ComponentRole::Cluster => format!("cluster-agent --cluster NAME --server https://HOST:8401 {files} ..."),
        ComponentRole::Prober => {
            format!("health-prober --name {} {files} --server https://HOST:8401 ...", component.name)
        }
        ComponentRole::Dns => {
            format!("dns-server --name {} {files} --server https://HOST:8401 --listen ADDRESS:53 ...", component.name)
        }
        ComponentRole::Edge => format!(
            "edge-proxy --group {0} {files} --server https://HOST:8401 ...\n  \
             or, for an Envoy: tidegate bootstrap envoy --group {0} {files} --node NODE --xds HOST:8401 > envoy.json",
            component.name
        ),
        ComponentRole::Operator => format!(
            "tidegate {files} --server https://HOST:8400 status\n  \
             to use it without a token, add this line to the server's token file (viewer, operator or admin):\n  \
             {} operator - {}",
            component.name,
            tidegate_api::tokens::CERTIFICATE
        ),
    };
    let start = lines(start.lines());
    eprintln!(
        "next: copy it and {} to the host, with mode 0600 and owned by the program's user, then run:\n  {start}",
        args.dir.join(CA).display()
    );
    Ok(())
}

/// Whether the CA is the separate one for etcd, which the manual and `generate` give a trust domain under `store.`.
fn is_for_etcd(issuer: &CertificateAuthority) -> bool {
    issuer.domain().starts_with("store.")
}

/// A certificate with host names is an etcd member's. One without is the client certificate of a server.
fn print_etcd_steps(args: &PkiIssue) {
    let name = if args.san.is_empty() { "store.pem" } else { "member.pem" };
    eprintln!(
        "next: copy it to /etc/tidegate/{name} and {} to /etc/tidegate/store-ca.pem, with mode 0600 and owner tidegate.",
        args.dir.join(CA).display()
    );
    if args.san.is_empty() {
        eprintln!(
            "Then give xds-server these flags:\n  --store-ca /etc/tidegate/store-ca.pem --store-cert /etc/tidegate/{name} \
             --store-key /etc/tidegate/{name}\nFor an etcd member, issue a certificate with `--san` and its address."
        );
    } else {
        eprintln!("Then write /etc/tidegate/etcd.env, and run:\n  systemctl enable --now tidegate-etcd");
    }
}

/// Whether less than a third of its lifetime is left.
fn is_due(certificate: &Certificate, now: i64) -> bool {
    (certificate.not_after - now) * 3 < certificate.not_after - certificate.not_before
}

fn rotate(out: Output, dir: &Path, files: &[PathBuf], all: bool, days: Option<u32>) -> Result<(), Failure> {
    let issuer = CertificateAuthority::open(dir)?;
    let now = now();
    let found = if files.is_empty() {
        issuer.issued()
    } else {
        files.iter().map(|file| Ok((file.clone(), issued(file)?))).collect::<Result<Vec<_>, Failure>>()?
    };
    let renew_all = all || !files.is_empty();
    let mut renewed = Vec::new();
    let mut not_due = Vec::new();
    let mut last_renewed = None;
    for (file, certificate) in &found {
        if !renew_all && !is_due(certificate, now) {
            not_due.push((file, certificate));
            continue;
        }
        let new_certificate = issuer.renew(file, now, days)?;
        renewed.push(line(file, &new_certificate));
        last_renewed = Some(new_certificate);
    }
    print(out, renewed)?;
    if let Some(new_certificate) = &last_renewed {
        warn_if_capped_by_ca(&issuer, new_certificate);
    }
    if let Some((file, certificate)) = not_due.iter().min_by_key(|(_, certificate)| certificate.not_after) {
        let file = file.display();
        let expiry = day(certificate.not_after);
        eprintln!("certificates not due: {}; the first to expire is {file}, on {expiry}", not_due.len());
    }
    if last_renewed.is_some() {
        eprintln!(
            "next: copy each file to its host and `mv` it over the old one from the same directory. The program reloads it \
             within seconds and logs `certificate read`; no restart is needed."
        );
    }
    Ok(())
}

fn rotate_ca(out: Output, step: StepArg, dir: &Path) -> Result<(), Failure> {
    let (step, next) = match step {
        StepArg::Add => (
            CaRotationStep::Add,
            "now contains both CAs, and the old one still signs. Install it on every host, then run:\n  \
             tidegate pki rotate --ca use",
        ),
        StepArg::Use => (
            CaRotationStep::Use,
            "the new CA now signs. Renew all certificates and install them on every host:\n  \
             tidegate pki rotate --all\nWhen every component has its new certificate, run:\n  \
             tidegate pki rotate --ca drop",
        ),
        StepArg::Drop => {
            (CaRotationStep::Drop, "now contains only the new CA. Install it on every host to finish the rotation.")
        }
    };
    let issuer = CertificateAuthority::open(dir)?.rotate(step, now())?;
    let ca = dir.join(CA);
    print(out, vec![line(&ca, issuer.signing_certificate())])?;
    eprintln!("{}: {}", ca.display(), lines(next.lines()));
    Ok(())
}
