//! Tests real handshakes on loopback with certificates from the built-in CA: acceptance, rejection messages, and
//! reloading.

use crate::ca::{CA, CA_KEY, CaRotationStep, CertificateAuthority};
use crate::connect::error_chain;
use crate::{
    ComponentId, ComponentRole, Identity, Listener, Peer, PortProtocol, TlsArgs, connect, expect, explain_tls_error,
};
use rcgen::{CertificateParams, Issuer, KeyPair, SanType, SignatureAlgorithm};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status};
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

const DAY: i64 = 86_400;

fn now() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()).unwrap()
}

/// A CA and its issued certificates.
struct Pki {
    dir: TempDir,
    issuer: CertificateAuthority,
}

impl Pki {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let issuer = CertificateAuthority::init(&dir.path().join("pki"), "tidegate.internal", now(), 30).unwrap();
        Self { dir, issuer }
    }

    fn ca(&self) -> PathBuf {
        self.dir.path().join("pki").join(CA)
    }

    /// Issues a ten-day certificate dated `days_ago`.
    fn issue(&self, role: ComponentRole, name: &str, hosts: &[&str], days_ago: i64) -> TlsArgs {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let out = self.dir.path().join(format!("{role}-{name}.pem"));
        let who = ComponentId::new(role, name).unwrap();
        // Remove any previous file, because `issue` never overwrites.
        let _ = fs::remove_file(&out);
        self.issuer.issue(&who, &hosts, now() - days_ago * DAY, 10, &out).unwrap();
        TlsArgs { tls_cert: Some(out), tls_ca: Some(self.ca()), ..TlsArgs::default() }
    }

    /// Issues the certificate of the prober `v1` for another type of key than the built-in CA chooses.
    fn prober_with_key(&self, algorithm: &'static SignatureAlgorithm) -> TlsArgs {
        let ca_key = fs::read_to_string(self.ca().with_file_name(CA_KEY)).unwrap();
        let ca = fs::read_to_string(self.ca()).unwrap();
        let issuer = Issuer::from_ca_cert_pem(&ca, KeyPair::from_pem(&ca_key).unwrap()).unwrap();
        let id = ComponentId::new(ComponentRole::Prober, "v1").unwrap().id(self.issuer.domain());
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(id.try_into().unwrap())];
        let key = KeyPair::generate_for(algorithm).unwrap();
        let certificate = params.signed_by(&key, &issuer).unwrap();
        // The file that is overwritten has the mode that a key needs.
        let args = self.issue(ComponentRole::Prober, "v1", &[], 0);
        fs::write(args.tls_cert.as_ref().unwrap(), format!("{}{}", certificate.pem(), key.serialize_pem())).unwrap();
        args
    }

    fn server(&self) -> TlsArgs {
        self.issue(ComponentRole::Server, "s-1", &["127.0.0.1", "localhost"], 0)
    }

    fn edge(&self) -> TlsArgs {
        self.issue(ComponentRole::Edge, "edge-de", &[], 0)
    }
}

/// A service that accepts only edges of `edge-de`.
struct ForEdges;

#[tonic::async_trait]
impl Health for ForEdges {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        let peer = request.extensions().get::<Peer>().ok_or_else(|| Status::internal("no peer"))?;
        let proven = peer.component.as_ref().map(ComponentId::to_string);
        expect(proven.as_deref(), ComponentRole::Edge, Some("edge-de"))
            .map_err(|e| Status::permission_denied(e.to_string()))?;
        Ok(Response::new(HealthCheckResponse::default()))
    }
    type WatchStream = tokio_stream::Pending<Result<HealthCheckResponse, Status>>;
    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Ok(Response::new(tokio_stream::pending()))
    }
}

async fn serve(identity: Option<Arc<Identity>>, plain_too: bool) -> SocketAddr {
    let any = "127.0.0.1:0".parse().unwrap();
    let listener = Listener::bind(any, PortProtocol::Grpc, identity.as_ref(), plain_too).await.unwrap();
    let at = axum::serve::Listener::local_addr(&listener).unwrap().address;
    let server = Server::builder().add_service(HealthServer::new(ForEdges));
    tokio::spawn(server.serve_with_incoming(listener.incoming(|peer| peer)));
    at
}

async fn serve_with(args: &TlsArgs) -> (Arc<Identity>, SocketAddr) {
    let identity = Identity::open(args, ComponentRole::Server, None).unwrap().unwrap();
    let at = serve(Some(Arc::clone(&identity)), false).await;
    (identity, at)
}

async fn check(channel: Channel) -> Result<(), String> {
    let answer = HealthClient::new(channel).check(HealthCheckRequest::default()).await;
    answer.map(|_| ()).map_err(|status| explain_tls_error(&error_chain(&status)))
}

/// One request on a connection of its own.
async fn call(url: &str, args: &TlsArgs) -> Result<(), String> {
    let identity = Identity::open_any_role(args).map_err(|error| error.to_string())?;
    check(connect(Endpoint::from_shared(url.to_owned()).unwrap(), identity.as_ref()).await.map_err(|e| e.to_string())?)
        .await
}

async fn refusal(url: &str, args: &TlsArgs) -> String {
    call(url, args).await.expect_err("the peer was accepted")
}

fn has_metric(identity: &Identity, line: &str) -> bool {
    identity.page().lines().any(|l| l == line)
}

#[tokio::test]
async fn expected_peer_is_accepted_and_other_identities_are_rejected() {
    let pki = Pki::new();
    let (_, at) = serve_with(&pki.server()).await;
    let url = format!("https://{at}");
    assert_eq!(call(&url, &pki.edge()).await, Ok(()));
    for (role, name) in
        [(ComponentRole::Prober, "edge-de"), (ComponentRole::Edge, "edge-fr"), (ComponentRole::Server, "edge-de")]
    {
        let message = refusal(&url, &pki.issue(role, name, &[], 0)).await;
        assert!(message.contains(&format!("the certificate is of `{role}/{name}`")), "{message}");
    }
}

#[tokio::test]
async fn untrusted_peer_is_rejected_at_both_ends() {
    let (pki, other) = (Pki::new(), Pki::new());
    let (identity, at) = serve_with(&pki.server()).await;
    let url = format!("https://{at}");
    let message = refusal(&url, &other.edge()).await;
    assert!(message.contains("s-1` is refused") && message.contains("not a CA in"), "{message}");
    // A client that trusts the server is not thereby trusted by it.
    let message = refusal(&url, &TlsArgs { tls_ca: Some(pki.ca()), ..other.edge() }).await;
    assert!(message.contains("does not trust the CA"), "{message}");
    assert!(has_metric(&identity, "tidegate_tls_refused_total{reason=\"certificate\"} 1"), "{}", identity.page());
    let message = refusal(&url, &TlsArgs { tls_ca: Some(pki.ca()), ..TlsArgs::default() }).await;
    assert!(message.contains("--tls-cert"), "{message}");
    assert!(has_metric(&identity, "tidegate_tls_refused_total{reason=\"no_certificate\"} 1"), "{}", identity.page());
}

#[tokio::test]
async fn expired_certificate_is_rejected_with_its_date() {
    let pki = Pki::new();
    let (_, at) = serve_with(&pki.server()).await;
    let message = refusal(&format!("https://{at}"), &pki.issue(ComponentRole::Edge, "edge-de", &[], 11)).await;
    assert!(message.contains("this program's certificate has expired"), "{message}");
    let (_, at) = serve_with(&pki.issue(ComponentRole::Server, "s-old", &["127.0.0.1"], 11)).await;
    let message = refusal(&format!("https://{at}"), &pki.edge()).await;
    let day = crate::day(now() - DAY);
    assert!(message.contains("server/s-old") && message.contains(&format!("expired on {day}")), "{message}");
}

#[tokio::test]
async fn server_is_verified_by_role_and_host_names() {
    let pki = Pki::new();
    let named = pki.issue(ComponentRole::Server, "s-2", &["server.example", "10.0.0.1"], 0);
    let (_, at) = serve_with(&named).await;
    let message = refusal(&format!("https://{at}"), &pki.edge()).await;
    assert!(message.contains("is valid for server.example, 10.0.0.1 and not for 127.0.0.1"), "{message}");
    assert!(message.contains("--san 127.0.0.1"), "{message}");
    // No host names, as is common for certificates from SPIFFE tools.
    let (_, at) = serve_with(&pki.issue(ComponentRole::Server, "s-3", &[], 0)).await;
    assert!(refusal(&format!("https://{at}"), &named).await.contains("of `server/s-2`"), "a server is not an edge");
    let edge = TlsArgs { tls_cert: Some(pki.dir.path().join("edge-edge-de.pem")), ..named };
    assert_eq!(call(&format!("https://{at}"), &edge).await, Ok(()));
    // A server cannot start with another role's certificate.
    let message = Identity::open(&edge, ComponentRole::Server, None).unwrap_err().to_string();
    assert!(message.contains("edge-edge-de.pem") && message.contains("pki issue server"), "{message}");
}

#[tokio::test]
async fn plaintext_and_tls_mismatch_is_explained() {
    let pki = Pki::new();
    let (identity, at) = serve_with(&pki.server()).await;
    let message = refusal(&format!("http://{at}"), &pki.edge()).await;
    assert!(message.contains("this port speaks TLS: use https://"), "{message}");
    let mut browser = TcpStream::connect(at).await.unwrap();
    browser.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    browser.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("this port speaks TLS"), "{answer}");
    assert!(has_metric(&identity, "tidegate_tls_refused_total{reason=\"plain_text\"} 2"), "{}", identity.page());

    let (tls_cert, tls_ca) = (Some(pki.dir.path().join("edge-edge-de.pem")), Some(pki.ca()));
    let edge = TlsArgs { tls_cert, tls_ca, ..TlsArgs::default() };
    let at = serve(None, false).await;
    let message = refusal(&format!("https://{at}"), &edge).await;
    assert!(message.contains("the server speaks plain text"), "{message}");
    // During a migration both are accepted.
    let at = serve(Some(identity), true).await;
    assert_eq!(call(&format!("http://{at}"), &edge).await, Ok(()));
    assert_eq!(call(&format!("https://{at}"), &edge).await, Ok(()));
}

#[tokio::test]
async fn reload_keeps_connections_and_rejects_bad_files() {
    let pki = Pki::new();
    let args = pki.server();
    let (identity, at) = serve_with(&args).await;
    let (url, edge) = (format!("https://{at}"), pki.edge());
    let own = Identity::open_any_role(&edge).unwrap();
    let existing = connect(Endpoint::from_shared(url.clone()).unwrap(), own.as_ref()).await.unwrap();
    assert_eq!(check(existing.clone()).await, Ok(()));
    let (file, before) = (args.tls_cert.clone().unwrap(), identity.expiry().unwrap());

    pki.issuer.renew(&file, now(), Some(20)).unwrap();
    identity.reload();
    let after = identity.expiry().unwrap();
    assert!(after > before);
    let line = format!("tidegate_certificate_ends_timestamp_seconds{{of=\"own\"}} {after}");
    assert!(has_metric(&identity, &line), "{}", identity.page());

    let good = fs::read_to_string(&file).unwrap();
    let foreign = fs::read_to_string(edge.tls_cert.as_ref().unwrap()).unwrap();
    let key = "-----BEGIN PRIVATE KEY-----";
    let (certificate, others) = (good.split(key).next().unwrap(), foreign.split(key).nth(1).unwrap());
    let expired = pki.issue(ComponentRole::Server, "s-old", &["127.0.0.1"], 11).tls_cert.unwrap();
    for (what, bad) in [
        ("half a file", good[..good.len() / 3].to_owned()),
        ("no key", certificate.to_owned()),
        ("another's key", format!("{certificate}{key}{others}")),
        ("another role's certificate", foreign.clone()),
        ("an expired certificate", fs::read_to_string(expired).unwrap()),
    ] {
        fs::write(&file, &bad).unwrap();
        identity.reload();
        assert!(
            has_metric(&identity, "tidegate_certificate_files_refused 0"),
            "{what}: the file may be in mid-replacement"
        );
        identity.reload();
        assert!(has_metric(&identity, "tidegate_certificate_files_refused 1"), "{what}");
        assert_eq!(identity.expiry(), Some(after), "{what}");
        assert_eq!(call(&url, &edge).await, Ok(()), "{what}");
        fs::write(&file, &good).unwrap();
        identity.reload();
        assert!(has_metric(&identity, "tidegate_certificate_files_refused 0"), "{what}");
    }
    assert_eq!(check(existing).await, Ok(()), "the existing connection survives");
}

#[test]
fn owner_check_fails_only_for_another_components_certificate() {
    let pki = Pki::new();
    let check_owner = |args: &TlsArgs| {
        let identity = Identity::open_or_wait(args, ComponentRole::Prober, Some("p-3")).unwrap().unwrap();
        identity.check_owner()
    };
    let error = check_owner(&pki.issue(ComponentRole::Prober, "p-2", &[], 0)).unwrap_err().to_string();
    assert!(error.contains("prober-p-2.pem: the certificate is of `prober/p-2`, but only `prober/p-3`"), "{error}");
    assert!(check_owner(&pki.edge()).is_err());

    let expired = pki.issue(ComponentRole::Prober, "p-3", &[], 20);
    assert_eq!(check_owner(&expired), Ok(()));
    fs::remove_file(expired.tls_cert.as_ref().unwrap()).unwrap();
    assert_eq!(check_owner(&expired), Ok(()), "the file may be about to arrive");
}

#[test]
fn errors_name_the_file_and_give_a_hint() {
    let pki = Pki::new();
    let args = pki.server();
    let cert = args.tls_cert.clone().unwrap();
    let open_error = |args: TlsArgs| Identity::open(&args, ComponentRole::Server, None).unwrap_err().to_string();
    let missing = open_error(TlsArgs { tls_ca: None, ..args.clone() });
    assert!(missing.contains("--tls-ca is missing"), "{missing}");
    let missing = open_error(TlsArgs { tls_cert: None, ..args.clone() });
    assert!(missing.contains("--tls-cert is missing"), "{missing}");
    let nowhere = open_error(TlsArgs { tls_ca: Some("/nowhere/ca.pem".into()), ..args.clone() });
    assert!(nowhere.contains("/nowhere/ca.pem cannot be read"), "{nowhere}");
    fs::set_permissions(&cert, fs::Permissions::from_mode(0o644)).unwrap();
    let open = open_error(args.clone());
    assert!(open.contains(&format!("chmod 600 {}", cert.display())), "{open}");
    // With `open_or_wait` the component starts anyway, and loads the files once they are fixed.
    let waiting = Identity::open_or_wait(&args, ComponentRole::Server, None).unwrap().unwrap();
    assert!(
        waiting.expiry().is_none() && has_metric(&waiting, "tidegate_certificate_files_refused 1"),
        "{}",
        waiting.page()
    );
    fs::set_permissions(&cert, fs::Permissions::from_mode(0o600)).unwrap();
    waiting.reload();
    assert!(
        waiting.expiry().is_some() && has_metric(&waiting, "tidegate_certificate_files_refused 0"),
        "{}",
        waiting.page()
    );
    assert!(Identity::open(&TlsArgs::default(), ComponentRole::Server, None).unwrap().is_none(), "plain text");
}

#[test]
fn files_are_never_overwritten_and_keys_are_private() {
    let pki = Pki::new();
    let home = pki.dir.path().join("pki");
    let again = CertificateAuthority::init(&home, "tidegate.internal", now(), 30).unwrap_err().to_string();
    assert!(again.contains("already exists") && again.contains("rotate"), "{again}");
    let file = home.join("s-1.pem");
    let (who, start) = (ComponentId::new(ComponentRole::Server, "s-1").unwrap(), now());
    let first = pki.issuer.issue(&who, &["a.example".to_owned()], start, 10, &file).unwrap();
    let again = pki.issuer.issue(&who, &[], start, 10, &file).unwrap_err().to_string();
    assert!(again.contains("s-1.pem already exists") && again.contains("pki rotate"), "{again}");
    for secret in [&file, &home.join("ca.key")] {
        assert_eq!(fs::metadata(secret).unwrap().permissions().mode() & 0o777, 0o600, "{}", secret.display());
    }
    let renewed = pki.issuer.renew(&file, start + 5 * DAY, None).unwrap();
    assert_eq!((&renewed.ids, &renewed.hosts), (&first.ids, &first.hosts));
    assert_eq!(renewed.not_after - first.not_after, 5 * DAY, "the validity period is unchanged");
    assert_eq!(pki.issuer.issued().len(), 1);
    let late = pki.issuer.renew(&file, start + 29 * DAY, None).unwrap();
    assert!(
        late.not_after == pki.issuer.signing_certificate().not_after && pki.issuer.is_capped_by_ca(&late),
        "no certificate outlives its CA"
    );
    let next = pki.issuer.rotate(CaRotationStep::Add, start).unwrap().rotate(CaRotationStep::Use, start).unwrap();
    let whole = next.renew(&file, start, None).unwrap();
    assert_eq!(whole.not_after, start + 365 * DAY, "the new CA restores the full validity");
    let message = pki.issuer.renew(&file, start + 31 * DAY, None).unwrap_err().to_string();
    assert!(message.contains("the CA expired on") && message.contains("--ca add"), "{message}");
}

/// Follows the runbook's order: at each step some components have the new files and some have the previous ones.
#[tokio::test]
async fn ca_rotation_disconnects_nobody() {
    let mut pki = Pki::new();
    let (server, edge) = (pki.server(), pki.edge());
    // Each component has its own copies, as on separate hosts.
    let copy = |args: &TlsArgs, name: &str| {
        let ca = pki.dir.path().join(format!("{name}-ca.pem"));
        fs::copy(pki.ca(), &ca).unwrap();
        TlsArgs { tls_ca: Some(ca), ..args.clone() }
    };
    let (server, edge) = (copy(&server, "server"), copy(&edge, "edge"));
    let (identity, at) = serve_with(&server).await;
    let url = format!("https://{at}");
    let early = pki.issuer.rotate(CaRotationStep::Use, now()).unwrap_err().to_string();
    assert!(early.contains("--ca add"), "{early}");
    for step in [CaRotationStep::Add, CaRotationStep::Use, CaRotationStep::Drop] {
        pki.issuer = pki.issuer.rotate(step, now()).unwrap();
        for args in [&server, &edge] {
            fs::copy(pki.ca(), args.tls_ca.as_ref().unwrap()).unwrap();
            identity.reload();
            assert_eq!(call(&url, &edge).await, Ok(()), "{step:?}");
            if step == CaRotationStep::Use {
                pki.issuer.renew(args.tls_cert.as_ref().unwrap(), now(), None).unwrap();
                identity.reload();
                assert_eq!(call(&url, &edge).await, Ok(()), "{step:?}");
            }
        }
    }
    assert!(has_metric(&identity, "tidegate_certificate_files_refused 0"), "{}", identity.page());
    assert_eq!(fs::read_to_string(pki.ca()).unwrap().matches("BEGIN CERTIFICATE").count(), 1);
}

#[test]
fn ca_in_use_is_not_dropped_and_store_certificate_expiry_is_reported() {
    let pki = Pki::new();
    let identity = Identity::open(&pki.server(), ComponentRole::Server, None).unwrap().unwrap();
    let file = pki.ca().with_file_name("store.pem");
    pki.issuer.issue(&identity.component().unwrap(), &["127.0.0.1".to_owned()], now(), 2, &file).unwrap();
    identity.track_expiry("store", &file);
    assert!(identity.days_left() <= Some(2) && identity.page().contains("{of=\"store\"}"));
    let signs = pki.issuer.rotate(CaRotationStep::Add, now()).unwrap().rotate(CaRotationStep::Use, now()).unwrap();
    assert!(signs.rotate(CaRotationStep::Drop, now()).unwrap_err().to_string().contains("still signed by the old CA"));
}

#[test]
fn client_with_an_expired_certificate_is_listed_while_it_is_connected() {
    let identity = Identity::open(&Pki::new().server(), ComponentRole::Server, None).unwrap().unwrap();
    let connect = |name: &str, not_after: i64| {
        let component = ComponentId::new(ComponentRole::Edge, name).unwrap();
        let certificate = Arc::new(crate::identity::ClientCertificate { component, not_after });
        identity.track_client(&certificate);
        certificate
    };
    let _valid = connect("valid", now() + DAY);
    let expired = connect("expired", now() - DAY);
    assert_eq!(identity.expired_clients(), ["edge/expired"]);
    drop(expired);
    assert!(identity.expired_clients().is_empty());
}

#[test]
fn reports_can_be_signed_with_p256_p384_ed25519_and_rsa_keys() {
    let pki = Pki::new();
    let server = Identity::open(&pki.server(), ComponentRole::Server, None).unwrap().unwrap();
    let algorithms =
        [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ECDSA_P384_SHA384, &rcgen::PKCS_ED25519, &rcgen::PKCS_RSA_SHA256];
    for algorithm in algorithms {
        let prober = Identity::open(&pki.prober_with_key(algorithm), ComponentRole::Prober, None).unwrap().unwrap();
        let key = prober.signing_key().unwrap();
        let signature = key.sign(b"a report").unwrap();
        let seconds = u64::try_from(now()).unwrap();
        let public_key = server.verifying_key(&key.chain(), ComponentRole::Prober, "v1", seconds).unwrap();
        assert!(public_key.has_signed(b"a report", &signature), "{algorithm:?}");
        assert!(!public_key.has_signed(b"another report", &signature), "{algorithm:?}");
    }
}

#[test]
fn key_that_peers_would_refuse_is_not_loaded() {
    let pki = Pki::new();
    let args = pki.prober_with_key(&rcgen::PKCS_ECDSA_P521_SHA512);
    let error = Identity::open(&args, ComponentRole::Prober, None).unwrap_err().to_string();
    assert!(error.contains("use P-256, P-384, Ed25519 or RSA"), "{error}");
}

/// With its default TLS parameters, Envoy refuses a server with rcgen's default, P-384.
#[test]
fn built_in_ca_has_and_issues_p256_keys() {
    let pki = Pki::new();
    for file in [pki.ca().with_file_name(CA_KEY), pki.server().tls_cert.unwrap()] {
        let text = fs::read_to_string(file).unwrap();
        let key = KeyPair::from_pem(&text[text.find("-----BEGIN PRIVATE KEY").unwrap()..]).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}
