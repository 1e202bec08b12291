//! Lists the tables in *trigger mode* for `fence status`, and reports those whose triggers are
//! damaged.
//!
//! `leasehold.protect(table)` puts a table into trigger mode: it adds triggers that refuse every
//! write without a valid fencing token. With a *resource column*, each row names the lock that it
//! belongs to, and only that lock's holder may write the row.

use super::connect::rows;
use super::scripts::{JUDGED, PROTECTED};
use crate::error::Error;
use crate::report::{Finding, Severity};
use serde::Serialize;
use tokio_postgres::Client;

/// A table in trigger mode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Protected {
    /// The quoted table name.
    pub table: String,
    /// The current name of the resource column, if the table has one.
    pub column: Option<String>,
    /// The resource column's former name, if it was renamed and another column has taken that name.
    #[serde(skip)]
    pub misnamed: Option<String>,
    /// Whether each token is accepted for only one transaction.
    pub strict: bool,
    /// Whether all its triggers are present, enabled and unaltered. `None` if they cannot be
    /// inspected, because another session has locked the table exclusively.
    pub enabled: Option<bool>,
    /// The call of `leasehold.protect` that restores the table's protection. It passes all
    /// arguments, because `protect` refuses a call that would drop the column or the strictness.
    pub call: String,
}

impl std::fmt::Display for Protected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let column = self.column.as_ref().map(|column| format!("column {column}"));
        let strict = self.strict.then(|| "strict".to_owned());
        let state = match self.enabled {
            Some(true) => None,
            Some(false) => Some("DISABLED".to_owned()),
            None => Some("locked".to_owned()),
        };
        let how: Vec<String> = [column, strict, state].into_iter().flatten().collect();
        f.write_str(&self.table)?;
        if how.is_empty() { Ok(()) } else { write!(f, " ({})", how.join(", ")) }
    }
}

/// Lists the tables in trigger mode. Reads only the catalog, and calls no installed function.
pub(super) async fn all(client: &Client) -> Result<Vec<Protected>, Error> {
    // `PROTECTED` yields a row `p` for each table, with the name that its resource column had when
    // the table was protected. `JUDGED` adds `judges`, the present name of that column.
    let sql = format!(
        "SELECT p.target::text, coalesce(c.judges, p.resource_column), \
         CASE WHEN c.misnamed THEN p.resource_column END, p.strict, p.enabled, \
         format('SELECT leasehold.protect(%L::pg_catalog.regclass, %L::pg_catalog.name, %s)', \
         p.target, coalesce(c.judges, p.resource_column), p.strict::text) \
         FROM ({PROTECTED}) AS p (target, resource_column, strict, enabled, remade), \
         LATERAL ({JUDGED}) AS c ORDER BY 1"
    );
    let yes = |text: &str| text == "t";
    let tables = rows(client, &sql).await?.into_iter().filter_map(|row| {
        let [table, column, misnamed, strict, enabled, call] = row.try_into().ok()?;
        Some(Protected {
            table: table?,
            column,
            misnamed,
            strict: strict.as_deref().is_some_and(yes),
            enabled: enabled.as_deref().map(yes),
            call: call?,
        })
    });
    Ok(tables.collect())
}

/// The finding for a table whose triggers are damaged or cannot be inspected.
pub(super) fn finding(protected: &Protected) -> Option<Finding> {
    let Protected { table, call, .. } = protected;
    let (severity, code, detail, advice) = match (protected.enabled, &protected.misnamed) {
        (Some(true), _) => return None,
        (None, _) => (
            Severity::Warning,
            "trigger_unseen",
            format!(
                "the table {table} is locked by another database session, so its fence triggers \
                 cannot be checked"
            ),
            "try again when that session has finished".to_owned(),
        ),
        (Some(false), Some(name)) => (
            Severity::Hole,
            "trigger_disabled",
            format!(
                "the rows of {table} are fenced by the column {}, which was renamed, and \
                 another column now has its old name: {name}",
                protected.column.as_deref().unwrap_or_default()
            ),
            format!(
                "run {call} to keep the renamed column, or make the same call with the column \
                 that should name the resource"
            ),
        ),
        (Some(false), None) => (
            Severity::Hole,
            "trigger_disabled",
            format!(
                "a trigger that protects {table} or a partition of it is disabled, missing, or \
                 differs from what leasehold.protect creates"
            ),
            format!("run {call}, or leasehold.unprotect"),
        ),
    };
    Some(Finding::new(severity, code, detail, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_for_a_table_keeps_its_column_and_strictness() {
        let call = "SELECT leasehold.protect('inv'::pg_catalog.regclass, 'resource'::pg_catalog.name, true)";
        let table = Protected {
            table: "inv".to_owned(),
            column: Some("resource".to_owned()),
            misnamed: None,
            strict: true,
            enabled: Some(false),
            call: call.to_owned(),
        };
        assert!(finding(&table).is_some_and(|finding| finding.advice.contains(call)));
        assert_eq!(table.to_string(), "inv (column resource, strict, DISABLED)");
    }
}
