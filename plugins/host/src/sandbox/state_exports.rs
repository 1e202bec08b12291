//! Rewrites a built-in policy so that it exports all its globals and tables. This runs in the child
//! process that compiles the policy.
//!
//! The host reuses the instances of built-in policies, and must reset their globals between calls
//! (`direct/reuse.rs`). But it can reach only what a module exports. The tables are not reset, and
//! are exported so that tests can check that they do not change.

use super::sections::{self, push_number, push_sized};
use wasmparser::{BinaryReader, Result};

/// The prefix of the name of each added export.
pub(super) const PREFIX: &str = "leasehold-state-";

const TABLE_SECTION: u8 = 4;
const GLOBAL_SECTION: u8 = 6;
const EXPORT_SECTION: u8 = 7;
const TABLE_EXPORT: u8 = 1;
const GLOBAL_EXPORT: u8 = 3;

/// Adds the exports to a core module. The module must have no imports, which would shift the
/// indexes. One pass is enough, because the table and global sections come before the export
/// section.
pub(super) fn insert(module: &[u8]) -> Result<Vec<u8>> {
    // The kind and the index of each table and global.
    let mut state = Vec::new();
    sections::rewrite(module, |id, section| {
        match id {
            TABLE_SECTION => state.extend(indexes(section)?.map(|it| (TABLE_EXPORT, it))),
            GLOBAL_SECTION => state.extend(indexes(section)?.map(|it| (GLOBAL_EXPORT, it))),
            EXPORT_SECTION => return with_exports(section, &state),
            _ => {}
        }
        Ok(section.to_vec())
    })
}

/// The indexes of a section's items. A section begins with the number of its items.
fn indexes(section: &[u8]) -> Result<std::ops::Range<usize>> {
    Ok(0..BinaryReader::new(section, 0).read_var_u32()? as usize)
}

fn with_exports(section: &[u8], state: &[(u8, usize)]) -> Result<Vec<u8>> {
    let mut reader = BinaryReader::new(section, 0);
    let mut out = Vec::new();
    push_number(&mut out, reader.read_var_u32()? as usize + state.len());
    out.extend(&section[reader.current_position()..]);
    for (kind, index) in state {
        push_sized(&mut out, format!("{PREFIX}{kind}-{index}").as_bytes());
        out.push(*kind);
        push_number(&mut out, *index);
    }
    Ok(out)
}
