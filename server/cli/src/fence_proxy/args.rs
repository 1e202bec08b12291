//! The proxy's flags, and their conversion to its settings.

use crate::duration::{duration, human};
use crate::failure::Failure;
use crate::fence_proxy::NAME;
use crate::service;
use clap::builder::{NonEmptyStringValueParser, TypedValueParser as _};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use leasehold_fence_proxy::{Limits, MakesOnly, Pattern, Rules, Settings, Target};
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

const AFTER: &str = "\
Every write names the grant that it is made under:
  Fencing-Resource  what is locked, percent-encoded UTF-8
  Fencing-Token     the token of the grant
A token lower than one that was shown for the resource is refused (412 stale_token) before the
upstream gets a byte. A higher one is recorded first, and then waits for older writes in flight. A
read with both headers records its token as well, so that what it reads cannot be overtaken: the
first request of a new holder.

--protect PATTERN[=RESOURCE] says what is protected, and by which resource. Segments of a pattern
are texts, * or {name} for any one, and ** at the end for all the rest; RESOURCE may use the names:
  --protect '/invoices/{id}=invoice/{id}'
The first pattern that matches a path counts, and otherwise the nearest one above it; a path that
belongs to none is passed on as it is. A write to a parent of protected paths is refused, unless
--makes-only METHOD PATTERN declares that it only creates something:
  --makes-only 'POST /invoices'

One proxy stands before one upstream: it holds the lock fence-proxy/UPSTREAM, and a second one ends
with 75. After an unclean stop, or on another data directory, newer tokens wait --lock-ttl plus the
longer of --upstream-settle and --upstream-timeout. Never delete the data directory: it holds the
highest tokens.

Settings are taken from defaults, then --config FILE (TOML, one `key = value` a line; a key is a
flag with _ for -, times are texts such as 30s in quotes, several values a list), then the environment
(LEASEHOLD_FENCE_PROXY_ and the key in upper case, several values with ; between them), then flags.
An unknown variable is a warning; an unknown flag or key is an error.

LEASEHOLD_LOG chooses what is logged; `info,leasehold_fence_proxy::refused=info` logs every
refused request with its trace_id.

Exit codes: 0 stopped in order, 1 refused by the service, 64 wrong use or settings, 69 no server
could serve, 70 could not start, 75 another proxy holds this upstream, 79 stopped while
writes were in flight: --drain was over.";

/// A limit: its flag, its field, and its help. The default is that of [`Limits`].
type Bound<T> = (&'static str, fn(&mut Limits) -> &mut T, &'static str);

#[rustfmt::skip]
const TIMES: &[Bound<Duration>] = &[
    ("upstream-timeout", |limits| &mut limits.upstream_timeout,
        "How long the upstream may go without reading or sending a byte"),
    ("upstream-settle", |limits| &mut limits.upstream_settle,
        "How long a write without a complete answer counts as in flight after its connection ended: longer than the upstream works on one"),
    ("upstream-idle", |limits| &mut limits.upstream_idle,
        "How long a connection to the upstream is kept unused: shorter than the upstream keeps it"),
    ("connect-timeout", |limits| &mut limits.connect_timeout,
        "How long connecting to the upstream may take"),
    ("wait-max", |limits| &mut limits.wait_max,
        "How long a newer write waits for older ones"),
    ("write-max", |limits| &mut limits.write_max,
        "How long one write may take in all"),
    ("head-timeout", |limits| &mut limits.head_timeout,
        "How long a client may take for a head, and leave a connection unused"),
    ("client-timeout", |limits| &mut limits.client_timeout,
        "How long a client may stall while sending a body or reading a response"),
    ("check-timeout", |limits| &mut limits.check_timeout,
        "How long the service may take to verify a token"),
    ("drain", |limits| &mut limits.drain,
        "How long shutdown waits for requests in flight"),
    ("lock-ttl", |limits| &mut limits.lock_ttl,
        "The TTL of the proxy's own lock"),
];

#[rustfmt::skip]
const COUNTS: &[Bound<usize>] = &[
    ("waiting-max", |limits| &mut limits.waiting_max,
        "How many newer writes wait for older ones at a time"),
    ("connections-max", |limits| &mut limits.connections_max,
        "How many clients are connected at a time"),
    ("head-max", |limits| &mut limits.head_max,
        "The largest head of a request or an answer, in bytes; at least 8192"),
    ("checks-max", |limits| &mut limits.checks_max,
        "How many tokens the service is asked about at a time"),
];

/// Rarely changed and explained in no page, so `-h` leaves them to `--help`.
const TUNING: [&str; 6] = [
    "upstream-idle",
    "connect-timeout",
    "head-timeout",
    "client-timeout",
    "check-timeout",
    "checks-max",
];

pub(crate) fn command() -> Command {
    let text =
        |name: &'static str, value: &'static str| Arg::new(name).long(name).value_name(value);
    Command::new(NAME)
        .about("Run a proxy that refuses stale writes to HTTP storage")
        .after_help(AFTER)
        .args([
            crate::settings::config_flag(),
            text("upstream", "URL").help("The storage: http://HOST:PORT or https://HOST"),
            text("listen", "ADDR").value_parser(value_parser!(SocketAddr)).default_value("127.0.0.1:7080").help("Address to listen on"),
            text("data-dir", "DIR").value_parser(value_parser!(PathBuf)).default_value("./leasehold-fence").help("Where the highest tokens are kept"),
            text("protect", "PATTERN[=RESOURCE]").action(ArgAction::Append).help("What is protected, and by which resource; may be given several times [default: /**]"),
            text("makes-only", "METHOD PATTERN").action(ArgAction::Append).help("Writes that make something new and change nothing that is there, beside MKCOL; may be given several times"),
            text("read-methods", "LIST").help("Methods that change nothing; all others are writes [default: GET,HEAD,OPTIONS,TRACE,PROPFIND]"),
            text("strict", "").action(ArgAction::SetTrue).help("Let each token pass only once"),
            text("check-tokens", "on|off").value_parser(["on", "off"]).default_value("on").hide_possible_values(true).help("Ask the service about a token higher than any seen, so that nobody can invent one"),
            text("upstream-name", "NAME").value_parser(NonEmptyStringValueParser::new()).help("What the upstream is called in the proxy's lock, where several URLs lead to it [default: its URL]"),
            text("upstream-ca", "FILE").value_parser(value_parser!(PathBuf)).help("Authorities for the upstream's certificate, in PEM [default: the machine's]"),
            text("ops-listen", "ADDR").value_parser(value_parser!(SocketAddr)).help("Where /livez, /readyz and /metrics are [default: nowhere]"),
            text("log-format", "text|json").value_parser(["text", "json"]).default_value("text").hide_possible_values(true).help("How log lines are written to standard error"),
            text("resources-max", "N").value_parser(value_parser!(u64).range(1..)).help(format!("How many resources have a highest token of their own [default: {}]", Limits::default().resources_max)),
        ])
        .args(TIMES.iter().map(time))
        .args(COUNTS.iter().map(count))
        .args(service::flags())
}

fn bound(flag: &'static str, help: &str, default: impl Display) -> Arg {
    Arg::new(flag)
        .long(flag)
        .help_heading("Bounds")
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
    let text = |name: &str| given.get_one::<String>(name).map(String::as_str);
    let upstream = text("upstream").ok_or_else(|| {
        Failure::Usage("--upstream: where the storage is has to be said".to_owned())
    })?;
    let upstream = Target::parse(upstream);
    let address = |name: &str| given.get_one::<SocketAddr>(name).copied();
    Ok(Settings {
        upstream: upstream.map_err(|why| Failure::Usage(format!("--upstream: {why}")))?,
        upstream_name: text("upstream-name").map(str::to_owned),
        upstream_ca: given
            .get_one::<PathBuf>("upstream-ca")
            .map(|file| leasehold_util::pem::authorities(file).map_err(Failure::Usage))
            .transpose()?,
        listen: address("listen").expect("the flag has a default"),
        ops_listen: address("ops-listen"),
        rules: rules(given)?,
        check_tokens: text("check-tokens") != Some("off"),
        strict: given.get_flag("strict"),
        limits: limits(given)?,
    })
}

/// A warning for each setting that another one leaves without effect.
pub(super) fn without_effect(given: &ArgMatches, settings: &Settings) -> Vec<String> {
    let unchecked = "with --check-tokens off";
    [
        ("upstream-ca", !settings.upstream.tls(), "on an http:// upstream: write https:// for TLS"),
        ("checks-max", !settings.check_tokens, unchecked),
        ("check-timeout", !settings.check_tokens, unchecked),
        (
            "makes-only",
            !given.contains_id("protect"),
            "without --protect: every write needs a token",
        ),
    ]
    .into_iter()
    .filter(|(flag, unused, _)| *unused && given.contains_id(flag))
    .map(|(flag, _, why)| format!("--{flag} has no effect {why}"))
    .collect()
}

fn rules(given: &ArgMatches) -> Result<Rules, Failure> {
    let mut rules = Rules::default();
    if let Some(methods) = given.get_one::<String>("read-methods") {
        rules.read_methods = Rules::methods(methods)
            .map_err(|why| Failure::Usage(format!("--read-methods: {why}")))?;
    }
    if let Some(makes_only) = given.get_many::<String>("makes-only") {
        rules.makes_only = makes_only
            .map(|text| MakesOnly::parse(text))
            .collect::<Result<_, _>>()
            .map_err(|why| Failure::Usage(format!("--makes-only: {why}")))?;
    }
    if let Some(patterns) = given.get_many::<String>("protect") {
        rules.protect = protect(&patterns.map(String::as_str).collect::<Vec<_>>())
            .map_err(|why| Failure::Usage(format!("--protect: {why}")))?;
    }
    Ok(rules)
}

fn protect(texts: &[&str]) -> Result<Vec<Pattern>, String> {
    let patterns = texts.iter().map(|text| Pattern::parse(text)).collect::<Result<Vec<_>, _>>()?;
    match Rules::idle(&patterns) {
        None => Ok(patterns),
        Some((idle, before)) => Err(format!(
            "`{}` never counts: `{}` stands before it and takes all of its paths",
            texts[idle], texts[before]
        )),
    }
}

fn limits(given: &ArgMatches) -> Result<Limits, Failure> {
    let mut limits = Limits::default();
    set_bounds(&mut limits, TIMES, given);
    set_bounds(&mut limits, COUNTS, given);
    if let Some(max) = given.get_one::<u64>("resources-max") {
        limits.resources_max = *max;
    }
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
        assert!(idle.starts_with("--protect: `/a/{id}=a/{id}` never counts: `/a/**`"), "{idle}");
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
