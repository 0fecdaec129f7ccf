//! A real S3 server, SeaweedFS, and a client for it. It runs in a network namespace with no route out of the run's
//! network, and needs no credentials.

use crate::kubernetes::Host;
use crate::paths::Paths;
use crate::process::Process;
use crate::seaweedfs;
use anyhow::{Result, bail};
use bytes::Bytes;
use http::Method;
use std::path::PathBuf;
use std::time::Duration;

/// Kopia insists on signing its requests, which the server accepts only from an identity that it knows.
const IDENTITIES: &str = r#"{"identities": [
    {"name": "anonymous", "actions": ["Admin"]},
    {"name": "test", "actions": ["Admin"], "credentials": [{"accessKey": "test", "secretKey": "test"}]}
]}"#;
/// A credentials file for the identity `test`.
pub(super) const AWS_CREDENTIALS: &str = "[default]\naws_access_key_id=test\naws_secret_access_key=test\n";

/// A running server. Dropping it kills it and removes its data.
#[derive(Debug)]
pub(super) struct S3Server {
    pub url: String,
    dir: PathBuf,
    _process: Process,
    host: Host,
}

impl S3Server {
    pub(super) async fn start(host: Host, paths: &Paths, buckets: &[&str]) -> Result<Self> {
        let dir = paths.file("s3");
        std::fs::create_dir_all(&dir)?;
        std::fs::write(dir.join("identities.json"), IDENTITIES)?;
        let at = dir.display();
        let flags = format!(
            "-ip=127.0.0.1 -dir={at} -s3 -s3.port.iceberg=0 -s3.iam=false -s3.ip.bind={} \
             -s3.config={at}/identities.json -s3.localSocket={at}/s3.sock -filer.localSocket={at}/f.sock",
            host.ip
        );
        let spec = seaweedfs::server(paths, "s3", &host.site, &flags)?;
        let process = spec.start(&host.network, &host.slot)?;
        let this = Self { url: format!("http://{}:8333", host.ip), dir, _process: process, host };
        for name in buckets {
            let bucket = this.bucket(name)?;
            crate::wait::until("the S3 server starts", Duration::from_secs(90), || bucket.create()).await?;
        }
        Ok(this)
    }

    pub(super) fn bucket(&self, name: &str) -> Result<Bucket> {
        Bucket::new(&self.url, name)
    }

    /// Sets a bucket's quota, and returns whether that changed whether the bucket accepts writes. The server learns a
    /// bucket's size some seconds late.
    pub(super) async fn set_quota(&self, bucket: &str, megabytes: u32) -> Result<bool> {
        let script =
            format!("s3.bucket.quota -name={bucket} -op=set -sizeMB={megabytes}\ns3.bucket.quota.enforce -apply");
        let prefix = self.host.network.prefix(&self.host.site);
        let mut command = tokio::process::Command::new(&prefix[0]);
        command.args(&prefix[1..]).args(["sh", "-c", r#"echo "$1" | "$0" shell -master=127.0.0.1:9333"#]);
        // The shell keeps a history file in the temporary directory.
        let printed =
            crate::process::output(command.arg(seaweedfs::program()?).arg(script).env("TMPDIR", &self.dir)).await?;
        Ok(printed.contains("changing bucket"))
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

#[derive(Debug, Clone)]
pub(super) struct Bucket {
    url: String,
    http: reqwest::Client,
}

impl Bucket {
    pub(super) fn new(server: &str, name: &str) -> Result<Self> {
        Ok(Self { url: format!("{server}/{name}"), http: crate::http_client(Duration::from_secs(30))? })
    }

    async fn call(&self, operation: &str, method: Method, path: &str, body: Vec<u8>) -> Result<Bytes> {
        let response = self.http.request(method, format!("{}{path}", self.url)).body(body).send().await?;
        let (status, body) = (response.status(), response.bytes().await?);
        if !status.is_success() {
            let text = String::from_utf8_lossy(&body);
            let [code, message] = ["Code", "Message"].map(|tag| elements(&text, tag).concat());
            bail!("operation error S3: {operation}, StatusCode: {}, {code}: {message}", status.as_u16());
        }
        Ok(body)
    }

    pub(super) async fn create(&self) -> Result<()> {
        self.call("CreateBucket", Method::PUT, "", Vec::new()).await.map(drop)
    }

    /// Deletes the bucket with all its objects.
    pub(super) async fn delete(&self) -> Result<()> {
        self.call("DeleteBucket", Method::DELETE, "", Vec::new()).await.map(drop)
    }

    pub(super) async fn put(&self, key: &str, body: Vec<u8>) -> Result<()> {
        self.call("PutObject", Method::PUT, &format!("/{key}"), body).await.map(drop)
    }

    pub(super) async fn get(&self, key: &str) -> Result<Bytes> {
        self.call("GetObject", Method::GET, &format!("/{key}"), Vec::new()).await
    }

    /// Deletes the objects whose keys begin with `prefix`.
    pub(super) async fn remove(&self, prefix: &str) -> Result<()> {
        for key in self.list(prefix).await? {
            self.call("DeleteObject", Method::DELETE, &format!("/{key}"), Vec::new()).await?;
        }
        Ok(())
    }

    /// The first 1,000 keys that begin with `prefix`.
    pub(super) async fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let body =
            self.call("ListObjectsV2", Method::GET, &format!("?list-type=2&prefix={prefix}"), Vec::new()).await?;
        Ok(elements(&String::from_utf8_lossy(&body), "Key"))
    }
}

/// The text of each XML element called `tag`.
fn elements(xml: &str, tag: &str) -> Vec<String> {
    xml.split(&format!("<{tag}>")).skip(1).filter_map(|rest| rest.split('<').next()).map(str::to_owned).collect()
}
