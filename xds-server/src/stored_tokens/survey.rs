//! Sends one request about tokens to all other servers, and attributes the responses.

use crate::runtime::server_client::{ServerDialer, status_message};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidegate_api::stored_tokens::TokenServerLine;
use tidegate_proto::v1::access_token_sync_client::AccessTokenSyncClient;
use tidegate_proto::v1::{TokenSyncReply, TokenSyncRequest};
use tokio::time::timeout;

/// A server that must respond.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerAddress {
    /// `None` for a server that only a `Cell` document lists.
    pub(crate) name: Option<String>,
    /// Its gRPC URL.
    pub(crate) url: String,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Outcome {
    Replied(TokenSyncReply),
    Failed(String),
}

impl Outcome {
    /// The state in the API, and its reason.
    fn explain(&self) -> (&'static str, &str) {
        match self {
            Self::Replied(reply) if reply.error.is_empty() => (TokenServerLine::CONFIRMED, ""),
            Self::Replied(reply) => (TokenServerLine::UNCONFIRMED, reply.error.as_str()),
            Self::Failed(why) => (TokenServerLine::UNCONFIRMED, why.as_str()),
        }
    }
}

/// The outcome at each server, this one included, by name.
#[derive(Debug)]
pub(crate) struct Survey(pub(super) BTreeMap<String, Outcome>);

impl Survey {
    /// Calls all of `servers` at once. `own` is this server's reply.
    pub(super) async fn run(
        dialer: &ServerDialer,
        own: TokenSyncReply,
        servers: &[ServerAddress],
        request: &TokenSyncRequest,
        limit: Duration,
    ) -> Self {
        let mut urls = BTreeSet::new();
        for server in servers {
            if server.name.as_ref() != Some(&own.server) {
                urls.insert(server.url.clone());
            }
        }
        let mut calls = Vec::new();
        for url in &urls {
            calls.push(call_within(limit, dialer, url, request));
        }
        let outcomes = join_all(calls).await;
        let by_url: BTreeMap<String, Outcome> = urls.into_iter().zip(outcomes).collect();
        Self::attribute(own, servers, &by_url)
    }

    /// One server may have several addresses, and an address may lead to the wrong server. So a reply counts for the
    /// server that it names, and a failure counts only for a server that has replied at no address.
    pub(super) fn attribute(
        own: TokenSyncReply,
        servers: &[ServerAddress],
        by_url: &BTreeMap<String, Outcome>,
    ) -> Self {
        let mut by_name = BTreeMap::from([(own.server.clone(), Outcome::Replied(own))]);
        for outcome in by_url.values() {
            if let Outcome::Replied(reply) = outcome {
                by_name.entry(reply.server.clone()).or_insert_with(|| outcome.clone());
            }
        }
        for server in servers {
            let Some(outcome) = by_url.get(&server.url) else { continue };
            match (&server.name, outcome) {
                (Some(name), Outcome::Replied(reply)) => {
                    let why = format!("its address {} leads to {}", server.url, reply.server);
                    by_name.entry(name.clone()).or_insert(Outcome::Failed(why));
                }
                (Some(name), Outcome::Failed(_)) => {
                    by_name.entry(name.clone()).or_insert_with(|| outcome.clone());
                }
                (None, Outcome::Replied(_)) => {}
                (None, Outcome::Failed(_)) => {
                    let has_name = servers.iter().any(|other| other.name.is_some() && other.url == server.url);
                    if !has_name {
                        by_name.insert(server.url.clone(), outcome.clone());
                    }
                }
            }
        }
        Self(by_name)
    }

    pub(crate) fn lines(&self) -> Vec<TokenServerLine> {
        let mut lines = Vec::new();
        for (server, outcome) in &self.0 {
            let (state, why) = outcome.explain();
            lines.push(TokenServerLine { server: server.clone(), state: state.to_owned(), why: why.to_owned() });
        }
        lines
    }
}

async fn call_within(limit: Duration, dialer: &ServerDialer, url: &str, request: &TokenSyncRequest) -> Outcome {
    match timeout(limit, call(dialer, url, request)).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => Outcome::Failed(error.to_string()),
        Err(_) => Outcome::Failed(format!("no response from {url} within {limit:?}")),
    }
}

async fn call(dialer: &ServerDialer, url: &str, request: &TokenSyncRequest) -> anyhow::Result<Outcome> {
    let endpoint = dialer.endpoint(url)?;
    let mut client = AccessTokenSyncClient::new(dialer.connect(endpoint).await?);
    Ok(match client.confirm(request.clone()).await {
        Ok(response) => Outcome::Replied(response.into_inner()),
        Err(status) => Outcome::Failed(status_message(&status)),
    })
}
