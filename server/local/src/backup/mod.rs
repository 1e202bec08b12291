//! `leasehold backup`: downloads the cluster's state and history to a file, a directory or a pipe.
//!
//! A file is first written under a temporary name, as a `Part`. It gets its final name only after
//! it has been read back and verified, so a file with a backup's name is always complete. The
//! command then tells the cluster, which raises an alert if its last backup is too old.
//!
//! | file | does |
//! | --- | --- |
//! | `target` | decides what kind of destination the path is |
//! | `download` | copies and verifies the bytes |
//! | `part` | manages the temporary file |
//! | `rotation` | names the backups in a directory, and deletes old ones for `--keep` |

mod download;
mod part;
mod rotation;
mod target;

use clap::{ArgMatches, Command, CommandFactory as _, Parser, value_parser};
use download::{NotSaved, download};
use leasehold_cli::args::parsed;
use leasehold_cli::escape::escape;
use leasehold_cli::output::Output;
use leasehold_cli::service::{self, Service};
use leasehold_cli::{Failure, complain};
use leasehold_node::backup::BackupSummary;
use leasehold_process::{exit, log, owner};
use leasehold_util::{durable, error_chain};
use leasehold_wire::api::{BackupSaved, Empty, Time};
use part::Part;
use serde::Serialize;
use std::error::Error;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use target::Target;

const AFTER: &str = "\
Any running node can serve a backup. It is a consistent snapshot of the state and the history, with
every write that was acknowledged before it. The file gets its final name only after it is verified.
Store it away from the cluster's disks.

If FILE is a directory, the backup is named leasehold-TIME.backup, with the time in UTC. Each saved
backup is reported to the cluster, for the alert on backup age. If the volume is full, --keep deletes
old backups first, but never the newest valid one. It never deletes a backup of another cluster.

If FILE is -, /dev/stdout or a FIFO, the backup is streamed and the summary goes to standard error.
Check the exit code to know that the stream is complete, and run --mark-saved once it is stored.
A failed write exits with 74 for standard output, and with 1 for any other file.

Examples:
  leasehold backup monday.backup
  leasehold backup /backups --keep 14
  set -o pipefail
  umask 077
  leasehold backup - | gzip >monday.backup.gz && leasehold backup --mark-saved";

/// Save a backup of the cluster to a file
#[derive(Debug, Parser)]
#[command(name = "backup", after_help = format!("{AFTER}\n\n{}", exit::HELP))]
struct BackupArgs {
    /// File to create, a directory to create it in, or - for standard output
    #[arg(required_unless_present = "mark_saved")]
    file: Option<PathBuf>,
    /// Replace an existing regular file
    #[arg(long)]
    force: bool,
    /// Keep this cluster's newest N backups in the directory, and delete its older ones
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Report to the cluster that a streamed backup was stored, without taking a new one
    #[arg(long, conflicts_with_all = ["file", "force", "keep"])]
    mark_saved: bool,
}

/// The arguments of `leasehold backup`.
pub fn command() -> Command {
    BackupArgs::command().args(service::flags())
}

/// Runs `leasehold backup`.
pub async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let args: BackupArgs = parsed(given)?;
    if args.mark_saved {
        return mark_saved(service).await;
    }
    let path = args.file.unwrap_or_default();
    let keep = args.keep.map(|keep| keep as usize);
    let force = args.force;
    let target = Target::of(&path, force, keep.is_some())?;
    let opened = match target {
        Target::Directory => return save_in(service, &path, keep).await,
        Target::File => return save_as(service, &path, force).await,
        Target::Stdout => target::stdout(),
        Target::Pipe => open_pipe(path.clone()).await,
    };
    let to = opened.map_err(|error| local(&path, &error))?;
    stream(service, &path, target, &to).await
}

/// Saves a backup in `dir` under a name with the current time. With `keep`, deletes old backups
/// afterwards. If the volume is full, it deletes them first and tries once more.
async fn save_in(service: &Service, dir: &Path, keep: Option<usize>) -> Result<(), Failure> {
    let failed = |error: io::Error| local(dir, &error);
    owner::keep_new_files_private(dir);
    part::remove_abandoned(dir, rotation::is_ours);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let planned = dir.join(rotation::name_at(now));
    let publish = |part: &Part| rotation::publish(part, dir, now);
    let mut saved = save(service, &planned, publish).await;
    if let Some(keep) = keep
        && saved.as_ref().is_err_and(NotSaved::is_lack_of_space)
    {
        let cluster = service.client.stats().await?.value.cluster_id;
        rotation::make_room(&planned, cluster.as_deref(), keep).map_err(failed)?;
        saved = save(service, &planned, publish).await;
    }
    let (file, checked) = saved.map_err(|why| explain(dir, why))?;
    let cluster = checked.cluster_id.as_deref();
    let pruned = keep.map_or(Ok(()), |keep| rotation::prune(&file, cluster, keep));
    report(service, &file, &checked).await?;
    pruned.map_err(failed)
}

/// Saves a backup as `file`. An existing file is replaced only with `force`.
async fn save_as(service: &Service, file: &Path, force: bool) -> Result<(), Failure> {
    let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let dir = parent.unwrap_or(Path::new("."));
    owner::keep_new_files_private(dir);
    part::remove_abandoned(dir, |name| file.file_name().is_some_and(|ours| ours == name));
    let publish = |part: &Part| {
        let named = if force { durable::rename(&part.path, file) } else { part.publish(file) };
        named.map(|()| file.to_owned())
    };
    let (_, checked) = save(service, file, publish).await.map_err(|why| explain(file, why))?;
    report(service, file, &checked).await
}

/// Downloads a backup to a temporary file beside `file`, reads it back to verify it, and calls
/// `publish` to give it its final name.
async fn save(
    service: &Service,
    file: &Path,
    publish: impl FnOnce(&Part) -> io::Result<PathBuf>,
) -> Result<(PathBuf, Checked), NotSaved> {
    let part = Part::create(file)?;
    download(&service.client, &part.file).await?;
    let summary = part.check().map_err(NotSaved::Check)?;
    let named = publish(&part)?;
    Ok((named, Checked::from(summary)))
}

/// Tells the cluster that a backup is saved, and prints the summary.
async fn report(service: &Service, file: &Path, checked: &Checked) -> Result<(), Failure> {
    let told = service.client.post::<BackupSaved, _>("/v1/backup/saved", &Empty {});
    if let Err(error) = told.await {
        complain(&format!(
            "the backup is saved, but reporting it to the cluster failed, so the alert on backup \
             age may still fire: {error}"
        ));
    }
    let more = serde_json::json!({ "file": file.to_string_lossy() });
    service.output.show_with(checked, more, render(checked, file))
}

async fn mark_saved(service: &Service) -> Result<(), Failure> {
    let told = service.client.post::<BackupSaved, _>("/v1/backup/saved", &Empty {}).await?;
    service.output.show(&told.value, |saved| format!("node {} has recorded the backup", saved.node))
}

/// Opens a FIFO or a device on another thread, because opening a FIFO blocks until it has a reader.
async fn open_pipe(path: PathBuf) -> io::Result<File> {
    let opening = tokio::task::spawn_blocking(move || File::options().write(true).open(path));
    let pipe = opening.await.map_err(io::Error::other)??;
    if pipe.metadata()?.is_file() {
        return Err(io::Error::other(
            "the pipe or device at this path was replaced by a regular file while it was being \
             opened",
        ));
    }
    Ok(pipe)
}

/// Writes a backup to standard output or a pipe, and its summary to standard error.
///
/// The cluster is not told. The program that reads the stream may still fail to store it, and the
/// alert on backup age must then fire. The user runs `--mark-saved` instead.
async fn stream(service: &Service, path: &Path, target: Target, to: &File) -> Result<(), Failure> {
    if to.is_terminal() {
        let why = "a backup cannot be written to a terminal: redirect the output, or name a file";
        return Err(Failure::Usage(format!("{}: {why}", path.display())));
    }
    let summary = download(&service.client, to).await.map_err(|why| match why {
        NotSaved::Write(error) if target == Target::Stdout => Failure::Output(error),
        other => explain(path, other),
    })?;
    let checked = Checked::from(summary);
    match service.output {
        Output::Human => complain(&render(&checked, path)),
        Output::Json => log::STDERR.message(serde_json::json!(checked)),
    }
    Ok(())
}

/// The summary of a verified backup, which is also the JSON output.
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

impl From<BackupSummary> for Checked {
    fn from(summary: BackupSummary) -> Self {
        Self {
            cluster_id: summary.cluster,
            revision: summary.revision.to_string(),
            last_token: summary.last_token,
            taken_at: Time(summary.taken_at_ms),
            node: summary.node,
            version: summary.version,
            bytes: summary.bytes,
        }
    }
}

fn explain(path: &Path, why: NotSaved) -> Failure {
    match why {
        NotSaved::Service(error) => Failure::Service(error),
        NotSaved::Write(error) => local(path, &error),
        NotSaved::Check(error) => local(path, &error),
    }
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
