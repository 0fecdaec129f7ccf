//! Ways to break a prerequisite of a failover.

use super::config::CLASS;
use super::fleet::ReadinessFleet;
use crate::databases::MemberProcess;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidegate_identity::ca::CertificateAuthority;

/// Long enough for a restarted process to connect with its new certificate.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(15);
const DAY: Duration = Duration::from_hours(24);
pub(super) const STOP_GRACE: Duration = Duration::from_secs(10);

/// An admission rule that rejects every update of a Deployment, as an image policy does whose registry is gone.
pub(super) const REFUSE_UPDATES: &str = "\
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: { name: image-policy }
spec:
  matchConstraints:
    resourceRules: [{ apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [deployments] }]
  validations: [{ expression: 'false', message: the image has no valid signature }]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: { name: image-policy }
spec: { policyName: image-policy, validationActions: [Deny] }
";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Nothing,
    /// Kills the processes with these names.
    Kill(&'static [&'static str]),
    /// Pauses them, so that their connections stay open.
    Freeze(&'static [&'static str]),
    /// Lets their certificates expire while they run.
    ExpireCertificates(&'static [&'static str]),
    /// Another client fills etcd until it refuses writes.
    FillStore,
    /// Raises etcd's alarm for corrupt data.
    CorruptStore,
    /// Runs `tidegate` with these arguments.
    Operator(&'static str),
    /// The backends of this provider fail requests, but pass health checks.
    FailRequests(&'static str),
    /// Runs kubectl on the receiver with these arguments.
    Kubectl(&'static str),
    /// Applies these manifests to the receiver.
    Apply(&'static str),
    /// Rolls out an image that the receiver cannot pull.
    MissingImage,
    KillApiServer,
    /// Kills these processes of the database members with these indexes.
    KillMembers {
        members: &'static [usize],
        parts: &'static [MemberProcess],
    },
    /// The standbys stop receiving the primary's log.
    StopReplication,
}

impl ReadinessFleet {
    /// Returns when the prerequisite has broken.
    pub(super) async fn inject(&mut self, fault: Fault) -> Result<()> {
        match fault {
            Fault::Nothing => {}
            Fault::Kill(names) => {
                let names = self.processes(names)?;
                self.deployment.kill(&names).await;
            }
            Fault::Freeze(names) => self.deployment.signal(&self.processes(names)?, Signal::SIGSTOP),
            Fault::ExpireCertificates(names) => self.expire_certificates(names).await?,
            Fault::FillStore => self.deployment.store()?.fill().await?,
            Fault::CorruptStore => self.deployment.store()?.raise_alarm("CORRUPT").await?,
            Fault::Operator(args) => {
                let output = self.tidegate(args).await?;
                ensure!(output.code == Some(0), "the command `{args}` failed: {}", output.printed());
            }
            Fault::FailRequests(provider) => self.deployment.send_command(provider, "shallow on").await?,
            Fault::Kubectl(args) => self.kubectl(args).await?,
            Fault::Apply(manifests) => self.receiver()?.control_plane.apply(manifests).await?,
            Fault::MissingImage => {
                let image = "registry.invalid/absent:2";
                self.receiver()?.break_image(image);
                self.kubectl(&format!("-n payroll set image deployment/{CLASS} app={image}")).await?;
            }
            Fault::KillApiServer => {
                let receiver = self.clusters.last_mut().context("the fleet has no cluster")?;
                receiver.control_plane.kill_api_server().await;
            }
            Fault::KillMembers { members, parts } => {
                for member in members {
                    self.database_mut()?.members[*member].kill(parts).await;
                }
            }
            Fault::StopReplication => self.database_mut()?.members[0].stop_replication(&["pg-b", "pg-c"]).await?,
        }
        Ok(())
    }

    /// A running program refuses to load an expired certificate, and its peers know only the one that it connected
    /// with. So each process restarts with a certificate that is about to expire.
    async fn expire_certificates(&mut self, names: &[&str]) -> Result<()> {
        let names = self.processes(names)?;
        self.deployment.stop(&names, STOP_GRACE).await;
        let authority = CertificateAuthority::open(&self.deployment.paths.file("pki"))?;
        let expiry = SystemTime::now() + CERTIFICATE_LIFETIME;
        let issued = (expiry - DAY).duration_since(UNIX_EPOCH)?.as_secs();
        for name in &names {
            let args = &self.deployment.running()[name].spec.args;
            let file = args.iter().find_map(|arg| arg.strip_prefix("--tls-cert="));
            let file = file.with_context(|| format!("{name} has no certificate"))?;
            authority.renew(Path::new(file), issued.try_into()?, Some(1))?;
        }
        self.deployment.restart(&names)?;
        tokio::time::sleep(expiry.duration_since(SystemTime::now()).unwrap_or_default()).await;
        Ok(())
    }
}
