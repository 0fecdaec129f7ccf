//! Flags, connections, and how each Alertmanager does. Every one is told by itself: one that hangs keeps no other from hearing.

use crate::alerting::board::{Alert, Board};
use crate::alerting::found::found;
use crate::alerting::rules;
use anyhow::{Context, Result, bail, ensure};
use backon::BackoffBuilder;
use reqwest::{Certificate, Url};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tidegate_api::checks::Pager;
use tidegate_controller::{Model, Now};
use tidegate_domain::Mono;
use tidegate_identity::{is_near, whole};
use tidegate_process::secret;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

/// The picture is looked at so often.
const LOOK: Duration = Duration::from_millis(500);
/// What stands is told again so often, also where nothing does: so it is known beforehand whether an alert would be taken. An
/// Alertmanager ends an alert by itself after five minutes without a word.
const REPEAT: Duration = Duration::from_secs(30);
/// An answer may take so long.
const ANSWER: Duration = Duration::from_secs(5);
/// Between two attempts at one that does not answer, at the least and at the most.
const AGAIN: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(10)];

/// Flags of a program that pages.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
#[group(id = "paging")]
pub(crate) struct Access {
    /// An Alertmanager that is told of every alarm, beside what Prometheus tells it: http://HOST:9093 or https://. Say it once for
    /// each; divided by commas in the environment.
    #[arg(long = "alertmanager", value_name = "URL", env = "TIDEGATE_ALERTMANAGER", value_delimiter = ',')]
    pub alertmanagers: Vec<String>,
    /// Certificates of the authorities that are trusted to say who an Alertmanager is, instead of the system's.
    #[arg(long, value_name = "FILE")]
    pub alertmanager_ca: Option<PathBuf>,
    /// `USER:PASSWORD` for the Alertmanagers on one line, mode 0600.
    #[arg(long, value_name = "FILE")]
    pub alertmanager_user: Option<PathBuf>,
}

/// What the files hold now, ready for use.
struct Client {
    http: reqwest::Client,
    user: Option<(String, String)>,
}

impl Access {
    /// Refuses flags that cannot work, and files that cannot be read.
    ///
    /// # Errors
    /// Names flag or file, and the mend.
    pub(crate) fn check(&self, insecure_plaintext: bool) -> Result<()> {
        for address in &self.alertmanagers {
            let form = "write https://HOST:9093, or http:// on this machine";
            let url = Url::parse(address).with_context(|| format!("--alertmanager {address}: {form}"))?;
            ensure!(matches!(url.scheme(), "http" | "https") && url.has_host(), "--alertmanager {address}: {form}");
            if !url.username().is_empty() || url.password().is_some() {
                bail!(
                    "--alertmanager {}: user and password stand in --alertmanager-user FILE",
                    url.host_str().unwrap_or("")
                );
            }
            ensure!(
                url.scheme() == "https" || is_near(address) || insecure_plaintext,
                "--alertmanager {address}: plain text would leave this machine: write https://, or say --insecure-plaintext where \
                 the network itself is trusted"
            );
        }
        if self.alertmanagers.is_empty() { Ok(()) } else { self.client().map(|_| ()) }
    }

    fn client(&self) -> Result<Client> {
        // Whoever sends elsewhere has not taken the alerts: a page for people to log in must not pass for an answer.
        let http = reqwest::Client::builder().no_proxy().timeout(ANSWER).redirect(reqwest::redirect::Policy::none());
        let authorities = match &self.alertmanager_ca {
            Some(file) => {
                let shown = format!("--alertmanager-ca {}", file.display());
                let text = std::fs::read(file).with_context(|| shown.clone())?;
                let found = Certificate::from_pem_bundle(&text).with_context(|| shown.clone())?;
                ensure!(!found.is_empty(), "{shown} holds no certificate");
                Some(found)
            }
            // Plain text needs none, and not every machine has any.
            None if self.alertmanagers.iter().all(|a| a.starts_with("http://")) => Some(vec![]),
            None => None,
        };
        let http = authorities.into_iter().fold(http, reqwest::ClientBuilder::tls_certs_only);
        let user = self.alertmanager_user.as_deref().map(|file| {
            let text = secret::read(file).context("--alertmanager-user")?;
            let pair = text.trim().split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()));
            pair.with_context(|| format!("--alertmanager-user {} is no USER:PASSWORD", file.display()))
        });
        Ok(Client { http: http.build().context("no HTTP client for the Alertmanagers")?, user: user.transpose()? })
    }
}

/// How one Alertmanager does.
#[derive(Debug)]
struct Line {
    address: String,
    /// Why it does not take alerts, and since when.
    fault: Mutex<Option<(Mono, String)>>,
}

/// The Alertmanagers of a server, and whether they take what they are told.
#[derive(Debug)]
pub(crate) struct Paging {
    server: String,
    access: Access,
    clock: fn() -> Now,
    lines: Vec<Line>,
}

impl Paging {
    /// Nothing is told yet.
    #[must_use]
    pub(crate) fn new(server: &str, access: &Access, clock: fn() -> Now) -> Self {
        let since = clock().mono;
        let line = |address: &String| Line {
            address: address.trim_end_matches('/').to_owned(),
            fault: Mutex::new(Some((since, "it was not asked yet".to_owned()))),
        };
        let lines = access.alertmanagers.iter().map(line).collect();
        Self { server: server.to_owned(), access: access.clone(), clock, lines }
    }

    /// Each Alertmanager, for `tidegate check`.
    #[must_use]
    pub(crate) fn pagers(&self) -> Vec<Pager> {
        let now = (self.clock)().mono;
        let pager = |line: &Line| {
            let fault = line.fault.lock().unwrap_or_else(PoisonError::into_inner);
            let fault = fault.as_ref().map(|(since, why)| format!("{why}, for {}", now.since(*since)));
            Pager { address: line.address.clone(), fault }
        };
        self.lines.iter().map(pager).collect()
    }

    /// The part of a metrics page about them, in Prometheus's text form.
    #[must_use]
    pub(crate) fn page(&self) -> String {
        let (name, failing) =
            ("tidegate_alertmanagers_failing", self.pagers().iter().filter(|p| p.fault.is_some()).count());
        format!(
            "# HELP {name} Alertmanagers that do not take this server's alerts.\n# TYPE {name} gauge\n{name} {failing}\n"
        )
    }

    /// Tells every Alertmanager what stands in the newest picture, for as long as the program runs. Beside the picture
    /// comes a sentence for each database that takes no writes.
    ///
    /// # Errors
    /// When the shipped rules cannot be read.
    pub(crate) async fn run(self: Arc<Self>, model: impl Fn() -> Option<(Arc<Model>, Vec<String>)>) -> Result<()> {
        if self.lines.is_empty() {
            // Nobody is to be told; a part of the server that ended would end the server.
            return std::future::pending().await;
        }
        let mut board = Board::new(self.server.clone(), rules::shipped()?);
        let (out, alerts) = watch::channel(Vec::new());
        let mut telling = JoinSet::new();
        for at in 0..self.lines.len() {
            telling.spawn(Arc::clone(&self).tell(at, alerts.clone()));
        }
        let mut looks = interval(LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            let now = (self.clock)();
            if let Some((model, databases)) = model() {
                board.see(found(&model, &databases, now), now);
            }
            let next = board.alerts(now.mono);
            out.send_if_modified(|held| {
                // Words change with every vote: they go along with the next repetition.
                let same = held.iter().map(Alert::state).eq(next.iter().map(Alert::state));
                *held = next;
                !same
            });
        }
    }

    async fn tell(self: Arc<Self>, at: usize, mut alerts: watch::Receiver<Vec<Alert>>) {
        let line = &self.lines[at];
        let backoff = backon::ExponentialBuilder::default().with_jitter().without_max_times();
        let backoff = backoff.with_min_delay(AGAIN[0]).with_max_delay(AGAIN[1]);
        let (mut delays, mut client) = (backoff.build(), None);
        loop {
            let body = alerts.borrow_and_update().clone();
            let told = self.post(&line.address, &mut client, &body).await;
            let well = told.is_ok();
            self.judge(line, told);
            if well {
                delays = backoff.build();
                // Whatever comes first: news, or the time to say it again.
                if let Ok(Err(_)) = timeout(REPEAT, alerts.changed()).await {
                    return;
                }
            } else {
                // Files that were renewed count from the next attempt on.
                client = None;
                sleep(delays.next().unwrap_or(AGAIN[1])).await;
            }
        }
    }

    async fn post(&self, address: &str, client: &mut Option<Client>, alerts: &[Alert]) -> Result<(), String> {
        let Client { http, user } = match client {
            Some(client) => client,
            None => client.insert(self.access.client().map_err(|error| format!("{error:#}"))?),
        };
        let mut request = http.post(format!("{address}/api/v2/alerts")).json(alerts);
        if let Some((user, password)) = user {
            request = request.basic_auth(user, Some(password));
        }
        let answer = request.send().await.map_err(|error| whole(&error.without_url()))?;
        let status = answer.status();
        if status.is_success() {
            return Ok(());
        }
        let words: String = answer.text().await.unwrap_or_default().trim().chars().take(200).collect();
        Err(format!("it answers {status} {words}").trim_end().to_owned())
    }

    fn judge(&self, line: &Line, told: Result<(), String>) {
        let (address, now) = (&line.address, (self.clock)().mono);
        let mut fault = line.fault.lock().unwrap_or_else(PoisonError::into_inner);
        match told {
            Ok(()) => {
                if fault.take().is_some() {
                    tracing::info!(address, "the Alertmanager takes alerts");
                }
            }
            Err(why) => {
                if fault.as_ref().is_none_or(|(_, before)| *before != why) {
                    tracing::warn!(address, "the Alertmanager does not take alerts: {why}");
                }
                let since = fault.as_ref().map_or(now, |(since, _)| *since);
                *fault = Some((since, why));
            }
        }
    }
}
