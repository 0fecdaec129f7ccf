//! Tests real handshakes on loopback with certificates from the built-in CA: acceptance, rejection messages, and
//! reloading.

use crate::authority::{Authority, CA, Change};
use crate::call::whole;
use crate::{Access, Identity, Listener, Part, Peer, Spoken, Who, connect, expect, explained};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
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
    authority: Authority,
}

impl Pki {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::init(&dir.path().join("pki"), "tidegate.internal", now(), 30).unwrap();
        Self { dir, authority }
    }

    fn ca(&self) -> PathBuf {
        self.dir.path().join("pki").join(CA)
    }

    /// Issues a ten-day certificate dated `days_ago`.
    fn issue(&self, part: Part, name: &str, hosts: &[&str], days_ago: i64) -> Access {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let out = self.dir.path().join(format!("{part}-{name}.pem"));
        let who = Who::new(part, name).unwrap();
        // Remove any previous file, because `issue` never overwrites.
        let _ = fs::remove_file(&out);
        self.authority.issue(&who, &hosts, now() - days_ago * DAY, 10, &out).unwrap();
        Access { tls_cert: Some(out), tls_ca: Some(self.ca()), ..Access::default() }
    }

    fn server(&self) -> Access {
        self.issue(Part::Server, "s-1", &["127.0.0.1", "localhost"], 0)
    }

    fn edge(&self) -> Access {
        self.issue(Part::Edge, "edge-de", &[], 0)
    }
}

/// A service that accepts only edges of `edge-de`.
struct ForEdges;

#[tonic::async_trait]
impl Health for ForEdges {
    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        let peer = request.extensions().get::<Peer>().ok_or_else(|| Status::internal("no peer"))?;
        let proven = peer.who.as_ref().map(Who::to_string);
        expect(proven.as_deref(), Part::Edge, Some("edge-de")).map_err(Status::permission_denied)?;
        Ok(Response::new(HealthCheckResponse::default()))
    }
    type WatchStream = tokio_stream::Pending<Result<HealthCheckResponse, Status>>;
    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Ok(Response::new(tokio_stream::pending()))
    }
}

async fn serve(identity: Option<Arc<Identity>>, plain_too: bool) -> SocketAddr {
    let any = "127.0.0.1:0".parse().unwrap();
    let listener = Listener::bind(any, Spoken::Grpc, identity.as_ref(), plain_too).await.unwrap();
    let at = axum::serve::Listener::local_addr(&listener).unwrap().address;
    let server = Server::builder().add_service(HealthServer::new(ForEdges));
    tokio::spawn(server.serve_with_incoming(listener.incoming(|peer| peer)));
    at
}

async fn serve_by(access: &Access) -> (Arc<Identity>, SocketAddr) {
    let identity = Identity::open(access, Part::Server, None).unwrap().unwrap();
    let at = serve(Some(Arc::clone(&identity)), false).await;
    (identity, at)
}

async fn check(channel: Channel) -> Result<(), String> {
    let answer = HealthClient::new(channel).check(HealthCheckRequest::default()).await;
    answer.map(|_| ()).map_err(|status| explained(&whole(&status)))
}

/// One request on a connection of its own.
async fn ask(url: &str, access: &Access) -> Result<(), String> {
    let identity = Identity::of_anybody(access).map_err(|fault| fault.to_string())?;
    check(connect(Endpoint::from_shared(url.to_owned()).unwrap(), identity.as_ref()).await?).await
}

async fn refusal(url: &str, access: &Access) -> String {
    ask(url, access).await.expect_err("the peer was accepted")
}

fn shows(identity: &Identity, line: &str) -> bool {
    identity.page().lines().any(|l| l == line)
}

#[tokio::test]
async fn who_belongs_comes_in_and_a_part_cannot_be_another() {
    let pki = Pki::new();
    let (_, at) = serve_by(&pki.server()).await;
    let url = format!("https://{at}");
    assert_eq!(ask(&url, &pki.edge()).await, Ok(()));
    for (part, name) in [(Part::Prober, "edge-de"), (Part::Edge, "edge-fr"), (Part::Server, "edge-de")] {
        let words = refusal(&url, &pki.issue(part, name, &[], 0)).await;
        assert!(words.contains(&format!("the certificate is of `{part}/{name}`")), "{words}");
    }
}

#[tokio::test]
async fn a_stranger_is_refused_at_both_ends() {
    let (pki, other) = (Pki::new(), Pki::new());
    let (identity, at) = serve_by(&pki.server()).await;
    let url = format!("https://{at}");
    let words = refusal(&url, &other.edge()).await;
    assert!(words.contains("s-1` is refused") && words.contains("no authority in"), "{words}");
    // A client that trusts the server is not thereby trusted by it.
    let words = refusal(&url, &Access { tls_ca: Some(pki.ca()), ..other.edge() }).await;
    assert!(words.contains("trusts no authority"), "{words}");
    assert!(shows(&identity, "tidegate_tls_refused_total{reason=\"certificate\"} 1"), "{}", identity.page());
    let words = refusal(&url, &Access { tls_ca: Some(pki.ca()), ..Access::default() }).await;
    assert!(words.contains("--tls-cert"), "{words}");
    assert!(shows(&identity, "tidegate_tls_refused_total{reason=\"no_certificate\"} 1"), "{}", identity.page());
}

#[tokio::test]
async fn what_has_ended_is_refused_with_its_day() {
    let pki = Pki::new();
    let (_, at) = serve_by(&pki.server()).await;
    let words = refusal(&format!("https://{at}"), &pki.issue(Part::Edge, "edge-de", &[], 11)).await;
    assert!(words.contains("this program's certificate has ended"), "{words}");
    let (_, at) = serve_by(&pki.issue(Part::Server, "s-old", &["127.0.0.1"], 11)).await;
    let words = refusal(&format!("https://{at}"), &pki.edge()).await;
    let day = crate::day(now() - DAY);
    assert!(words.contains("server/s-old") && words.contains(&format!("ended on {day}")), "{words}");
}

#[tokio::test]
async fn a_server_is_one_by_its_role_and_stands_for_its_hosts() {
    let pki = Pki::new();
    let named = pki.issue(Part::Server, "s-2", &["server.example", "10.0.0.1"], 0);
    let (_, at) = serve_by(&named).await;
    let words = refusal(&format!("https://{at}"), &pki.edge()).await;
    assert!(words.contains("is valid for server.example, 10.0.0.1 and not for 127.0.0.1"), "{words}");
    assert!(words.contains("--san 127.0.0.1"), "{words}");
    // No host names, as is common for certificates from SPIFFE tools.
    let (_, at) = serve_by(&pki.issue(Part::Server, "s-3", &[], 0)).await;
    assert!(refusal(&format!("https://{at}"), &named).await.contains("of `server/s-2`"), "a server is no edge");
    let edge = Access { tls_cert: Some(pki.dir.path().join("edge-edge-de.pem")), ..named };
    assert_eq!(ask(&format!("https://{at}"), &edge).await, Ok(()));
    // A server cannot start with another role's certificate.
    let words = Identity::open(&edge, Part::Server, None).unwrap_err().to_string();
    assert!(words.contains("edge-edge-de.pem") && words.contains("pki issue server"), "{words}");
}

#[tokio::test]
async fn plain_text_and_tls_understand_that_they_do_not_understand() {
    let pki = Pki::new();
    let (identity, at) = serve_by(&pki.server()).await;
    let words = refusal(&format!("http://{at}"), &pki.edge()).await;
    assert!(words.contains("this port speaks TLS: say https://"), "{words}");
    let mut browser = TcpStream::connect(at).await.unwrap();
    browser.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    browser.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("this port speaks TLS"), "{answer}");
    assert!(shows(&identity, "tidegate_tls_refused_total{reason=\"plain_text\"} 2"), "{}", identity.page());

    let (tls_cert, tls_ca) = (Some(pki.dir.path().join("edge-edge-de.pem")), Some(pki.ca()));
    let edge = Access { tls_cert, tls_ca, ..Access::default() };
    let at = serve(None, false).await;
    let words = refusal(&format!("https://{at}"), &edge).await;
    assert!(words.contains("there plain text is spoken"), "{words}");
    // During a migration both are accepted.
    let at = serve(Some(identity), true).await;
    assert_eq!(ask(&format!("http://{at}"), &edge).await, Ok(()));
    assert_eq!(ask(&format!("https://{at}"), &edge).await, Ok(()));
}

#[tokio::test]
async fn new_files_are_taken_while_connections_go_on_and_bad_ones_are_not() {
    let pki = Pki::new();
    let access = pki.server();
    let (identity, at) = serve_by(&access).await;
    let (url, edge) = (format!("https://{at}"), pki.edge());
    let own = Identity::of_anybody(&edge).unwrap();
    let standing = connect(Endpoint::from_shared(url.clone()).unwrap(), own.as_ref()).await.unwrap();
    assert_eq!(check(standing.clone()).await, Ok(()));
    let (file, before) = (access.tls_cert.clone().unwrap(), identity.ends().unwrap());

    pki.authority.renew(&file, now(), Some(20)).unwrap();
    identity.look();
    let after = identity.ends().unwrap();
    assert!(after > before);
    let line = format!("tidegate_certificate_ends_timestamp_seconds{{of=\"own\"}} {after}");
    assert!(shows(&identity, &line), "{}", identity.page());

    let good = fs::read_to_string(&file).unwrap();
    let strange = fs::read_to_string(edge.tls_cert.as_ref().unwrap()).unwrap();
    let key = "-----BEGIN PRIVATE KEY-----";
    let (certificate, others) = (good.split(key).next().unwrap(), strange.split(key).nth(1).unwrap());
    let ended = pki.issue(Part::Server, "s-old", &["127.0.0.1"], 11).tls_cert.unwrap();
    for (what, bad) in [
        ("half a file", good[..good.len() / 3].to_owned()),
        ("no key", certificate.to_owned()),
        ("another's key", format!("{certificate}{key}{others}")),
        ("another part's", strange.clone()),
        ("one that has ended", fs::read_to_string(ended).unwrap()),
    ] {
        replace(&file, &bad);
        identity.look();
        assert!(shows(&identity, "tidegate_certificate_files_refused 0"), "{what}: it may be whole in a moment");
        identity.look();
        assert!(shows(&identity, "tidegate_certificate_files_refused 1"), "{what}");
        assert_eq!(identity.ends(), Some(after), "{what}");
        assert_eq!(ask(&url, &edge).await, Ok(()), "{what}");
        replace(&file, &good);
        identity.look();
        assert!(shows(&identity, "tidegate_certificate_files_refused 0"), "{what}");
    }
    assert_eq!(check(standing).await, Ok(()), "a connection goes on over all of it");
}

fn replace(file: &Path, text: &str) {
    fs::write(file, text).unwrap();
}

#[test]
fn faults_name_the_file_and_the_mend() {
    let pki = Pki::new();
    let access = pki.server();
    let cert = access.tls_cert.clone().unwrap();
    let wrong = |access: Access| Identity::open(&access, Part::Server, None).unwrap_err().to_string();
    let missing = wrong(Access { tls_ca: None, ..access.clone() });
    assert!(missing.contains("--tls-ca is missing"), "{missing}");
    let missing = wrong(Access { tls_cert: None, ..access.clone() });
    assert!(missing.contains("--tls-cert is missing"), "{missing}");
    let nowhere = wrong(Access { tls_ca: Some("/nowhere/ca.pem".into()), ..access.clone() });
    assert!(nowhere.contains("/nowhere/ca.pem cannot be read"), "{nowhere}");
    fs::set_permissions(&cert, fs::Permissions::from_mode(0o644)).unwrap();
    let open = wrong(access.clone());
    assert!(open.contains(&format!("chmod 600 {}", cert.display())), "{open}");
    // With `open_or_wait` the component starts anyway, and loads the files once they are fixed.
    let waiting = Identity::open_or_wait(&access, Part::Server, None).unwrap().unwrap();
    assert!(waiting.ends().is_none() && shows(&waiting, "tidegate_certificate_files_refused 1"), "{}", waiting.page());
    fs::set_permissions(&cert, fs::Permissions::from_mode(0o600)).unwrap();
    waiting.look();
    assert!(waiting.ends().is_some() && shows(&waiting, "tidegate_certificate_files_refused 0"), "{}", waiting.page());
    assert!(Identity::open(&Access::default(), Part::Server, None).unwrap().is_none(), "plain text");
}

#[test]
fn nothing_is_overwritten_and_keys_are_the_owners_alone() {
    let pki = Pki::new();
    let home = pki.dir.path().join("pki");
    let again = Authority::init(&home, "tidegate.internal", now(), 30).unwrap_err().to_string();
    assert!(again.contains("is there already") && again.contains("rotate"), "{again}");
    let file = home.join("s-1.pem");
    let (who, start) = (Who::new(Part::Server, "s-1").unwrap(), now());
    let first = pki.authority.issue(&who, &["a.example".to_owned()], start, 10, &file).unwrap();
    let again = pki.authority.issue(&who, &[], start, 10, &file).unwrap_err().to_string();
    assert!(again.contains("s-1.pem is there already") && again.contains("pki rotate"), "{again}");
    for secret in [&file, &home.join("ca.key")] {
        assert_eq!(fs::metadata(secret).unwrap().permissions().mode() & 0o777, 0o600, "{}", secret.display());
    }
    let renewed = pki.authority.renew(&file, start + 5 * DAY, None).unwrap();
    assert_eq!((&renewed.ids, &renewed.hosts), (&first.ids, &first.hosts));
    assert_eq!(renewed.ends - first.ends, 5 * DAY, "as long a life as before");
    assert_eq!(pki.authority.issued().len(), 1);
    let late = pki.authority.renew(&file, start + 29 * DAY, None).unwrap();
    assert!(
        late.ends == pki.authority.signs().ends && pki.authority.is_cut_short(&late),
        "none outlives the authority"
    );
    let next = pki.authority.change(Change::Add, start).unwrap().change(Change::Use, start).unwrap();
    let whole = next.renew(&file, start, None).unwrap();
    assert_eq!(whole.ends, start + 365 * DAY, "what the old authority cut short is whole again by the new one");
    let words = pki.authority.renew(&file, start + 31 * DAY, None).unwrap_err().to_string();
    assert!(words.contains("the authority ended on") && words.contains("--authority add"), "{words}");
}

/// Follows the runbook's order: at each step some components have the new files and some have the previous ones.
#[tokio::test]
async fn a_change_of_authority_cuts_nobody_off() {
    let mut pki = Pki::new();
    let (server, edge) = (pki.server(), pki.edge());
    // Each component has its own copies, as on separate hosts.
    let copy = |access: &Access, name: &str| {
        let ca = pki.dir.path().join(format!("{name}-ca.pem"));
        fs::copy(pki.ca(), &ca).unwrap();
        Access { tls_ca: Some(ca), ..access.clone() }
    };
    let (server, edge) = (copy(&server, "server"), copy(&edge, "edge"));
    let (identity, at) = serve_by(&server).await;
    let url = format!("https://{at}");
    let early = pki.authority.change(Change::Use, now()).unwrap_err().to_string();
    assert!(early.contains("--authority add"), "{early}");
    for step in [Change::Add, Change::Use, Change::Drop] {
        pki.authority = pki.authority.change(step, now()).unwrap();
        for access in [&server, &edge] {
            fs::copy(pki.ca(), access.tls_ca.as_ref().unwrap()).unwrap();
            identity.look();
            assert_eq!(ask(&url, &edge).await, Ok(()), "{step:?}");
            if step == Change::Use {
                pki.authority.renew(access.tls_cert.as_ref().unwrap(), now(), None).unwrap();
                identity.look();
                assert_eq!(ask(&url, &edge).await, Ok(()), "{step:?}");
            }
        }
    }
    assert!(shows(&identity, "tidegate_certificate_files_refused 0"), "{}", identity.page());
    assert_eq!(fs::read_to_string(pki.ca()).unwrap().matches("BEGIN CERTIFICATE").count(), 1);
}

#[test]
fn no_authority_is_dropped_under_its_certificates_and_the_store_s_is_told_of() {
    let pki = Pki::new();
    let identity = Identity::open(&pki.server(), Part::Server, None).unwrap().unwrap();
    let file = pki.ca().with_file_name("store.pem");
    pki.authority.issue(&identity.who().unwrap(), &["127.0.0.1".to_owned()], now(), 2, &file).unwrap();
    identity.tell_of("store", &file);
    assert!(identity.days_left() <= Some(2) && identity.page().contains("{of=\"store\"}"));
    let signs = pki.authority.change(Change::Add, now()).unwrap().change(Change::Use, now()).unwrap();
    assert!(signs.change(Change::Drop, now()).unwrap_err().to_string().contains("still of the old authority"));
}
