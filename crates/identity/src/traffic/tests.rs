//! Tests of certificate selection, verification and reloading.

use super::*;
use crate::ca::generate_key;
use rcgen::{BasicConstraints, CertificateParams, IsCa, SanType};
use std::path::Path;
use tokio::net::{TcpListener, TcpStream};

/// Writes a self-signed certificate that is marked as a CA, as `openssl req -x509` does.
fn self_signed(dir: &Path, file: &str, host: &str, last_year: i32) -> KeyPairPaths {
    let (mut params, key) = (CertificateParams::new([host.to_owned()]).unwrap(), generate_key().unwrap());
    params.subject_alt_names.push(SanType::URI(format!("spiffe://test/{file}").try_into().unwrap()));
    (params.is_ca, params.not_after) =
        (IsCa::Ca(BasicConstraints::Unconstrained), rcgen::date_time_ymd(last_year, 1, 1));
    let path = |end: &str| dir.join(format!("{file}.{end}")).display().to_string();
    std::fs::write(path("pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(path("key"), key.serialize_pem()).unwrap();
    KeyPairPaths { certificate: path("pem"), key: path("key") }
}

fn watch(paths: KeyPairPaths) -> watched::Watched<files::KeyPairSource> {
    watched::Watched::new(files::KeyPairSource { paths, purpose: Purpose::Server })
}

fn listener(certificates: Vec<KeyPairPaths>) -> ListenerTls {
    let settings =
        ListenerSettings { certificates, client_ca_file: None, client_certificate_required: false, alpn: vec![] };
    ListenerTls::new(settings).unwrap()
}

/// Returns the client's reason for rejecting the server, if it does.
async fn handshake(server: &ListenerTls, trusted: &KeyPairPaths, sni: &str, name: &str) -> Option<String> {
    let (ca_file, names) = (trusted.certificate.clone(), vec![name.to_owned()]);
    let client =
        BackendTls::new(BackendSettings { ca_file, sni: None, names, client_certificate: None, alpn: vec![] }).unwrap();
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connecting = TcpStream::connect(socket.local_addr().unwrap()).await.unwrap();
    let accepted = socket.accept().await.unwrap().0;
    let (connected, _) = tokio::join!(client.connect(connecting, sni), server.acceptor().accept(accepted));
    connected.err().map(|error| BackendTls::rejection(&error).unwrap())
}

#[tokio::test]
async fn sni_selects_the_certificate_and_its_names_are_verified() {
    let dir = tempfile::tempdir().unwrap();
    let [first, wild, exact] = [("first", "a.test"), ("wild", "*.b.test"), ("exact", "x.b.test")]
        .map(|(file, host)| self_signed(dir.path(), file, host, 2999));
    let server = listener(vec![first.clone(), wild.clone(), exact.clone()]);
    assert_eq!(handshake(&server, &exact, "x.b.test", "x.b.test").await, None);
    assert_eq!(handshake(&server, &wild, "y.b.test", "y.b.test").await, None);
    assert_eq!(handshake(&server, &first, "", "spiffe://test/first").await, None);
    assert_eq!(handshake(&server, &first, "unknown.test", "spiffe://test/*").await, None);
    let wrong_name = handshake(&server, &first, "a.test", "c.test").await.unwrap();
    assert!(wrong_name.contains("is for [a.test, spiffe://test/first], not for [c.test]"), "{wrong_name}");
    let wrong_ca = handshake(&server, &wild, "a.test", "a.test").await.unwrap();
    assert!(wrong_ca.contains(&format!("does not verify against {}", wild.certificate)), "{wrong_ca}");
}

#[test]
fn unusable_files_are_named_with_the_fix() {
    let dir = tempfile::tempdir().unwrap();
    let (good, old) = (self_signed(dir.path(), "good", "a.test", 2999), self_signed(dir.path(), "old", "a.test", 2001));
    let error = |certificate: &str, key: &str| {
        let paths = KeyPairPaths { certificate: certificate.to_owned(), key: key.to_owned() };
        let error = check_key_pair(&paths, Purpose::Server).unwrap_err();
        error.to_string().replace(&format!("{}/", dir.path().display()), "")
    };
    assert_eq!(error(&old.certificate, &old.key), "the certificate in old.pem expired on 2001-01-01; renew it");
    assert!(
        error(&good.certificate, &old.key).starts_with("old.key is not the key of the first certificate in good.pem")
    );
    assert!(error(&good.key, &good.key).starts_with("good.key holds no certificate"));
    assert!(error(&good.certificate, &good.certificate).starts_with("good.pem holds no private key"));
    assert!(check_ca_file(&old.certificate).is_err() && check_ca_file(&good.certificate).is_ok());
}

#[tokio::test]
async fn only_usable_files_replace_a_loaded_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let watched = watch(self_signed(dir.path(), "own", "a.test", 2999));
    let first = watched.get().unwrap();
    self_signed(dir.path(), "own", "expired.test", 2001);
    tokio::time::sleep(std::time::Duration::from_millis(600)).await;
    assert_eq!(watched.get().unwrap().cert, first.cert);
    self_signed(dir.path(), "own", "new.test", 2999);
    tokio::time::sleep(std::time::Duration::from_millis(600)).await;
    assert_eq!(crate::Certificate::read(&watched.get().unwrap().cert[0]).unwrap().hosts, ["new.test"]);
}

#[test]
fn a_file_that_only_envoy_rejects_fails_the_check_but_is_read_in_full_at_a_start() {
    let dir = tempfile::tempdir().unwrap();
    let pair = self_signed(dir.path(), "own", "a.test", 2999);
    let pem = std::fs::read_to_string(&pair.certificate).unwrap();
    for (text, problem) in [
        (format!("{}{pem}", pem.trim_end()), "without a line break"),
        (format!("{pem}\u{feff}{pem}"), "byte order mark"),
        (format!("{pem}{pem}").replace('\n', "\r"), "CR line ends"),
    ] {
        std::fs::write(&pair.certificate, text).unwrap();
        let error = check_key_pair(&pair, Purpose::Server).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
        assert_eq!(watch(pair.clone()).get().unwrap().cert.len(), 2, "{problem}");
    }
}

#[test]
fn a_chain_that_is_cut_inside_a_block_is_never_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let pair = self_signed(dir.path(), "own", "a.test", 2999);
    let pem = std::fs::read_to_string(&pair.certificate).unwrap();
    for length in "-----BEG".len()..pem.trim_end().len() {
        std::fs::write(&pair.certificate, format!("{pem}{}", &pem[..length])).unwrap();
        assert!(watch(pair.clone()).get().is_none(), "cut after {length} bytes");
    }
}
