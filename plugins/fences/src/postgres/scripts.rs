//! The scripts of the kit, and the queries in them that the commands run as well.
//!
//! The commands do not trust installed functions, so they cut these queries out of the script.

/// Installs or upgrades the kit.
pub const INSTALL: &str = include_str!("../../postgres/install.sql");
/// Removes the kit, once [`DEFECTS`] stands in the place of [`GAP`].
const REMOVE: &str = include_str!("../../postgres/remove.template.sql");
const GAP: &str = "{the query of install.sql, which `leasehold fence remove --print` puts here}";
/// The version that [`INSTALL`] installs.
pub const VERSION: i64 = 4;

/// Foreign and missing objects: description, repair statement, whether installing repairs it, and
/// whether it is missing. Needs a pinned search path.
pub(super) const DEFECTS: &str = between(
    INSTALL,
    "-- Begin: what the kit has not made, and what it has made and is gone.",
    "-- End.",
);

/// The rows of `leasehold.protected`. Needs a pinned search path.
pub(super) const PROTECTED: &str =
    between(INSTALL, "-- Begin: the tables in trigger mode.", "-- End.");

/// The resource column of `p.target`, even after a rename, and whether another column now has its
/// former name.
pub(super) const JUDGED: &str =
    between(INSTALL, "-- Begin: the column by which the rows of a table are judged.", "-- End.");

/// The SQL that removes the kit.
#[must_use]
pub fn remove_script() -> String {
    REMOVE.replacen(GAP, DEFECTS.trim(), 1)
}

/// The text between two markers. A missing marker fails the build.
const fn between(script: &'static str, begin: &str, end: &str) -> &'static str {
    let (_, after) = script.split_at(find(script, begin) + begin.len());
    let (text, _) = after.split_at(find(after, end));
    text
}

const fn find(text: &str, what: &str) -> usize {
    let (text, what) = (text.as_bytes(), what.as_bytes());
    let mut at = 0;
    while at + what.len() <= text.len() {
        let mut same = 0;
        while same < what.len() && text[at + same] == what[same] {
            same += 1;
        }
        if same == what.len() {
            return at;
        }
        at += 1;
    }
    panic!("the script has no such line")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_that_of_the_script() {
        assert!(INSTALL.contains(&format!("ours constant integer := {VERSION};")));
        assert!(INSTALL.ends_with("$kit$;\n"), "grants come after it");
    }

    #[test]
    fn both_scripts_know_the_same_things_as_strange() {
        assert!(DEFECTS.trim().starts_with("WITH") && DEFECTS.trim().ends_with("ORDER BY 4, 1"));
        assert!(remove_script().contains(DEFECTS.trim()), "the template has lost its gap");
        assert!(PROTECTED.trim().starts_with("WITH") && PROTECTED.trim().ends_with("whole AS w"));
    }
}
