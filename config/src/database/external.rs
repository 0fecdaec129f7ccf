//! The keys of a database with `engine: external`, which its owner runs and the servers only poll.
//!
//! The optional keys are:
//!
//! - `poll.passwordFile` names a file that other users cannot read, and `poll.passwordEnv` a variable in the servers'
//!   environment. By default there is no password.
//! - `poll.caFile` holds the CAs of the members' certificates, or their self-signed certificates. For X.509 version 1,
//!   it needs the direct issuer. It is required unless `poll.plaintext` turns TLS off.
//! - `poll.sslMode` is `verify-full` by default, so a certificate must name the host in `writer`. With `verify-ca` it
//!   need not.
//! - `poll.splitDns` is for names that have other addresses for proxies than for servers.
//! - `poll.database` defaults to `postgres`, and to none for MySQL.
//! - `poll.interval` is from 200 ms to 1 min, and 1 s by default.
//! - A member's `reader` is another address for the reader route, and defaults to `writer`.
//!
//! Changes to the file apply without a restart.

use super::{DatabaseEngine, Spec};
use crate::diagnostic::{Sink, Src};
use crate::raw::At;
use crate::units;
use schemars::JsonSchema;
use serde::Deserialize;
use std::path::PathBuf;
use tidegate_domain::{DatabaseTraffic, Millis};

const INTERVAL_DEFAULT: Millis = Millis(1_000);
const INTERVAL_MIN: Millis = Millis(200);
const INTERVAL_MAX: Millis = Millis(60_000);

/// The settings that only an external database has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct External {
    /// The account that polls.
    pub user: String,
    /// `None` if the members ask for no password, as behind an authenticating proxy.
    pub password: Option<PasswordSource>,
    /// The database to connect to. PostgreSQL needs one, and gets `postgres` by default.
    pub database: Option<String>,
    /// The CAs of the members' certificates. `None` polls without TLS.
    pub ca_file: Option<PathBuf>,
    /// Whether a certificate must also name the member's host.
    pub verifies_host: bool,
    /// Whether a member's host name has other addresses for proxies than for servers.
    pub has_split_dns: bool,
    /// The pause between two polls of a member.
    pub interval: Millis,
    /// The bytes between the application and the writer, which the cost model prices.
    pub traffic: Option<DatabaseTraffic>,
}

/// Where a server finds the password of the account that polls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordSource {
    File(PathBuf),
    /// The name of an environment variable.
    Environment(String),
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct PollSpec {
    protocol: DatabaseEngine,
    user: At<String>,
    password_file: Option<At<String>>,
    password_env: Option<At<String>>,
    database: Option<String>,
    ca_file: Option<At<String>>,
    #[serde(default)]
    plaintext: bool,
    /// `verify-ca` accepts any certificate of the CA, whichever host it names.
    ssl_mode: Option<SslMode>,
    /// A member's host name has other addresses for proxies than for servers.
    #[serde(default)]
    split_dns: bool,
    interval: Option<At<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum SslMode {
    VerifyFull,
    VerifyCa,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TrafficSpec {
    queries: At<String>,
    results: At<String>,
}

/// The protocol that the members speak. If `poll` is missing, [`lower`] reports that.
pub(super) fn protocol(spec: &Spec) -> DatabaseEngine {
    spec.poll.as_ref().map(|poll| poll.protocol).unwrap_or_default()
}

/// Reads the keys of an external database. `line` is reported for a key that is missing.
pub(super) fn lower(spec: &Spec, line: usize, src: &Src, sink: &mut Sink) -> Option<External> {
    refuse_failover_keys(spec, src, sink);
    let Some(poll) = &spec.poll else {
        let hint = "write `poll: { protocol: postgresql, user: NAME, passwordFile: PATH, caFile: PATH }`";
        sink.error(src, line, "spec.poll", "is missing", hint);
        return None;
    };
    if poll.user.value.is_empty() {
        sink.error(src, poll.user.line, "spec.poll.user", "is empty", "name the account that polls");
    }
    if poll.plaintext && poll.ssl_mode.is_some() {
        sink.error(src, poll.user.line, "spec.poll.sslMode", "`plaintext: true` is set too", "remove one of them");
    }
    Some(External {
        user: poll.user.value.clone(),
        password: password(poll, src, sink),
        database: poll.database.clone(),
        ca_file: ca_file(poll, src, sink),
        verifies_host: poll.ssl_mode != Some(SslMode::VerifyCa),
        has_split_dns: poll.split_dns,
        interval: poll.interval.as_ref().map_or(INTERVAL_DEFAULT, |at| interval(at, src, sink)),
        traffic: spec.per_request.as_ref().map(|traffic| DatabaseTraffic {
            query_bytes: size(&traffic.queries, "spec.perRequest.queries", src, sink),
            result_bytes: size(&traffic.results, "spec.perRequest.results", src, sink),
        }),
    })
}

/// Reports the keys of an external database in the file of one that Tidegate runs.
pub(super) fn refuse_polling_keys(spec: &Spec, src: &Src, sink: &mut Sink) {
    let what = "applies only to a database with `engine: external`";
    let hint = "remove the key, or change spec.engine";
    if let Some(poll) = &spec.poll {
        sink.error(src, poll.user.line, "spec.poll", what, hint);
    }
    if let Some(traffic) = &spec.per_request {
        sink.error(src, traffic.queries.line, "spec.perRequest", what, hint);
    }
}

/// These keys promise something about a failover. Ignoring them would let the owner believe that Tidegate enforces it.
fn refuse_failover_keys(spec: &Spec, src: &Src, sink: &mut Sink) {
    let mut refuse = |line: Option<usize>, key: &str| {
        if let Some(line) = line {
            let what = "has no effect, because the owner of an external database replicates and promotes it";
            sink.error(src, line, key, what, "remove the key");
        }
    };
    refuse(spec.writes_wait_for.as_ref().map(|at| at.line), "spec.writesWaitFor");
    refuse(spec.lag_max.as_ref().map(|at| at.line), "spec.lagMax");
    refuse(spec.restart_grace.as_ref().map(|at| at.line), "spec.restartGrace");
    refuse(spec.load.as_ref().map(|at| at.line), "spec.load");
    for member in &spec.members {
        refuse(member.agent.as_ref().map(|at| at.line), "spec.members.agent");
        refuse(member.replication.as_ref().map(|at| at.line), "spec.members.replication");
        refuse(member.capacity.as_ref().map(|at| at.line), "spec.members.capacity");
        refuse(member.promote.map(|_| member.name.line), "spec.members.promote");
    }
}

fn password(poll: &PollSpec, src: &Src, sink: &mut Sink) -> Option<PasswordSource> {
    let key = "spec.poll.passwordEnv";
    match (&poll.password_file, &poll.password_env) {
        (None, None) => None,
        (Some(file), None) => Some(PasswordSource::File(absolute_path(file, "spec.poll.passwordFile", src, sink))),
        (None, Some(variable)) => {
            let name = &variable.value;
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
                // The value is not quoted, because it may be the password itself.
                let what = "is not the name of an environment variable";
                sink.error(src, variable.line, key, what, "write a name such as `SHOP_POLL_PASSWORD`");
            }
            Some(PasswordSource::Environment(name.clone()))
        }
        (Some(_), Some(variable)) => {
            sink.error(src, variable.line, key, "passwordFile is set too", "remove one of them");
            None
        }
    }
}

fn ca_file(poll: &PollSpec, src: &Src, sink: &mut Sink) -> Option<PathBuf> {
    let key = "spec.poll.caFile";
    let Some(file) = &poll.ca_file else {
        if !poll.plaintext {
            let hint = "name the PEM file with the CA of the members' certificates, or set `plaintext: true`";
            sink.error(src, poll.user.line, key, "is missing", hint);
        }
        return None;
    };
    if poll.plaintext {
        sink.error(src, file.line, key, "`plaintext: true` is set too", "remove one of them");
    }
    Some(absolute_path(file, key, src, sink))
}

fn absolute_path(at: &At<String>, key: &str, src: &Src, sink: &mut Sink) -> PathBuf {
    let path = PathBuf::from(&at.value);
    if !path.is_absolute() {
        sink.error(src, at.line, key, "is not an absolute path", "write the file's full path on the servers");
    }
    path
}

fn interval(at: &At<String>, src: &Src, sink: &mut Sink) -> Millis {
    match units::duration(&at.value) {
        Ok(interval) if (INTERVAL_MIN..=INTERVAL_MAX).contains(&interval) => interval,
        _ => {
            let what = format!("`{}` is not a valid interval", at.value);
            let hint = format!("write a duration from {INTERVAL_MIN} to {INTERVAL_MAX}");
            sink.error(src, at.line, "spec.poll.interval", what, &hint);
            INTERVAL_DEFAULT
        }
    }
}

fn size(at: &At<String>, key: &str, src: &Src, sink: &mut Sink) -> u64 {
    units::size(&at.value).unwrap_or_else(|wanted| {
        sink.error(src, at.line, key, format!("`{}` is not a valid size", at.value), &format!("write {wanted}"));
        0
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::database::{Database, read};

    const GOOD: &str = r#"apiVersion: tidegate/v1
kind: Database
name: shop
spec:
  engine: external
  poll: { protocol: mysql, user: poller, passwordFile: /run/password, caFile: /etc/ca.pem }
  perRequest: { queries: 1 KB, results: 8 KB }
  routes: { writer: "127.0.0.1:6432", reader: "127.0.0.1:6433" }
  members:
    - { name: a, number: 0, region: aws/x, writer: "a:3306" }
    - { name: b, number: 1, region: aws/y, writer: "b:3306", reader: "b-ro:3306" }
"#;

    fn parse(text: &str) -> Result<Database, String> {
        let mut sink = Sink::default();
        let database = read("db.yaml", text, &mut sink);
        sink.finish().map_err(|errors| errors.to_string())?;
        Ok(database.unwrap())
    }

    #[test]
    fn external_database_needs_no_agents_and_no_majority() {
        let database = parse(GOOD).unwrap();
        assert_eq!(database.engine, DatabaseEngine::Mysql);
        assert_eq!(database.members[0].reader.as_deref(), Some("a:3306"));
        assert_eq!(database.members[1].reader.as_deref(), Some("b-ro:3306"));
        let external = database.external.unwrap();
        assert_eq!(external.password, Some(PasswordSource::File("/run/password".into())));
        assert_eq!(external.traffic, Some(DatabaseTraffic { query_bytes: 1_024, result_bytes: 8_192 }));
    }

    #[test]
    fn each_mistake_names_its_key_and_fix() {
        for (from, to, expected) in [
            ("  poll:", "  #", "db.yaml:3: spec.poll: is missing; write `poll:"),
            (", caFile: /etc/ca.pem", "", "db.yaml:6: spec.poll.caFile: is missing; name the PEM file"),
            ("user: poller", "user: poller, plaintext: true", "`plaintext: true` is set too"),
            ("user: poller", "user: poller, passwordEnv: X", "passwordFile is set too"),
            ("user: poller", "user: poller, interval: 1ms", "spec.poll.interval: `1ms` is not a valid interval"),
            ("passwordFile: /run/password", "password: x", "unknown key `password`"),
            ("/run/password", "password", "spec.poll.passwordFile: is not an absolute path"),
            ("8 KB", "much", "spec.perRequest.results: `much` is not a valid size"),
            ("  members:", "  writesWaitFor: 1\n  members:", "db.yaml:9: spec.writesWaitFor: has no effect"),
            ("number: 1", "number: 1, promote: false", "db.yaml:11: spec.members.promote: has no effect"),
            ("engine: external", "engine: mysql", "spec.poll: applies only to a database with `engine: external`"),
            ("engine: external", "engine: mysql", "spec.members.agent: is missing"),
        ] {
            let found = parse(&GOOD.replace(from, to)).unwrap_err();
            assert!(found.contains(expected), "{from} -> {to}: {found}");
        }
    }

    #[test]
    fn password_in_place_of_a_variable_is_not_printed() {
        let found = parse(&GOOD.replace("passwordFile: /run/password", "passwordEnv: hunter-2")).unwrap_err();
        assert!(found.contains("is not the name of an environment variable"), "{found}");
        assert!(!found.contains("hunter"), "{found}");
    }
}
