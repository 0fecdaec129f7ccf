//! Real PostgreSQL and MySQL servers that the test promotes by hand, behind real proxies.

mod mysql;
mod names;
mod postgresql;

use anyhow::{Context, Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use tidegate_api::{DatabaseLine, Databases};
use tidegate_e2e::{Testbed, until};
use tidegate_harness::databases::TIMEOUT;
use tidegate_identity::ca::generate_key;

const PASSWORD: &str = "a password";

/// PEM texts for members at 127.0.0.1.
struct Certificates {
    ca: String,
    certificate: String,
    key: String,
}

impl Certificates {
    fn new() -> Result<Self> {
        let mut ca = CertificateParams::new(Vec::new())?;
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, "the owner's CA");
        let ca = CertifiedIssuer::self_signed(ca, generate_key()?)?;
        let key = generate_key()?;
        let certificate = CertificateParams::new(vec!["127.0.0.1".to_owned()])?.signed_by(&key, &ca)?;
        Ok(Self { ca: ca.pem(), certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

/// Replaces a file in one step, so that no poll reads half of it.
fn write_secret(path: &Path, text: &str) -> Result<()> {
    let draft = path.with_extension("draft");
    fs::write(&draft, text)?;
    fs::set_permissions(&draft, fs::Permissions::from_mode(0o600))?;
    Ok(fs::rename(draft, path)?)
}

/// The database `orders`, with the member `a` in Germany and `b` in the Netherlands.
struct Declaration<'a> {
    protocol: &'a str,
    members: [SocketAddr; 2],
    route: SocketAddr,
    ca: &'a str,
}

impl Declaration<'_> {
    /// Writes its files, and restarts the first server with them.
    async fn apply(&self, testbed: &mut Testbed) -> Result<()> {
        let Self { protocol, members: [a, b], route, ca } = self;
        let password_file = testbed.file("poll-password");
        let ca_file = testbed.file("poll-ca.pem");
        write_secret(&password_file, &format!("{PASSWORD}\n"))?;
        write_secret(&ca_file, ca)?;
        let text = format!(
            r#"apiVersion: tidegate/v1
kind: Database
name: orders
spec:
  engine: external
  class: shop/eu
  poll: {{ protocol: {protocol}, user: poller, passwordFile: {}, caFile: {}, interval: 500ms }}
  routes: {{ writer: "{route}" }}
  members:
    - {{ name: a, number: 0, region: one/a, writer: "{a}" }}
    - {{ name: b, number: 1, region: two/b, writer: "{b}" }}
"#,
            password_file.display(),
            ca_file.display()
        );
        let folder = testbed.file("databases");
        fs::create_dir(&folder)?;
        fs::write(folder.join("orders.yaml"), text)?;
        testbed.server_flags = vec![format!("--databases={}", folder.display())];
        testbed.stop_server().await?;
        testbed.restart_server()
    }
}

/// Waits until the server at `api` leads, and describes the database in a way that satisfies `holds`.
async fn await_line(
    testbed: &Testbed,
    api: SocketAddr,
    what: &str,
    holds: impl Fn(&DatabaseLine) -> bool,
) -> Result<DatabaseLine> {
    until(what, TIMEOUT, || async {
        let leader = testbed.status_at(api).await?.leader;
        ensure!(leader.is_none_or(|leader| leader.here), "the server is a follower");
        let found: Databases = testbed.json_at(api, "/v1/databases").await?;
        let line = found.databases.into_iter().next().context("no database is listed")?;
        ensure!(holds(&line), "{line:?}");
        Ok(line)
    })
    .await
}

fn is_served_by(line: &DatabaseLine, member: &str) -> bool {
    line.serves && line.primary.as_deref() == Some(member)
}

fn has_outage(line: &DatabaseLine, text: &str) -> bool {
    line.outage.as_ref().is_some_and(|outage| outage.contains(text))
}

fn is_acknowledged_by(line: &DatabaseLine, proxies: usize) -> bool {
    line.routes.concat().contains(&format!("by {proxies} of {proxies} proxies"))
}
