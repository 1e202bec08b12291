//! `leasehold restore` creates a new single-node cluster from a backup, and `leasehold recover`
//! from the data of one surviving node. `leasehold_node::backup` does the work. This file collects
//! the user's choices, and runs each step as the right Unix user.
//!
//! The old cluster may have made grants that the data does not include, so the user must choose two
//! things. The *token floor* is a number that all new fencing tokens exceed, so that none is issued
//! twice. The *grant pause* (`--wait`) is a time after the start in which nothing is granted, so
//! that the leases of those grants run out first.
//!
//! A restore writes its floor to a file beside the backup, the *note*, so that a second restore of
//! the same backup can choose a higher one.
//!
//! Under sudo, each step that writes runs as the owner of the directory that it writes to. So the
//! service can open the new files, and root follows no links that this owner has left there.

use clap::{ArgMatches, Args, Command, CommandFactory as _, Parser, value_parser};
use leasehold_cli::args::parsed;
use leasehold_cli::escape::escape;
use leasehold_cli::{Failure, block_on, complain, highest_token, output};
use leasehold_node::backup::{
    self, FloorChoice, PlannedRestore, RecoverSettings, RestoreFailed, RestoreSettings, Restored,
};
use leasehold_process::duration::{duration, human, ms};
use leasehold_process::{data_dir, owner};
use leasehold_wire::api::schema::EXACT_MAX;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const AFTER: &str = "\
A fencing token must never be issued twice, but the saved data does not include tokens that were
issued later. You must therefore choose a floor, and all new tokens will be above it:
  --token-floor auto   2^40 above the highest token in the data or at any --fence-url, plus a margin
                       for the age of the data; at least 2^40 above a new cluster's first token, and
                       2^36 above the previous floor
  --token-floor N      exactly N; refused if the data or a --fence-url has a higher token
If the token jump is on, the first start raises the tokens further.

A --fence-url is a fenced PostgreSQL database (postgres://, as the role that installed the fence) or
Redis server (redis:// or rediss://; list every server of a Redis Cluster). For a fence proxy or
other storage, look up the highest token yourself. `auto` is refused if this machine's clock is
earlier than the time of the data.

`restore` records its floor in .leasehold-token-floor next to the backup, and `recover` in
token-floor in the data directory. Copy that file along with the data. If it is missing, for example
with a pipe, a copy, a read-only directory or another node's data, using `auto` a second time is safe
only if the first restored cluster wrote to a --fence-url, or if both machines' clocks were correct.
If you are not sure, give N.

All leases end (`how: restored`), all waiters are dropped, the cluster gets a new ID, and watchers
see a gap. Earlier holders may still be working, also with locks that the data does not include. So
you must choose: --wait with the longest TTL that any of your programs uses, or --no-wait.

Under sudo the command acts as the owner of the data directory, so the service can open the files.";

const RESTORE_EXAMPLE: &str = "\
Example:
  leasehold restore monday.backup --data-dir /var/lib/leasehold \\
    --token-floor auto --fence-url postgres://owner@db/shop --wait 10m
Restore on one node only. Start it with its usual settings, and let the other nodes join with empty
data directories.

Exit codes: 0 success, 1 refused or failed (nothing is left in the directory), 64 usage error, 69 a
--fence-url is unreachable.";

const RECOVER_ABOUT: &str = "\
A cluster that has permanently lost its majority cannot serve. This command turns the data of one
stopped, surviving node into a new cluster of one node.

It is unsafe: changes that only the lost nodes had are gone, including acknowledged grants. So all
leases end, as after a restore. Never run it if the other nodes may return: two services would then
grant the same locks. The old files are kept beside the new ones.";

const RECOVER_EXAMPLE: &str = "\
Example:
  leasehold recover --unsafe-from-one --data-dir /var/lib/leasehold \\
    --token-floor auto --wait 10m

Exit codes: 0 success, 1 refused or failed (the data is unchanged), 64 usage error, 69 a --fence-url
is unreachable.";

const LOSS: &str = "writes that only the lost nodes had are gone. The lost nodes \
                    must never come back with their old data: empty their data directories, \
                    and let them join this cluster under new ids";

/// Create a new single-node cluster from a backup
#[derive(Debug, Parser)]
#[command(name = "restore", after_help = format!("{AFTER}\n\n{RESTORE_EXAMPLE}"))]
struct RestoreArgs {
    /// Backup file, or - for standard input
    file: PathBuf,
    #[command(flatten)]
    cluster: NewCluster,
    /// ID of the new node
    #[arg(long, value_name = "N", default_value = "1")]
    #[arg(value_parser = value_parser!(u64).range(1..=EXACT_MAX))]
    node_id: u64,
}

/// Create a new cluster from one surviving node
#[derive(Debug, Parser)]
#[command(name = "recover", long_about = RECOVER_ABOUT)]
#[command(after_help = format!("{AFTER}\n\n{RECOVER_EXAMPLE}"))]
struct RecoverArgs {
    /// Confirm that the other nodes are permanently gone, and accept losing writes that only they had
    #[arg(long)]
    unsafe_from_one: bool,
    /// Go on even if damage has cost the data all of its policies, credentials, domains and limits
    #[arg(long)]
    forget_settings: bool,
    #[command(flatten)]
    cluster: NewCluster,
}

#[derive(Debug, Args)]
struct NewCluster {
    /// Data directory of the node
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Issue only fencing tokens above this number (required, see below)
    #[arg(long, value_name = "N|auto")]
    token_floor: Option<String>,
    /// Fenced PostgreSQL or Redis server to read the highest token from; may be repeated
    #[arg(long, value_name = "URL")]
    fence_url: Vec<String>,
    /// CA certificates for connecting to --fence-url [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Pause grants for this long after the node starts: the longest TTL that your programs use
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "no_wait")]
    wait: Option<Duration>,
    /// Grant locks immediately; use this only if every earlier holder has stopped
    #[arg(long)]
    no_wait: bool,
}

/// The arguments of `leasehold restore`.
pub fn restore_command() -> Command {
    RestoreArgs::command().arg(output::flag())
}

/// The arguments of `leasehold recover`.
pub fn recover_command() -> Command {
    RecoverArgs::command().arg(output::flag())
}

/// Runs `leasehold restore`.
pub fn restore(given: &ArgMatches) -> Result<(), Failure> {
    let args: RestoreArgs = parsed(given)?;
    let RecoverSettings { dir, floor, pause_ms, .. } = settings(&args.cluster)?;
    let settings = RestoreSettings { file: args.file, dir, node: args.node_id, floor, pause_ms };
    let source = open(&settings.file)?;
    // Check that the data directory is empty before `plan` writes the note, so that a restore that
    // is refused leaves none.
    act_in(&settings.dir, || backup::refuse_content(&settings.dir))?;
    let planned = plan(&settings, source)?;
    let restored = act_in(&settings.dir, || planned.write())?;
    report(given, &restored)
}

/// Reads the backup, chooses the token floor and writes the note.
///
/// This runs as the owner of the note's directory if possible. Root does it itself if that owner
/// cannot reach the directory, as after `rsync -a` of the service's backups into `/root`.
fn plan(settings: &RestoreSettings, source: File) -> Result<PlannedRestore<'_>, Failure> {
    let dir = note_dir(settings);
    let owner_can_act = owner::act_in(&dir, || ()).is_ok();
    if owner_can_act {
        act_in(&dir, || PlannedRestore::read(settings, source))
    } else {
        PlannedRestore::read(settings, source).map_err(explain)
    }
}

/// Opens the backup as the calling user, because the owner of the data directory may lack the
/// permission.
fn open(file: &Path) -> Result<File, Failure> {
    let name = file.display();
    let opened = if file.as_os_str() == "-" {
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        owner::open(file)
    };
    match opened {
        Ok(source) if source.is_terminal() => Err(Failure::Usage(format!(
            "{name}: a backup cannot be read from a terminal: pipe it in, or name a file"
        ))),
        Ok(source) => Ok(source),
        Err(error) => Err(Failure::Local(format!("{name}: the backup could not be read: {error}"))),
    }
}

/// The directory that gets the note: that of the backup. A pipe has no directory and gets no note,
/// and the data directory is returned for it.
fn note_dir(settings: &RestoreSettings) -> PathBuf {
    let file = fs::canonicalize(&settings.file).ok();
    file.as_deref().and_then(Path::parent).unwrap_or(settings.dir.as_path()).to_owned()
}

/// Runs `step`, as the owner of `dir` if the caller is root.
fn act_in<T>(dir: &Path, step: impl FnOnce() -> Result<T, RestoreFailed>) -> Result<T, Failure> {
    match owner::act_in(dir, step) {
        Ok(done) => done.map_err(explain),
        Err(error) => Err(Failure::Local(format!("{}: {error}", dir.display()))),
    }
}

/// Runs `leasehold recover`.
pub fn recover(given: &ArgMatches) -> Result<(), Failure> {
    let args: RecoverArgs = parsed(given)?;
    if !args.unsafe_from_one {
        return Err(Failure::Usage(
            "--unsafe-from-one is missing. It confirms that the other nodes are gone for good, \
             and that writes that only they had may be lost: see --help"
                .to_owned(),
        ));
    }
    let settings =
        RecoverSettings { may_forget_settings: args.forget_settings, ..settings(&args.cluster)? };
    let recovered = act_in(&settings.dir, || backup::recover(&settings))?;
    report(given, &recovered)?;
    complain(LOSS);
    Ok(())
}

/// Validates the flags that both commands share.
fn settings(args: &NewCluster) -> Result<RecoverSettings, Failure> {
    let dir = args.data_dir.clone();
    data_dir::check(&dir).map_err(|why| Failure::Usage(format!("--data-dir {why}")))?;
    let floor = floor(args)?;
    Ok(RecoverSettings { dir, floor, pause_ms: pause_ms(args)?, may_forget_settings: false })
}

fn pause_ms(args: &NewCluster) -> Result<u64, Failure> {
    match args.wait {
        Some(wait) => Ok(ms(wait)),
        None if args.no_wait => Ok(0),
        None => Err(Failure::Usage(
            "--wait TIME is missing. Locks granted after this data was saved are unknown, and may \
             still be in use: give the longest TTL that any of your programs uses, or --no-wait if \
             every holder has stopped"
                .to_owned(),
        )),
    }
}

/// Parses `--token-floor`, and reads the highest token from each `--fence-url`. An exact floor
/// below that token is refused, because that storage would refuse the new tokens as stale.
fn floor(args: &NewCluster) -> Result<FloorChoice, Failure> {
    let Some(asked) = args.token_floor.as_deref() else {
        return Err(Failure::Usage(
            "--token-floor N|auto is missing. Fencing tokens issued after this data was saved are \
             unknown, and must never be issued again: see --help"
                .to_owned(),
        ));
    };
    let exact = match asked {
        "auto" => None,
        digits => Some(digits.parse::<u64>().map_err(|_| {
            Failure::Usage(format!(
                "--token-floor {digits}: the value must be a whole number, or auto"
            ))
        })?),
    };
    let ca_file = args.ca_file.as_deref();
    // Unlike the start of a node, this command can wait. So only the timeouts of the database's
    // client apply.
    let highest = block_on(highest_token::read(&args.fence_url, ca_file, Duration::MAX))?;
    let (seen, number) = highest.map_err(|(failure, _)| failure)?;
    match exact {
        None => Ok(FloorChoice::Auto { seen }),
        Some(floor) if floor < seen => Err(Failure::Usage(format!(
            "--token-floor {floor} is below {seen}, the highest token that the storage of \
             --fence-url number {number} has seen: give at least {seen}, or `auto`"
        ))),
        Some(floor) => Ok(FloorChoice::At(floor)),
    }
}

/// Converts an error, and adds advice on the flag that resolves it, if there is one.
fn explain(error: RestoreFailed) -> Failure {
    let advice = match error {
        RestoreFailed::SettingsLost { .. } => {
            ". Restore a backup instead, or give `--forget-settings` and set them again before \
             clients can reach the node"
        }
        RestoreFailed::FloorNote { .. } => {
            ". Give `--token-floor N`, above every token that was issued"
        }
        _ => "",
    };
    Failure::Local(leasehold_util::error_chain(&error) + advice)
}

/// Prints the result, and then the warnings, so that they are not lost above the long instructions.
fn report(given: &ArgMatches, restored: &Restored) -> Result<(), Failure> {
    // Find out who owns the new files. `format` serves as a sample, because every data directory
    // has it and it was written with the others.
    let owner = fs::metadata(restored.data_dir.join("format")).ok().map(|file| file.uid());
    let more = serde_json::json!({ "owner_uid": owner, "warnings": restored.warnings });
    let shown = output::format(given).show_with(restored, more, render(restored, owner));
    for warning in &restored.warnings {
        complain(&format!("warning: {warning}"));
    }
    shown
}

fn render(report: &Restored, owner: Option<u32>) -> String {
    let Restored { cluster_id, node, data_dir, token_floor, last_token, .. } = report;
    let grants = counted(report.grants_ended, "grant", "grants");
    let leases = counted(report.leases_ended, "lease", "leases");
    let waiters =
        counted(report.waiters_dropped, "waiter lost its place", "waiters lost their places");
    let dir = data_dir.display();
    let held = match report.pause_ms {
        0 => "locks are granted as soon as it starts".to_owned(),
        ms => format!("nothing is granted in the first {} after it starts", human(ms)),
    };
    let old_files =
        report.files_before.as_ref().map(|old| format!("the old files are in {}\n", old.display()));
    let user = owner.map(|uid| format!("the new files belong to user {uid}\n"));
    format!(
        "created cluster {cluster_id} in {dir}, with node {node} as its only member\n\
         new tokens start above {token_floor}; the highest in the data was {last_token}\n\
         {grants} and {leases} have ended, and {waiters}\n\
         {held}\n{}{}\
         \n\
         This is for one node only: each restore or recovery makes a cluster of its own.\n\
         With --node-id auto, change no setting: start this node, then the others on empty data \
         directories, and run `leasehold cluster promote ID --wait 5m` for each.\n\
         With fixed ids, start this node with its usual settings, but with --peer-listen instead of --peers:\n  \
         leasehold serve --data-dir {dir} --node-id {node} --peer-listen THIS_HOST:7171 --secrets-dir DIR\n\
         Start each other node on an empty data directory, and make it a voter:\n  \
         leasehold serve --data-dir EMPTY_DIR --node-id ID --peer-listen ITS_HOST:7171 --join THIS_HOST:7171 --secrets-dir DIR\n  \
         leasehold cluster promote ID --wait 5m\n\
         Without secrets, give --insecure instead, and --join http://THIS_HOST:7070.{}",
        old_files.unwrap_or_default(),
        user.unwrap_or_default(),
        repeatable_jobs(report).unwrap_or_default()
    )
}

/// A paragraph that lists the jobs whose periods can run a second time, if there are any.
fn repeatable_jobs(report: &Restored) -> Option<String> {
    let each = report.job_periods.iter();
    let lines = each.map(|(job, period)| format!("\n  {}: {}", escape(job), escape(period)));
    let more = match report.job_periods_total - report.job_periods.len() {
        0 => String::new(),
        more => format!("\n  and {more} more: see `leasehold jobs` once the node has started"),
    };
    (report.job_periods_total > 0).then(|| {
        format!(
            "\n\nRuns after this data was saved are forgotten, so these jobs can repeat any period \
             after the one shown. Check them before their schedulers can reach the node:{}{more}",
            String::from_iter(lines)
        )
    })
}

fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
