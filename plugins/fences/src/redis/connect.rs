//! Connections to Redis for the `leasehold fence` commands, and the conversion of its replies and
//! errors.

use crate::error::Error;
use ::redis::aio::MultiplexedConnection;
use ::redis::{AsyncConnectionConfig, Client, ErrorKind, RedisError, TlsCertificates, Value};
use std::path::Path;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// A Redis address with its TLS configuration.
#[derive(Clone)]
pub struct Server(Client);

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let info = self.0.get_connection_info();
        f.debug_tuple("Server").field(&info.addr().to_string()).finish()
    }
}

impl Server {
    /// Parses a `redis://` or `rediss://` URL. TLS verifies the certificate against `ca_file` or
    /// the system's authorities.
    pub fn new(address: &str, ca_file: Option<&Path>) -> Result<Self, Error> {
        let wrong = |error: RedisError| {
            Error::Usage(format!(
                "invalid Redis address: {error}; the format is redis://HOST:PORT or \
                 rediss://USER:PASSWORD@HOST:PORT"
            ))
        };
        let Some(path) = ca_file else { return Client::open(address).map(Self).map_err(wrong) };
        if !address.starts_with("rediss://") {
            return Err(Error::Usage("--ca-file requires TLS: use a rediss:// address".to_owned()));
        }
        let certificates = TlsCertificates {
            client_tls: None,
            root_cert: Some(leasehold_util::pem::text(path).map_err(Error::Usage)?.into()),
        };
        Client::build_with_tls(address, certificates).map(Self).map_err(wrong)
    }

    pub(crate) async fn connect(&self) -> Result<MultiplexedConnection, Error> {
        // The redis crate takes the process-wide TLS crypto provider, so install one. This fails
        // only if one is already installed.
        let _ = (*leasehold_util::tls::provider()).clone().install_default();
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(CONNECT_TIMEOUT))
            .set_response_timeout(Some(ANSWER_TIMEOUT));
        // Limit the whole attempt, because a port may accept the connection and never answer.
        let connecting = self.0.get_multiplexed_async_connection_with_config(&config);
        match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) if !error.is_timeout() => Err(unconnected(failure(&error))),
            Ok(Err(_)) | Err(_) => Err(unconnected(Error::Unreachable(format!(
                "timed out: the server does not answer within {} s",
                CONNECT_TIMEOUT.as_secs()
            )))),
        }
    }
}

/// Adds context to a connection error. A server's refusal needs none.
fn unconnected(error: Error) -> Error {
    let Error::Unreachable(why) = error else { return error };
    let hint = if why.contains("certificate") { "; give the CA with --ca-file" } else { "" };
    Error::Unreachable(format!("no connection to Redis: {why}{hint}"))
}

/// Converts a driver error. An error reply counts as a refusal, unless it says that the server is
/// temporarily unavailable. Everything else means that the server is unreachable.
pub(crate) fn failure(error: &RedisError) -> Error {
    if let Some((address, _slot)) = error.redirect_node() {
        return Error::Refused(format!(
            "the cluster node at {address} serves this key: give that address, and put \
             {{:resource}} into every key of your own commands"
        ));
    }
    let text = describe(error);
    let code = error.code().unwrap_or_default();
    let away = ["LOADING", "CLUSTERDOWN", "MASTERDOWN"].contains(&code);
    match error.kind() {
        ErrorKind::Server(_) | ErrorKind::Extension | ErrorKind::AuthenticationFailed if !away => {
            Error::Refused(text)
        }
        _ => Error::Unreachable(text),
    }
}

/// The server's own error message.
pub(crate) fn describe(error: &RedisError) -> String {
    match (error.code(), error.detail()) {
        (Some(code), Some(detail)) => format!("{code} {detail}"),
        _ => error.to_string(),
    }
}

/// A reply as text, if it is a string or an integer.
pub(crate) fn text(value: &Value) -> Option<String> {
    match value {
        Value::Int(number) => Some(number.to_string()),
        Value::BulkString(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => Some(text.clone()),
        Value::Okay => Some("OK".to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_addresses_are_refused_and_tell_no_password() {
        for address in ["http://u:hunter2@db", "redis://:hunter2@db:port", ""] {
            let error = Server::new(address, None).expect_err(address);
            assert!(!error.to_string().contains("hunter2"), "{error}");
            assert!(error.to_string().contains("redis://HOST:PORT"), "{error}");
            assert_eq!(error.code(), "usage");
        }
        let shown = format!("{:?}", Server::new("redis://:hunter2@db/0", None));
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}
