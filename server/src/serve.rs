//! `leasehold serve`: starts the parts in order, waits, and stops them in reverse.

use crate::args::ServeArgs;
use crate::otlp::Exporter;
use crate::settings::{Raw, Settings, is_local};
use crate::{join, logging, platform, process_metrics, supervision, token_floor};
use clap::{ArgMatches, FromArgMatches as _};
use leasehold_access::{AccessSettings, AdminCredential};
use leasehold_core::{Command, Limits};
use leasehold_http::{SURPLUS_CONNECTIONS, Server, Sockets, SpanSink};
use leasehold_node::{Metrics, Node, OpenError, Outdated, Removed, StartError, StorageFault};
use leasehold_process::init::{reload_on_hangup, stop_signal};
use leasehold_process::{exit, log, systemd};
use leasehold_util::{error_chain, file, reload, secret};
use leasehold_wire::api::AuthMode;
use prometheus::Registry;
use std::error::Error;
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tracing::Level;

/// Runs a node until a signal or a fault ends it.
#[must_use]
pub fn main(given: &ArgMatches) -> ExitCode {
    main_knowing(given, Command::NEWEST, |_| {})
}

/// For upgrade tests: runs a node that claims the command version `commands`. Calls `started` once
/// the node is a member.
#[doc(hidden)]
#[must_use]
pub fn main_knowing(given: &ArgMatches, commands: u16, started: fn(Node)) -> ExitCode {
    reload_on_hangup(reload::reload_all);
    let args = ServeArgs::from_arg_matches(given).expect("the switches have defaults");
    let raw = Raw::gather(given, &leasehold_process::settings::environment());
    if args.print_config {
        let _ = write!(std::io::stdout(), "{}", raw.print());
    }
    let mut settings = match raw.resolve() {
        Ok(settings) => settings,
        Err(mistakes) => {
            // A misspelt variable may be the cause.
            for name in raw.unknown_variables() {
                complain(&format!(
                    "the environment variable {name} is not a known setting and is ignored"
                ));
            }
            mistakes.iter().for_each(|mistake| complain(mistake));
            return ExitCode::from(exit::USAGE);
        }
    };
    settings.node.commands = commands;
    log::STDERR.set_max_bytes(settings.log_queue_bytes);
    logging::start(settings.json_log);
    if !raw.unknown_variables().is_empty() {
        tracing::warn!(variables = ?raw.unknown_variables(), "these environment variables are not known settings and are ignored");
    }
    if args.print_config {
        return ExitCode::SUCCESS;
    }
    if args.check_config {
        // A real start reports this when it opens the directory.
        let dir = &settings.node.dir;
        if dir.exists() && !dir.is_dir() {
            complain(&format!("data_dir: {} is a file, not a directory", dir.display()));
            return ExitCode::from(exit::USAGE);
        }
        say("the settings are valid");
        return ExitCode::SUCCESS;
    }
    leasehold_process::init::reap_orphans();
    let (cache_bytes, http_workers) = (settings.node.cache_bytes, settings.http.workers);
    tracing::info!(cache_bytes, http_workers, "starting");
    platform::warn_of_missing_limits();
    leasehold_process::owner::keep_new_files_private(&settings.node.dir);
    if cache_bytes < 32 << 20 {
        leasehold_process::memory::avoid_huge_pages();
    }
    settings.http.connections_max = connections_possible(settings.http.connections_max);
    match tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("node").build() {
        Ok(runtime) => {
            runtime.block_on(serve(settings, &raw, started)).unwrap_or_else(|error| failed(&*error))
        }
        Err(error) => failed(&error),
    }
}

async fn serve(
    mut settings: Settings,
    raw: &Raw,
    started: fn(Node),
) -> Result<ExitCode, Box<dyn Error>> {
    // Listen first: the kernel drops signals for which process 1 has no handler.
    let mut stop = tokio::spawn(stop_signal());
    let registry = Registry::new();
    registry.register(Box::new(log::DROPPED.clone()))?;
    process_metrics::register(&registry)?;
    let metrics = Metrics::new(&registry)?;
    // Bind first: the first message to a peer carries the HTTP address.
    let sockets = Sockets::bind(&settings.http)?;
    // Reading a large state takes seconds, and a failed liveness probe would restart the node.
    let starting = sockets.answer_probes()?;
    if let Some(address) = sockets.addresses().first().filter(|_| settings.http_as_bound) {
        settings.node.http = address.to_string();
    }
    let (floor, doubt) = tokio::select! {
        found = token_floor::find(&settings) => found,
        _ = &mut stop => return Ok(ExitCode::SUCCESS),
    };
    settings.node.ask_url = join::ask_for_cluster;
    settings.node.token_floor = floor;
    settings.node.floor_doubt = doubt.as_ref().map(|doubt| doubt.why.clone());
    let _ = systemd::set_status("opening the data directory");
    // On a full disk this waits for space.
    let opened = tokio::select! {
        opened = Node::open(&settings.node, metrics) => opened,
        _ = &mut stop => return Ok(ExitCode::SUCCESS),
    };
    let node = match opened {
        Err(error @ StartError::Open(OpenError::Outdated { .. })) => {
            complain(&error_chain(&error));
            return Ok(ExitCode::from(exit::OUTDATED));
        }
        opened => opened?,
    };
    let exporter = Exporter::start(settings.collector.as_ref(), node.id(), &registry)?;
    match doubt {
        Some(doubt) if node.is_empty() && settings.node.join.is_empty() => {
            node.shutdown().await;
            complain(&doubt.why);
            return Ok(ExitCode::from(doubt.exit_code));
        }
        // Locks must come back after an outage even if the storage does not.
        Some(doubt) => tracing::warn!(
            why = doubt.why,
            "the token floor may be too low; starting anyway because the cluster already exists"
        ),
        None => {}
    }
    if let Err(why) = first_admin(&mut settings) {
        node.shutdown().await;
        return Err(why.into());
    }
    starting.end().await;
    let spans = exporter.as_ref().map(|exporter| Arc::clone(&exporter.sink));
    let server = match listen(sockets, &settings, &node, registry, raw, spans) {
        Ok(server) => server,
        Err(error) => {
            node.shutdown().await;
            return Err(error.into());
        }
    };
    let end = tokio::select! {
        end = take_part(&settings, &node, &server, started) => end,
        _ = stop => End::Signal,
        () = peer_port_exposed(&settings, &node) => End::Exposed,
        removed = node.removed() => End::Removed(removed),
        outdated = node.outdated() => End::Outdated(outdated),
        fault = node.storage_failed() => End::Disk(fault),
        part = server.broken() => End::Broken(part),
    };
    // systemd keeps showing the last status of a process that has ended.
    let _ = systemd::set_status("");
    let code = match end {
        End::Signal => ExitCode::SUCCESS,
        End::Exposed => {
            complain(
                "the cluster requires authentication, but this node would accept unauthenticated peers: give it \
                 --auth required, and a --cluster-key-file without the line `none`",
            );
            ExitCode::from(exit::USAGE)
        }
        End::NotAMember(error @ StartError::Barred(_)) => {
            complain(&error.to_string());
            ExitCode::from(exit::DIVERGED)
        }
        End::NotAMember(error) => failed(&error),
        End::JoinRefused(error) => failed(&error),
        End::Removed(removed) => {
            complain(&removed.to_string());
            ExitCode::from(exit::REMOVED)
        }
        End::Outdated(outdated) => {
            complain(&outdated.to_string());
            ExitCode::from(exit::OUTDATED)
        }
        End::Broken(part) => {
            complain(&format!(
                "{part} has stopped, and the node cannot serve without it: restart the node"
            ));
            ExitCode::from(exit::FAILED)
        }
        // No drain: nothing in memory may be acknowledged now. The next start reads what is
        // durable.
        End::Disk(fault) => return Ok(stopped_by(&fault)),
    };
    tracing::info!("stopping");
    systemd::notify("STOPPING=1");
    let stopped = async {
        // Transfer leadership while still serving, so that clients do not wait for an election.
        server.hand_over().await;
        server.drain();
        node.refuse();
        server.stop(settings.drain).await;
        node.shutdown().await;
        if let Some(exporter) = exporter {
            exporter.flush().await;
        }
    };
    // The disk can also fail during shutdown.
    tokio::select! {
        () = stopped => {
            tracing::info!("stopped");
            Ok(code)
        }
        fault = node.storage_failed() => Ok(stopped_by(&fault)),
    }
}

/// Longer than an election. A member whom the others refuse never catches up.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(10);

/// Ends if this member of a closed cluster takes peers without a key. Its API closes by itself.
async fn peer_port_exposed(Settings { node: config, http, .. }: &Settings, node: &Node) {
    if http.access.auth == AuthMode::Required {
        return std::future::pending().await;
    }
    let began = std::time::Instant::now();
    let mut has_warned = false;
    loop {
        let is_exposed = match &http.access.cluster_keys {
            None => true,
            // Until the node has caught up, its state may be from before the cluster was reopened.
            Some(keys) => {
                keys.get().accepts_plain()
                    && (node.waits_for().is_none() || began.elapsed() > CATCH_UP_WITHIN)
            }
        };
        if is_closed(node) && config.peers.is_some() && is_exposed {
            return;
        }
        if is_closed(node) && !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("{}", AccessSettings::OVERRIDDEN);
        }
        // The key file is reloaded at about this pace.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn is_closed(node: &Node) -> bool {
    node.catalog().get(leasehold_node::CLOSED_KEY).is_some()
}

/// Without a file of the operator's, the node keeps the secret of an admin in its directory.
fn first_admin(Settings { node, http, .. }: &mut Settings) -> Result<(), String> {
    if http.access.auth == AuthMode::Off || http.access.admin.is_some() {
        return Ok(());
    }
    let path = node.dir.join("admin-credential");
    match file::create_private(&path, &secret::new_bearer()) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
            return Err(file::wrong(&path, error));
        }
        _ => say(&format!("the secret of this node's admin is in {}", path.display())),
    }
    http.access.admin = Some(AdminCredential::follow(path)?);
    Ok(())
}

/// Why a node ends.
enum End {
    Signal,
    Exposed,
    NotAMember(StartError),
    JoinRefused(leasehold_client::api::Error),
    Removed(Removed),
    Outdated(Outdated),
    Disk(StorageFault),
    Broken(&'static str),
}

/// Starts the listeners and prints their addresses.
fn listen(
    sockets: Sockets,
    settings: &Settings,
    node: &Node,
    registry: Registry,
    raw: &Raw,
    spans: Option<SpanSink>,
) -> Result<Server, leasehold_http::StartError> {
    let raw = raw.clone();
    let parts = leasehold_http::Parts {
        settings: settings.http.clone(),
        node: node.clone(),
        registry,
        list_settings: Arc::new(move |limits: &Limits| raw.effective(limits)),
        spans,
    };
    let server = leasehold_http::start(sockets, parts)?;
    let access = &settings.http.access;
    let scheme = if access.tls.is_some() { "https" } else { "http" };
    for address in server.addresses() {
        say(&format!("leasehold {} listening on {scheme}://{address}", env!("CARGO_PKG_VERSION")));
    }
    if let Some(address) = server.ops_address() {
        say(&format!("health and metrics on http://{address}"));
    }
    if let Some(address) = server.addresses().first() {
        // Browsers refuse to open 0.0.0.0.
        let local = address.ip().is_unspecified().then(|| format!("localhost:{}", address.port()));
        say(&format!(
            "dashboard at {scheme}://{}/ui/",
            local.unwrap_or_else(|| address.to_string())
        ));
    }
    let dir = &settings.node.dir;
    say(&format!("data in {}", std::path::absolute(dir).as_ref().unwrap_or(dir).display()));
    if access.is_open && !is_closed(node) {
        tracing::warn!("{}", AccessSettings::OPEN);
    } else if access.auth != AuthMode::Off
        && access.tls.is_none()
        && !server.addresses().iter().copied().all(is_local)
    {
        tracing::warn!(
            "credentials cross the network in clear text: add --tls-cert, unless a proxy on this machine terminates TLS"
        );
    }
    Ok(server)
}

/// Founds or joins the cluster and prints "ready". Returns only on failure.
async fn take_part(settings: &Settings, node: &Node, server: &Server, started: fn(Node)) -> End {
    let taken = tokio::select! {
        taken = node.take_part(&settings.node) => taken,
        refused = join::ask(settings, node) => return End::JoinRefused(refused),
        never = async { supervision::until_ready(node).await; std::future::pending().await } => never,
    };
    if let Err(error) = taken {
        return End::NotAMember(error);
    }
    started(node.clone());
    let serving = async {
        server.ready().await;
        if let Some(what) = node.unready().filter(|_| settings.node.has_auto_id()) {
            tracing::info!("waiting for {what}");
            supervision::until_ready(node).await;
        }
        say(&format!("node {} is ready", node.id()));
        supervision::report(node, server).await;
        std::future::pending().await
    };
    tokio::select! {
        never = serving => never,
        error = node.gives_way(&settings.node) => End::NotAMember(error),
    }
}

/// Raises the limit of descriptors, and returns how many connections fit below it. Without a free
/// descriptor the node could neither refuse a connection nor open its own files.
fn connections_possible(wanted: usize) -> usize {
    /// Files, listeners, what the runtime itself needs, and connections that are being refused.
    const OWN: usize = 128 + SURPLUS_CONNECTIONS;
    let limit = leasehold_process::descriptors::raise_limit();
    let Some(limit) = limit.and_then(|limit| usize::try_from(limit).ok()) else { return wanted };
    let possible = limit.saturating_sub(OWN).max(limit / 2);
    if possible < wanted {
        tracing::warn!(
            limit,
            needed = wanted.saturating_add(OWN),
            "the open file limit (ulimit -n) allows fewer file descriptors than connections_max \
             needs: connections beyond {possible} are refused"
        );
    }
    possible.min(wanted)
}

fn stopped_by(fault: &StorageFault) -> ExitCode {
    tracing::error!(
        error = %error_chain(fault),
        "the node is stopping at once because of a fault in its storage or state"
    );
    ExitCode::from(if fault.is_divergence() { exit::DIVERGED } else { exit::DISK })
}

fn failed(error: &dyn Error) -> ExitCode {
    complain(&error_chain(error));
    ExitCode::from(exit::FAILED)
}

fn say(line: &str) {
    log::STDOUT.line(line);
}

fn complain(line: &str) {
    log::STDERR.line(systemd::with_priority(Level::ERROR, &format!("leasehold: {line}")));
}
