//! The checks of `fence status` for PostgreSQL: finds settings and privileges that weaken the
//! fence.
//!
//! The fence is the *kit*: the functions in the schema `leasehold`, and the table `leasehold.fence`
//! with the highest token of each resource. It fails if a crash or a failover loses a token, or if
//! a role can change that table without the functions. A *protected* table is a user's table whose
//! writes the kit's triggers check, so it also fails if those triggers do not fire.
//!
//! Each constant is a query on the system catalog, and the functions turn its rows into findings.

use super::connect::{is_true, rows};
use super::frozen;
use super::integrity::{self, Defect};
use super::protected::{self, Protected};
use super::scripts::VERSION;
use crate::error::Error;
use crate::report::{Finding, Severity};
use tokio_postgres::Client;

const SETTINGS: &str = "SELECT name, setting FROM pg_catalog.pg_settings WHERE name IN \
     ('fsync', 'full_page_writes', 'synchronous_commit', 'session_replication_role')";

/// Roles with a privilege that lets them change the kit's tables directly. The columns are the
/// table, the quoted role, and the SQL that revokes the privileges. TRIGGER counts too, because a
/// trigger on these tables would run with the rights of the kit's owner.
///
/// A column privilege that another role has passed on survives the owner's REVOKE on the table. So
/// for such a privilege, the SQL first grants the same column privilege to the role that passed it
/// on, and revokes it with CASCADE.
const WRITERS: &str = "SELECT o.place, o.role, \
     coalesce(string_agg(DISTINCT o.handed, '; ') || '; ', '') \
     || pg_catalog.format('REVOKE ALL ON leasehold.%s FROM %s CASCADE', o.place, o.role) \
     FROM (SELECT c.relname AS place, CASE a.grantee WHEN 0 THEN 'PUBLIC' \
     ELSE pg_catalog.quote_ident(pg_catalog.pg_get_userbyid(a.grantee)) END AS role, \
     CASE WHEN a.part IS NOT NULL AND a.grantor <> c.relowner THEN pg_catalog.format( \
     'GRANT %1$s (%2$I) ON leasehold.%3$s TO %4$I WITH GRANT OPTION; \
     REVOKE %1$s (%2$I) ON leasehold.%3$s FROM %4$I CASCADE', a.privilege_type, a.part, c.relname, \
     pg_catalog.pg_get_userbyid(a.grantor)) END AS handed \
     FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace, \
     LATERAL (SELECT NULL, e.* FROM pg_catalog.aclexplode(c.relacl) AS e \
     UNION SELECT t.attname, e.* FROM pg_catalog.pg_attribute AS t, \
     pg_catalog.aclexplode(t.attacl) AS e WHERE t.attrelid = c.oid AND NOT t.attisdropped) \
     AS a (part, grantor, grantee, privilege_type, is_grantable) \
     WHERE n.nspname = 'leasehold' AND c.relname IN ('fence', 'kit') AND a.grantee <> c.relowner \
     AND a.privilege_type IN \
     ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'REFERENCES', 'TRIGGER')) AS o \
     GROUP BY o.place, o.role ORDER BY 1, 2";

/// Login roles that can change tokens because they are members of the table's owner or of
/// `pg_write_all_data`. The columns are the role and the role that it is a member of, both quoted.
const WRITERS_BY_MEMBERSHIP: &str = "SELECT pg_catalog.quote_ident(r.rolname), \
     pg_catalog.quote_ident(g.rolname) \
     FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace \
     JOIN pg_catalog.pg_roles AS g ON g.rolname = 'pg_write_all_data' \
     OR g.oid = c.relowner \
     JOIN pg_catalog.pg_roles AS r ON r.rolcanlogin AND NOT r.rolsuper AND r.oid NOT IN (g.oid, c.relowner) \
     WHERE n.nspname = 'leasehold' AND c.relname = 'fence' \
     AND pg_catalog.pg_has_role(r.oid, g.oid, 'MEMBER') ORDER BY 1, 2";

/// Whether the connected role owns `leasehold.fence`, and is no superuser.
const OWNS: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_class AS c \
     JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace \
     JOIN pg_catalog.pg_roles AS r ON r.oid = c.relowner AND NOT r.rolsuper \
     WHERE n.nspname = 'leasehold' AND c.relname = 'fence' AND r.rolname = current_user)";

/// The quoted roles that can create objects in the kit's schema, such as an overload that would be
/// called instead of one of the kit's functions.
const SCHEMA_CREATORS: &str = "SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' \
     ELSE pg_catalog.quote_ident(pg_catalog.pg_get_userbyid(a.grantee)) END \
     FROM pg_catalog.pg_namespace AS n, pg_catalog.aclexplode(n.nspacl) AS a \
     WHERE n.nspname = 'leasehold' AND a.privilege_type = 'CREATE' \
     AND a.grantee <> n.nspowner ORDER BY 1";

/// The objects in the kit's schema that do not belong to the schema's owner, each with its owner.
const FOREIGN: &str = "SELECT o.what, pg_catalog.pg_get_userbyid(o.owner) \
     FROM pg_catalog.pg_namespace AS n, LATERAL (\
     SELECT 'the relation ' || c.oid::regclass::text, c.relowner \
     FROM pg_catalog.pg_class AS c WHERE c.relnamespace = n.oid AND c.relkind <> 'i' \
     UNION ALL SELECT 'the function ' || p.oid::regprocedure::text, p.proowner \
     FROM pg_catalog.pg_proc AS p WHERE p.pronamespace = n.oid \
     UNION ALL SELECT 'the type ' || t.oid::regtype::text, t.typowner \
     FROM pg_catalog.pg_type AS t WHERE t.typnamespace = n.oid AND t.typrelid = 0 \
     AND t.typelem = 0) AS o (what, owner) \
     WHERE n.nspname = 'leasehold' AND o.owner <> n.nspowner ORDER BY 1";

/// Protected tables with inheritance children that the triggers do not cover. The columns are the
/// table, those children, and whether the table is protected with a resource column (a column that
/// names each row's lock). With such a column, every child counts. Without one, only the children
/// that are not protected themselves count.
const INHERITED: &str = "SELECT c.oid::regclass::text, \
     string_agg(DISTINCT i.inhrelid::regclass::text, ', '), bool_or(p.proname = 'misplaced') \
     FROM pg_catalog.pg_trigger AS t JOIN pg_catalog.pg_class AS c ON c.oid = t.tgrelid \
     JOIN pg_catalog.pg_inherits AS i ON i.inhparent = c.oid \
     JOIN pg_catalog.pg_proc AS p ON p.oid = t.tgfoid \
     JOIN pg_catalog.pg_namespace AS n ON n.oid = p.pronamespace \
     WHERE n.nspname = 'leasehold' AND c.relkind = 'r' AND (p.proname = 'misplaced' \
     OR (p.proname = 'fenced' AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger AS own \
     WHERE own.tgrelid = i.inhrelid AND own.tgfoid = p.oid))) \
     GROUP BY c.oid ORDER BY 1";

/// Whether `leasehold.fence` is unlogged, so that a crash would empty it.
const UNLOGGED: &str = "SELECT c.relpersistence <> 'p' FROM pg_catalog.pg_class AS c \
     JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace \
     WHERE n.nspname = 'leasehold' AND c.relname = 'fence'";

/// Whether `leasehold.fence` lacks the trigger `keep`, which refuses the deletion of tokens, or
/// that trigger is not set to fire always.
const LACKS_KEEP_TRIGGER: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_class AS c \
     JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace WHERE n.nspname = 'leasehold' \
     AND c.relname = 'fence' AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger AS t \
     WHERE t.tgrelid = c.oid AND t.tgname = 'keep' AND t.tgenabled = 'A'))";

/// Roles whose sessions in this database start with `session_replication_role = replica`, which
/// turns triggers off.
const REPLICAS: &str = "SELECT DISTINCT coalesce(r.rolname, 'every role') \
     FROM pg_catalog.pg_db_role_setting AS s LEFT JOIN pg_catalog.pg_roles AS r ON r.oid = s.setrole \
     WHERE s.setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database \
     WHERE datname = current_database())) \
     AND 'session_replication_role=replica' ILIKE ANY (s.setconfig) ORDER BY 1";

/// Whether the server has privileges on settings (PostgreSQL 15), which [`MAY_REPLICATE`] reads.
const HAS_PARAMETERS: &str = "SELECT to_regclass('pg_catalog.pg_parameter_acl') IS NOT NULL";

/// Non-superusers that may set `session_replication_role`. Needs PostgreSQL 15.
const MAY_REPLICATE: &str = "SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' \
     ELSE pg_catalog.pg_get_userbyid(a.grantee) END \
     FROM pg_catalog.pg_parameter_acl AS p, pg_catalog.aclexplode(p.paracl) AS a \
     WHERE p.parname = 'session_replication_role' AND a.privilege_type = 'SET' \
     AND a.grantee NOT IN (SELECT oid FROM pg_catalog.pg_roles WHERE rolsuper) ORDER BY 1";

const IS_SUPERUSER: &str = "SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user";

/// Whether there are replicas and no commit waits for them.
const REPLICATES_ASYNCHRONOUSLY: &str = "SELECT count(*) > 0 \
     AND current_setting('synchronous_standby_names') = '' FROM pg_catalog.pg_stat_replication";

/// Whether this role's commits do not wait for the synchronous standbys. The kit does not correct
/// that, because it changes `synchronous_commit` only if it is `off`.
const SKIPS_STANDBYS: &str = "SELECT current_setting('synchronous_standby_names') <> '' \
     AND current_setting('synchronous_commit') = 'local'";

/// Runs all checks, as far as the connected role can see. `version` is that of the installed kit,
/// if there is one.
pub(super) async fn of(
    client: &Client,
    version: Option<i64>,
    protected: &[Protected],
) -> Result<Vec<Finding>, Error> {
    let mut found = Vec::new();
    for row in rows(client, SETTINGS).await? {
        if let [Some(name), Some(setting)] = row.as_slice() {
            found.extend(of_a_setting(name, setting));
        }
    }
    if is_true(client, REPLICATES_ASYNCHRONOUSLY).await? {
        found.push(Finding::new(
            Severity::Warning,
            "async_replica",
            "replication is asynchronous: there are replicas, and no commit waits for them",
            "after a failover the new primary may not know the highest tokens: set \
             synchronous_standby_names, or have each holder call leasehold.seal again after a \
             failover, before any write",
        ));
    }
    if is_true(client, SKIPS_STANDBYS).await? {
        found.push(Finding::new(
            Severity::Warning,
            "async_replica",
            "synchronous_commit is local, so no commit waits for the standbys in \
             synchronous_standby_names",
            "set synchronous_commit = on, or a failover can lose the highest tokens",
        ));
    }
    if is_true(client, IS_SUPERUSER).await? {
        found.push(Finding::new(
            Severity::Note,
            "superuser",
            "the connected database role is a superuser, so it can bypass any fence",
            "test with the role of the application: GRANT CREATE ON DATABASE to it for as long as \
             the test runs, or test your own statements on your own table with --read and --write",
        ));
    }
    found.extend(of_replicas(client).await?);
    if let Some(version) = version {
        found.extend(of_the_kit(client, version).await?);
    }
    found.extend(frozen::findings(client, version).await?);
    // Check the privileges even if no kit is installed. A removed kit may have left its table of
    // tokens, which the next installation will use.
    found.extend(of_rights(client).await?);
    found.extend(of_members(client).await?);
    found.extend(protected.iter().filter_map(protected::finding));
    if !protected.is_empty() {
        found.extend(rows(client, INHERITED).await?.iter().filter_map(|row| of_children(row)));
    }
    Ok(found)
}

fn of_a_setting(name: &str, setting: &str) -> Option<Finding> {
    let (severity, code, detail, advice) = match (name, setting) {
        ("fsync", "off") => (
            Severity::Warning,
            "fsync_off",
            "fsync is off: a crash of the machine can lose the highest tokens, and other data",
            "set fsync = on",
        ),
        ("full_page_writes", "off") => (
            Severity::Warning,
            "full_page_writes_off",
            "full_page_writes is off: a crash of the machine can corrupt the table that stores \
             the highest tokens (torn pages)",
            "set full_page_writes = on",
        ),
        ("synchronous_commit", "off") => (
            Severity::Warning,
            "synchronous_commit_off",
            "synchronous_commit is off: a crash can lose commits that were acknowledged",
            "Leasehold's fence functions turn synchronous_commit on for their own transactions; \
             statements of your own that record a token need SET LOCAL synchronous_commit = on",
        ),
        ("session_replication_role", "replica") => (
            Severity::Hole,
            "triggers_off",
            "session_replication_role is replica, which turns triggers off: tables that are \
             fenced by triggers (leasehold.protect) are not protected",
            "leave session_replication_role at origin for sessions that write",
        ),
        _ => return None,
    };
    Some(Finding::new(severity, code, detail, advice))
}

/// Roles that can write as a replica, which skips triggers.
async fn of_replicas(client: &Client) -> Result<Vec<Finding>, Error> {
    let mut found = Vec::new();
    let mut add = |row: Vec<Option<String>>, does: &str, advice: &str| {
        let role = row.into_iter().next().flatten().unwrap_or_default();
        let detail = format!(
            "{role} {does}, which turns triggers off: tables that are fenced by triggers \
             (leasehold.protect) are not protected from such sessions"
        );
        found.push(Finding::new(Severity::Warning, "replica_role", detail, advice));
    };
    for row in rows(client, REPLICAS).await? {
        let does = "begins its sessions with session_replication_role = replica";
        add(row, does, "ALTER ROLE or ALTER DATABASE ... RESET session_replication_role");
    }
    if is_true(client, HAS_PARAMETERS).await? {
        for row in rows(client, MAY_REPLICATE).await? {
            let does = "may set session_replication_role = replica";
            add(row, does, "REVOKE SET ON PARAMETER session_replication_role FROM that role");
        }
    }
    Ok(found)
}

/// Finds an outdated kit, and a table of tokens that can lose its rows.
async fn of_the_kit(client: &Client, version: i64) -> Result<Vec<Finding>, Error> {
    let mut found = Vec::new();
    if version < VERSION {
        let detail = format!(
            "version {version} of the fence kit (Leasehold's SQL functions and tables) is \
             installed, but the current version is {VERSION}"
        );
        let advice = "run `leasehold fence install`; sessions may go on while it runs";
        found.push(Finding::new(Severity::Warning, "kit_old", detail, advice));
    }
    if is_true(client, UNLOGGED).await? {
        let detail = "the table leasehold.fence is UNLOGGED: a crash empties it, and the highest \
                      tokens are lost";
        let advice = "ALTER TABLE leasehold.fence SET LOGGED";
        found.push(Finding::new(Severity::Hole, "fence_unlogged", detail, advice));
    }
    if is_true(client, LACKS_KEEP_TRIGGER).await? {
        let detail = "the trigger that prevents the deletion of tokens from the table \
                      leasehold.fence is disabled or missing";
        let advice = "run `leasehold fence install`, which repairs this";
        found.push(Finding::new(Severity::Warning, "fence_forgets", detail, advice));
    }
    Ok(found)
}

/// Finds privileges and objects with which a role can bypass the kit's functions. Where the advice
/// is SQL, it has no other text, so that the user can run it as it is.
async fn of_rights(client: &Client) -> Result<Vec<Finding>, Error> {
    let mut found = Vec::new();
    let mut add = |code, detail: String, advice: String| {
        found.push(Finding::new(Severity::Hole, code, detail, advice));
    };
    for row in rows(client, WRITERS).await? {
        let [Some(table), Some(role), Some(advice)] = row.as_slice() else { continue };
        let detail = format!(
            "the role {role} can change leasehold.{table} directly, without the token checks of \
             Leasehold's fence functions"
        );
        add("fence_writable", detail, advice.clone());
    }
    for row in rows(client, SCHEMA_CREATORS).await? {
        let role = row.into_iter().next().flatten().unwrap_or_default();
        let detail = format!(
            "the role {role} can create functions in the schema leasehold that could be mistaken \
             for Leasehold's fence functions"
        );
        let advice = format!("REVOKE CREATE ON SCHEMA leasehold FROM {role} CASCADE");
        add("schema_open", detail, advice);
    }
    for (what, owner) in pairs(client, FOREIGN).await? {
        let detail =
            format!("{what} belongs to {owner}, but the schema leasehold has a different owner");
        let advice = "check what that object does, and drop it; `leasehold fence install` \
                      recreates what is missing";
        add("schema_foreign", detail, advice.to_owned());
    }
    found.extend(integrity::all(client).await?.iter().map(Defect::finding));
    Ok(found)
}

/// Finds roles that can change tokens through a membership or as the table's owner. That may be
/// intended, so these findings do not count as faults.
async fn of_members(client: &Client) -> Result<Vec<Finding>, Error> {
    let mut found = Vec::new();
    for (role, through) in pairs(client, WRITERS_BY_MEMBERSHIP).await? {
        let detail = format!(
            "the role {role} can change leasehold.fence as a member of {through}, and so can \
             bypass the fence"
        );
        let advice =
            format!("REVOKE {through} FROM {role}, or from the role through which it is inherited");
        found.push(Finding::new(Severity::Warning, "fence_reachable", detail, advice));
    }
    if is_true(client, OWNS).await? {
        let detail = "the connected database role owns the table leasehold.fence, so it can \
                      bypass the fence";
        let advice = "give the application another role that has only USAGE on the schema \
                      leasehold";
        found.push(Finding::new(Severity::Note, "fence_owner", detail, advice));
    }
    Ok(found)
}

/// The rows of a two-column query.
async fn pairs(client: &Client, sql: &str) -> Result<Vec<(String, String)>, Error> {
    let pair = |row: Vec<Option<String>>| {
        let [one, other] = <[_; 2]>::try_from(row).ok()?;
        Some((one?, other?))
    };
    Ok(rows(client, sql).await?.into_iter().filter_map(pair).collect())
}

/// The finding for one row of [`INHERITED`].
fn of_children(row: &[Option<String>]) -> Option<Finding> {
    let [Some(table), Some(children), Some(column)] = row else { return None };
    let beside =
        format!("direct writes to {children}, and writes to a parent of {table}, are not fenced");
    let (severity, detail, advice) = if column == "t" {
        (
            Severity::Hole,
            format!(
                "{children} inherits from {table}, which is fenced by a resource column, and that \
                 kind of fence covers no child tables: UPDATE and DELETE of {table} are refused, \
                 and {beside}"
            ),
            format!(
                "ALTER TABLE {children} NO INHERIT {table}, or call leasehold.protect without a \
                 resource column"
            ),
        )
    } else {
        let detail = format!("{children} inherits from {table} and is not protected: {beside}");
        (
            Severity::Warning,
            detail,
            "call leasehold.protect for each child table as well".to_owned(),
        )
    };
    Some(Finding::new(severity, "trigger_inherited", detail, advice))
}
