//! The library behind the `leasehold` binary: its command line, and `serve`, which runs a node. It
//! is the only crate that connects all the parts of the server.
//!
//! | module | job |
//! | --- | --- |
//! | [`args`], `overview` | define the command line, and lay out its help |
//! | [`habits`], [`usage`] | accept habitual forms of a command, and advise on typing errors |
//! | `settings` | reads and checks the settings of `serve` |
//! | [`serve`] | starts the parts of a node in order, and stops them in reverse |
//! | `supervision` | reports readiness and liveness to systemd |
//! | `join` | asks a running cluster to add this node |
//! | `token_floor` | finds the number that all new fencing tokens must exceed |
//! | [`logging`] | writes the log to standard error |
//! | `platform` | warns of a development build, and of limits on other systems than Linux |
//! | `otlp` | exports traces to an OpenTelemetry collector |
//! | `process_metrics` | exports the release and the resource usage of the process as metrics |

pub mod args;
pub mod habits;
mod join;
pub mod logging;
mod otlp;
mod overview;
mod platform;
mod process_metrics;
pub mod serve;
mod settings;
mod supervision;
mod token_floor;
pub mod usage;
