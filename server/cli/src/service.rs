//! Builds the client of the lock service from a command's flags and environment variables. A flag
//! overrides its variable.
//!
//! [`Service`] combines that client with the output format. Its calls keep the raw JSON of each
//! response, so that `--output json` prints exactly what the service has sent.

use crate::failure::Failure;
use crate::output::{self, Output};
use crate::{args, notice};
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Arg, ArgMatches, Args as _, Command};
use leasehold_client::{
    Answer, BootInstant, Builder, Client, Error, addresses, trimmed, unless_blank,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

const DEFAULT_SERVER: &str = "http://127.0.0.1:7070";
/// The default with `--secrets-dir`, because a node that is started with that flag serves TLS.
const DEFAULT_TLS_SERVER: &str = "https://127.0.0.1:7070";
pub(crate) const SERVER: &str = "LEASEHOLD_SERVER";
/// The variable for an HTTP proxy. It has no flag, because the URL may contain a password, which
/// would show in the process list.
const PROXY: &str = "LEASEHOLD_SERVER_PROXY";
pub(crate) const CREDENTIAL: &str = "LEASEHOLD_CREDENTIAL";
pub(crate) const CREDENTIAL_COMMAND: &str = "LEASEHOLD_CREDENTIAL_COMMAND";
pub(crate) const CREDENTIAL_FILE: &str = "LEASEHOLD_CREDENTIAL_FILE";
pub(crate) const HEADERS: &str = "LEASEHOLD_HEADERS";
pub(crate) const SECRETS_DIR: &str = "LEASEHOLD_SECRETS_DIR";
const SERVER_CA: &str = "LEASEHOLD_SERVER_CA";
const CLIENT_CERT: &str = "LEASEHOLD_CLIENT_CERT";
const CLIENT_KEY: &str = "LEASEHOLD_CLIENT_KEY";

/// How to reach the service.
#[derive(Debug, clap::Args)]
pub(crate) struct Connection {
    #[arg(long, value_name = "URL")]
    #[arg(help = format!(
        "Server URLs, separated by commas; can be repeated [env: {SERVER}] \
         [default: {DEFAULT_SERVER}]"
    ))]
    server: Vec<String>,
    /// A directory from `leasehold generate secrets`. For https:// servers, it supplies the CA and
    /// the admin's credential, unless you give others. The default server then uses https:// [env:
    /// LEASEHOLD_SECRETS_DIR]
    #[arg(long, value_name = "DIR")]
    secrets_dir: Option<PathBuf>,
    /// A shell command that prints the credential; it runs again before a JWT expires, and
    /// after a 401 [env: LEASEHOLD_CREDENTIAL_COMMAND]
    #[arg(long, value_name = "COMMAND")]
    pub(crate) credential_command: Option<String>,
    /// A file with your secret or JWT; alternatively, put the value in LEASEHOLD_CREDENTIAL
    /// [env: LEASEHOLD_CREDENTIAL_FILE]
    #[arg(long, value_name = "FILE", value_parser = any_path())]
    pub(crate) credential_file: Option<PathBuf>,
    /// The CA certificates to trust for HTTPS, instead of the system's [env:
    /// LEASEHOLD_SERVER_CA]
    #[arg(long, value_name = "FILE", value_parser = any_path())]
    server_ca: Option<PathBuf>,
    /// The client certificate for mTLS [env: LEASEHOLD_CLIENT_CERT]
    #[arg(long, value_name = "FILE")]
    client_cert: Option<PathBuf>,
    /// The private key for --client-cert, if it is in a separate file [env:
    /// LEASEHOLD_CLIENT_KEY]
    #[arg(long, value_name = "FILE")]
    client_key: Option<PathBuf>,
    /// A header for every request to the service; can be repeated. Put secret ones in
    /// LEASEHOLD_HEADERS, one per line. Of two with one name, the last flag counts
    #[arg(long, value_name = "NAME: VALUE")]
    header: Vec<String>,
}

impl Connection {
    fn secrets_dir(&self) -> Option<PathBuf> {
        self.secrets_dir.clone().or_else(|| path_in(SECRETS_DIR))
    }
}

/// The flags that every client command has.
pub fn flags() -> impl Iterator<Item = Arg> {
    let parent = Connection::augment_args(Command::new("leasehold"));
    let mut flags: Vec<Arg> = parent.get_arguments().cloned().collect();
    flags.push(output::flag());
    // Clear the positions in `--help` that the temporary parent has assigned, so that the command
    // that takes the flags assigns its own.
    flags
        .into_iter()
        .map(|flag| flag.display_order(None::<usize>).global(true).help_heading("Service"))
}

/// How one command uses the service.
#[derive(Debug, Default)]
pub(crate) struct CallOptions {
    /// The client id, which the service shows as the name of a holder or a waiter. The default is
    /// [`own_label`].
    pub(crate) client_id: Option<String>,
    /// The server to use instead of the default, if neither a flag nor the variable names one.
    pub(crate) fallback_server: Option<String>,
    /// The command gives up on unreachable servers after [`FAIL_FAST`].
    pub(crate) fails_fast: bool,
    /// The command may run for long, so outages are reported while it does.
    pub(crate) is_long: bool,
    /// The command prints its own message while it waits, so the general "waiting for the service"
    /// is left out.
    pub(crate) announces_wait: bool,
}

/// The timeout of one attempt of a request, not counting the time that it waits in a lock's queue.
pub(crate) const ATTEMPT_MAX: Duration = Duration::from_secs(5);
/// How long a quick command retries while no server responds. A user should not have to wait for
/// the error, but a server that a script has just started needs a moment.
pub(crate) const FAIL_FAST: Duration = Duration::from_millis(750);

/// Where the credential comes from.
pub(crate) enum Credential {
    None,
    Text(String),
    File(PathBuf),
    Command(String),
}

impl Credential {
    /// Chooses the source of the credential. A flag overrides every variable.
    pub(crate) fn of(given: &ArgMatches) -> Result<Self, Failure> {
        let flags: Connection = args::parsed(given)?;
        match (flags.credential_file.and_then(unless_blank), flags.credential_command) {
            (Some(_), Some(_)) => Err(Failure::Usage(
                "give --credential-file or --credential-command, not both".to_owned(),
            )),
            (Some(path), None) => Ok(Self::File(path)),
            (None, Some(command)) => Ok(Self::Command(command)),
            (None, None) => Self::of_environment(),
        }
    }

    fn of_environment() -> Result<Self, Failure> {
        if let Some(text) = variable(CREDENTIAL)?.and_then(|text| trimmed(&text)) {
            return Ok(Self::Text(text));
        }
        if let Some(path) = path_in(CREDENTIAL_FILE) {
            return Ok(Self::File(path));
        }
        let command = variable(CREDENTIAL_COMMAND)?.and_then(|command| trimmed(&command));
        Ok(command.map_or(Self::None, Self::Command))
    }
}

/// A path parser that, unlike clap's own, accepts an empty path. A script passes one for an unset
/// shell variable, and the flag then counts as not given.
fn any_path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

fn path_in(variable: &str) -> Option<PathBuf> {
    unless_blank(std::env::var_os(variable)?.into())
}

/// A client of the service, and the output format.
#[derive(Debug)]
pub struct Service {
    /// The client, with the servers, credential and TLS settings of the command line.
    pub client: Client,
    /// The format of standard output.
    pub output: Output,
}

/// A response, both raw and parsed.
#[derive(Debug)]
pub(crate) struct Reply<T> {
    pub(crate) raw: Box<RawValue>,
    pub(crate) value: T,
    /// When the request was sent.
    sent: BootInstant,
}

impl<T> Reply<T> {
    /// How much is left now of a `valid_for_ms` in this response. It counts from when the request
    /// was sent.
    pub(crate) fn remaining_ms(&self, valid_for_ms: u64) -> u64 {
        args::ms(self.sent.saturating_add(Duration::from_millis(valid_for_ms)).remaining())
    }
}

impl Service {
    /// Builds the client from the flags and the environment. `attempt` is the timeout of one
    /// attempt of a request.
    pub(crate) fn new(
        given: &ArgMatches,
        client_id: Option<String>,
        attempt: Duration,
    ) -> Result<Self, Failure> {
        Self::at(servers(given, None)?, given, client_id, attempt)
    }

    /// Like [`Self::new`], but for these servers.
    pub(crate) fn at(
        servers: Vec<String>,
        given: &ArgMatches,
        client_id: Option<String>,
        attempt: Duration,
    ) -> Result<Self, Failure> {
        let flags: Connection = args::parsed(given)?;
        // Use the directory of secrets only if all servers have TLS. Otherwise a mistyped `http://`
        // would send the admin's secret in the clear.
        let has_tls = servers.iter().all(|url| url.starts_with("https://"));
        let secrets = if has_tls { flags.secrets_dir() } else { None };
        let admin_file = secrets.as_ref().map(|dir| dir.join("admin.secret"));
        let generated_ca = secrets.as_ref().map(|dir| dir.join("ca.pem"));
        let mut builder = Client::builder()
            .servers(servers)
            .client_id(client_id.filter(|it| !it.trim().is_empty()).unwrap_or_else(own_label))
            .attempt_timeout(attempt);
        if let Some(url) = variable(PROXY)?.and_then(|url| trimmed(&url)) {
            builder = builder.proxy(url);
        }
        if notice::is_set_up() {
            builder = builder.on_warning(notice::warning);
        }
        builder = match Credential::of(given)? {
            Credential::None => admin_file.into_iter().fold(builder, Builder::credential_file),
            Credential::Text(text) => builder.credential(text),
            Credential::File(path) => builder.credential_file(path),
            Credential::Command(command) => builder.credential_command(command),
        };
        builder = with_headers(builder, flags.header)?;
        let ca_file =
            flags.server_ca.and_then(unless_blank).or_else(|| path_in(SERVER_CA)).or(generated_ca);
        let certificate = flags.client_cert.or_else(|| path_in(CLIENT_CERT));
        let key = flags.client_key.or_else(|| path_in(CLIENT_KEY));
        if let Some(path) = ca_file {
            builder = builder.ca_file(path);
        }
        builder = match (certificate, key) {
            (Some(certificate), key) => {
                builder.certificate(&certificate, key.as_ref().unwrap_or(&certificate))
            }
            (None, Some(_)) => {
                return Err(Failure::Usage("--client-key needs --client-cert".to_owned()));
            }
            (None, None) => builder,
        };
        Ok(Self { client: builder.build().map_err(of_setting)?, output: output::format(given) })
    }

    /// Sends a GET request. Query parameters whose value is `None` are left out.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, Option<&str>)],
    ) -> Result<Reply<T>, Failure> {
        let query: Vec<(&str, &str)> =
            query.iter().filter_map(|(name, value)| Some((*name, (*value)?))).collect();
        parse(self.client.get(path, &query).await)
    }

    /// Like [`Self::get`], but keeps no raw copy, which would cost a second pass over a large page.
    pub(crate) async fn get_parsed<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, Failure> {
        Ok(self.client.get(path, query).await?.value)
    }

    /// Posts an idempotent request.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Reply<T>, Failure> {
        parse(self.client.post(path, body).await)
    }

    /// Prints the service's JSON unchanged, or the result of `human`.
    pub(crate) fn show<T, D: Display>(
        &self,
        reply: &Reply<T>,
        human: impl FnOnce(&T) -> D,
    ) -> Result<(), Failure> {
        match self.output {
            Output::Json => output::line(&reply.raw),
            Output::Human => output::line(&human(&reply.value)),
        }
    }
}

/// Adds the headers of `LEASEHOLD_HEADERS`, and then those of `--header`. No error message quotes a
/// header, because it may be a secret.
fn with_headers(mut builder: Builder, flags: Vec<String>) -> Result<Builder, Failure> {
    let text = variable(HEADERS)?.unwrap_or_default();
    let of_variable = text.lines().filter_map(trimmed).map(|line| (HEADERS, line));
    let of_flags = flags.into_iter().map(|line| ("--header", line));
    for (source, line) in of_variable.chain(of_flags) {
        let wrong = |why: &str| Err(Failure::Usage(format!("{source} has {why}")));
        let Some((name, value)) = line.split_once(':') else {
            return wrong("a header without a value: write 'Name: value'");
        };
        // A shell keeps `\n` in ordinary quotes as two characters, so two headers that the user
        // meant to separate would be sent as one.
        if value.split_once(r"\n").is_some_and(|(_, rest)| rest.contains(": ")) {
            return wrong(r"`\n` between two headers: give each header a line or a flag");
        }
        builder = builder.header(name.trim(), value);
    }
    Ok(builder)
}

fn parse<T: DeserializeOwned>(
    answer: Result<Answer<Box<RawValue>>, Error>,
) -> Result<Reply<T>, Failure> {
    let answer = answer?;
    let value = serde_json::from_slice(answer.value.get().as_bytes()).map_err(|error| {
        let detail = format!("the server sent an unexpected response: {error}");
        Failure::from(Error::Transport { detail })
    })?;
    Ok(Reply { value, raw: answer.value, sent: answer.sent })
}

/// A hint to append to the error if the service was unavailable and `HTTPS_PROXY` is set, which the
/// client ignores. Otherwise an empty string.
pub(crate) fn proxy_hint(failure: &Failure) -> String {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_unreachable = failure.code() == "unavailable";
    if is_unreachable && !is_set(PROXY) && (is_set("HTTPS_PROXY") || is_set("https_proxy")) {
        return format!("; HTTPS_PROXY is ignored: set {PROXY} to use a proxy");
    }
    String::new()
}

/// The servers of `--server`, or else of `LEASEHOLD_SERVER`, or else `fallback`, or else the
/// default server.
pub(crate) fn servers(
    given: &ArgMatches,
    fallback: Option<String>,
) -> Result<Vec<String>, Failure> {
    let flags: Connection = args::parsed(given)?;
    if !flags.server.is_empty() {
        return Ok(flags.server.iter().flat_map(|list| addresses(list)).collect());
    }
    let named = addresses(&variable(SERVER)?.unwrap_or_default());
    let default = if flags.secrets_dir().is_some() { DEFAULT_TLS_SERVER } else { DEFAULT_SERVER };
    let fallback = fallback.unwrap_or_else(|| default.to_owned());
    Ok(if named.is_empty() { vec![fallback] } else { named })
}

/// Converts an error from building the client. An invalid credential, certificate or header is a
/// usage error, and not a failure of the service.
fn of_setting(error: Error) -> Failure {
    match error.problem().and_then(|problem| problem.field.as_deref()) {
        Some("credential" | "ca_file" | "certificate" | "header") => {
            Failure::Usage(error.to_string())
        }
        _ => error.into(),
    }
}

pub(crate) fn variable(name: &str) -> Result<Option<String>, Failure> {
    match std::env::var(name) {
        Ok(value) => Ok(Some(value)),
        Err(std::env::VarError::NotPresent) => Ok(None),
        Err(std::env::VarError::NotUnicode(_)) => {
            Err(Failure::Usage(format!("the environment variable {name} is not UTF-8")))
        }
    }
}

/// The default client label, `USER@HOST`.
pub(crate) fn own_label() -> String {
    let user = ["USER", "LOGNAME"].iter().find_map(|name| std::env::var(name).ok());
    let user = user.unwrap_or_else(|| rustix::process::getuid().as_raw().to_string());
    let machine = rustix::system::uname();
    let mut label = format!("{user}@{}", machine.nodename().to_string_lossy());
    // A client id may have 256 bytes, and this leaves room for a suffix such as the pid of `exec`.
    label.truncate(label.floor_char_boundary(200));
    label
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_takes_a_list_of_servers_and_an_empty_one_is_not_the_default() {
        let named = |line: &[&str]| {
            let command = Command::new("locks").no_binary_name(true).args(flags());
            servers(&command.get_matches_from(line), None).expect("a list")
        };
        assert_eq!(named(&["--server", "a, b,", "--server", "c"]), ["a", "b", "c"]);
        assert_eq!(named(&["--server", ""]), [""; 0]);
    }
}
