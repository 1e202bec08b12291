//! The flags of `leasehold fence-proxy`, and their conversion to the proxy's `Settings`.
//!
//! The proxy stands in front of HTTP storage, its *upstream*, and refuses writes with a stale
//! fencing token. The flags for its limits are generated from the tables [`TIMES`] and [`COUNTS`],
//! so that `--help` shows the defaults that [`Limits`] really has.

use crate::duration::{duration, human};
use crate::failure::Failure;
use crate::fence_proxy::NAME;
use crate::service;
use clap::builder::{NonEmptyStringValueParser, TypedValueParser as _};
use clap::{Arg, ArgMatches, Command, CommandFactory as _, Parser, value_parser};
use leasehold_fence_proxy::{Limits, MakesOnly, Pattern, Rules, Settings, Target};
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

const AFTER: &str = "\
Every write must identify its lock with two headers:
  Fencing-Resource  the name of the lock, as percent-encoded UTF-8
  Fencing-Token     the fencing token of the grant
A token below the highest one seen for that resource is refused (412 stale_token) and never reaches
the upstream. A higher token is recorded, and its request then waits for older writes to finish. A
new holder should send both headers with its first read, so that no older holder can change the data
afterwards.

--protect PATTERN[=RESOURCE] maps URL paths to the lock that protects them. In a pattern, * or {name}
matches one segment, and a final ** matches the rest. RESOURCE may use the names. The first matching
pattern applies, or else the one for the nearest parent path. Other paths are forwarded unchecked.
A write to a parent of protected paths is refused, unless --makes-only declares that it only creates
new objects.

Run one proxy per upstream. It holds the lock fence-proxy/UPSTREAM, so a second proxy exits with 75.
After an unclean stop, or with a different data directory, newer tokens wait for --lock-ttl plus the
longer of --upstream-settle and --upstream-timeout. Never delete the data directory: it stores the
highest tokens.

Each setting can be a flag (--wait-max), an environment variable (LEASEHOLD_FENCE_PROXY_WAIT_MAX) or
a key in the --config file (wait_max = \"30s\"), in that order of precedence. For several values, use
semicolons in a variable and a list in the file. An unknown variable causes a warning, and an unknown
flag or key is an error.

LEASEHOLD_LOG sets the log filter. Use `info,leasehold_fence_proxy::refused=info` to log every
refused request with its trace_id.

Example:
  leasehold fence-proxy --upstream http://127.0.0.1:8080 \\
    --protect '/invoices/{id}=invoice/{id}' --makes-only 'POST /invoices'

Exit codes: 0 clean shutdown, 1 refused by the service, 64 usage error or invalid settings, 69 service
unavailable, 70 the proxy could not start, 75 another proxy is running for this upstream, 79 writes
were still in flight when --drain timed out.";

/// One limit: the name of its flag, an accessor for its field in [`Limits`], and its help text.
type Bound<T> = (&'static str, fn(&mut Limits) -> &mut T, &'static str);

#[rustfmt::skip]
const TIMES: &[Bound<Duration>] = &[
    ("upstream-timeout", |limits| &mut limits.upstream_timeout,
        "Timeout for an upstream that neither reads nor sends a byte"),
    ("upstream-settle", |limits| &mut limits.upstream_settle,
        "Time for which an interrupted write is assumed to be still running; set it above the upstream's longest write"),
    ("upstream-idle", |limits| &mut limits.upstream_idle,
        "Idle timeout of connections to the upstream; set it below the upstream's own"),
    ("connect-timeout", |limits| &mut limits.connect_timeout,
        "Timeout for connecting to the upstream"),
    ("wait-max", |limits| &mut limits.wait_max,
        "Maximum time that a write with a newer token waits for older writes to finish"),
    ("write-max", |limits| &mut limits.write_max,
        "Maximum total duration of one write"),
    ("head-timeout", |limits| &mut limits.head_timeout,
        "Timeout for receiving request headers, and for idle client connections"),
    ("client-timeout", |limits| &mut limits.client_timeout,
        "Timeout for a client that stalls while sending a body or reading a response"),
    ("check-timeout", |limits| &mut limits.check_timeout,
        "Timeout for verifying a token with the cluster"),
    ("drain", |limits| &mut limits.drain,
        "Grace period for requests in flight at shutdown"),
    ("lock-ttl", |limits| &mut limits.lock_ttl,
        "The TTL of the proxy's own lock"),
];

#[rustfmt::skip]
const COUNTS: &[Bound<usize>] = &[
    ("waiting-max", |limits| &mut limits.waiting_max,
        "Maximum number of writes queued until a previous lock holder's writes finish"),
    ("connections-max", |limits| &mut limits.connections_max,
        "Maximum number of open client connections"),
    ("head-max", |limits| &mut limits.head_max,
        "Maximum size of request or response headers, in bytes; at least 8192"),
    ("checks-max", |limits| &mut limits.checks_max,
        "Maximum number of concurrent token checks with the cluster"),
];

/// The limits that are rarely changed. `--help` lists them, but the short `-h` does not.
const TUNING: [&str; 6] = [
    "upstream-idle",
    "connect-timeout",
    "head-timeout",
    "client-timeout",
    "check-timeout",
    "checks-max",
];

/// Run a proxy that refuses stale writes to HTTP storage
#[derive(Debug, Parser)]
#[command(name = NAME, after_help = AFTER)]
pub(super) struct ProxyArgs {
    #[arg(long, value_name = "URL")]
    #[arg(help = "URL of the storage to protect: http://HOST:PORT or https://HOST")]
    upstream: Option<String>,
    /// Address to listen on
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7080")]
    listen: SocketAddr,
    /// Directory that stores the highest fencing token of each resource
    #[arg(long, value_name = "DIR", default_value = "./leasehold-fence")]
    pub(super) data_dir: PathBuf,
    /// URL paths to protect, and the lock that protects them; may be repeated [default: /**]
    #[arg(long, value_name = "PATTERN[=RESOURCE]")]
    protect: Vec<String>,
    /// Requests that only create new objects and change no existing one, as MKCOL does; may be
    /// repeated
    #[arg(long, value_name = "METHOD PATTERN")]
    makes_only: Vec<String>,
    /// HTTP methods that count as reads; all others are writes
    /// [default: GET,HEAD,OPTIONS,TRACE,PROPFIND]
    #[arg(long, value_name = "LIST")]
    read_methods: Option<String>,
    /// Accept each fencing token for only one write
    #[arg(long)]
    strict: bool,
    /// Verify each new highest token with the cluster, so that clients cannot forge one
    #[arg(long, value_name = "on|off", default_value = "on")]
    #[arg(value_parser = ["on", "off"], hide_possible_values = true)]
    check_tokens: String,
    /// Name of the upstream in the proxy's own lock; set it if several URLs lead to the same
    /// storage [default: its URL]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    upstream_name: Option<String>,
    /// CA certificates for connecting to the upstream, in PEM [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    upstream_ca: Option<PathBuf>,
    /// Address for /livez, /readyz and /metrics [default: not served]
    #[arg(long, value_name = "ADDR")]
    ops_listen: Option<SocketAddr>,
    /// Format of the log on standard error
    #[arg(long, value_name = "text|json", default_value = "text")]
    #[arg(value_parser = ["text", "json"], hide_possible_values = true)]
    pub(super) log_format: String,
    /// Maximum number of resources whose highest token is tracked individually
    #[arg(long, value_name = "N", default_value_t = Limits::default().resources_max)]
    #[arg(value_parser = value_parser!(u64).range(1..), help_heading = "Limits")]
    resources_max: u64,
}

pub(crate) fn command() -> Command {
    ProxyArgs::command()
        .arg(crate::settings::config_flag())
        .args(TIMES.iter().map(time))
        .args(COUNTS.iter().map(count))
        .args(service::flags())
}

fn bound(flag: &'static str, help: &str, default: impl Display) -> Arg {
    Arg::new(flag)
        .long(flag)
        .help_heading("Limits")
        .hide_short_help(TUNING.contains(&flag))
        .help(format!("{help} [default: {default}]"))
}

fn time(&(flag, field, help): &Bound<Duration>) -> Arg {
    let default = human(crate::args::ms(*field(&mut Limits::default())));
    bound(flag, help, default).value_name("TIME").value_parser(duration)
}

fn count(&(flag, field, help): &Bound<usize>) -> Arg {
    let parser = value_parser!(u32).range(1..).map(|count| count as usize);
    bound(flag, help, *field(&mut Limits::default())).value_name("N").value_parser(parser)
}

/// Copies the value of each flag in `bounds` that was given into its field of `limits`.
fn set_bounds<T: Copy + Send + Sync + 'static>(
    limits: &mut Limits,
    bounds: &[Bound<T>],
    given: &ArgMatches,
) {
    for (flag, field, _) in bounds {
        if let Some(value) = given.get_one(flag) {
            *field(limits) = *value;
        }
    }
}

pub(super) fn settings(given: &ArgMatches) -> Result<Settings, Failure> {
    let args: ProxyArgs = crate::args::parsed(given)?;
    let Some(upstream) = args.upstream.as_deref() else {
        return Err(Failure::Usage("--upstream: the URL of the storage is required".to_owned()));
    };
    let upstream = Target::parse(upstream);
    Ok(Settings {
        upstream: upstream.map_err(|why| Failure::Usage(format!("--upstream: {why}")))?,
        upstream_name: args.upstream_name.clone(),
        upstream_ca: args
            .upstream_ca
            .as_ref()
            .map(|file| leasehold_util::pem::ca_certificates(file).map_err(Failure::Usage))
            .transpose()?,
        listen: args.listen,
        ops_listen: args.ops_listen,
        rules: rules(&args)?,
        check_tokens: args.check_tokens == "on",
        strict: args.strict,
        limits: limits(given, args.resources_max)?,
    })
}

/// Returns a warning for each flag that has no effect because of another setting.
pub(super) fn without_effect(
    args: &ProxyArgs,
    given: &ArgMatches,
    settings: &Settings,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut warn = |flag: &str, why: &str| warnings.push(format!("--{flag} has no effect {why}"));
    if args.upstream_ca.is_some() && !settings.upstream.tls() {
        warn("upstream-ca", "on an http:// upstream: write https:// for TLS");
    }
    for limit in ["checks-max", "check-timeout"] {
        if given.contains_id(limit) && !settings.check_tokens {
            warn(limit, "with --check-tokens off");
        }
    }
    if !args.makes_only.is_empty() && args.protect.is_empty() {
        warn("makes-only", "without --protect, because every write then needs a fencing token");
    }
    warnings
}

fn rules(args: &ProxyArgs) -> Result<Rules, Failure> {
    let mut rules = Rules::default();
    if let Some(methods) = &args.read_methods {
        rules.read_methods = Rules::methods(methods)
            .map_err(|why| Failure::Usage(format!("--read-methods: {why}")))?;
    }
    if !args.makes_only.is_empty() {
        rules.makes_only = args
            .makes_only
            .iter()
            .map(|text| MakesOnly::parse(text))
            .collect::<Result<_, _>>()
            .map_err(|why| Failure::Usage(format!("--makes-only: {why}")))?;
    }
    if !args.protect.is_empty() {
        rules.protect =
            protect(&args.protect).map_err(|why| Failure::Usage(format!("--protect: {why}")))?;
    }
    Ok(rules)
}

/// Parses the values of `--protect`. The first matching pattern applies, so a pattern that an
/// earlier one covers entirely is refused: its paths would not get the lock that it names.
fn protect(texts: &[String]) -> Result<Vec<Pattern>, String> {
    let patterns = texts.iter().map(|text| Pattern::parse(text)).collect::<Result<Vec<_>, _>>()?;
    match Rules::idle(&patterns) {
        None => Ok(patterns),
        Some((idle, before)) => Err(format!(
            "`{}` never applies: `{}` is an earlier pattern and matches all of its paths",
            texts[idle], texts[before]
        )),
    }
}

fn limits(given: &ArgMatches, resources_max: u64) -> Result<Limits, Failure> {
    let mut limits = Limits::default();
    set_bounds(&mut limits, TIMES, given);
    set_bounds(&mut limits, COUNTS, given);
    limits.resources_max = resources_max;
    limits.check().map_err(Failure::Usage)?;
    Ok(limits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(args: &[&str]) -> Result<ArgMatches, String> {
        let upstream = ["fence-proxy", "--upstream", "http://127.0.0.1:1"];
        let parsed = command().try_get_matches_from(upstream.iter().chain(args));
        parsed.map_err(|error| error.to_string())
    }

    fn refused(args: &[&str]) -> String {
        match settings(&given(args).expect("flags that exist")) {
            Err(Failure::Usage(detail)) => detail,
            other => panic!("{args:?}: {other:?}"),
        }
    }

    #[test]
    fn an_upstream_has_a_name_that_is_not_empty() {
        let error = given(&["--upstream-name", ""]).expect_err("refused");
        assert!(error.contains("--upstream-name"), "{error}");
        let named = given(&["--upstream-name", "store"]).expect("a name");
        assert_eq!(settings(&named).expect("settings").upstream_name.as_deref(), Some("store"));
    }

    #[test]
    fn what_is_wrong_is_named_by_its_flag() {
        for (args, flag) in [
            (["--protect", "a"], "--protect: "),
            (["--makes-only", "POST"], "--makes-only: "),
            (["--read-methods", "GET,,"], "--read-methods: "),
            (["--wait-max", "0s"], "--wait-max: "),
        ] {
            assert!(refused(&args).starts_with(flag), "{args:?}: {}", refused(&args));
        }
        let idle =
            refused(&["--protect", "/b", "--protect", "/a/**", "--protect", "/a/{id}=a/{id}"]);
        assert!(idle.starts_with("--protect: `/a/{id}=a/{id}` never applies: `/a/**`"), "{idle}");
        let none = command().try_get_matches_from(["fence-proxy"]).expect("no flag at all");
        assert!(
            matches!(settings(&none), Err(Failure::Usage(detail)) if detail.starts_with("--upstream: "))
        );
    }

    #[test]
    fn the_format_of_the_log_has_the_name_that_it_has_for_a_node() {
        assert!(given(&["--log", "json"]).is_err());
        let json = given(&["--log-format", "json"]).expect("a format");
        assert!(crate::fence_proxy::json_log(&json));
    }
}
