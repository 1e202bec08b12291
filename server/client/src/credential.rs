//! Supplies the `Authorization` header of each request, from a fixed text, a file or a command.
//!
//! A credential may expire or be rotated while a lock is held, and the lock would be lost if its
//! renewals then got 401. So a file is read again regularly, and a thread runs a command again
//! before its token expires. A slow file system or command must not delay a renewal either, so
//! requests go on with the last known credential meanwhile.

use crate::credential_command;
use crate::error::Error;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hyper::header::HeaderValue;
use leasehold_util::file;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::watch;

/// How often a credential file is read again. That is often enough for Kubernetes, which replaces a
/// token minutes before it expires.
const READ_EVERY: Duration = Duration::from_secs(5);
/// The timeout of one run of the command. If runs hang, several still fit into the second half of a
/// five-minute token's life.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest pause between two runs of the command, so that a stream of 401s does not flood the
/// token's issuer.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause after a failed run doubles up to this limit. The limit is low, so that the client soon
/// notices when the issuer is back.
const BACKOFF_MAX: Duration = Duration::from_secs(16);

#[derive(Clone)]
pub(crate) enum Source {
    Text(String),
    File(PathBuf),
    Command(String),
}

pub(crate) enum Credential {
    Fixed(HeaderValue),
    File(FromFile),
    Command(FromCommand),
}

impl Credential {
    pub(crate) fn new(source: Source, on_warning: fn(&str)) -> Result<Self, Error> {
        let credential = match source {
            Source::Text(text) => bearer(&text).map(Self::Fixed),
            Source::File(path) => FromFile::open(path).map(Self::File),
            Source::Command(command) => FromCommand::start(command, on_warning).map(Self::Command),
        };
        credential.map_err(|why| Error::invalid("credential", why))
    }

    /// The `Authorization` header. It never waits for a command.
    pub(crate) async fn header(&self) -> HeaderValue {
        match self {
            Self::Fixed(header) => header.clone(),
            Self::File(file) => file.not_older_than(READ_EVERY).await,
            Self::Command(command) => command.known(),
        }
    }

    /// The header to send after `refused` has got a 401. Reads the file or waits for the command.
    /// Returns `refused` again if that yields no new credential.
    pub(crate) async fn instead_of(&self, refused: &HeaderValue) -> HeaderValue {
        match self {
            Self::Fixed(header) => header.clone(),
            Self::File(file) => file.not_older_than(Duration::ZERO).await,
            Self::Command(command) => command.instead_of(refused).await,
        }
    }

    pub(crate) async fn expires_in(&self) -> Option<Duration> {
        expires_in(&self.header().await)
    }
}

fn bearer(text: &str) -> Result<HeaderValue, String> {
    let mut header = HeaderValue::from_str(&format!("Bearer {text}"))
        .map_err(|_| "the credential must contain only visible ASCII characters".to_owned())?;
    header.set_sensitive(true);
    Ok(header)
}

/// The time until the `exp` of a JWT, or `None` for another kind of credential. The signature is
/// not checked here; the service does that.
fn expires_in(header: &HeaderValue) -> Option<Duration> {
    let payload = header.to_str().ok()?.split('.').nth(1)?;
    let payload = URL_SAFE_NO_PAD.decode(payload).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&payload).ok()?;
    let end = Duration::try_from_secs_f64(claims["exp"].as_f64()?).ok()?;
    Some(end.saturating_sub(SystemTime::UNIX_EPOCH.elapsed().ok()?))
}

pub(crate) struct FromFile {
    path: PathBuf,
    /// The last header, and when the last read of the file began.
    known: Mutex<(HeaderValue, Instant)>,
}

impl FromFile {
    fn open(path: PathBuf) -> Result<Self, String> {
        let known = Mutex::new((Self::read(&path)?, Instant::now()));
        Ok(Self { path, known })
    }

    fn read(path: &Path) -> Result<HeaderValue, String> {
        bearer(&file::credential(path)?)
    }

    /// Returns the header, after reading the file again if the last read is older than `age`. If
    /// the file cannot be read, the last header stays in use.
    async fn not_older_than(&self, age: Duration) -> HeaderValue {
        let (known, read_at) = self.known.lock().clone();
        if read_at.elapsed() < age {
            return known;
        }
        self.known.lock().1 = Instant::now();
        let path = self.path.clone();
        // Read only a regular file again. A pipe, as from the shell's `<(command)`, gives its text
        // only once.
        let read = tokio::task::spawn_blocking(move || path.is_file().then(|| Self::read(&path)));
        // Without this timeout, a file system that hangs would block renewals until locks are lost.
        match tokio::time::timeout(Duration::from_millis(100), read).await {
            Ok(Ok(Some(Ok(new)))) => {
                self.known.lock().0 = new.clone();
                new
            }
            _ => known,
        }
    }
}

/// The handle of a [`Refresher`], whose thread ends when this is dropped.
pub(crate) struct FromCommand {
    /// The latest header. It is marked as changed after every run, even a failed one, so that
    /// requests that wait for the run go on.
    newest: watch::Receiver<HeaderValue>,
    /// Asks the thread to run the command, after a 401.
    refusals: mpsc::SyncSender<()>,
}

impl FromCommand {
    fn start(command: String, on_warning: fn(&str)) -> Result<Self, String> {
        let (publisher, newest) = watch::channel(fetch(&command)?);
        let (refusals, refused) = mpsc::sync_channel(1);
        let refresher = Refresher { command, publisher, refused, on_warning };
        thread::Builder::new()
            .name("credential".to_owned())
            .spawn(move || refresher.run())
            .map_err(|error| {
                format!("cannot start the thread that refreshes the credential: {error}")
            })?;
        Ok(Self { newest, refusals })
    }

    fn known(&self) -> HeaderValue {
        self.newest.borrow().clone()
    }

    async fn instead_of(&self, refused: &HeaderValue) -> HeaderValue {
        let mut newest = self.newest.clone();
        let is_current = *newest.borrow_and_update() == *refused;
        if is_current {
            // If the channel is full, another request has already asked for a run.
            let _ = self.refusals.try_send(());
            let _ = newest.changed().await;
        }
        self.known()
    }
}

fn fetch(command: &str) -> Result<HeaderValue, String> {
    bearer(&credential_command::run(command, COMMAND_TIMEOUT)?)
}

/// The thread that runs the command again when half of a token's remaining life has passed, and
/// after a 401.
struct Refresher {
    command: String,
    publisher: watch::Sender<HeaderValue>,
    refused: mpsc::Receiver<()>,
    on_warning: fn(&str),
}

impl Refresher {
    fn run(self) {
        let mut failures = 0_u32;
        while self.wait_until_due(failures) {
            let fetched = fetch(&self.command);
            // A 401 that came during this run was for the old credential, and needs no further run.
            let _ = self.refused.try_recv();
            match fetched {
                Ok(header) => {
                    failures = 0;
                    self.publisher.send_replace(header);
                }
                Err(why) => {
                    if failures == 0 {
                        (self.on_warning)(&format!("{why}; the previous credential stays in use"));
                    }
                    failures = failures.saturating_add(1);
                    self.publisher.send_modify(|_| {});
                }
            }
        }
    }

    /// Sleeps until the next run is due or a 401 asks for it. Returns false if the client was
    /// dropped.
    fn wait_until_due(&self, failures: u32) -> bool {
        let left = expires_in(&self.publisher.borrow());
        let rest = pause(left, failures).saturating_sub(PAUSE_MIN);
        thread::sleep(PAUSE_MIN);
        self.refused.recv_timeout(rest) != Err(RecvTimeoutError::Disconnected)
    }
}

/// The time until the next run, for a credential that expires in `left`.
fn pause(left: Option<Duration>, failures: u32) -> Duration {
    let backoff = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX);
    match left {
        None => Duration::MAX,
        // The token looks expired, but this machine's clock may be wrong, so do not run the command
        // every second. If the token really has expired, a 401 starts the run sooner.
        Some(left) if left.is_zero() => BACKOFF_MAX,
        Some(left) if failures > 0 => backoff.min(left / 2),
        Some(left) => left / 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::io::Write as _;

    fn of_command(command: String) -> Credential {
        Credential::new(Source::Command(command), |_| {}).expect("the command succeeds")
    }

    #[test]
    fn a_token_is_replaced_at_half_of_its_time_and_a_failure_is_retried_before_its_end() {
        for (left, failures, expected) in [(300, 0, 150), (150, 1, 2), (90, 99, 16), (6, 9, 3)] {
            assert_eq!(pause(Some(Duration::from_secs(left)), failures).as_secs(), expected);
        }
        assert_eq!(pause(Some(Duration::ZERO), 0), BACKOFF_MAX);
        assert_eq!(pause(None, 0), Duration::MAX);
    }

    #[tokio::test]
    async fn refusals_share_one_run_and_a_failure_keeps_the_last_credential() {
        let dir = tempfile::tempdir().expect("a directory");
        let runs = dir.path().join("runs").display().to_string();
        let credential = of_command(format!("printf x >>'{runs}'; grep -v xxx '{runs}'"));
        let first = credential.header().await;
        assert_eq!(first, "Bearer x");
        let (one, other) =
            tokio::join!(credential.instead_of(&first), credential.instead_of(&first));
        assert_eq!(one, "Bearer xx");
        assert_eq!(other, one);
        assert_eq!(credential.instead_of(&first).await, one);
        assert_eq!(fs::read_to_string(&runs).expect("it ran"), "xx");
        assert_eq!(credential.instead_of(&one).await, one);
        assert_eq!(fs::read_to_string(&runs).expect("it ran"), "xxx");
    }

    #[tokio::test]
    async fn the_old_token_serves_while_the_command_runs_in_the_background() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("pipe").display().to_string();
        let exp = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs() + 3;
        let token = format!("e30.{}.x", URL_SAFE_NO_PAD.encode(format!(r#"{{"exp":{exp}}}"#)));
        let credential = of_command(format!(
            "if [ -p '{path}' ]; then head -n 1 '{path}'; else mkfifo '{path}'; echo {token}; fi"
        ));
        // The pipe opens when the second run has begun.
        let mut pipe = fs::File::create(&path).expect("the pipe opens");
        let old = credential.header().await;
        assert_eq!(old, format!("Bearer {token}"));
        pipe.write_all(b"new\n").expect("the command reads");
        assert_eq!(credential.instead_of(&old).await, "Bearer new");
        assert_eq!(credential.expires_in().await, None);
    }
}
