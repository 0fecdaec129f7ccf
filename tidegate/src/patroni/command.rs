//! `patroni promote`, for databases managed by Patroni. Needs no server: residency is read from the configuration
//! files.

use crate::args::Global;
use crate::args::patroni::{PatroniVerb, Promote};
use crate::client::read_secret;
use crate::config_files::{bundle, load};
use crate::failure::{DENIED, Failure, UNSAFE};
use crate::patroni::{Cluster, Fence, PromoteError, PromoteRequest, Promotion, PromotionCheckError, promote};
use crate::ui::{print_each, show, when};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;
use tidegate_domain::{ClassIx, Millis, MoveKind, RegionIx, Wall};
use tidegate_identity::{is_local_address, refuse_plain_text};

#[derive(Serialize)]
struct PromotionOutput {
    api_version: &'static str,
    dry_run: bool,
    #[serde(flatten)]
    promotion: Promotion,
}

pub(crate) async fn patroni(global: &Global, verb: &PatroniVerb) -> Result<u8, Failure> {
    let PatroniVerb::Promote(args) = verb;
    let now = UNIX_EPOCH.elapsed().ok().and_then(|since| i64::try_from(since.as_millis()).ok());
    let request = PromoteRequest {
        permitted: permitted(args)?,
        max_lag: Millis(args.max_lag),
        fenced: args.fenced,
        loss: args.loss_bound,
        dry_run: args.dry_run,
        timeout: Millis(args.timeout),
        now: Wall(now.ok_or_else(|| Failure::new("this host's clock is before 1970", "correct the system clock"))?),
    };
    if let Some(twice) = args.primary.iter().find(|url| args.standby.contains(url)) {
        return Err(Failure::usage(format!("{twice} is listed for both clusters"), "check --primary and --standby"));
    }
    let primary = cluster(global, args, &args.primary)?;
    let standby = cluster(global, args, &args.standby)?;
    let promotion = promote(&primary, &standby, &request).await.map_err(|error| failure(&error))?;
    let output = PromotionOutput { api_version: tidegate_api::VERSION, dry_run: args.dry_run, promotion };
    show(global.output, &output, |output| print_each("", describe(output)))
}

/// The regions that both the class's permitted set and the policy allow.
fn permitted(args: &Promote) -> Result<BTreeSet<String>, Failure> {
    let loaded = load(&args.config)?;
    let fleet = &loaded.fleet;
    let mask = bundle(&loaded)?.mask(&loaded.fleet, None).mask;
    let names: Vec<String> = (0..fleet.classes.len()).map(|class| fleet.class_name(class.into())).collect();
    let class = names.iter().position(|name| *name == args.class).map(ClassIx::from).ok_or_else(|| {
        let dir = args.config.display();
        let class = &args.class;
        Failure::usage(format!("--class: {dir} has no class `{class}`"), format!("use one of {}", names.join(", ")))
    })?;
    let allowed = fleet.regions.iter().enumerate().filter(|(at, region)| {
        fleet.permits(class, RegionIx::from(*at)) && mask.allows(class, region.jurisdiction, MoveKind::Safety)
    });
    Ok(allowed.map(|(_, region)| region.name.to_string()).collect())
}

fn cluster(global: &Global, args: &Promote, urls: &[String]) -> Result<Cluster, Failure> {
    let mut login = None;
    if let Some(file) = &args.login_file {
        let text = read_secret(file, "login file", "--login-file")?;
        let malformed =
            || Failure::usage(format!("login file {} has no colon", file.display()), "use the form USER:PASSWORD");
        let (user, password) = text.split_once(':').ok_or_else(malformed)?;
        login = Some((user.to_owned(), password.to_owned()));
        if let Some(remote) = urls.iter().find(|url| !url.starts_with("https:") && !is_local_address(url)) {
            refuse_plain_text(&[format!("the password to {remote}")], global.insecure_plaintext)?;
        }
    }
    Ok(Cluster { http: http(args)?, urls: urls.to_vec(), login })
}

/// Patroni does not use Tidegate's CA, so --tls-ca does not apply.
fn http(args: &Promote) -> Result<reqwest::Client, Failure> {
    let mut http = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).no_proxy();
    if let Some(file) = &args.patroni_ca {
        let read = tidegate_process::text::read_lossy(file)
            .ok()
            .and_then(|pem| reqwest::Certificate::from_pem_bundle(pem.as_bytes()).ok());
        let unread = || Failure::usage(format!("--patroni-ca: no certificate in {}", file.display()), "use a PEM file");
        http = http.tls_certs_only(read.filter(|all| !all.is_empty()).ok_or_else(unread)?);
    }
    http.build().map_err(|e| Failure::new(format!("cannot create the HTTP client: {e}"), ""))
}

fn failure(error: &PromoteError) -> Failure {
    let is_forbidden = |refusal: &PromotionCheckError| matches!(refusal, PromotionCheckError::Forbidden(..));
    let (code, next) = match error {
        PromoteError::Refused(all) => (if all.iter().any(is_forbidden) { DENIED } else { UNSAFE }, ""),
        PromoteError::Denied(_) => (1, "check --login-file, and `restapi` in patroni.yml"),
        PromoteError::Demoting(_) => {
            (1, "writes may be stopped: run this again, or revert by swapping --primary and --standby")
        }
        PromoteError::Promoting(_) => (1, "read the log of the standby leader's Patroni, then run this again"),
    };
    Failure::new(error.to_string(), next).with_code(code)
}

fn describe(output: &PromotionOutput) -> Vec<String> {
    let Promotion { leader, fence_proof, bound_bytes, safe_until_ms } = &output.promotion;
    let Some(fence) = fence_proof else { return vec![format!("{leader} is already promoted; nothing was changed")] };
    let fence = match fence {
        Fence::Demoted if output.dry_run => "demotion, which every member of the old cluster would have to confirm",
        Fence::Demoted => "demotion, confirmed by every member of the old cluster",
        Fence::Attested => {
            "NOT PROVEN, attested by --fenced only; an unreachable member that restarts may accept writes"
        }
    };
    let loss = match (bound_bytes, safe_until_ms) {
        (Some(bytes), _) => format!("{bytes} bytes"),
        (None, Some(at)) => format!("whatever was committed after {}", when(*at)),
        (None, None) => "unknown".to_owned(),
    };
    let (outcome, would) = if output.dry_run {
        ("would be promoted; nothing was changed", " would be")
    } else {
        ("is accepting writes", "")
    };
    vec![format!("{leader} {outcome}"), format!("fence{would}: {fence}"), format!("loss{would}: {loss}")]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dry_run_claims_no_demotion() {
        let leader = "b".to_owned();
        let fence_proof = Some(Fence::Demoted);
        let promotion = Promotion { leader, fence_proof, bound_bytes: Some(0), safe_until_ms: None };
        let mut output = PromotionOutput { api_version: tidegate_api::VERSION, dry_run: true, promotion };
        let preview = describe(&output);
        assert!(preview.iter().all(|line| line.contains("would") && !line.contains("confirmed")), "{preview:?}");
        output.dry_run = false;
        assert_eq!(describe(&output)[1], "fence: demotion, confirmed by every member of the old cluster");
    }
}
