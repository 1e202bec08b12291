//! Connections to PostgreSQL for the `leasehold fence` commands, and helpers that run queries.
//!
//! The commands' own SQL needs certain settings, above all a fixed `search_path`. Behind a pooler
//! such as PgBouncer, a session-level `SET` would stay on the server connection and affect other
//! clients. So [`rows`], [`value`] and [`transaction`] send the settings with each query, as
//! `SET LOCAL`. Only `fence test`, which needs dedicated sessions anyway, sets them for a whole
//! session.

use crate::error::Error;
use crate::tls;
use leasehold_util::error_chain;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings for our own SQL, which override the role's. The search path is fixed, because a
/// function or operator in another schema could otherwise be called instead of the built-in one,
/// and would run with this session's rights.
const SETTINGS: [&str; 5] = [
    "search_path = pg_catalog, pg_temp",
    "standard_conforming_strings = on",
    "client_min_messages = warning",
    "statement_timeout = '60s'",
    "lock_timeout = '30s'",
];

/// A database address with its TLS configuration.
#[derive(Clone)]
pub struct Database {
    config: Config,
    tls: MakeRustlsConnect,
}

impl std::fmt::Debug for Database {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Database").field("hosts", &self.config.get_hosts()).finish_non_exhaustive()
    }
}

impl Database {
    /// Parses a URL or connection string. With `sslmode=require` or stricter, the certificate is
    /// verified against `ca_file` or the system's authorities. With `prefer`, it is verified only
    /// if there is a `ca_file`. The default is `require`, or `prefer` for a server on this machine.
    pub fn new(address: &str, ca_file: Option<&Path>) -> Result<Self, Error> {
        // The driver does not know the modes `verify-ca` and `verify-full`. With our TLS
        // configuration, `require` already verifies both the certificate and the host name.
        let address = ["verify-full", "verify-ca"].iter().fold(address.to_owned(), |text, mode| {
            text.replace(&format!("sslmode={mode}"), "sslmode=require")
        });
        let mut config: Config = address.parse().map_err(|error: tokio_postgres::Error| {
            let why = error_chain(&error);
            let cure = if why.contains("sslrootcert") {
                "; give the CA file as --ca-file instead of sslrootcert"
            } else if why.contains("sslmode") {
                "; sslmode must be disable, prefer, require, verify-ca or verify-full"
            } else {
                ""
            };
            Error::Usage(format!(
                "invalid address of the database: {why}{cure}; the format is \
                 postgres://USER:PASSWORD@HOST:PORT/DATABASE, or host=HOST dbname=DATABASE"
            ))
        })?;
        if omits_ssl_mode(&address) && !is_local(&config) {
            config.ssl_mode(SslMode::Require);
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        if config.get_application_name().is_none() {
            config.application_name("leasehold");
        }
        let tls = match (config.get_ssl_mode(), ca_file) {
            (SslMode::Prefer, None) => tls::unverified(),
            _ => tls::config(ca_file)?,
        };
        Ok(Self { config, tls: MakeRustlsConnect::new(tls) })
    }

    /// Whether the address rules out a connection without TLS.
    #[must_use]
    pub fn requires_tls(&self) -> bool {
        self.config.get_ssl_mode() == SslMode::Require
    }

    /// A copy with another `application_name`.
    pub(crate) fn named(&self, name: &str) -> Self {
        let mut config = self.config.clone();
        config.application_name(name);
        Self { config, tls: self.tls.clone() }
    }

    /// Opens a connection, and applies [`SETTINGS`] to its whole session. Behind a pooler they
    /// would reach other clients, so the caller must run `pooler::require_sessions` first.
    pub(crate) async fn session(&self) -> Result<Client, Error> {
        let client = self.connect().await?;
        let set = format!(
            "{}SET default_transaction_isolation = 'read committed'; \
             SET idle_in_transaction_session_timeout = '60s'",
            settings("SESSION")
        );
        client.batch_execute(&set).await.map_err(|error| failure(&error))?;
        Ok(client)
    }

    /// Opens a connection without changing any setting. Send SQL through [`rows`], [`value`] or
    /// [`transaction`], which add the settings.
    pub(crate) async fn connect(&self) -> Result<Client, Error> {
        // The driver's time-out covers only the TCP connect, not a silent server.
        let most = self.config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
        let connected = tokio::time::timeout(most, self.open()).await;
        connected.unwrap_or_else(|_| {
            let cause = "no connection to the database: the server does not answer within the \
                         connect timeout";
            Err(Error::Unreachable(cause.to_owned()))
        })
    }

    async fn open(&self) -> Result<Client, Error> {
        let connected = self.config.connect(self.tls.clone()).await;
        let (client, connection) = connected.map_err(|error| match error.as_db_error() {
            Some(_) => failure(&error),
            None => Error::Unreachable(format!(
                "no connection to the database: {}{}",
                error_chain(&error),
                hint(&error)
            )),
        })?;
        // This task does the connection's I/O. It ends when `client` is dropped. If it fails, the
        // next query on `client` fails too, so its result is not needed.
        tokio::spawn(connection);
        // A pooler accepts a login even if it cannot reach the server, so test the connection.
        client.batch_execute("SELECT 1").await.map_err(|error| failure(&error))?;
        Ok(client)
    }
}

/// Whether the address has no `sslmode`.
///
/// The driver's parser returns `Prefer` both for `sslmode=prefer` and for no mode at all. So this
/// replaces the word `prefer` and parses again: if the result is still `Prefer`, it is the default.
/// A plain search for `sslmode` could be misled by a password that contains that word.
fn omits_ssl_mode(address: &str) -> bool {
    let parsed = address.replace("prefer", "disable").parse::<Config>();
    parsed.ok().is_none_or(|config| config.get_ssl_mode() == SslMode::Prefer)
}

/// Whether every server is on loopback or a Unix socket. A `hostaddr` overrides its `host`.
fn is_local(config: &Config) -> bool {
    let is_loopback = |address: &IpAddr| address.to_canonical().is_loopback();
    if !config.get_hostaddrs().is_empty() {
        return config.get_hostaddrs().iter().all(is_loopback);
    }
    config.get_hosts().iter().all(|host| {
        let Host::Tcp(name) = host else { return true };
        name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|it| is_loopback(&it))
    })
}

/// Advice to append to a connection error that concerns TLS, or an empty string.
fn hint(error: &tokio_postgres::Error) -> &'static str {
    if error_chain(error).contains("CaUsedAsEndEntity") {
        "; the server's own certificate is marked as a CA: make one with `openssl req -x509 \
         -addext basicConstraints=CA:FALSE`, or set sslmode=prefer without --ca-file"
    } else if error_chain(error).contains("certificate") {
        "; give the CA with --ca-file, or set sslmode=prefer without --ca-file to accept any \
         certificate"
    } else if error_chain(error).contains("TLS") {
        "; turn on TLS in the server and give its CA with --ca-file, or set sslmode=prefer to \
         allow a connection that does not protect the password"
    } else {
        ""
    }
}

/// Converts a driver error, keeping SQLSTATE, detail and hint.
pub(crate) fn failure(error: &tokio_postgres::Error) -> Error {
    let Some(cause) = error.as_db_error() else { return Error::Unreachable(error_chain(error)) };
    let detail = cause.detail().map(|detail| format!(" ({detail})")).unwrap_or_default();
    let hint = cause.hint().map(|hint| format!(" - {hint}")).unwrap_or_default();
    let text = format!("{}: {}{detail}{hint}", cause.code().code(), cause.message());
    if went_away(cause.code()) { Error::Unreachable(text) } else { Error::Refused(text) }
}

/// Whether an SQLSTATE means that the server is unavailable: it is shutting down or starting up
/// (`57P..`), the connection has failed (`08...`), or it has too many connections (`53300`).
fn went_away(code: &SqlState) -> bool {
    let code = code.code();
    code.starts_with("57P") || code.starts_with("08") || code == "53300"
}

/// Restores the role's search path, for the user's statements.
pub(crate) async fn reset_search_path(client: &Client) -> Result<(), Error> {
    client.batch_execute("RESET search_path").await.map_err(|error| failure(&error))
}

/// Pins the search path, for our own statements.
pub(crate) async fn pin_search_path(client: &Client) -> Result<(), Error> {
    let pin = "SET search_path = pg_catalog, pg_temp";
    client.batch_execute(pin).await.map_err(|error| failure(&error))
}

/// The `SET` statements for [`SETTINGS`]. `scope` is `SESSION` or `LOCAL`.
fn settings(scope: &str) -> String {
    SETTINGS.map(|setting| format!("SET {scope} {setting}; ")).concat()
}

/// Prefixes our own SQL with its settings, to be sent as one message.
///
/// The server runs a message as one transaction, so a pooler cannot split it, and no setting
/// outlives it. READ COMMITTED lets the install and removal scripts see what other sessions have
/// committed while the scripts waited for a lock.
pub(crate) fn transaction(sql: &str) -> String {
    format!("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {}{sql}", settings("LOCAL"))
}

/// Runs one of our own queries with [`SETTINGS`], and returns its rows as text.
pub(crate) async fn rows(client: &Client, sql: &str) -> Result<Vec<Vec<Option<String>>>, Error> {
    query(client, &transaction(sql)).await
}

async fn query(client: &Client, sql: &str) -> Result<Vec<Vec<Option<String>>>, Error> {
    let answer = client.simple_query(sql).await.map_err(|error| failure(&error))?;
    let rows = answer.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|column| row.get(column).map(str::to_owned)).collect())
        }
        _ => None,
    });
    Ok(rows.collect())
}

/// Whether a query returns true.
pub(crate) async fn is_true(client: &Client, sql: &str) -> Result<bool, Error> {
    Ok(value(client, sql).await?.as_deref() == Some("t"))
}

/// Runs one of our own queries with [`SETTINGS`], and returns the first column of its first row.
pub(crate) async fn value(client: &Client, sql: &str) -> Result<Option<String>, Error> {
    value_in_session(client, &transaction(sql)).await
}

/// Returns the first column of a query's first row. Unlike [`value`], it uses the session's current
/// settings, and runs inside the session's transaction if one is open.
pub(crate) async fn value_in_session(client: &Client, sql: &str) -> Result<Option<String>, Error> {
    Ok(query(client, sql)
        .await?
        .into_iter()
        .next()
        .and_then(|row| row.into_iter().next().flatten()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_that_does_not_answer_is_given_up() {
        let mute = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = mute.local_addr().expect("it is bound");
        let address = format!("postgres://app@{address}/shop?connect_timeout=1");
        let database = Database::new(&address, None).expect("an address");
        let error = database.connect().await.expect_err("nobody answers");
        assert_eq!(error.code(), "store_unavailable");
    }

    #[test]
    fn tls_is_required_beyond_this_machine_unless_the_address_says_otherwise() {
        for (address, is_required) in [
            ("postgres://app@db/shop", true),
            ("postgres://app@localhost,db/shop", true),
            ("postgres://app@localhost.example/shop", true),
            ("postgres://app:sslmode=prefer@db/shop?channel_binding=prefer", true),
            ("host=localhost hostaddr=192.0.2.1", true),
            ("postgres://app@localhost/shop?sslmode=require", true),
            ("postgres://app@db/shop?sslmode=prefer", false),
            ("postgres://app@db/shop?sslmode=disable", false),
            ("host=db sslmode = 'prefer'", false),
            ("postgres://app@localhost,127.0.0.2,[::1]/shop", false),
            ("postgres:///shop?host=/run/postgresql", false),
            ("host=db hostaddr=127.0.0.1", false),
        ] {
            let database = Database::new(address, None).expect(address);
            assert_eq!(database.requires_tls(), is_required, "{address}");
        }
    }

    #[test]
    fn strict_modes_are_understood_and_wrong_addresses_tell_no_password() {
        for mode in ["verify-full", "verify-ca", "require", "disable", "prefer"] {
            let address = format!("postgres://app@db/shop?sslmode={mode}");
            assert!(Database::new(&address, None).is_ok(), "{mode}");
        }
        for address in ["postgres://app:hunter2@db:port/x", "host=db password=hunter2 nonsense=1"] {
            let error = Database::new(address, None).expect_err(address);
            assert!(!error.to_string().contains("hunter2"), "{error}");
            assert!(error.to_string().contains("HOST:PORT/DATABASE"), "{error}");
            assert_eq!(error.code(), "usage");
        }
        let shown = format!("{:?}", Database::new("postgres://a:hunter2@db/x", None));
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}
