//! Checks the path of the data directory for signs of a quoting mistake, such as an unexpanded `~`
//! or `$VAR`. With such a path, a process would silently create a new, empty directory instead of
//! using its data.

use std::path::Path;

/// Returns an error with advice if the path looks like a mistake. An existing directory always
/// passes, because it may already hold data.
pub fn check(dir: &Path) -> Result<(), String> {
    let text = dir.to_string_lossy();
    let is_quote = |c| matches!(c, '"' | '\'' | '“' | '”');
    let why = match &*text {
        _ if dir.is_dir() => return Ok(()),
        "" => "is empty: give the path of a directory",
        text if text.trim() != text || text.contains(char::is_control) => {
            "has a line break, a control character or a leading or trailing space: remove that \
             character from the path"
        }
        text if text.starts_with(is_quote) || text.ends_with(is_quote) => {
            "has literal quotes: write the path without them"
        }
        text if text.starts_with(['~', '$']) || text.contains("/$") => {
            "has a ~ or a variable that no shell expanded: write the whole path"
        }
        text if text.contains(['\u{feff}', '\u{fffd}']) => {
            "is not plain UTF-8 (it has invalid bytes or a byte order mark): if this path is \
             intended, create the directory first"
        }
        _ => return Ok(()),
    };
    Err(format!("{text:?} {why}"))
}
