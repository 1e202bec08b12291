//! Caches the compiled code of large policies on disk, because compiling one can take a minute at
//! each start of a node.
//!
//! A cached file is native code that this process will run, so whoever could forge one could escape
//! the sandbox. In any doubt, the policy is compiled again:
//!
//! - The directory and each file must belong to this user, and be closed to all others. That is
//!   checked on the open descriptor, so that nobody can swap the file after the check.
//! - A file's name is its *key*: a hash of the Wasm file, this executable, the limits, the CPU, and
//!   the directory's own inode. So the files in a copy of the directory, as from a backup, a
//!   repository or another node, are never used.
//! - A file ends with a checksum of its key and its code, which is verified after the code has been
//!   read into memory.

use super::limits::Limits;
use super::runtime;
use crate::platform;
use rustix::fs::{self, AtFlags, Mode, OFlags};
use sha2::{Digest as _, Sha256};
use std::ffi::CString;
use std::fs::{DirBuilder, File, Metadata};
use std::hash::{Hash as _, Hasher};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::SystemTime;

/// The cache uses only this subdirectory, so that eviction never deletes other files in the
/// directory that the user has named.
const SUBDIRECTORY: &str = "compiled-policies";
const CHECKSUM_BYTES: usize = 32;
/// The permissions of the group and of others.
const NOT_OWN: u32 = 0o077;

/// Where compiled code is kept, and how much.
#[derive(Debug, Clone)]
pub struct Cache {
    dir: PathBuf,
    max_bytes: u64,
}

/// Code that has passed its checksum.
pub(super) struct Verified(Vec<u8>);

impl Verified {
    pub(super) fn code(&self) -> &[u8] {
        &self.0
    }
}

/// The cache entry for one Wasm file. The entry's file may not exist yet.
pub(super) struct Slot {
    dir: File,
    /// The entry's key, which is also the name of its file.
    key: String,
    max_bytes: u64,
    code_bytes_max: usize,
}

impl Cache {
    /// Room for about eight policies with an interpreter.
    pub const MAX_BYTES: u64 = 512 << 20;

    /// A cache below `dir`. When it would exceed `max_bytes`, the least recently used code is
    /// evicted.
    #[must_use]
    pub fn new(dir: &Path, max_bytes: u64) -> Self {
        Self { dir: dir.join(SUBDIRECTORY), max_bytes }
    }

    /// The directory that systemd, XDG or the home directory gives this user for caches.
    #[must_use]
    pub fn usual_dir() -> Option<PathBuf> {
        // Ignore a relative path. It depends on the working directory, which may be a project with
        // files from somebody else.
        let dir = |name| std::env::var_os(name).map(PathBuf::from).filter(|it| it.is_absolute());
        let of_user = || dir("XDG_CACHE_HOME").or_else(|| Some(dir("HOME")?.join(".cache")));
        dir("CACHE_DIRECTORY").or_else(|| Some(of_user()?.join("leasehold")))
    }

    /// The size of all files.
    pub(super) fn bytes(&self) -> u64 {
        let files = self.open_as_it_is().and_then(|dir| files(&dir)).unwrap_or_default();
        files.iter().map(|file| file.bytes).sum()
    }

    pub(super) fn slot(&self, upload: &[u8], limits: &Limits) -> io::Result<Slot> {
        let dir = self.open()?;
        let about = dir.metadata()?;
        let engine = wasmtime::Engine::new(&runtime::config(limits)).map_err(io::Error::other)?;
        let mut key = Key(Sha256::new());
        (Sha256::digest(upload), build()?, limits.tier.name()).hash(&mut key);
        engine.precompile_compatibility_hash().hash(&mut key);
        (about.ino(), about.created().ok()).hash(&mut key);
        let key = hex::encode(key.0.finalize());
        Ok(Slot { dir, key, max_bytes: self.max_bytes, code_bytes_max: limits.artifact_bytes })
    }

    fn open_as_it_is(&self) -> io::Result<File> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(File::from(fs::open(&self.dir, flags, Mode::empty())?))
    }

    /// Opens the directory, after creating it or making it private if necessary.
    fn open(&self) -> io::Result<File> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let dir = self.open_as_it_is()?;
        let about = dir.metadata()?;
        if !is_own(&about) {
            return Err(io::Error::other("it belongs to another user"));
        }
        // Kubernetes makes a volume accessible to its group at each mount, so this is no error. But
        // another user may have written files meanwhile, so delete them all.
        if !is_private(&about) {
            delete_down_to(&dir, 0)?;
            fs::fchmod(&dir, Mode::RWXU)?;
        }
        Ok(dir)
    }
}

impl std::fmt::Display for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.dir.display().fmt(f)
    }
}

impl Slot {
    /// The cached code, or `None` if the file is missing or fails any check.
    pub(super) fn read(&self) -> Option<Verified> {
        // Without `NONBLOCK`, opening a named pipe with this name would block for ever.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(fs::openat(&self.dir, &self.key, flags, Mode::empty()).ok()?);
        file.metadata().ok().filter(|about| about.is_file() && is_private(about))?;
        let mut code = Vec::new();
        (&file).take((self.code_bytes_max + CHECKSUM_BYTES) as u64).read_to_end(&mut code).ok()?;
        let checksum = code.split_off(code.len().checked_sub(CHECKSUM_BYTES)?);
        if checksum != self.checksum(&code) {
            return None;
        }
        // Mark the file as recently used. A failure only affects the order of eviction.
        let _ = file.set_modified(SystemTime::now());
        Some(Verified(code))
    }

    /// Evicts old files to make room, writes the code to a temporary file, and renames that.
    /// Nothing is synced, because the checksum detects a file that a power cut has damaged.
    pub(super) fn write(&self, code: &[u8]) -> io::Result<()> {
        let bytes = (code.len() + CHECKSUM_BYTES) as u64;
        let room_of_others = self.max_bytes.checked_sub(bytes).ok_or_else(|| {
            io::Error::other(format!("it has {bytes} bytes, and the limit is {}", self.max_bytes))
        })?;
        delete_down_to(&self.dir, room_of_others)?;
        let draft = format!("{}.{}", self.key, std::process::id());
        let _ = fs::unlinkat(&self.dir, &draft, AtFlags::empty());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut file = File::from(fs::openat(&self.dir, &draft, flags, Mode::RUSR | Mode::WUSR)?);
        let written = file.write_all(code).and_then(|()| file.write_all(&self.checksum(code)));
        if let Err(error) = written {
            let _ = fs::unlinkat(&self.dir, &draft, AtFlags::empty());
            return Err(error);
        }
        Ok(fs::renameat(&self.dir, &draft, &self.dir, &self.key)?)
    }

    fn checksum(&self, code: &[u8]) -> [u8; CHECKSUM_BYTES] {
        Sha256::new().chain_update(&self.key).chain_update(code).finalize().into()
    }
}

fn is_own(about: &Metadata) -> bool {
    about.uid() == rustix::process::geteuid().as_raw()
}

fn is_private(about: &Metadata) -> bool {
    is_own(about) && about.mode() & NOT_OWN == 0
}

/// The digest of this executable. A version number would not tell two builds apart.
fn build() -> io::Result<&'static [u8; CHECKSUM_BYTES]> {
    static DIGEST: OnceLock<[u8; CHECKSUM_BYTES]> = OnceLock::new();
    if let Some(known) = DIGEST.get() {
        return Ok(known);
    }
    let mut digest = Key(Sha256::new());
    io::copy(&mut platform::own_file()?, &mut digest)?;
    Ok(DIGEST.get_or_init(|| digest.0.finalize().into()))
}

/// Adapts SHA-256 to `Hasher` and `io::Write`. Wasmtime exposes its CPU features and settings only
/// as a value that implements `Hash`.
struct Key(Sha256);

impl Hasher for Key {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        u64::from_le_bytes(self.0.clone().finalize().as_chunks().0[0])
    }
}

impl io::Write for Key {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct CacheFile {
    name: CString,
    bytes: u64,
    /// The modification time in seconds and nanoseconds. `i128` fits the types of all systems.
    used: (i128, i128),
}

fn files(dir: &File) -> io::Result<Vec<CacheFile>> {
    let mut files = Vec::new();
    for entry in fs::Dir::read_from(dir)? {
        let name = entry?.file_name().to_owned();
        // Another process may have deleted it.
        let Ok(about) = fs::statat(dir, &name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
        if !fs::FileType::from_raw_mode(about.st_mode).is_dir() {
            let used = (about.st_mtime.into(), about.st_mtime_nsec.into());
            files.push(CacheFile { name, bytes: about.st_size.unsigned_abs(), used });
        }
    }
    Ok(files)
}

/// Deletes the least recently used files until the rest take at most `max_bytes`.
fn delete_down_to(dir: &File, max_bytes: u64) -> io::Result<()> {
    let mut files = files(dir)?;
    files.sort_by_key(|file| std::cmp::Reverse(file.used));
    let mut bytes = 0;
    for file in files {
        bytes += file.bytes;
        if bytes > max_bytes {
            match fs::unlinkat(dir, &file.name, AtFlags::empty()) {
                Ok(()) | Err(rustix::io::Errno::NOENT) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}
