//! `leasehold backup`: saves state and history to one file.

use clap::{ArgMatches, Command, value_parser};
use leasehold_cli::Failure;
use leasehold_cli::args::{positional, switch, value};
use leasehold_cli::output::escape;
use leasehold_cli::service::{self, Service};
use leasehold_process::exit;
use leasehold_util::{durable, error_chain};
use leasehold_wire::Time;
use serde::Serialize;
use std::error::Error;
use std::fs::{self, File};
use std::io::{BufReader, Write as _};
use std::path::{Path, PathBuf};

const AFTER: &str = "\
Any node serves a backup while the service runs. It holds the state and the history as of one
instant, including everything acknowledged before it. The file gets its name only after it is
checked. Store it away from the service's disks.

Example:
  leasehold backup /backups/leasehold-$(date +%F)";

pub(crate) fn command() -> Command {
    Command::new("backup")
        .about("Write a backup of the whole service into a file")
        .after_help(format!("{AFTER}\n\n{}", exit::HELP))
        .arg(positional("file", "FILE", "The file to create").value_parser(value_parser!(PathBuf)))
        .arg(switch("force", "Replace an existing file"))
        .args(service::flags())
}

/// Runs `leasehold backup`.
pub async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let file = value::<PathBuf>(given, "file");
    if file.exists() && !given.get_flag("force") {
        let why = "is there already; --force replaces it";
        return Err(Failure::Usage(format!("{}: {why}", file.display())));
    }
    let mut part = file.clone();
    part.as_mut_os_string().push(".part");
    let saved = write(service, &part).await.and_then(|()| {
        let checked = check(&part)?;
        durable::rename(&part, &file).map_err(|error| local(&file, &error))?;
        Ok(checked)
    });
    if saved.is_err() {
        let _ = fs::remove_file(&part);
    }
    service.output.show(&saved?, |checked| render(checked, &file))
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct Checked {
    cluster_id: Option<String>,
    revision: String,
    last_token: u64,
    taken_at: Time,
    node: u64,
    version: String,
    bytes: u64,
}

fn check(file: &Path) -> Result<Checked, Failure> {
    let reader = BufReader::new(File::open(file).map_err(|error| local(file, &error))?);
    let checked = leasehold_node::backup::check(reader).map_err(|error| local(file, &error))?;
    Ok(Checked {
        cluster_id: checked.cluster,
        revision: checked.revision.to_string(),
        last_token: checked.last_token,
        taken_at: Time(checked.taken_at_ms),
        node: checked.node,
        version: checked.version,
        bytes: checked.bytes,
    })
}

async fn write(service: &Service, part: &Path) -> Result<(), Failure> {
    let mut backup = service.client.backup().await?;
    let failed = |error: std::io::Error| local(part, &error);
    let mut file = File::create(part).map_err(failed)?;
    while let Some(bytes) = backup.next().await? {
        file.write_all(&bytes).map_err(failed)?;
    }
    file.sync_all().map_err(failed)
}

fn local(path: &Path, error: &dyn Error) -> Failure {
    Failure::Local(format!("{}: {}", path.display(), error_chain(error)))
}

fn render(checked: &Checked, file: &Path) -> String {
    let Checked { cluster_id, revision, last_token, bytes, node, .. } = checked;
    format!(
        "{}: {bytes} bytes from node {node} of cluster {}, up to revision {revision} and token \
         {last_token}",
        escape(&file.display().to_string()),
        cluster_id.as_deref().unwrap_or("-"),
    )
}
