//! `leasehold backup`: saves state and history to one file.

use clap::{ArgMatches, Command, value_parser};
use leasehold_cli::args::{option, positional, switch, value};
use leasehold_cli::output::escape;
use leasehold_cli::service::{self, Service};
use leasehold_cli::{Failure, complain};
use leasehold_process::exit;
use leasehold_util::{durable, error_chain};
use leasehold_wire::{BackupSaved, Empty, Time};
use serde::Serialize;
use std::error::Error;
use std::fs::{self, File};
use std::io::{BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const AFTER: &str = "\
Any node serves a backup while the service runs. It holds the state and the history as of one
instant, including everything acknowledged before it. The file gets its name only after it is
checked. Store it away from the service's disks.

In a directory the file is named leasehold-TIME.backup, by the time in UTC. The service is told of
each saved backup, for the alert on their age.

Examples:
  leasehold backup monday.backup
  leasehold backup /backups --keep 14";

pub(crate) fn command() -> Command {
    Command::new("backup")
        .about("Write a backup of the whole service into a file")
        .after_help(format!("{AFTER}\n\n{}", exit::HELP))
        .arg(
            positional("file", "FILE", "The file to create, or a directory for it")
                .value_parser(value_parser!(PathBuf)),
        )
        .arg(switch("force", "Replace an existing file"))
        .arg(
            option("keep", "N", "Then remove the older backups of that directory, so that N stay")
                .value_parser(value_parser!(u32).range(1..)),
        )
        .args(service::flags())
}

/// Runs `leasehold backup`.
pub async fn run(given: &ArgMatches, service: &Service) -> Result<(), Failure> {
    let (mut file, keep) = (value::<PathBuf>(given, "file"), given.get_one::<u32>("keep"));
    if file.is_dir() {
        file.push(name_at(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()));
    } else if keep.is_some() || file.as_os_str().as_encoded_bytes().ends_with(b"/") {
        return Err(Failure::Usage(format!("{}: there is no such directory", file.display())));
    }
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
    let checked = saved?;
    let told = service.client.post::<BackupSaved, _>("/v1/backup/saved", &Empty {});
    // An earlier release lacks the route.
    if let Some(error) =
        told.await.err().filter(|it| it.problem().is_none_or(|it| it.status != 404))
    {
        complain(&format!("the backup is saved, but the service was not told of it: {error}"));
    }
    service.output.show(&checked, |checked| render(checked, &file))?;
    keep.map_or(Ok(()), |keep| prune(&file, *keep as usize).map_err(|error| local(&file, &error)))
}

fn name_at(unix_seconds: u64) -> String {
    let time = Time(unix_seconds * 1_000).to_string().replace([':', '-'], "");
    format!("leasehold-{time:.15}Z.backup")
}

/// Removes only files that this command has named, and those that a killed one has left. After the
/// clock has gone back, those that seem to be newer stay and do not count.
fn prune(new: &Path, keep: usize) -> std::io::Result<()> {
    let shape = |name: &str| name.replace(|it: char| it.is_ascii_digit(), "0");
    let (dir, ours) = (new.parent().unwrap_or(new), shape(&name_at(0)));
    let is_abandoned = |path: &Path| {
        let age = path.metadata().and_then(|it| it.modified()).map(|at| at.elapsed());
        matches!(age, Ok(Ok(age)) if age.as_secs() > 3_600)
    };
    let (mut older, mut parts) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        match shape(&path.file_name().unwrap_or_default().to_string_lossy()).strip_prefix(&ours) {
            Some("") if *path < *new => older.push(path),
            Some(".part") if is_abandoned(&path) => parts.push(path),
            _ => {}
        }
    }
    older.sort();
    older.iter().rev().skip(keep - 1).chain(&parts).try_for_each(fs::remove_file)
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
