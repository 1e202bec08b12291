//! The commands that call the HTTP API, which the code calls *verbs*. This file dispatches to them,
//! and says how each one uses the client.
//!
//! Each command has a file of its name. `cluster_args` and `members` belong to `cluster`, and
//! `instant` and `same_cluster` are shared helpers.

mod access;
mod acquire;
mod attention;
mod audit;
mod clients;
mod cluster;
mod cluster_args;
mod config;
mod credential;
mod domains;
mod feed;
mod force_release;
mod grants;
mod health;
mod instant;
mod jobs;
mod journal;
mod leases;
mod lock;
mod locks;
mod members;
mod release;
mod renew;
mod retention;
mod same_cluster;
mod stats;
mod watch;
mod whoami;
mod why;

use crate::failure::Failure;
use crate::service::{CallOptions, Service};
use clap::ArgMatches;

/// The commands in help order. The doc comments of their types are their help texts.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Verb {
    Acquire(acquire::Args),
    Renew(renew::Args),
    Release(release::Args),
    Lock(lock::Args),
    Locks(locks::Args),
    Why(why::Args),
    Grants(grants::Args),
    Jobs(jobs::Args),
    Journal(journal::Args),
    Watch(watch::Args),
    #[command(subcommand)]
    Leases(leases::Action),
    Clients(clients::Args),
    ForceRelease(force_release::Args),
    #[command(subcommand)]
    Domains(domains::Action),
    #[command(subcommand)]
    Retention(retention::Action),
    #[command(subcommand)]
    Cluster(cluster_args::Action),
    Health(health::Args),
    Stats(stats::Args),
    Attention(attention::Args),
    Config(config::Args),
    Audit(audit::Args),
    Feed(feed::Args),
    Whoami(whoami::Args),
    #[command(subcommand)]
    Credential(credential::Action),
    Access(access::Args),
}

impl Verb {
    pub(crate) async fn run(&self, flags: &ArgMatches, service: &Service) -> Result<(), Failure> {
        match self {
            Self::Acquire(given) => acquire::run(given, service).await,
            Self::Renew(given) => renew::run(given, service).await,
            Self::Release(given) => release::run(given, service).await,
            Self::Lock(given) => lock::run(given, service).await,
            Self::Locks(given) => locks::run(given, service).await,
            Self::Why(given) => why::run(given, service).await,
            Self::Grants(given) => grants::run(given, service).await,
            Self::Jobs(given) => jobs::run(given, service).await,
            Self::Journal(given) => journal::run(given, service).await,
            Self::Watch(given) => watch::run(given, service).await,
            Self::Leases(given) => leases::run(given, service).await,
            Self::Clients(given) => clients::run(given, service).await,
            Self::ForceRelease(given) => force_release::run(given, service).await,
            Self::Domains(given) => domains::run(given, service).await,
            Self::Retention(given) => retention::run(given, service).await,
            Self::Cluster(given) => cluster::run(given, flags, service).await,
            Self::Health(given) => health::run(given, flags, service).await,
            Self::Stats(_) => stats::run(service).await,
            Self::Attention(_) => attention::run(flags, service).await,
            Self::Config(_) => config::run(service).await,
            Self::Audit(given) => audit::run(given, service).await,
            Self::Feed(given) => feed::run(given, service).await,
            Self::Whoami(_) => whoami::run(service).await,
            Self::Credential(given) => credential::run(given, service).await,
            Self::Access(_) => access::run(service).await,
        }
    }

    pub(crate) fn options(&self) -> CallOptions {
        CallOptions {
            client_id: self.client_id().map(str::to_owned),
            fallback_server: match self {
                Self::Health(_) => health::local_node(),
                _ => None,
            },
            fails_fast: self.fails_fast(),
            is_long: self.is_long(),
            announces_wait: matches!(self, Self::Acquire(_)),
        }
    }

    /// The value of `--client-id`, for the commands that have this flag.
    fn client_id(&self) -> Option<&str> {
        match self {
            Self::Acquire(given) => given.client_id.as_deref(),
            Self::Renew(given) => given.client_id.as_deref(),
            Self::Release(given) => given.client_id.as_deref(),
            Self::Locks(given) => given.client_id.as_deref(),
            Self::Why(given) => given.client_id.as_deref(),
            Self::Grants(given) => given.client_id.as_deref(),
            Self::Journal(given) => given.client_id.as_deref(),
            Self::Clients(given) => given.client_id.as_deref(),
            Self::Leases(action) => action.client_id(),
            _ => None,
        }
    }

    /// Whether the command gives up quickly if no server responds. All reads do, except `watch`
    /// and `feed`, which run unattended and should outlast a restart, and `health`, which has its
    /// own `--wait`.
    fn fails_fast(&self) -> bool {
        matches!(
            self,
            Self::Lock(_)
                | Self::Locks(_)
                | Self::Why(_)
                | Self::Grants(_)
                | Self::Jobs(jobs::Args { action: None, .. })
                | Self::Journal(_)
                | Self::Clients(_)
                | Self::Audit(_)
                | Self::Stats(_)
                | Self::Attention(_)
                | Self::Config(_)
                | Self::Whoami(_)
                | Self::Access(_)
                | Self::Leases(leases::Action::List(_) | leases::Action::Show { .. })
                | Self::Domains(domains::Action::List(_) | domains::Action::Get { .. })
                | Self::Retention(retention::Action::Show)
                | Self::Cluster(cluster_args::Action::Status)
                | Self::Credential(credential::Action::List(_))
        )
    }

    /// Whether the command may run for long, so that it should report outages as they happen.
    fn is_long(&self) -> bool {
        match self {
            Self::Watch(_) | Self::Feed(_) => true,
            Self::Acquire(given) => !given.wait.is_zero(),
            Self::Health(given) => !given.wait.is_zero(),
            Self::Cluster(action) => !action.wait().is_zero(),
            _ => false,
        }
    }
}
