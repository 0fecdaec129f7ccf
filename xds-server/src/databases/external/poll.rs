//! Asks one member of an external database whether it is writable, and whether it replicates.
//!
//! Each poll opens a new connection. A managed service moves a host name to another machine in a failover, and a
//! connection that stayed open would keep reporting on the old one.
//!
//! A PostgreSQL member is writable if it is not in recovery and `transaction_read_only` is off. A MySQL member is
//! writable if `read_only` and `innodb_read_only` are off. A poll rereads the password and CA files, and may take 3 s.
//! MySQL can block a host after `max_connect_errors` failed handshakes, so fix a wrong `caFile` promptly.

use super::mysql_tls;
use super::tls::Trust;
use crate::runtime::own_secrets::{OwnSecrets, password_in_variable};
use crate::runtime::random_id;
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tidegate_config::{DatabaseEngine, External, PasswordSource};
use tidegate_failover::core::group::GtidSet;
use tidegate_proto::v1::Replication;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixListener};
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage, SimpleQueryRow};

/// The time for one poll, from resolving the name to the answer.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The most characters that are kept of a member's identity or error.
const TEXT_MAX: usize = 300;

/// A standby copies the system identifier of its primary, so the start time in microseconds tells servers apart.
/// `pg_subscription` covers all databases, and everyone may read these columns. Without a slot, one cannot be enabled.
const POSTGRESQL_QUERY: &str = "select not pg_is_in_recovery() and current_setting('transaction_read_only') = 'off', \
    extract(epoch from pg_postmaster_start_time()), pg_is_in_recovery(), bool_or(subenabled), \
    string_agg(subdbid || ' ' || subname, ',' order by subdbid, subname) from pg_subscription where subslotname is not null";
/// This is a query of its own, because Aurora refuses these functions.
const POSTGRESQL_POSITION: &str = "select case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_flush_lsn() end - '0/0', \
    (select coalesce(max(received_lsn - '0/0'), 0) from pg_stat_subscription), \
    (select count(*) from pg_stat_replication)";
/// A standby's control file shows a new timeline only after some minutes. Its receiver shows it at once, but only to an
/// account with `pg_read_all_stats`.
const POSTGRESQL_TIMELINE: &str = "select (pg_control_system()).system_identifier || ' ' || case when pg_is_in_recovery() \
    then greatest((pg_control_checkpoint()).timeline_id, (pg_control_recovery()).min_recovery_end_timeline, \
    (select received_tli from pg_stat_wal_receiver)) \
    else ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int end";
/// Aurora marks its readers with `innodb_read_only`. A server that was made from a disk snapshot can have the UUID of
/// the original, so the identity has more parts.
const MYSQL_QUERY: &str = "select @@global.read_only or @@global.innodb_read_only, \
    concat_ws(' ', @@global.server_uuid, @@global.server_id, @@global.hostname, @@global.port)";
/// `ER_PARSE_ERROR`.
const MYSQL_SYNTAX: u16 = 1064;
/// `ER_SPECIFIC_ACCESS_DENIED_ERROR`.
const MYSQL_NO_PRIVILEGE: u16 = 1227;
/// `ER_CON_COUNT_ERROR`.
const MYSQL_TOO_MANY_CONNECTIONS: u16 = 1040;
/// `ER_ACCESS_DENIED_ERROR`.
const MYSQL_ACCESS_DENIED: u16 = 1045;
/// PostgreSQL's `SSLRequest` message: its length, and the code 80877103.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Answer {
    pub(crate) is_writable: bool,
    /// Equal for two addresses of one database server, and different for two servers.
    pub(crate) identity: String,
    pub(crate) replication: Replication,
    /// Equal for a PostgreSQL server and its physical standbys. Empty if it has no subscription.
    pub(crate) subscriptions: String,
    /// The account may not ask MySQL whether it replicates.
    pub(crate) lacks_privilege: bool,
    /// The bytes of WAL, or the number of transactions, that it has applied.
    pub(crate) position: Option<u64>,
    /// How far a PostgreSQL subscriber has received the WAL of its publisher.
    pub(crate) received: Option<u64>,
    /// How many standbys and subscribers are connected to a PostgreSQL server.
    pub(crate) replicas: Option<u64>,
    /// PostgreSQL's system identifier and timeline. A promotion starts a new one.
    pub(crate) timeline: Option<String>,
    /// The address that answered.
    pub(crate) address: Option<IpAddr>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PollError {
    pub(crate) message: String,
    pub(crate) cause: Cause,
}

/// What a failed poll shows about the member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Its host answered that nothing listens on the port.
    Refused,
    /// It runs, but has no connection to spare.
    Busy,
    /// It rejected the account, or this server cannot read the password or the CA file.
    Credentials,
    Unknown,
}

impl Cause {
    fn of(error: &anyhow::Error) -> Self {
        let mut io_errors = error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>());
        if io_errors.any(|cause| cause.kind() == ErrorKind::ConnectionRefused) {
            return Self::Refused;
        }
        if error.is::<UnusableCredentials>() {
            return Self::Credentials;
        }
        match error.downcast_ref::<tokio_postgres::Error>().and_then(tokio_postgres::Error::code) {
            Some(&SqlState::TOO_MANY_CONNECTIONS) => return Self::Busy,
            Some(&SqlState::INVALID_PASSWORD | &SqlState::INVALID_AUTHORIZATION_SPECIFICATION) => {
                return Self::Credentials;
            }
            _ => {}
        }
        match error.downcast_ref::<mysql_async::Error>() {
            Some(mysql_async::Error::Server(error)) if error.code == MYSQL_TOO_MANY_CONNECTIONS => Self::Busy,
            Some(mysql_async::Error::Server(error)) if error.code == MYSQL_ACCESS_DENIED => Self::Credentials,
            _ => Self::Unknown,
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
struct UnusableCredentials(anyhow::Error);

/// The secrets for one poll. They are read each time, so that a rotation needs no restart.
struct Credentials {
    password: Option<String>,
    /// `None` without TLS.
    roots: Option<Vec<CertificateDer<'static>>>,
}

/// Polls the member at `address`, which is `HOST:PORT`.
pub(crate) async fn poll(
    protocol: DatabaseEngine,
    external: &External,
    address: &str,
    secrets: &Arc<OwnSecrets>,
) -> Result<Answer, PollError> {
    let Ok(result) = tokio::time::timeout(TIMEOUT, query(protocol, external, address, secrets)).await else {
        return Err(PollError { message: format!("no answer within {} s", TIMEOUT.as_secs()), cause: Cause::Unknown });
    };
    match result {
        Ok(answer) => Ok(Answer { identity: printable(&answer.identity), ..answer }),
        Err(error) => {
            // MySQL's client repeats each cause in the error that wraps it.
            let message = if error.is::<mysql_async::Error>() { error.to_string() } else { format!("{error:#}") };
            Err(PollError { message: printable(&message), cause: Cause::of(&error) })
        }
    }
}

/// A member's text goes into logs, the journal and messages to other servers.
fn printable(text: &str) -> String {
    let start: String = text.chars().take(TEXT_MAX).collect();
    tidegate_process::terminal::escape(&start)
}

async fn query(
    protocol: DatabaseEngine,
    external: &External,
    address: &str,
    secrets: &Arc<OwnSecrets>,
) -> Result<Answer> {
    let (host, port) = address.rsplit_once(':').context("the address has no port")?;
    let host = host.trim_matches(['[', ']']);
    let port: u16 = port.parse()?;
    let settings = external.clone();
    let secrets = Arc::clone(secrets);
    let credentials = tokio::task::spawn_blocking(move || read_credentials(&settings, &secrets)).await?;
    let credentials = credentials.map_err(UnusableCredentials)?;
    let Credentials { password, roots } = credentials;
    let trust = roots.map(|roots| Trust { roots, host: host.to_owned(), verifies_host: external.verifies_host });
    let mut result = Err(anyhow::anyhow!("its name has no address"));
    for address in tokio::net::lookup_host((host, port)).await? {
        result = match protocol {
            DatabaseEngine::Postgresql => query_postgresql(external, password.clone(), address, trust.clone()).await,
            DatabaseEngine::Mysql => query_mysql(external, password.clone(), address, trust.clone()).await,
        };
        match result {
            Ok(answer) => return Ok(Answer { address: Some(address.ip()), ..answer }),
            Err(ref error) if is_unreachable(error) => {}
            Err(_) => break,
        }
    }
    result
}

/// Whether no connection was made, so that the name's next address is worth a try.
fn is_unreachable(error: &anyhow::Error) -> bool {
    let kinds = [
        ErrorKind::ConnectionRefused,
        ErrorKind::HostUnreachable,
        ErrorKind::NetworkUnreachable,
        ErrorKind::AddrNotAvailable,
    ];
    error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>()).any(|cause| kinds.contains(&cause.kind()))
}

async fn connect(address: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Blocks.
fn read_credentials(external: &External, secrets: &OwnSecrets) -> Result<Credentials> {
    let password = match &external.password {
        None => None,
        Some(PasswordSource::File(path)) => Some(secrets.password_in_file(path).context("spec.poll.passwordFile")?),
        Some(PasswordSource::Environment(name)) => Some(password_in_variable(name).context("spec.poll.passwordEnv")?),
    };
    let Some(path) = &external.ca_file else { return Ok(Credentials { password, roots: None }) };
    let key = || format!("spec.poll.caFile: {}", path.display());
    let pem = std::fs::read(path).with_context(key)?;
    let roots = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>().with_context(key)?;
    ensure!(!roots.is_empty(), "{} has no PEM certificate", key());
    Ok(Credentials { password, roots: Some(roots) })
}

async fn query_postgresql(
    external: &External,
    password: Option<String>,
    address: SocketAddr,
    trust: Option<Trust>,
) -> Result<Answer> {
    let mut config = tokio_postgres::Config::new();
    config.user(external.user.as_str());
    config.dbname(external.database.as_deref().unwrap_or("postgres"));
    config.application_name("tidegate-poll");
    // The client library has no TLS of its own, so it gets a stream that is encrypted already.
    config.ssl_mode(SslMode::Disable);
    if let Some(password) = &password {
        config.password(password);
    }
    let mut stream = connect(address).await?;
    let Some(trust) = trust else { return run_postgresql_query(&config, stream).await };
    stream.write_all(&SSL_REQUEST).await?;
    let reply = stream.read_u8().await?;
    ensure!(reply == b'S', "it does not offer TLS; enable it, or replace spec.poll.caFile with `plaintext: true`");
    run_postgresql_query(&config, trust.connect(stream).await?).await
}

async fn run_postgresql_query<S>(config: &tokio_postgres::Config, stream: S) -> Result<Answer>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (client, connection) = config.connect_raw(stream, NoTls).await?;
    let (answer, _closed) = tokio::join!(ask_postgresql(client), connection);
    answer
}

/// Dropping `client` ends the connection with a proper goodbye, so that PostgreSQL logs no error.
async fn ask_postgresql(client: Client) -> Result<Answer> {
    let ask = |query| first_row(&client, query);
    let (row, position, timeline) =
        tokio::join!(ask(POSTGRESQL_QUERY), ask(POSTGRESQL_POSITION), ask(POSTGRESQL_TIMELINE));
    let row = row?;
    let is_in_recovery = row.try_get(2_usize)? == Some("t");
    let replication = match row.try_get(3_usize)? {
        _ if is_in_recovery => Replication::Standby,
        Some("t") => Replication::Active,
        Some(_) => Replication::Paused,
        None => Replication::None,
    };
    let number = |column: usize| position.as_ref().ok()?.try_get(column).ok()??.parse().ok();
    Ok(Answer {
        is_writable: row.try_get(0_usize)? == Some("t"),
        identity: row.try_get(1_usize)?.unwrap_or_default().to_owned(),
        replication,
        subscriptions: printable(row.try_get(4_usize)?.unwrap_or_default()),
        position: number(0),
        replicas: number(2),
        timeline: timeline.ok().and_then(|row| Some(printable(row.try_get(0_usize).ok()??))),
        received: if replication == Replication::Active { number(1) } else { None },
        ..Answer::default()
    })
}

async fn first_row(client: &Client, query: &str) -> Result<SimpleQueryRow> {
    let mut rows = client.simple_query(query).await?.into_iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    rows.next().context("the query returned no row")
}

async fn query_mysql(
    external: &External,
    password: Option<String>,
    address: SocketAddr,
    trust: Option<Trust>,
) -> Result<Answer> {
    let options =
        OptsBuilder::default().user(Some(external.user.as_str())).pass(password).db_name(external.database.as_deref());
    let Some(trust) = trust else {
        return ask_mysql(options.ip_or_hostname(address.ip().to_string()).tcp_port(address.port())).await;
    };
    let stream = connect(address).await?;
    // An abstract socket needs no writable directory.
    let socket = format!("\0tidegate-poll-{}", random_id()?);
    let listener = UnixListener::bind(&socket)?;
    let ask = ask_mysql(options.socket(Some(socket)));
    let ((), answer) = tokio::try_join!(mysql_tls::relay(listener, stream, trust), ask)?;
    Ok(answer)
}

async fn ask_mysql(options: OptsBuilder) -> Result<Answer> {
    // The library would otherwise reconnect to the Unix socket that the member names, on this machine.
    let mut connection = Conn::new(options.prefer_socket(false)).await?;
    let row: Option<mysql_async::Row> = connection.query_first(MYSQL_QUERY).await?;
    let (read_only, identity) = mysql_async::from_row_opt::<(u8, String)>(row.context("the query returned no row")?)?;
    let channels = mysql_channels(&mut connection).await?;
    // MariaDB lacks this variable.
    let executed = connection.query_first::<mysql_async::Row, _>("select @@global.gtid_executed").await.ok().flatten();
    let executed = executed.and_then(|row| mysql_async::from_row_opt::<String>(row).ok()?.parse::<GtidSet>().ok());
    // A replaced writer that was merely made read-only is no standby.
    let is_standby =
        read_only != 0 && (channels == Some(Replication::Active) || shares_its_data(&mut connection).await);
    let _ = connection.disconnect().await;
    Ok(Answer {
        is_writable: read_only == 0,
        identity,
        replication: if is_standby { Replication::Standby } else { channels.unwrap_or_default() },
        lacks_privilege: channels.is_none(),
        position: executed.map(|executed| executed.len()),
        ..Answer::default()
    })
}

/// Whether it follows a writer without a channel: as an Aurora reader, or as a member of a group.
async fn shares_its_data(connection: &mut Conn) -> bool {
    // The second variable exists only with its plugin.
    for condition in ["@@global.innodb_read_only", "@@global.group_replication_group_name is not null"] {
        let row = connection.query_first::<mysql_async::Row, _>(format!("select 1 from dual where {condition}")).await;
        if matches!(row, Ok(Some(_))) {
            return true;
        }
    }
    false
}

/// The state of the most active replication channel. `None` if the account may not see it.
async fn mysql_channels(connection: &mut Conn) -> Result<Option<Replication>> {
    let mut rows = connection.query::<mysql_async::Row, _>("show replica status").await;
    if matches!(&rows, Err(mysql_async::Error::Server(error)) if error.code == MYSQL_SYNTAX) {
        rows = connection.query("show slave status").await;
    }
    if matches!(&rows, Err(mysql_async::Error::Server(error)) if error.code == MYSQL_NO_PRIVILEGE) {
        return Ok(None);
    }
    let mut state = Replication::None;
    for row in rows? {
        let text = |column: &str| row.get_opt::<String, _>(column)?.ok();
        // The primary of a group has such channels too.
        if text("Channel_Name").is_some_and(|name| name.starts_with("group_replication_")) {
            continue;
        }
        let threads = ["Replica_IO_Running", "Replica_SQL_Running", "Slave_IO_Running", "Slave_SQL_Running"];
        let is_running = threads.into_iter().filter_map(text).any(|running| running != "No");
        state = state.max(if is_running { Replication::Active } else { Replication::Paused });
    }
    Ok(Some(state))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Millis;
    use tokio::net::{TcpListener, TcpSocket};

    fn account() -> External {
        External {
            user: "poller".to_owned(),
            password: None,
            database: None,
            ca_file: None,
            verifies_host: true,
            has_split_dns: false,
            interval: Millis(1_000),
            traffic: None,
        }
    }

    #[tokio::test]
    async fn only_a_closed_port_counts_as_refused() -> Result<()> {
        // A socket that is bound but does not listen refuses connections, and no other test can take its port.
        let closed = TcpSocket::new_v4()?;
        closed.bind("127.0.0.1:0".parse()?)?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let hanging_up = listener.local_addr()?.to_string();
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        for protocol in [DatabaseEngine::Postgresql, DatabaseEngine::Mysql] {
            let error =
                poll(protocol, &account(), &closed.local_addr()?.to_string(), &Arc::default()).await.unwrap_err();
            assert_eq!(error.cause, Cause::Refused, "{protocol:?}: {error:?}");
            let error = poll(protocol, &account(), &hanging_up, &Arc::default()).await.unwrap_err();
            assert_eq!(error.cause, Cause::Unknown, "{protocol:?}: {error:?}");
        }
        Ok(())
    }

    #[test]
    fn unusable_secret_names_its_key() -> Result<()> {
        let empty = tempfile::NamedTempFile::new()?;
        let missing = PasswordSource::File(empty.path().with_extension("missing"));
        let unset = PasswordSource::Environment("TIDEGATE_TEST_UNSET_VARIABLE".to_owned());
        let sign_in = tempfile::NamedTempFile::new()?;
        std::fs::write(&sign_in, "issuer: https://id.test\nsessionKeys: [ab]\n")?;
        let session_keys = PasswordSource::File(sign_in.path().to_owned());
        for (external, expected) in [
            (External { password: Some(session_keys), ..account() }, "holds a secret of the server"),
            (External { password: Some(missing), ..account() }, "spec.poll.passwordFile"),
            (External { password: Some(unset), ..account() }, "spec.poll.passwordEnv"),
            (External { ca_file: Some(empty.path().to_owned()), ..account() }, "has no PEM certificate"),
        ] {
            let error = read_credentials(&external, &OwnSecrets::default()).err().context(expected)?;
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
        Ok(())
    }
}
