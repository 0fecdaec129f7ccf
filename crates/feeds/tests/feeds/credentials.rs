//! Standard credentials, proxies and CA files. They depend on the environment, so each feed runs in a child process.
//!
//! The child's environment is empty except for variables that send every metadata, STS and HTTPS request to a mock.

use crate::fixture::{TIMEOUT, load};
use crate::mock::{Mock, MockRequest, header, reply};
use crate::responses::{AZURE_SUBJECT, GOOGLE_SUBJECT, azure_item, google_sku, spot_history};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use hyper::Response;
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tidegate_feeds::{Feeds, Settings};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStderr, Command};

const SETTINGS_VARIABLE: &str = "TIDEGATE_TEST_SIGNALS";
const AWS_SUBJECT: &str = "region: aws/us-west-2, machine: m5.large";
const ROLE: &str = "arn:aws:iam::123456789012:role/prices";
const EXPIRY: &str = "2999-01-01T00:00:00Z";
const SUCCESS: &str = "the poll succeeded";

/// The child process. It prints the outcome of each poll.
#[tokio::test]
#[ignore = "started by the other tests of this file"]
async fn child_process() {
    let Some(file) = std::env::var_os(SETTINGS_VARIABLE) else { return };
    let (feeds, _batches) = Feeds::start(&Settings::load(file.as_ref()).unwrap().feeds);
    let (start, mut polls) = (Instant::now(), 0);
    while start.elapsed() < TIMEOUT {
        let status = feeds.status().remove(0);
        if std::mem::replace(&mut polls, status.polls) != status.polls {
            eprintln!("{}", status.failing.values().next().map_or(SUCCESS.to_owned(), ToString::to_string));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn sts(request: &MockRequest) -> Response<String> {
    let form = String::from_utf8_lossy(request.body());
    let action = if form.contains("WithWebIdentity") { "AssumeRoleWithWebIdentity" } else { "AssumeRole" };
    if !form.contains("WebIdentityToken=valid") && !header(request, "authorization").contains("=FROMFILE/") {
        let error = format!("<Code>InvalidIdentityToken</Code><Message>{}</Message>", form.replace('&', " "));
        return reply(400, format!("<ErrorResponse><Error>{error}</Error></ErrorResponse>"));
    }
    let credentials = format!(
        "<Credentials><AccessKeyId>{action}</AccessKeyId><SecretAccessKey>fake-secret</SecretAccessKey>\
         <SessionToken>fake-session</SessionToken><Expiration>{EXPIRY}</Expiration></Credentials>"
    );
    reply(200, format!("<{action}Response><{action}Result>{credentials}</{action}Result></{action}Response>"))
}

/// Every token service, and the three price lists.
fn cloud(request: &MockRequest) -> Response<String> {
    let role = |id| json!({"Code": "Success", "AccessKeyId": id, "SecretAccessKey": "fake-secret", "Token": "fake-session", "Expiration": EXPIRY});
    let token = |token| json!({"access_token": token, "token_type": "Bearer", "expires_in": 3600});
    let sku = |part| google_sku(part, "OnDemand", &[("", &[1])]);
    let body = match request.uri().path().trim_end_matches('/') {
        "/sts" => return sts(request),
        "/latest/api/token" => "fake-session".to_owned(),
        "/latest/meta-data/iam/security-credentials" => "prices".to_owned(),
        "/latest/meta-data/iam/security-credentials/prices" => role("INSTANCE").to_string(),
        "/container" => role("CONTAINER").to_string(),
        "/computeMetadata/v1/instance/service-accounts/default/token" => token("from-metadata").to_string(),
        "/oauth" => token("from-refresh-token").to_string(),
        "/revoked" => return reply(400, r#"{"error": "invalid_grant", "error_description": "fake-secret"}"#),
        "/prices" => spot_history(&[["us-west-2a", "usw2-az1", "m5.large", "Linux/UNIX", "0.03"]]),
        "/prices/api/retail/prices" => json!({"Items": [azure_item(&json!({}))]}).to_string(),
        "/prices/v1/services/6F81-5844-456A/skus" => {
            json!({"skus": [sku("N2 Instance Core"), sku("N2 Instance Ram")]}).to_string()
        }
        _ => return reply(404, ""),
    };
    let response = Response::builder().header("x-aws-ec2-metadata-token-ttl-seconds", "21600");
    response.header("metadata-flavor", "Google").body(body).unwrap()
}

/// A home directory, a mock cloud and a mock proxy that refuses every request.
struct Host {
    home: TempDir,
    cloud: Mock,
    proxy: Mock,
    timeout: &'static str,
}

struct RunningFeed {
    output: Lines<BufReader<ChildStderr>>,
    _child: Child,
}

impl Host {
    async fn new(files: &[(&str, &str)]) -> Self {
        let (cloud, proxy) = (Mock::start(cloud).await, Mock::start(|_| reply(502, "")).await);
        let host = Self { home: tempfile::tempdir().unwrap(), cloud, proxy, timeout: "20s" };
        files.iter().for_each(|(name, text)| host.write(name, text));
        host
    }

    /// Replaces a file atomically.
    fn write(&self, name: &str, text: &str) {
        let (path, draft) = (self.home.path().join(name), self.home.path().join("draft"));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&draft, text.replace("$CLOUD", &self.cloud.url())).unwrap();
        std::fs::set_permissions(&draft, PermissionsExt::from_mode(0o600)).unwrap();
        std::fs::rename(draft, path).unwrap();
    }

    /// The feed has a `keyFile` if the file `key` exists.
    fn start(&self, kind: &str, subject: &str, url: &str, variables: &[(&str, &str)]) -> RunningFeed {
        let (home, cloud) = (self.home.path(), self.cloud.url());
        let key = if home.join("key").exists() { "keyFile: key," } else { "" };
        let timing = format!("every: 200ms, requestsPerMinute: 60000, timeout: {}", self.timeout);
        let feed = format!("kind: {kind}, url: '{url}/prices', {key} {timing}, subjects: [{{ {subject} }}]");
        load(home, &format!("feeds: [{{ {} }}]", feed.replace("$CLOUD", &cloud))).unwrap();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "credentials::child_process", "--ignored", "--nocapture"]).current_dir(home);
        command.env_clear().env("HOME", home).env(SETTINGS_VARIABLE, home.join("signals.yaml"));
        command.env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &cloud).env("AWS_ENDPOINT_URL", format!("{cloud}/sts"));
        command.env("GCE_METADATA_HOST", cloud.trim_start_matches("http://")).env("HTTPS_PROXY", self.proxy.url());
        command.envs(variables.iter().map(|(name, value)| (name, value.replace("$CLOUD", &cloud))));
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        RunningFeed { output: BufReader::new(child.stderr.take().unwrap()).lines(), _child: child }
    }

    /// The `Authorization` header of the last request for prices.
    fn authorization(&self) -> String {
        let last = self.cloud.requests().into_iter().rfind(|request| request.uri().path().starts_with("/prices"));
        header(&last.unwrap(), "authorization").to_owned()
    }
}

impl RunningFeed {
    /// Waits for a poll whose outcome contains `fragment`.
    async fn expect(&mut self, fragment: &str) {
        let mut last = String::new();
        while !last.contains(fragment) {
            last =
                self.output.next_line().await.unwrap().unwrap_or_else(|| panic!("wanted `{fragment}`, got `{last}`"));
            assert!(!last.contains("fake-secret"), "{last}");
        }
    }
}

type Pairs<'a> = &'a [(&'a str, &'a str)];

#[tokio::test]
async fn aws_credentials_come_from_every_standard_source() {
    let keys = "aws_access_key_id = FROMFILE\naws_secret_access_key = fake-secret";
    let web_identity = format!("[profile prices]\nrole_arn = {ROLE}\nweb_identity_token_file = token");
    let chained = format!("[default]\nrole_arn = {ROLE}\nsource_profile = base\n[base]\n{keys}");
    let (default, indented) =
        (format!("[default]\n{keys}"), format!("# old\n[only]\n  {}", keys.replace('\n', "\r\n  ")));
    let environment = [("AWS_ACCESS_KEY_ID", "ENVIRONMENT"), ("AWS_SECRET_ACCESS_KEY", "fake-secret")];
    let cases: [(Pairs, Pairs, &str); 10] = [
        (&[], &environment, "ENVIRONMENT"),
        (&[(".aws/credentials", &default)], &[], "FROMFILE"),
        (&[(".aws/config", &web_identity)], &[("AWS_PROFILE", "prices")], "AssumeRoleWithWebIdentity"),
        (&[], &[("AWS_ROLE_ARN", ROLE), ("AWS_WEB_IDENTITY_TOKEN_FILE", "token")], "AssumeRoleWithWebIdentity"),
        (&[], &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", "$CLOUD/container")], "CONTAINER"),
        (&[], &[], "INSTANCE"),
        (&[("key", keys)], &environment, "FROMFILE"),
        (&[("key", &indented)], &[("AWS_PROFILE", "other")], "FROMFILE"),
        (&[("key", &web_identity)], &[], "AssumeRoleWithWebIdentity"),
        (&[("key", &chained)], &[], "AssumeRole"),
    ];
    for (files, variables, id) in cases {
        let host = Host::new(files).await;
        host.write("token", "valid");
        let proxy = host.proxy.url();
        let variables = [variables, &[("HTTP_PROXY", &proxy), ("ALL_PROXY", &proxy)]].concat();
        host.start("aws-spot", AWS_SUBJECT, "$CLOUD", &variables).expect(SUCCESS).await;
        assert!(host.authorization().contains(&format!("Credential={id}/")), "{files:?} {variables:?}");
        assert!(host.proxy.requests().is_empty());
    }
}

#[tokio::test]
async fn aws_web_identity_recovers_and_is_then_cached() {
    let host = Host::new(&[]).await;
    let variables = [("AWS_ROLE_ARN", ROLE), ("AWS_WEB_IDENTITY_TOKEN_FILE", "token")];
    let mut feed = host.start("aws-spot", AWS_SUBJECT, "$CLOUD", &variables);
    feed.expect("a file cannot be read").await;
    host.write("token", "fake-secret");
    feed.expect("InvalidIdentityToken").await;
    host.write("token", "valid");
    feed.expect(SUCCESS).await;
    let exchanges = || host.cloud.requests().iter().filter(|request| request.uri().path().starts_with("/sts")).count();
    let before = exchanges();
    feed.expect(SUCCESS).await;
    assert_eq!(exchanges(), before);
}

#[tokio::test]
async fn broken_aws_key_file_selects_no_other_identity() {
    let host = Host::new(&[("key", "[default]\naws_secret_access_key = fake-secret")]).await;
    let mut feed = host.start("aws-spot", AWS_SUBJECT, "$CLOUD", &[]);
    feed.expect("check that `keyFile` is an AWS credentials file").await;
    std::fs::remove_file(host.home.path().join("key")).unwrap();
    feed.expect("cannot be read").await;
    assert!(host.cloud.requests().is_empty());
}

#[tokio::test]
async fn aws_without_credentials_names_the_fix() {
    let host = Host::new(&[]).await;
    let mut feed = host.start("aws-spot", AWS_SUBJECT, "$CLOUD", &[("AWS_EC2_METADATA_DISABLED", "true")]);
    feed.expect("(none were found): give the server an IAM role").await;
}

/// The child has one async thread, so it could not report the timeout if the SDK's read blocked that thread.
#[tokio::test]
async fn hung_credentials_file_times_out_and_blocks_nothing() {
    let host = Host { timeout: "200ms", ..Host::new(&[]).await };
    assert!(Command::new("mkfifo").arg(host.home.path().join("pipe")).status().await.unwrap().success());
    let variables = [("AWS_CONFIG_FILE", "pipe"), ("GOOGLE_APPLICATION_CREDENTIALS", "pipe")];
    for (kind, subject) in [("aws-spot", AWS_SUBJECT), ("gcp-prices", GOOGLE_SUBJECT)] {
        let mut feed = host.start(kind, subject, "$CLOUD", &variables);
        for _ in 0..2 {
            feed.expect("no source responded within 200ms").await;
        }
    }
}

fn authorized_user(token_path: &str) -> String {
    let uri = format!("$CLOUD/{token_path}");
    json!({"type": "authorized_user", "client_id": "id", "client_secret": "fake-secret", "refresh_token": "fake-secret", "token_uri": uri})
        .to_string()
}

#[tokio::test]
async fn google_credentials_come_from_every_standard_source() {
    let account = json!({
        "type": "service_account", "project_id": "p", "client_email": "prices@p.example", "private_key_id": "k1",
        "private_key": include_str!("fake-service-account.pem"),
    });
    let (account, user) = (account.to_string(), authorized_user("oauth"));
    let cases: [(Pairs, Pairs, &str); 5] = [
        (&[("account.json", &account)], &[("GOOGLE_APPLICATION_CREDENTIALS", "account.json")], "prices@p.example"),
        (&[(".config/gcloud/application_default_credentials.json", &user)], &[], "from-refresh-token"),
        (&[], &[], "from-metadata"),
        (&[("key", &account)], &[], "prices@p.example"),
        (&[("key", &user)], &[], "from-refresh-token"),
    ];
    for (files, variables, identity) in cases {
        let host = Host::new(files).await;
        // Google's SDK would send a plain OAuth request to the proxy. Its metadata client must not.
        let proxy = if files.is_empty() { host.proxy.url() } else { String::new() };
        let variables = [variables, &[("HTTP_PROXY", &proxy)]].concat();
        host.start("gcp-prices", GOOGLE_SUBJECT, "$CLOUD", &variables).expect(SUCCESS).await;
        let token = host.authorization();
        let claims = token.split('.').nth(1).map(|claims| BASE64_URL_SAFE_NO_PAD.decode(claims).unwrap());
        assert!(claims.map_or(token, |claims| String::from_utf8(claims).unwrap()).contains(identity), "{identity}");
        assert!(host.proxy.requests().is_empty());
    }
}

#[tokio::test]
async fn google_credentials_recover() {
    let host = Host::new(&[]).await;
    let mut feed = host.start("gcp-prices", GOOGLE_SUBJECT, "$CLOUD", &[("GOOGLE_APPLICATION_CREDENTIALS", "user")]);
    feed.expect("is missing or unreadable").await;
    host.write("user", &authorized_user("revoked"));
    feed.expect("invalid_grant").await;
    host.write("user", &authorized_user("oauth"));
    feed.expect(SUCCESS).await;
}

#[tokio::test]
async fn https_proxy_is_used_for_prices_and_token_services() {
    let host = Host::new(&[("token", "valid")]).await;
    let target = host.cloud.url().replace("http:", "https:");
    let role = [("AWS_ROLE_ARN", ROLE), ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"), ("AWS_ENDPOINT_URL", &target)];
    for (kind, subject, url) in [("azure-prices", AZURE_SUBJECT, target.as_str()), ("aws-spot", AWS_SUBJECT, "$CLOUD")]
    {
        let before = host.proxy.requests().len();
        host.start(kind, subject, url, &role).expect("is unreachable").await;
        let tunnel = host.proxy.requests().remove(before);
        assert_eq!((tunnel.method().as_str(), tunnel.uri().port_u16()), ("CONNECT", Some(host.cloud.port)));
    }
}

#[tokio::test]
async fn feed_recovers_when_its_ca_file_appears_and_no_proxy_is_honoured() {
    let [other, own] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let builder = rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let tls = builder.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key);
    let (host, server) = (Host::new(&[]).await, Mock::with_tls(Some(Arc::new(tls.unwrap()).into()), cloud).await);
    let (url, variables) =
        (server.url().replace("http:", "https:"), [("SSL_CERT_FILE", "ca"), ("NO_PROXY", "127.0.0.1")]);
    let mut feed = host.start("azure-prices", AZURE_SUBJECT, &url, &variables);
    feed.expect("TLS cannot be set up").await;
    host.write("ca", &other.cert.pem());
    feed.expect("invalid peer certificate").await;
    host.write("ca", &own.cert.pem());
    feed.expect(SUCCESS).await;
    assert!(host.proxy.requests().is_empty());
}
