//! The checks of `fence status` for lock holders that freeze inside a transaction.
//!
//! The fence's function `leasehold.guard` locks the resource's row in `leasehold.fence` until its
//! transaction ends. If the client freezes before it commits, every later holder of that resource
//! is blocked, until `idle_in_transaction_session_timeout` ends the frozen session. This module
//! finds roles that have no such timeout, and sessions that seem to be frozen at the moment.

use super::connect::{rows, value};
use crate::error::Error;
use crate::report::{Finding, Severity};
use tokio_postgres::Client;

/// The first version of the fence's SQL functions (the *kit*) that sets the timeout itself.
const LIMITS_SINCE: i64 = 3;

/// Lists the login roles that have no idle timeout in this database. If the kit is installed, only
/// the roles that may use it count.
///
/// A role's timeout is its most specific `ALTER ROLE` or `ALTER DATABASE` setting, or else the
/// server's default. We read that default from our own session. If our own role has a setting, it
/// hides the default, and we assume that the default is no timeout.
const UNLIMITED: &str = "WITH setting AS (\
     SELECT s.setrole, s.setdatabase, split_part(c, '=', 2) AS value \
     FROM pg_db_role_setting AS s, unnest(s.setconfig) AS c \
     WHERE split_part(c, '=', 1) = 'idle_in_transaction_session_timeout' \
     AND s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))) \
     SELECT string_agg(quote_ident(r.rolname), ', ' ORDER BY r.rolname) FROM pg_roles AS r \
     WHERE r.rolcanlogin AND has_database_privilege(r.oid, current_database(), 'CONNECT') \
     AND has_schema_privilege(r.oid, to_regnamespace('leasehold')::oid, 'USAGE') IS NOT FALSE \
     AND coalesce((SELECT s.value FROM setting AS s WHERE s.setrole IN (0, r.oid) \
     ORDER BY s.setrole DESC, s.setdatabase DESC LIMIT 1), \
     (SELECT reset_val FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout' \
     AND NOT EXISTS (SELECT FROM setting WHERE pg_get_userbyid(setrole) = session_user)), \
     '0') !~ '[1-9]'";

/// Sessions that have written to `leasehold.fence` in their open transaction, and have waited for
/// their client in the same state for more than 3 s. The columns are the process id, the role, the
/// state, the seconds in that state, and the number of sessions that it blocks. Seeing the sessions
/// of other roles needs `pg_read_all_stats`.
const STALLED: &str = "SELECT a.pid, quote_ident(a.usename), a.state, \
     floor(extract(epoch FROM now() - a.state_change)), \
     (SELECT count(*) FROM pg_locks AS w WHERE NOT w.granted AND a.pid = ANY (pg_blocking_pids(w.pid))) \
     FROM pg_stat_activity AS a JOIN pg_locks AS l ON l.pid = a.pid \
     JOIN pg_class AS c ON c.oid = l.relation JOIN pg_namespace AS n ON n.oid = c.relnamespace \
     WHERE a.datname = current_database() AND n.nspname = 'leasehold' AND c.relname = 'fence' \
     AND l.mode = 'RowExclusiveLock' AND l.granted AND a.wait_event_type = 'Client' \
     AND a.state_change < now() - interval '3 seconds' ORDER BY a.state_change LIMIT 20";

/// Warns of the roles that could block later holders indefinitely, and of the sessions that are
/// stalled at the moment. `version` is that of the installed kit, if there is one.
pub(super) async fn findings(client: &Client, version: Option<i64>) -> Result<Vec<Finding>, Error> {
    let mut found = Vec::new();
    if version.is_none_or(|version| version < LIMITS_SINCE)
        && let Some(roles) = value(client, UNLIMITED).await?
    {
        let detail = format!(
            "a lock holder that freezes inside its transaction blocks all later holders: no \
             idle_in_transaction_session_timeout was found for {roles}"
        );
        let advice = "run `leasehold fence install`: the current version of leasehold.guard sets \
                      that timeout; for SQL that does not call Leasehold's fence functions, ALTER \
                      ROLE name SET idle_in_transaction_session_timeout = '30s'";
        found.push(Finding::new(Severity::Warning, "idle_unlimited", detail, advice));
    }
    found.extend(rows(client, STALLED).await?.iter().filter_map(|row| stalled(row)));
    Ok(found)
}

fn stalled(row: &[Option<String>]) -> Option<Finding> {
    let [Some(pid), Some(role), Some(state), Some(seconds), Some(blocked)] = row else {
        return None;
    };
    let detail = format!(
        "backend {pid} of {role} holds a row lock in the table leasehold.fence and waits for its \
         client ({state} for {seconds} s); sessions blocked: {blocked}"
    );
    let advice = format!("if that client is frozen: SELECT pg_terminate_backend({pid})");
    Some(Finding::new(Severity::Warning, "holder_stalled", detail, advice))
}
