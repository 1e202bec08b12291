//! The proxy's data directory.
//!
//! The directory holds the *fence*, a redb file with the highest token of each resource, and
//! several one-line files, which the constants below describe. Most of them concern the proxy's own
//! lock, which makes it the only proxy of its upstream. They let a restarted proxy find out whether
//! it was the last to serve that upstream, and whether it stopped cleanly.
//!
//! A copy or a restored backup of the directory may lack newer tokens, so it must not pass for the
//! original. The directory therefore records the inode and creation time of the fence's file. If
//! they do not match, the proxy takes a new client id. The lock's previous grant then looks like
//! another proxy's, and older tokens are verified with the lock service.

use crate::start_error::StartError;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The client id under which the proxy acquires its own lock.
const CLIENT_ID: &str = "client-id";
/// The last request for the proxy's own lock: see [`LastRequest`].
const REQUEST_ID: &str = "request-id";
/// Tokens below this number must be verified with the lock service, because another proxy may have
/// seen newer ones: see [`Home::suspect_below`].
const SUSPECT_BELOW: &str = "suspect-below";
/// The name of the proxy's own lock, which ties the directory to one upstream.
const LOCK: &str = "lock";
/// The inode and creation time that the fence's file had at the last start.
const FENCE_IDENTITY: &str = "place";
/// The token of the grant of the proxy's own lock under which this directory last served.
const TENURE: &str = "tenure";
/// The id of the cluster that issued the grant in [`TENURE`].
const CLUSTER: &str = "cluster";
const FENCE: &str = "fence.redb";
/// Files that exist only once a start has created the fence's file. A directory with none of them
/// has never held a token.
const FROM_LATER: [&str; 5] = [FENCE, FENCE_IDENTITY, LOCK, REQUEST_ID, TENURE];
/// The process that uses the directory holds a file lock on this file.
const IN_USE: &str = "in-use";
/// A one-line file that is larger than this counts as corrupt, and is not read.
const LINE_BYTES_MAX: u64 = 4096;
/// The last word in [`REQUEST_ID`] if [`LastRequest::unused`] is set.
const UNUSED: &str = "unused";

/// An acquire request for the proxy's own lock. After a crash, the next process repeats it to find
/// the grant that was left behind. The times are saved too, because the service refuses a request
/// id that is repeated with other arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LastRequest {
    pub(crate) id: String,
    pub(crate) ttl: Duration,
    /// How long the proxy's writes may go on after its grant has ended. It is sent as metadata.
    pub(crate) settle: Duration,
    /// The process gave up on the request, so no proxy has served under a grant for it.
    pub(crate) unused: bool,
}

/// A data directory, locked for one process.
#[derive(Debug, Clone)]
pub struct Home {
    dir: PathBuf,
    client_id: String,
    new: bool,
    /// Holds the file lock until the last clone is dropped.
    _in_use: Arc<File>,
}

impl Home {
    /// Opens or creates the directory. A new client id is `label` plus a unique suffix. Fails with
    /// [`StartError::Held`] if another process uses the directory.
    pub fn open(dir: &Path, label: &str) -> Result<Self, StartError> {
        fs::create_dir_all(dir).map_err(|error| StartError::Home(named(dir, &error)))?;
        // Lock first, so that only one of two concurrent starts writes the client id.
        let in_use = claim(dir)?;
        Self::claimed(dir, label, in_use).map_err(StartError::Home)
    }

    /// Reads or creates the client id, in a directory whose file lock this process holds.
    fn claimed(dir: &Path, label: &str, in_use: File) -> io::Result<Self> {
        let path = dir.join(CLIENT_ID);
        let known = read(&path)?;
        let identity = fence_identity(dir)?;
        // Whether the directory is empty, or was left by a start that failed before it created the
        // fence's file. Such a directory has no tokens to lose, so it is not treated as a copy.
        let bare = FROM_LATER.iter().all(|file| !dir.join(file).exists());
        let is_original =
            bare || (identity.is_some() && read(&dir.join(FENCE_IDENTITY))? == identity);
        let new = known.is_none() || (is_original && read(&dir.join(TENURE))?.is_none());
        if known.is_some() && !is_original {
            tracing::warn!(
                data_dir = %dir.display(),
                "fence.redb, the file of the highest tokens, is missing or is not the file that \
                 this proxy last used: the data directory is a copy, was restored, or is \
                 incomplete, so it is treated as a new one"
            );
        }
        let client_id = match known.filter(|_| is_original) {
            Some(client_id) => client_id,
            None => {
                let unique = leasehold_client::new_request_id().map_err(io::Error::other)?;
                let client_id = format!("{label}/fence-proxy-{}", &unique[..8]);
                write(&path, &client_id)?;
                client_id
            }
        };
        Ok(Self { dir: dir.to_owned(), client_id, new, _in_use: Arc::new(in_use) })
    }

    /// Saves the inode and creation time of the fence's file, so that later starts can tell that
    /// file from a copy.
    pub(crate) fn record_fence_identity(&self) -> io::Result<()> {
        match fence_identity(&self.dir)? {
            Some(identity) => write(&self.dir.join(FENCE_IDENTITY), &identity),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// The proxy's client id, stable across restarts.
    #[must_use]
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// The directory's path.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether no proxy had served from this directory when it was opened.
    pub(crate) fn is_new(&self) -> bool {
        self.new
    }

    /// The path of the fence's file.
    pub(crate) fn fence(&self) -> PathBuf {
        self.dir.join(FENCE)
    }

    pub(crate) fn last_request(&self) -> io::Result<Option<LastRequest>> {
        let path = self.dir.join(REQUEST_ID);
        let Some(text) = read(&path)? else { return Ok(None) };
        let millis = |text: &str| match text.parse() {
            Ok(millis) => Ok(Duration::from_millis(millis)),
            Err(_) => Err(corrupt(&path)),
        };
        let words: Vec<_> = text.split(' ').collect();
        let (id, ttl, settle, unused) = match words[..] {
            [id, ttl, settle] => (id, ttl, settle, false),
            [id, ttl, settle, UNUSED] => (id, ttl, settle, true),
            _ => return Err(corrupt(&path)),
        };
        Ok(Some(LastRequest {
            id: id.to_owned(),
            ttl: millis(ttl)?,
            settle: millis(settle)?,
            unused,
        }))
    }

    /// Saves a request for the proxy's own lock. Call this before sending the request, or a crash
    /// could leave a grant that the next process does not know of.
    pub(crate) fn set_last_request(&self, request: &LastRequest) -> io::Result<()> {
        let mut text =
            format!("{} {} {}", request.id, request.ttl.as_millis(), request.settle.as_millis());
        if request.unused {
            text = format!("{text} {UNUSED}");
        }
        write(&self.dir.join(REQUEST_ID), &text)
    }

    /// Deletes the saved request, because it was refused or its grant has been released.
    pub(crate) fn forget(&self) {
        if let Err(error) = self.forget_last_request() {
            tracing::warn!(
                %error,
                "could not delete the record of the proxy's last request for its own lock: the \
                 proxy's next start will look for a grant that does not exist"
            );
        }
    }

    /// Records that no process will use this request's grant, should it get one.
    pub(crate) fn disown(&self, request: LastRequest) {
        if let Err(error) = self.set_last_request(&LastRequest { unused: true, ..request }) {
            tracing::warn!(
                %error,
                "could not record that the proxy's last request for its own lock was abandoned: \
                 the proxy's next start will assume an unclean shutdown and delay writes with \
                 newer tokens"
            );
        }
    }

    fn forget_last_request(&self) -> io::Result<()> {
        let path = self.dir.join(REQUEST_ID);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(named(&path, &error)),
            _ => Ok(()),
        }
    }

    /// The name of the proxy's own lock, as recorded by an earlier start.
    pub(crate) fn lock(&self) -> io::Result<Option<String>> {
        read(&self.dir.join(LOCK))
    }

    pub(crate) fn set_lock(&self, lock: &str) -> io::Result<()> {
        write(&self.dir.join(LOCK), lock)
    }

    /// The bound below which a token must be verified with the lock service, even if the fence
    /// knows it. A proxy on another directory may have seen a newer token for the same resource. 0
    /// if no bound was recorded.
    pub(crate) fn suspect_below(&self) -> io::Result<u64> {
        token(&self.dir.join(SUSPECT_BELOW))
    }

    /// The token of the grant of the proxy's own lock under which this directory last served; 0 if
    /// none.
    pub(crate) fn last_tenure(&self) -> io::Result<u64> {
        token(&self.dir.join(TENURE))
    }

    pub(crate) fn set_last_tenure(&self, token: u64) -> io::Result<()> {
        write(&self.dir.join(TENURE), &token.to_string())
    }

    /// The id of the cluster that issued the grant of [`Home::last_tenure`].
    pub(crate) fn cluster(&self) -> io::Result<Option<String>> {
        read(&self.dir.join(CLUSTER))
    }

    pub(crate) fn set_cluster(&self, cluster: &str) -> io::Result<()> {
        write(&self.dir.join(CLUSTER), cluster)
    }

    /// Raises the bound of [`Home::suspect_below`] to `token`. The bound is never lowered: a new
    /// lock service may issue lower tokens, but the old service's tokens must stay suspect.
    pub(crate) fn suspect_also_below(&self, token: u64) -> io::Result<()> {
        if token <= self.suspect_below()? {
            return Ok(());
        }
        write(&self.dir.join(SUSPECT_BELOW), &token.to_string())
    }
}

/// Takes the directory's file lock, or fails if another process has it.
fn claim(dir: &Path) -> Result<File, StartError> {
    let path = dir.join(IN_USE);
    let failed = |error| StartError::Home(named(&path, &error));
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::Error(error)) => Err(failed(error)),
        Err(TryLockError::WouldBlock) => {
            let name = read(&dir.join(CLIENT_ID)).ok().flatten();
            Err(StartError::in_use(name.as_deref(), dir))
        }
    }
}

/// The inode and creation time of the fence's file, if it exists. A copy of the file has different
/// values.
fn fence_identity(dir: &Path) -> io::Result<Option<String>> {
    let path = dir.join(FENCE);
    match fs::metadata(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(named(&path, &error)),
        Ok(meta) => {
            // On a file system without creation times, this is 0 at every start, and the inode
            // decides.
            let made = meta.created().ok().and_then(|made| made.duration_since(UNIX_EPOCH).ok());
            Ok(Some(format!("{} {}", meta.ino(), made.unwrap_or_default().as_nanos())))
        }
    }
}

/// Reads a file that holds a token. A missing file counts as 0.
fn token(path: &Path) -> io::Result<u64> {
    let text = read(path)?.unwrap_or_else(|| "0".to_owned());
    text.parse().map_err(|_| corrupt(path))
}

/// Reads a one-line file. `None` if it does not exist.
fn read(path: &Path) -> io::Result<Option<String>> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(named(path, &error)),
        Ok(meta) if meta.len() > LINE_BYTES_MAX => return Err(corrupt(path)),
        Ok(_) => {}
    }
    let text = fs::read_to_string(path).map_err(|error| named(path, &error))?;
    let text = text.trim();
    if text.is_empty() || text.chars().any(char::is_control) {
        return Err(corrupt(path));
    }
    Ok(Some(text.to_owned()))
}

/// Replaces a one-line file atomically and durably.
fn write(path: &Path, text: &str) -> io::Result<()> {
    leasehold_util::durable::write_line(path, &path.with_extension("new"), text)
        .map_err(|error| named(path, &error))
}

fn corrupt(path: &Path) -> io::Error {
    named(
        path,
        &io::Error::other(
            "this state file of the fence proxy is corrupt: its content is empty, too long or \
             malformed",
        ),
    )
}

/// Adds the path to an error's message.
fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_keeps_its_name_and_no_other_has_it() {
        let (one, two) = (tempfile::tempdir().expect("a dir"), tempfile::tempdir().expect("a dir"));
        let name = |dir: &tempfile::TempDir| {
            fs::write(dir.path().join(FENCE), "").expect("written");
            let home = Home::open(dir.path(), "me").expect("a home");
            home.record_fence_identity().expect("written");
            home.client_id().to_owned()
        };
        assert_eq!(name(&one), name(&one));
        assert_ne!(name(&one), name(&two));
        assert!(name(&one).starts_with("me/fence-proxy-"));
    }

    #[test]
    fn of_two_that_start_at_once_one_gives_the_name() {
        let dir = tempfile::tempdir().expect("a dir");
        let home = Home::open(dir.path(), "me").expect("a home");
        let refused = Home::open(dir.path(), "me").expect_err("it is in use");
        assert!(
            matches!(&refused, StartError::Held { detail } if detail.contains(home.client_id()))
        );
        let written = fs::read_to_string(dir.path().join(CLIENT_ID)).expect("it is there");
        assert_eq!(written.trim(), home.client_id());
        // A clone keeps the lock.
        let clone = home.clone();
        drop(home);
        assert!(Home::open(dir.path(), "me").is_err());
        drop(clone);
        Home::open(dir.path(), "me").expect("nobody has it");
    }

    #[test]
    fn a_copy_and_a_directory_without_its_fence_are_other_directories() {
        let dir = tempfile::tempdir().expect("a dir");
        let fence = dir.path().join(FENCE);
        let open = || Home::open(dir.path(), "me").expect("a home");
        let known = || {
            let home = open();
            (home.is_new(), home.client_id().to_owned())
        };
        fs::write(&fence, "").expect("written");
        let home = open();
        home.record_fence_identity().expect("written");
        let name = home.client_id().to_owned();
        assert!(home.is_new());
        drop(home);
        assert_eq!(known(), (true, name.clone()));
        open().set_last_tenure(7).expect("written");
        assert_eq!(known(), (false, name.clone()));
        // Copy, then rename, so that the inode cannot be reused.
        fs::copy(&fence, dir.path().join("copy")).expect("copied");
        fs::rename(dir.path().join("copy"), &fence).expect("renamed");
        let copy = open();
        assert!(!copy.is_new() && copy.client_id() != name);
        copy.record_fence_identity().expect("written");
        let name = copy.client_id().to_owned();
        drop(copy);
        fs::remove_file(&fence).expect("removed");
        assert_ne!(known().1, name);
    }

    #[test]
    fn what_a_start_left_that_came_to_nothing_is_no_copy() {
        let dir = tempfile::tempdir().expect("a dir");
        let name = Home::open(dir.path(), "me").expect("a home").client_id().to_owned();
        let home = Home::open(dir.path(), "me").expect("a home");
        assert_eq!((home.is_new(), home.client_id()), (true, &*name));
        // The same after the fence's file was created.
        fs::write(dir.path().join(FENCE), "").expect("written");
        home.record_fence_identity().expect("written");
        drop(home);
        let home = Home::open(dir.path(), "me").expect("a home");
        assert_eq!((home.is_new(), home.client_id()), (true, &*name));
        drop(home);
        // A fence file without a recorded identity counts as a copy.
        fs::remove_file(dir.path().join(FENCE_IDENTITY)).expect("removed");
        let home = Home::open(dir.path(), "me").expect("a home");
        assert!(!home.is_new() && home.client_id() != name);
    }

    #[test]
    fn the_last_request_is_remembered() {
        let dir = tempfile::tempdir().expect("a dir");
        let home = Home::open(dir.path(), "me").expect("a home");
        assert_eq!(home.last_request().expect("read"), None);
        let request = |id: &str, seconds| LastRequest {
            id: id.to_owned(),
            ttl: Duration::from_secs(seconds),
            settle: Duration::from_millis(seconds),
            unused: id == "three",
        };
        home.set_last_request(&request("two", 2)).expect("written");
        assert_eq!(home.last_request().expect("read"), Some(request("two", 2)));
        home.set_last_request(&request("three", 3)).expect("written");
        assert_eq!(home.last_request().expect("read"), Some(request("three", 3)));
        for _ in 0..2 {
            home.forget_last_request().expect("removed");
            assert_eq!(home.last_request().expect("read"), None);
        }
        for content in ["two", "two 2s", "two -1", "two 2 x", "two 2 3 4"] {
            fs::write(dir.path().join(REQUEST_ID), content).expect("written");
            assert!(home.last_request().is_err(), "{content}");
        }
    }

    #[test]
    fn what_was_suspect_stays_so() {
        let dir = tempfile::tempdir().expect("a dir");
        let home = Home::open(dir.path(), "me").expect("a home");
        for (token, known) in [(0, 0), (7, 7), (4, 7), (9, 9)] {
            home.suspect_also_below(token).expect("written");
            assert_eq!(home.suspect_below().expect("read"), known);
        }
        fs::write(dir.path().join(SUSPECT_BELOW), "nine").expect("written");
        assert!(home.suspect_also_below(10).is_err());
    }

    #[test]
    fn files_of_others_are_not_taken_for_ours() {
        let dir = tempfile::tempdir().expect("a dir");
        for content in [&b""[..], b"\xff\xfe", b"a\0b", &[b'x'; 5000]] {
            fs::write(dir.path().join(CLIENT_ID), content).expect("written");
            let error = Home::open(dir.path(), "me").expect_err("refused");
            assert!(error.to_string().contains(CLIENT_ID), "{error}");
        }
        fs::remove_file(dir.path().join(CLIENT_ID)).expect("removed");
        let file = dir.path().join("file");
        fs::write(&file, "").expect("written");
        assert!(Home::open(&file, "me").is_err());
    }
}
