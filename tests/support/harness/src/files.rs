//! The files of a data directory in memory, to harm them and to put them back.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;

const LOG: &str = "log.wal";
/// Where the first frame of the log begins.
const RING: usize = 16 << 10;
/// The tag, checksum and length of a frame.
const HEAD: usize = 16;

/// Contents by name.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Files(pub BTreeMap<String, Vec<u8>>);

impl std::fmt::Debug for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.0.iter().map(|(name, bytes)| (name, bytes.len()))).finish()
    }
}

impl Files {
    /// Reads the files directly in `dir`.
    pub fn read(dir: &Path) -> Self {
        let entries = fs::read_dir(dir).expect("the directory is there");
        let files = entries.map(|entry| entry.expect("it can be listed").path());
        let named = files.filter(|path| path.is_file()).map(|path| {
            let name = path.file_name().expect("a file").to_string_lossy().into_owned();
            (name, fs::read(path).expect("it can be read"))
        });
        Self(named.collect())
    }

    /// Makes `dir` hold these files and nothing else.
    pub fn put(&self, dir: &Path) {
        if dir.exists() {
            fs::remove_dir_all(dir).expect("the directory can be removed");
        }
        fs::create_dir(dir).expect("the directory can be made");
        for (name, bytes) in &self.0 {
            fs::write(dir.join(name), bytes).expect("the file can be written");
        }
    }

    /// The bytes of a file.
    #[track_caller]
    pub fn file(&mut self, name: &str) -> &mut Vec<u8> {
        self.0.get_mut(name).unwrap_or_else(|| panic!("there is no {name}"))
    }

    /// Takes one file from `others`, or its absence.
    pub fn take(&mut self, name: &str, others: &Self) {
        self.0.remove(name);
        self.0.extend(others.0.get_key_value(name).map(|(name, it)| (name.clone(), it.clone())));
    }

    /// Where the frames of the log are in its file, oldest first.
    pub fn frames(&self) -> Vec<Range<usize>> {
        let log = &self.0[LOG];
        // The header begins with the salt of the tags, as a varint.
        let salt = &log[HEAD..=HEAD + log[HEAD..].iter().take_while(|it| **it > 127).count()];
        let salt = salt.iter().rev().fold(0, |salt, byte| salt << 7 | u64::from(byte & 127));
        let word = |at: usize| u64::from_le_bytes(*log[at..].first_chunk().expect("in the file"));
        let heads = (RING..log.len() - HEAD).step_by(8).map(|at| (word(at) ^ salt, at));
        let heads: BTreeMap<_, _> = heads.filter(|(position, _)| *position < 1 << 32).collect();
        heads.into_values().map(|at| at..at + HEAD + (word(at + 8) >> 32) as usize).collect()
    }

    /// Flips a bit in the newest mention of `text` in the log.
    #[track_caller]
    pub fn flip_in_log(&mut self, text: &str) {
        let log = self.file(LOG);
        let at = log.windows(text.len()).rposition(|bytes| bytes == text.as_bytes());
        log[at.expect("it is in the log")] ^= 1;
    }
}
