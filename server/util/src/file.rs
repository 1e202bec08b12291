//! Reads and writes the small files that people provide by hand, such as credentials and
//! certificates. An error from reading starts with the path, and says what is wrong with the file.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// The size limit of a file. No credential, key or bundle of certificates is larger, and a wrong
/// path, such as `/dev/zero`, must not fill the memory.
const BYTES_MAX: u64 = 4 << 20;

/// Builds an error message of the form `PATH: WHAT`.
pub fn wrong(path: &Path, what: impl Display) -> String {
    format!("{}: {what}", path.display())
}

/// Builds the error message for a file in the wrong format. `what` names that format, and the
/// message shows how to convert the file with the shell command `command`.
#[must_use]
pub fn convert(path: &Path, what: &str, command: &str) -> String {
    let quoted = path.display().to_string().replace('\'', r"'\''");
    wrong(path, format!("the file is {what}; convert it: {command} '{quoted}' > converted.pem"))
}

/// Reads a whole file of up to 4 MiB.
pub fn bytes(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| wrong(path, error))? as u64 > BYTES_MAX {
        return Err(wrong(
            path,
            "the file is too large for a credential, a key or certificates: the limit is 4 MiB",
        ));
    }
    Ok(bytes)
}

/// Reads a file without its byte order mark and the white space around its text.
pub fn text(path: &Path) -> Result<String, String> {
    let text = String::from_utf8(bytes(path)?).ok().filter(|text| !text.contains('\0'));
    let text =
        text.ok_or_else(|| wrong(path, "the file is UTF-16 or not text: save it as UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

/// Reads a file that holds one bearer credential.
pub fn credential(path: &Path) -> Result<String, String> {
    match text(path)? {
        text if text.is_empty() => Err(wrong(path, "there is no credential in the file")),
        text if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) => Ok(text),
        _ => Err(wrong(path, "the credential in the file must be one line of visible ASCII")),
    }
}

/// Reads a secret that the user has made, and refuses a weak one. A short secret is probably a
/// password, which could be guessed from the fast hash that the service stores.
pub fn secret(path: &Path) -> Result<String, String> {
    let why = match credential(path)? {
        text if text.starts_with("lhk_") => "the file contains a cluster key, not a credential",
        text if text.len() < 32 || text.contains(' ') => {
            "the secret in the file must have 32 or more random characters and no spaces"
        }
        text => return Ok(text),
    };
    Err(wrong(path, format!("{why}: `leasehold generate credential` creates a valid credential")))
}

/// Durably writes a new file that only its owner can read. Fails if the file exists.
pub fn create_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{}", text.trim_end())
        .and_then(|()| file.sync_all())
        .and_then(|()| crate::durable::sync_parent(path))
        .inspect_err(|_| drop(std::fs::remove_file(path)))
}
