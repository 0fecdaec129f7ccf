//! Tests of bundle verification, with bundles that OPA built and with damaged copies, and of the flags and the queue.

use super::bundle::{SIZE_MAX, VerifiedBundle};
use super::signature::{KeyFile, Verifier};
use super::upload::{QUEUE_MAX, Queue};
use crate::flags::Cli;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Parser;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;
use tidegate_api::tokens::hex;
use tidegate_config::DEFAULT_POLICY;

type Files = Vec<(String, String)>;

pub(crate) const SECRET: &str = "not a real secret\n";

pub(crate) fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/bundles").join(name)
}

pub(crate) fn secret_file(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

fn pack(files: &Files) -> Vec<u8> {
    let mut tar = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        tar.append_data(&mut header, name, text.as_bytes()).unwrap();
    }
    tar.into_inner().unwrap().finish().unwrap()
}

/// Signs with [`SECRET`]. JSON files must be in canonical form.
pub(crate) fn signed(files: &[(&str, &str)]) -> Vec<u8> {
    let hash = |text: &str| hex(digest(&SHA256, text.as_bytes()).as_ref());
    let listed = files.iter().map(|(name, text)| json!({"name": name, "hash": hash(text), "algorithm": "SHA-256"}));
    let (claims, key) =
        (json!({"files": listed.collect::<Value>()}), EncodingKey::from_secret(SECRET.as_bytes()).unwrap());
    let signatures = json!({"signatures": [jsonwebtoken::encode(&Header::default(), &claims, &key).unwrap()]});
    let files = files.iter().map(|&(name, text)| (name.to_owned(), text.to_owned()));
    pack(&files.chain([(".signatures.json".to_owned(), signatures.to_string())]).collect())
}

fn verifier(algorithm: &str, keys: &[(Option<&str>, &Path)], scope: &str) -> Verifier {
    let keys = keys.iter().map(|&(id, file)| KeyFile { id: id.map(str::to_owned), file: file.to_owned() }).collect();
    Verifier { keys, algorithm: algorithm.parse().unwrap(), scope: scope.to_owned() }
}

fn archive(algorithm: &str) -> Vec<u8> {
    std::fs::read(fixture(&format!("{algorithm}.tar.gz"))).unwrap()
}

#[track_caller]
fn assert_refused(archive: &[u8], verifier: &Verifier, expected: &str) {
    let why = format!("{:#}", VerifiedBundle::open(archive, verifier).unwrap_err());
    assert!(why.contains(expected) && !why.contains(SECRET.trim()), "expected `{expected}`: {why}");
}

#[test]
fn bundles_that_opa_signed_load_with_the_same_data() {
    let (hmac, mut all_data) = (secret_file(SECRET), Vec::new());
    for (algorithm, key, scope) in [
        ("RS256", fixture("rsa.pub"), ""),
        ("RS256", fixture("rsa-pkcs1.pub"), ""),
        ("PS384", fixture("rsa.crt"), ""),
        ("ES384", fixture("p384.pub"), ""),
        ("EdDSA", fixture("ed25519.pub"), ""),
        ("HS512", hmac.path().to_owned(), ""),
        // OPA converted the YAML of the others.
        ("ES256", fixture("p256.pub"), "fleet"),
    ] {
        let bundle = VerifiedBundle::open(&archive(algorithm), &verifier(algorithm, &[(None, &key)], scope));
        let bundle = bundle.unwrap_or_else(|error| panic!("{algorithm}: {error:#}"));
        assert_eq!(bundle.revision, "r1");
        all_data.push(bundle.documents.last().cloned().unwrap());
    }
    all_data.dedup();
    let [(name, data)] = &all_data[..] else { panic!("{all_data:#?}") };
    assert!(name == ".bundle/data.json" && data.contains(r#""countries":["NL","NO"]"#), "{name}: {data}");
}

#[test]
fn key_is_chosen_by_id_and_must_match_algorithm_and_scope() {
    let (right, wrong, public) = (fixture("p256.pub"), fixture("p384.pub"), fixture("rsa.pub"));
    let (es256, rotating) = (archive("ES256"), [(Some("2025"), &*wrong), (Some("2026"), &*right)]);
    assert!(VerifiedBundle::open(&es256, &verifier("ES256", &rotating, "fleet")).is_ok());
    assert_refused(&es256, &verifier("ES256", &rotating[..1], "fleet"), "the key ID `2026`");
    assert_refused(&es256, &verifier("ES256", &[(None, &wrong)], "fleet"), "does not match --bundle-key");
    assert_refused(&es256, &verifier("ES256", &rotating, ""), "the scope `fleet`");
    assert_refused(&es256, &verifier("RS256", &[(None, &public)], "fleet"), "signed with ES256");
    assert_refused(&archive("RS256"), &verifier("RS256", &[(None, &public)], "fleet"), "the scope ``");
    for (text, algorithm, expected) in [
        (std::fs::read_to_string(public).unwrap().as_str(), "HS512", "not a secret"),
        ("\n", "HS512", "it is empty"),
        (SECRET.trim(), "HS512", "does not match"),
        (SECRET, "RS256", "not a PEM file"),
        ("-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n", "RS256", "damaged"),
    ] {
        assert_refused(&archive(algorithm), &verifier(algorithm, &[(None, secret_file(text).path())], ""), expected);
    }
}

#[test]
fn any_change_to_the_signed_contents_is_refused() {
    let (es256, mut files) = (archive("ES256"), Files::new());
    for mut entry in tar::Archive::new(flate2::read::GzDecoder::new(&es256[..])).entries().unwrap().flatten() {
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        files.extend((!text.is_empty()).then(|| (entry.path().unwrap().display().to_string(), text)));
    }
    let verifier = verifier("ES256", &[(None, &fixture("p256.pub"))], "fleet");
    let replaced = |from: &str, to: &str| {
        assert!(files.iter().any(|(_, text)| text.contains(from)), "{from}");
        pack(&files.iter().map(|(name, text)| (name.clone(), text.replace(from, to))).collect())
    };
    let without = |name: &str| pack(&files.iter().filter(|file| file.0 != name).cloned().collect());
    let with = |name: &str, text: &str| pack(&[files.clone(), vec![(name.to_owned(), text.to_owned())]].concat());
    assert!(VerifiedBundle::open(&replaced("\"Z\": []", "\"\\u005a\" :[\n]"), &verifier).is_ok(), "layout is free");
    let signatures: Value = serde_json::from_str(&files.iter().find(|f| f.0 == ".signatures.json").unwrap().1).unwrap();
    let token = signatures["signatures"][0].as_str().unwrap();
    let parts: Vec<&str> = token.split('.').collect();
    let claims = String::from_utf8(URL_SAFE_NO_PAD.decode(parts[1]).unwrap()).unwrap();
    for (archive, expected) in [
        (replaced("economic\"", "safety\""), "tidegate/residency.rego differs"),
        (replaced("[NL, ", "["), "tidegate/banned/data.yaml differs"),
        (replaced("[1.50, 1e3", "[1.5, 1e3"), "samples/data.json differs"),
        (replaced("\"r1\"", "\"r2\""), ".manifest differs"),
        (without("tidegate/banned/data.yaml"), "data.yaml is in the signature, but not in the bundle"),
        (without(".signatures.json"), "it is not signed"),
        (with("notes.txt", "x"), "notes.txt is not in the signature"),
        (with("tidegate/residency.rego", DEFAULT_POLICY), "archived twice"),
        (replaced(parts[1], &URL_SAFE_NO_PAD.encode(claims.replace("2026", "2025"))), "does not match"),
        (replaced(parts[0], &URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#)), "signed with none"),
        (replaced(parts[2], ""), "does not match"),
        (replaced(token, &format!("{token}\",\"{token}")), "2 signatures"),
        (replaced(token, "text"), "not a JWT"),
        (es256[..es256.len() - 4].to_vec(), "not a complete .tar.gz"),
        (b"<html>Log in</html>".to_vec(), "not a complete .tar.gz"),
        (with("large", &" ".repeat(SIZE_MAX)), "more than 4 MiB"),
    ] {
        assert_refused(&archive, &verifier, expected);
    }
}

#[test]
fn signed_bundle_with_unusable_contents_is_refused() {
    let key = secret_file(SECRET);
    let verifier = Verifier { algorithm: Algorithm::HS256, ..verifier("RS256", &[(None, key.path())], "") };
    let (nested, large) = ("[".repeat(5_000) + &"]".repeat(5_000), format!("\"{}\"", "x".repeat(256 << 10)));
    let cases: [(&[(&str, &str)], &str); 12] = [
        (&[(".manifest", r#"{"roots":["other"]}"#)], "package tidegate.residency is outside"),
        (&[(".manifest", r#"{"roots":["tidegate","tidegate/a"]}"#)], "overlap"),
        (&[(".manifest", r#"{"roots":["tidegate","a/b"]}"#), ("a/data.json", r#"{"b":1,"c":2}"#)], "`data.a.c` is"),
        (&[(".manifest", r#"{"wasm":[{}]}"#)], "Wasm"),
        (&[("patch.json", "{}")], "delta bundle"),
        (&[("data.json", r#"{"a":{"b":1}}"#), ("a/b/data.json", "2")], "another value at `data.a.b`"),
        (&[("data.json", "[]")], "another value at `data`"),
        (&[("system/data.json", "1")], "reserved"),
        (&[("a/data.json", &nested)], "nested deeper"),
        (&[("a/data.json", &large)], "shorten it"),
        (&[("b.rego", "package b\nx := http.send({})")], "b.rego:2: `http.send` is not allowed"),
        (&[("b.rego", "package b\nx := := 1")], "b.rego:2"),
    ];
    for (files, expected) in cases {
        assert_refused(&signed(&[&[("a.rego", DEFAULT_POLICY)], files].concat()), &verifier, expected);
    }
    assert_refused(&signed(&[("data.json", "{}")]), &verifier, "no file declares `decision`");
}

#[test]
fn flags_are_checked_without_reading_their_files() {
    let check = |line: &str| {
        let cli = Cli::try_parse_from(["xds-server"].into_iter().chain(line.split(' '))).map_err(|e| e.to_string())?;
        cli.serve.opa.check(false).map_err(|error| format!("{error:#}"))
    };
    let url = "--bundle-url https://bundles.example.test/b.tar.gz";
    assert_eq!(check(&format!("{url} --bundle-key /no=where --bundle-token /nowhere --bundle-ca /nowhere")), Ok(()));
    assert_eq!(check(&format!("{url} --bundle-key a=one --bundle-key b=two")), Ok(()));
    for (line, hint) in [
        (url.to_owned(), "--bundle-key"),
        (format!("{url} --bundle-key a=one --bundle-key two"), "ID=FILE"),
        (format!("{url} --bundle-key a=one --bundle-key a=two"), "ID=FILE"),
        (format!("{url} --bundle-key k --bundle-interval 0s"), "1s"),
        (format!("{url} --bundle-key k --bundle-algorithm ES512"), "ES384"),
        ("--bundle-key k --bundle-url http://bundles.example.test/b?sig=secret".to_owned(), "--insecure-plaintext"),
        ("--decision-log-url https://me:secret@logs.example.test".to_owned(), "--decision-log-token"),
    ] {
        let why = check(&line).unwrap_err();
        assert!(why.contains(hint) && !why.contains("secret"), "{line}: {why}");
    }
}

#[test]
fn full_queue_drops_and_counts_its_oldest_events() {
    let (mut queue, size) = (Queue::default(), 128 << 10);
    for n in 0..QUEUE_MAX / size + 3 {
        queue.push(format!("{n}{}", " ".repeat(size - n.to_string().len())));
    }
    assert_eq!(queue.dropped, 3);
    assert_eq!(serde_json::from_str::<Vec<usize>>(&format!("[{}]", queue.batch().join(","))).unwrap(), [3, 4]);
    assert_eq!(std::iter::from_fn(|| queue.batch().pop()).count(), QUEUE_MAX / size / 2 - 1);
}

#[tokio::test]
async fn upload_that_is_too_large_is_split() {
    let (events, sent) = (["1", "2", "33333", "4", "5"].map(str::to_owned), std::sync::Mutex::new(String::new()));
    let fits = |array: String| {
        let fits = array.len() <= 5;
        sent.lock().unwrap().push_str(if fits { &array } else { "" });
        std::future::ready(fits)
    };
    assert_eq!(super::upload::deliver(&events, fits).await, 1);
    assert_eq!(*sent.lock().unwrap(), "[1,2][4][5]");
}
