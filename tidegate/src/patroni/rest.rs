//! Patroni's REST API: `GET /patroni`, `GET /cluster`, and `GET` and `PATCH /config`.
//!
//! Calls only the configured addresses, never one named in a response, so that the password goes nowhere else. Source:
//! <https://patroni.readthedocs.io/en/latest/rest_api.html>, as of Patroni 4.1.

use anyhow::anyhow;
use futures::future::join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::error::Error;
use std::time::Duration;

/// A member that takes longer to answer counts as silent.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// One Patroni cluster.
pub(crate) struct Cluster {
    /// An HTTP client with the members' TLS settings. It should not follow redirects.
    pub http: reqwest::Client,
    /// The REST API of every member, such as `https://10.0.1.5:8008`. Patroni forgets a member that is cut off, so it
    /// cannot supply this list.
    pub urls: Vec<String>,
    /// User and password of `restapi.authentication`.
    pub login: Option<(String, String)>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster").field("urls", &self.urls).finish_non_exhaustive()
    }
}

/// `GET /patroni`.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Status {
    #[serde(skip)]
    pub(crate) url: String,
    pub(crate) patroni: Named,
    pub(crate) timeline: Option<u32>,
    pub(crate) database_system_identifier: Option<String>,
    /// Read from PostgreSQL for this response. Empty if PostgreSQL does not answer.
    #[serde(default)]
    pub(crate) xlog: Xlog,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Named {
    pub(crate) name: String,
}

/// WAL positions, in bytes.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct Xlog {
    /// Only where PostgreSQL is not in recovery.
    pub(crate) location: Option<u64>,
    pub(crate) received_location: Option<u64>,
    pub(crate) replayed_location: Option<u64>,
    pub(crate) replayed_timestamp: Option<String>,
    #[serde(default)]
    pub(crate) paused: bool,
}

impl Status {
    pub(crate) fn takes_writes(&self) -> bool {
        self.xlog.location.is_some()
    }

    /// The end of its WAL. Received WAL counts, because a promotion replays it.
    pub(crate) fn lsn(&self) -> Option<u64> {
        self.xlog.location.or(self.xlog.received_location.max(self.xlog.replayed_location))
    }
}

/// A member in `GET /cluster`.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Listed {
    pub(crate) name: String,
    pub(crate) role: String,
    pub(crate) host: Option<String>,
    pub(crate) port: Option<u16>,
    #[serde(default)]
    pub(crate) tags: Value,
}

/// A cluster's state as reported by its members.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterView {
    pub(crate) answers: Vec<Status>,
    /// Each address without an answer, and why.
    pub(crate) silent: Vec<String>,
    pub(crate) listed: Vec<Listed>,
    /// The member URL that the dynamic configuration was read from, and the configuration.
    pub(crate) config: Option<(String, Value)>,
}

impl ClusterView {
    pub(crate) fn setting(&self, key: &str) -> &Value {
        self.config.as_ref().map_or(&Value::Null, |(_, config)| &config[key])
    }

    pub(crate) fn is_standby(&self) -> bool {
        let is_set = |value: &Value| !value.is_null() && value != "";
        ["host", "port", "restore_command"].iter().any(|key| is_set(&self.setting("standby_cluster")[key]))
    }

    pub(crate) fn writer(&self) -> Option<&Status> {
        self.answers.iter().find(|status| status.takes_writes())
    }

    /// The holder of the leader key, if its PostgreSQL answers.
    pub(crate) fn leader(&self) -> Option<(&Listed, &Status)> {
        let listed = self.listed.iter().find(|member| matches!(member.role.as_str(), "leader" | "standby_leader"))?;
        let status = self.answers.iter().find(|status| status.patroni.name == listed.name)?;
        status.lsn().map(|_| (listed, status))
    }
}

/// Returns the root cause, which is the most informative.
fn cause(error: &reqwest::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

impl Cluster {
    async fn get<T: DeserializeOwned>(&self, url: &str, path: &str) -> reqwest::Result<T> {
        self.http.get(format!("{url}/{path}")).timeout(REQUEST_TIMEOUT).send().await?.error_for_status()?.json().await
    }

    pub(crate) async fn view(&self) -> ClusterView {
        #[derive(Deserialize)]
        struct Members {
            members: Vec<Listed>,
        }
        let mut view = ClusterView::default();
        let answers = join_all(self.urls.iter().map(|url| self.get::<Status>(url, "patroni"))).await;
        for (url, answer) in self.urls.iter().zip(answers) {
            match answer {
                Ok(status) => view.answers.push(Status { url: url.clone(), ..status }),
                Err(error) => view.silent.push(format!("{url} ({})", cause(&error))),
            }
        }
        for Status { url, .. } in &view.answers {
            if let (Ok(Members { members }), Ok(config)) =
                tokio::join!(self.get(url, "cluster"), self.get(url, "config"))
            {
                view.listed = members;
                view.config = Some((url.clone(), config));
                break;
            }
        }
        view
    }

    /// Sets `standby_cluster` in the dynamic configuration; null removes it.
    pub(crate) async fn set_standby(&self, view: &ClusterView, to: &Value) -> anyhow::Result<()> {
        let (url, _) = view.config.as_ref().ok_or_else(|| anyhow!("no member can reach its configuration store"))?;
        let mut request = self.http.patch(format!("{url}/config")).json(&json!({ "standby_cluster": to }));
        if let Some((user, password)) = &self.login {
            request = request.basic_auth(user, Some(password));
        }
        let answer = request.timeout(REQUEST_TIMEOUT).send().await.and_then(reqwest::Response::error_for_status);
        answer.map(drop).map_err(|error| anyhow!("PATCH {url}/config: {}", cause(&error)))
    }
}
