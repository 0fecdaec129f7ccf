//! The parts of the gate that depend on the member's database: the `host` rules of `pg_hba.conf`, the roles' secrets, and
//! the other members.

use super::receivers::Receiver;
use super::scram::ScramSecret;
use super::wire::FatalError;
use crate::member::{MemberIdentity, ReplicationLogin, member_in_options};
use crate::sql::{Sql, SqlConnection, SqlError};
use anyhow::{Context, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::MemberId;
use tidegate_failover::core::agent::GateAccess;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
const SECRET: &str = "select pg_conf_load_time()::text, (select rolpassword from pg_authid where rolname = $1::name)";
/// Whether the file is valid, and its `host` rules. There are none to enforce in the file that `initdb` writes, whose rules
/// only admit loopback.
const RULES: &str = "select count(*) filter (where type is null) = 0, \
    case when bool_or(type <> 'local' and (auth_method = 'reject' or address not in ('127.0.0.1', '::1'))) \
        then json_agg(rule) filter (where type <> 'local') end::text from pg_hba_file_rules rule";
/// Whether the rules admit the client, and whether the one that decides names its role. A host name or `samenet` matches
/// only if the rule rejects. If none matches, the client is refused only if some rule admits remote clients of its kind.
const ADMITS: &str = "with recursive roles as (select oid from pg_roles where rolname = $2::name \
        union select roleid from pg_auth_members join roles on member = roles.oid), \
    names as (select rolname::text as role from pg_roles join roles using (oid)), \
    rules as (select * from json_populate_recordset(null::pg_hba_file_rules, $1::json) with ordinality) \
    select auth_method <> 'reject', $2 = any(user_name), ordinality from rules where type in ('host', 'hostnogssenc', $6) \
    and case when netmask is null then address in ('all', $7) or (address <> 'samehost' and auth_method = 'reject') \
        when family(address::inet) = family($4::inet) then address::inet & netmask::inet = $4::inet & netmask::inet end \
    and exists (select from unnest(user_name) name where name in ('all', $2::name::text) \
        or name in (select '+' || role from names) or case when name like '/%' then $2::name ~ substr(name, 2) end) \
    and exists (select from unnest(database) name where case \
        when $5::bool or name = 'replication' then $5::bool and name = 'replication' \
        when name = 'sameuser' then $3::name = $2::name \
        when name in ('samerole', 'samegroup') then $3::name::text in (table names) \
        when name like '/%' then $3::name ~ substr(name, 2) \
        else name in ('all', $3::name::text) end) \
    union all select not exists (select from rules where auth_method <> 'reject' and address not in ('127.0.0.1', '::1') \
        and case when $5::bool then 'replication' = any(database) else database <> '{replication}' end), false, null \
    order by 3 limit 1";

/// A client that has sent its startup packet.
#[derive(Debug)]
pub(super) struct Attempt<'a> {
    pub(super) port: GateAccess,
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
    pub(super) is_encrypted: bool,
    /// It is a standby or a base backup.
    pub(super) is_physical: bool,
    pub(super) user: &'a str,
    pub(super) database: &'a str,
    /// The member that it comes from.
    pub(super) member: Option<MemberId>,
    /// Set if it uses the replication protocol.
    pub(super) receiver: Option<Receiver>,
}

#[derive(Debug, Default)]
struct Catalog {
    connection: Option<Arc<SqlConnection>>,
    /// When PostgreSQL loaded the rules.
    loaded: String,
    rules: Option<Arc<str>>,
}

/// The gate's access to its own PostgreSQL and to the other members.
#[derive(Debug)]
pub struct MemberAccess {
    me: Arc<MemberIdentity>,
    sql: Sql,
    login: ReplicationLogin,
    catalog: Mutex<Catalog>,
}

fn unavailable(why: impl std::fmt::Display) -> FatalError {
    FatalError::new("57P03", format!("the gate cannot check this login: {why}"))
}

impl MemberAccess {
    pub(crate) fn new(me: Arc<MemberIdentity>, sql: Sql, login: ReplicationLogin) -> Self {
        Self { me, sql, login, catalog: Mutex::default() }
    }

    pub(super) fn is_standby_role(&self, user: &str) -> bool {
        self.login.user == user
    }

    /// The member that a connection comes from, by the number in its `options` or else by its name.
    pub(super) fn identify(&self, user: &str, name: &str, options: &str) -> Option<MemberId> {
        if !self.is_standby_role(user) {
            return None;
        }
        member_in_options(options).or_else(|| Some(self.me.database().named(name)?.id))
    }

    /// Checks the client's address, and returns its role's secret.
    pub(super) async fn check(&self, attempt: &Attempt<'_>) -> Result<ScramSecret, FatalError> {
        let Attempt { port, from, to, is_encrypted, is_physical, user, database, .. } = *attempt;
        let connection = self.connection().await.map_err(unavailable)?;
        let (secret, rules) = self.read(&connection, user).await.map_err(unavailable)?;
        let (kind, encryption) = if is_encrypted { ("hostssl", "SSL") } else { ("hostnossl", "no") };
        let mut is_admitted = true;
        let mut rule_names_role = false;
        if let Some(rules) = rules {
            let same_host = if from.is_loopback() || from == to { "samehost" } else { "" };
            let parameters = [&rules, user, database, &from.to_string(), &is_physical.to_string(), kind, same_host];
            let decision = connection.rows(ADMITS, &parameters).await.map_err(unavailable)?.pop();
            is_admitted = decision.as_ref().is_some_and(|row| row.get(0));
            rule_names_role = decision.as_ref().is_some_and(|row| row.get(1));
        }
        // Members may always use the standby role, and others only at the replication port. A rule that names the role
        // replaces this default.
        if self.is_standby_role(user) && !rule_names_role {
            if self.is_member(from).await {
                return Ok(secret);
            }
            if port != GateAccess::Replication {
                let refused =
                    FatalError::new("28000", format!("the role \"{user}\" is reserved for the database's members"));
                return Err(
                    refused.hint("Connect with another role, or name this one in a `host` line of pg_hba.conf.")
                );
            }
        }
        let what = if is_physical { "replication".to_owned() } else { format!("database \"{database}\"") };
        let why =
            format!("pg_hba.conf does not admit host \"{from}\", user \"{user}\", {what}, {encryption} encryption");
        is_admitted
            .then_some(secret)
            .ok_or(FatalError::new("28000", why).hint("A client that uses a route has the proxy's address."))
    }

    /// All logins share one connection, so that they need no second slot in `max_connections`.
    async fn connection(&self) -> Result<Arc<SqlConnection>, SqlError> {
        let mut catalog = self.catalog.lock().await;
        match catalog.connection.as_ref().filter(|connection| connection.is_usable()) {
            Some(connection) => Ok(Arc::clone(connection)),
            None => Ok(Arc::clone(catalog.connection.insert(Arc::new(self.sql.connect().await?)))),
        }
    }

    /// Like PostgreSQL, rereads the rules at a reload, and keeps the old ones if the file is invalid.
    async fn read(&self, connection: &SqlConnection, user: &str) -> Result<(ScramSecret, Option<Arc<str>>), SqlError> {
        let row = connection.rows(SECRET, &[user]).await?.pop().ok_or("no row")?;
        let loaded: String = row.get(0);
        let mut catalog = self.catalog.lock().await;
        if catalog.loaded != loaded {
            let rules = connection.rows(RULES, &[]).await?.pop().ok_or("no row")?;
            let is_valid: bool = rules.get(0);
            if is_valid || catalog.loaded.is_empty() {
                catalog.rules = rules.get::<_, Option<&str>>(1).map(Arc::from);
            }
            catalog.loaded = loaded;
        }
        let stored_password: Option<&str> = row.get(1);
        Ok((ScramSecret::parse(stored_password.unwrap_or_default()), catalog.rules.clone()))
    }

    /// Whether some member's replication address resolves to `from`.
    async fn is_member(&self, from: IpAddr) -> bool {
        let mut lookups = JoinSet::new();
        for member in &self.me.database().members {
            let found = timeout(LOOKUP_TIMEOUT, lookup_host(member.replication.clone()));
            lookups.spawn(async move {
                let Ok(Ok(mut addresses)) = found.await else { return false };
                addresses.any(|address| address.ip() == from)
            });
        }
        while let Some(found) = lookups.join_next().await {
            if found.unwrap_or_default() {
                return true;
            }
        }
        false
    }

    /// Sends a cancel request to the other members' replication ports, which do not pass it on again.
    pub(super) async fn pass_cancel_on(&self, packet: &[u8]) {
        let mut sends = JoinSet::new();
        let ca = if self.login.sslmode == "verify-full" { self.login.sslrootcert.as_ref() } else { None };
        for member in self.me.database().members.iter().filter(|m| m.id != self.me.id && m.reader.is_some()) {
            sends.spawn(send_cancel(member.replication.clone(), ca.cloned(), packet.to_vec()));
        }
        for error in sends.join_all().await.into_iter().filter_map(Result::err) {
            tracing::debug!("cannot pass a cancel request on: {error:#}");
        }
    }
}

/// Without a CA it is sent in plaintext, as by every libpq before version 17.
async fn send_cancel(address: String, ca: Option<PathBuf>, packet: Vec<u8>) -> Result<()> {
    async fn send(mut to: impl AsyncRead + AsyncWrite + Unpin, packet: &[u8]) -> Result<()> {
        to.write_all(packet).await?;
        to.flush().await?;
        let _closed = to.read_u8().await;
        Ok(())
    }
    let plain = TcpStream::connect(&address).await?;
    let Some(ca) = ca else { return send(plain, &packet).await };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_file_iter(ca)?.flatten());
    let config = ClientConfig::builder_with_provider(tidegate_identity::crypto::provider());
    let mut config = config.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![super::tls::ALPN.to_vec()];
    let (host, _) = address.rsplit_once(':').context("no port")?;
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
    send(TlsConnector::from(Arc::new(config)).connect(name, plain).await?, &packet).await
}
