//! Starts the compared proxies. Each has one worker, selects a class by header, adds the forwarding headers and a
//! request id, and balances by weight over pooled connections, with timeouts and two retries.

use super::tokens::select_class_by_token;
use crate::bench::BenchRunner;
use crate::bench::testbed::{BenchTestbed, GROUP, TIMEOUT};
use anyhow::{Context, Result, ensure};
use http::header::{AUTHORIZATION, HeaderMap};
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use tidegate_harness::ports::free_address;
use tidegate_harness::process::{Process, output};
use tidegate_harness::wait::until_some;

pub(super) const PROXIES: [&str; 4] = ["edge", "envoy", "nginx", "haproxy"];
/// Tidegate's split between the two regions, which have two endpoints each.
const WEIGHTS: [u8; 4] = [30, 20, 30, 20];
/// Requests a second, and the burst, of a limit that is checked but never reached.
const UNREACHED_RATE: u32 = 1_000_000;
/// The edge's access log, for [`Feature::Limits`].
pub(super) const ACCESS_LOG: &str = "access.log";
/// The fields of the edge's access log that nginx has too.
const NGINX_LOG_FORMAT: &str = concat!(
    r#"{"time":"$time_iso8601","listener":"public","client":"$remote_addr","method":"$request_method","host":"$host","#,
    r#""path":"$uri","protocol":"$server_protocol","status":$status,"duration":$request_time,"class":"$http_x_class","#,
    r#""endpoint":"$upstream_addr","request_id":"$request_id","bytes_received":$request_length,"#,
    r#""bytes_sent":$body_bytes_sent}"#,
);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Feature {
    /// A rate limit for each client, and a JSON access log in a file. haproxy gets neither.
    Limits,
    /// A token selects the class. Only for the edge and Envoy.
    Jwt,
    /// Limits on each client's requests and connections.
    NoisyClient,
    /// A low rate limit for each client that a trusted hop names.
    ManyClients,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    /// HTTP/1.1, with TLS at the listener.
    Tls,
    /// Unary calls over plaintext HTTP/2 on both sides.
    Grpc,
}

pub(super) struct Proxy {
    pub process: Process,
    pub address: SocketAddr,
    /// Unused by nginx and haproxy.
    pub admin: SocketAddr,
}

/// A control plane that publishes one service.
pub(super) struct Setup {
    _server: Process,
    pub testbed: BenchTestbed,
    pub protocol: Protocol,
    feature: Option<Feature>,
    /// The `Authorization` header of every request, for [`Feature::Jwt`].
    pub authorization: Option<String>,
}

impl Setup {
    pub(super) async fn start(
        runner: &BenchRunner,
        name: &str,
        protocol: Protocol,
        feature: Option<Feature>,
    ) -> Result<Self> {
        let mut testbed = BenchTestbed::new(runner, name)?;
        let mut service = testbed.service(0, "localhost", WEIGHTS.len() as u8);
        if protocol == Protocol::Grpc {
            service["upstream"] = json!({"protocol": "http2"});
        } else if protocol == Protocol::Tls {
            replace_certificate(&testbed)?;
            let [certificate, key] = ["cert.pem", "cert.pem.key"].map(|name| testbed.paths.file(name));
            service["listener"]["tls"] = json!({"certificates": [{"certificateFile": certificate, "keyFile": key}]});
        }
        let mut authorization = None;
        match feature {
            None => {}
            Some(Feature::Limits) => {
                service["listener"]["clientLimits"] = json!({"requests": {"perSecond": UNREACHED_RATE}});
                service["listener"]["accessLog"] = json!(testbed.paths.file(ACCESS_LOG));
            }
            Some(Feature::Jwt) => authorization = Some(format!("Bearer {}", select_class_by_token(&mut service)?)),
            Some(Feature::NoisyClient) => {
                service["listener"]["clientLimits"] = json!({"requests": {"perSecond": 100}, "connections": 100});
            }
            Some(Feature::ManyClients) => {
                service["listener"]["clientLimits"] = json!({"requests": {"perSecond": 1, "burst": 10}});
                service["listener"]["trustedHops"] = json!(["127.0.0.0/8"]);
            }
        }
        let server = testbed.start_server(&[service], None).await?;
        Ok(Self { _server: server, testbed, protocol, feature, authorization })
    }

    pub(super) fn url(&self, proxy: SocketAddr) -> String {
        format!("http{}://localhost:{}/", if self.protocol == Protocol::Tls { "s" } else { "" }, proxy.port())
    }

    /// Starts one of the [`PROXIES`], and waits until it forwards requests.
    pub(super) async fn proxy(&self, name: &str) -> Result<Proxy> {
        let (testbed, admin) = (&self.testbed, free_address()?);
        let address = if name == "envoy" { testbed.listener } else { free_address()? };
        let process = match name {
            "edge" => self.edge(name, address, admin)?,
            "envoy" => self.envoy(admin).await?,
            "nginx" => {
                let file = testbed.write("nginx.conf", self.nginx(address))?;
                testbed.start(name, name, "-e stderr", &[("-p", &testbed.paths.work), ("-c", &file)])?
            }
            _ => testbed.start(name, name, "-db", &[("-f", &testbed.write("haproxy.cfg", self.haproxy(address))?)])?,
        };
        let client =
            if self.protocol == Protocol::Grpc { client().http2_prior_knowledge() } else { client().http1_only() };
        let mut headers = HeaderMap::new();
        if let Some(authorization) = &self.authorization {
            headers.insert(AUTHORIZATION, authorization.parse()?);
        }
        let client = client.default_headers(headers).tls_danger_accept_invalid_certs(true).build()?;
        let url = self.url(address);
        until_some(&format!("{name} serves"), TIMEOUT, || async { get(&client, &url).await.ok() })
            .await
            .with_context(|| process.log_tail())?;
        if let Some(authorization) = &self.authorization {
            let damaged = client.get(&url).header(AUTHORIZATION, format!("{authorization}AAAA")).send().await?;
            ensure!(damaged.status() == http::StatusCode::UNAUTHORIZED, "{name} does not verify tokens: {damaged:?}");
        }
        Ok(Proxy { process, address, admin })
    }

    pub(super) fn edge(&self, node: &str, address: SocketAddr, admin: SocketAddr) -> Result<Process> {
        let flags = format!(
            "--node {node} --group {GROUP} --server http://{} --admin {admin} --listen-override public={address} \
             --worker-threads 1 --reuse-port",
            self.testbed.at.ads
        );
        self.testbed.start(node, "edge-proxy", &flags, &[("--state-dir", &self.testbed.paths.file(node))])
    }

    async fn envoy(&self, admin: SocketAddr) -> Result<Process> {
        let (testbed, ads) = (&self.testbed, self.testbed.at.ads);
        let words = format!("bootstrap envoy --node envoy --group {GROUP} --admin {admin} --xds {ads}");
        let mut bootstrap = tokio::process::Command::new(testbed.paths.program("tidegate")?);
        let file = testbed.write("envoy.json", output(bootstrap.args(words.split(' '))).await?)?;
        let envoy = tidegate_harness::envoy::find().context("Envoy not found: run `cargo xtask setup`")?;
        let flags = "--concurrency 1 --disable-hot-restart --log-level warn";
        testbed.start("envoy", &envoy.to_string_lossy(), flags, &[("-c", &file)])
    }

    fn endpoints(&self, line: impl Fn(SocketAddr, u8) -> String) -> String {
        (0..).zip(WEIGHTS).map(|(i, weight)| line(self.testbed.endpoint(0, i), weight)).collect()
    }

    /// Started as root, nginx looks up its default group `nobody`, which Debian lacks. Other users ignore `user`.
    fn nginx(&self, address: SocketAddr) -> String {
        let servers = self.endpoints(|at, weight| format!("server {at} weight={weight}; "));
        let (listen, module, scheme) = match self.protocol {
            Protocol::Http1 => ("", "proxy", "http"),
            Protocol::Tls => ("ssl; ssl_certificate cert.pem; ssl_certificate_key cert.pem.key", "proxy", "http"),
            Protocol::Grpc => ("; http2 on", "grpc", "grpc"),
        };
        let limits = if self.feature == Some(Feature::Limits) {
            // The edge also writes its log in batches.
            format!(
                "log_format json escape=json '{NGINX_LOG_FORMAT}'; access_log nginx-access.log json buffer=64k flush=1s;
                limit_req_zone $binary_remote_addr zone=clients:10m rate={UNREACHED_RATE}r/s;
                limit_req zone=clients burst={UNREACHED_RATE} nodelay;"
            )
        } else {
            "access_log off;".to_owned()
        };
        format!(
            "daemon off; master_process off; user root; pid nginx.pid;
            events {{ worker_connections 12000; }}
            http {{
              {limits} ssl_protocols TLSv1.3; keepalive_timeout 1h; keepalive_requests 1000000000;
              client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
              upstream eu {{ {servers} keepalive 256; keepalive_requests 1000000000; }}
              server {{
                listen {address} {listen}; server_name localhost;
                location / {{
                  if ($http_x_class != eu) {{ return 451; }}
                  {module}_pass {scheme}://eu; proxy_http_version 1.1; proxy_set_header Connection '';
                  {module}_read_timeout 10s; {module}_next_upstream_tries 3;
                  {module}_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
                  {module}_set_header X-Forwarded-Proto $scheme;
                  {module}_set_header X-Request-Id $request_id;
                }}
              }}
            }}\n"
        )
    }

    fn haproxy(&self, address: SocketAddr) -> String {
        let (bind, server, scheme) = match self.protocol {
            Protocol::Http1 => (String::new(), "", "http"),
            // haproxy reads the key from the same path with `.key` appended.
            Protocol::Tls => (format!("ssl crt '{}'", self.testbed.paths.file("cert.pem").display()), "", "https"),
            Protocol::Grpc => ("proto h2".to_owned(), "proto h2", "http"),
        };
        let servers = self.endpoints(|at, weight| format!("server {} {at} weight {weight} {server}\n", at.ip()));
        // haproxy would ask for two descriptors per connection, but idle connections need only one.
        format!(
            "global\n nbthread 1\n maxconn 11000\n no strict-limits
            listen public
              mode http\n bind {address} {bind}\n balance roundrobin\n http-reuse always
              timeout client 1h\n timeout connect 1s\n timeout server 10s\n retries 2
              http-request deny deny_status 403 unless {{ req.hdr(x-class) eu }}
              option forwardfor
              http-request set-header X-Forwarded-Proto {scheme}
              http-request set-header X-Request-Id %[uuid]
              {servers}"
        )
    }
}

/// Writes a new self-signed ECDSA P-256 certificate and its key, and returns the certificate.
pub(super) fn replace_certificate(testbed: &BenchTestbed) -> Result<reqwest::Certificate> {
    let issued = tidegate_harness::self_signed(["localhost".to_owned()])?;
    let part = testbed.paths.file("key.part");
    tidegate_harness::paths::write_private(&part, &issued.signing_key.serialize_pem())?;
    std::fs::rename(part, testbed.paths.file("cert.pem.key"))?;
    testbed.write("cert.pem", issued.cert.pem())?;
    Ok(reqwest::Certificate::from_der(issued.cert.der())?)
}

pub(super) fn client() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(10))
}

pub(super) async fn get(client: &reqwest::Client, url: &str) -> reqwest::Result<()> {
    client.get(url).header("x-class", "eu").send().await?.error_for_status()?.bytes().await.map(drop)
}
