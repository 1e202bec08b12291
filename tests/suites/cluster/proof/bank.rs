//! Accounts in PostgreSQL, and a ledger of the writes in the order in which they took effect.

use std::sync::Mutex;

use leasehold_harness::leasehold_bin;
use leasehold_harness::postgres::Postgres;
use leasehold_harness::process::{clean_command, text};
use tokio::runtime::Runtime;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::ACCOUNTS;

pub(super) fn resource(account: usize) -> String {
    format!("account/{account}")
}

pub(super) struct Bank {
    /// A paused client has no session, as behind a pool.
    idle: Mutex<Vec<Client>>,
    runtime: Runtime,
    server: Postgres,
    is_fenced: bool,
}

/// What the tables show.
pub(super) struct Audit {
    pub(super) writes: u64,
    /// Writes that the balances lack.
    pub(super) lost: u64,
    /// Writes of a balance that the account has had before.
    pub(super) duplicates: u64,
    /// Writes whose token is not above all before it on that account.
    pub(super) out_of_order: u64,
}

impl std::fmt::Display for Audit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { writes, lost, duplicates, out_of_order } = self;
        write!(
            f,
            "{writes} writes, {lost} lost, {duplicates} duplicate, {out_of_order} out of token order"
        )
    }
}

impl Bank {
    pub(super) fn open(is_fenced: bool) -> Self {
        let (server, runtime) = (Postgres::start(), Runtime::new().expect("a runtime"));
        let mut install = clean_command(leasehold_bin());
        let installed = install.args(["fence", "install", "--postgres", &server.url()]).output();
        let installed = installed.expect("it runs");
        assert!(installed.status.success(), "{}", text(&installed.stderr));
        let bank = Self { idle: Mutex::default(), runtime, server, is_fenced };
        bank.run(&format!(
            "CREATE TABLE account (id int PRIMARY KEY, balance bigint);
             INSERT INTO account SELECT generate_series(0, {ACCOUNTS} - 1), 0;
             CREATE TABLE ledger (place bigserial, account int, token bigint, balance bigint)"
        ));
        bank
    }

    /// `None` if the fence refuses the token.
    pub(super) fn read(&self, account: usize, token: u64) -> Option<u64> {
        if self.is_fenced {
            self.run(&format!("SELECT leasehold.seal('{}', {token})", resource(account)))?;
        }
        Some(self.number(&format!("SELECT balance FROM account WHERE id = {account}")))
    }

    /// Whether it was accepted. The statements are one transaction, so the row lock orders the ledger.
    pub(super) fn write(&self, account: usize, token: u64, balance: u64) -> bool {
        let guard = format!("SELECT leasehold.guard('{}', {token});", resource(account));
        let sql = format!(
            "{} UPDATE account SET balance = {balance} WHERE id = {account};
             INSERT INTO ledger (account, token, balance) VALUES ({account}, {token}, {balance})",
            if self.is_fenced { &guard } else { "" }
        );
        self.run(&sql).is_some()
    }

    pub(super) fn audit(&self) -> Audit {
        let writes = self.number("SELECT count(*) FROM ledger");
        Audit {
            writes,
            lost: writes - self.number("SELECT sum(balance) FROM account"),
            duplicates: writes
                - self.number("SELECT count(DISTINCT (account, balance)) FROM ledger"),
            out_of_order: self.number(
                "SELECT count(*) FROM (
                     SELECT token, max(token) OVER (PARTITION BY account ORDER BY place
                         ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS before FROM ledger
                 ) AS writes WHERE token <= before",
            ),
        }
    }

    fn number(&self, sql: &str) -> u64 {
        let number = self.run(sql).into_iter().flatten().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0)?.parse().ok(),
            _ => None,
        });
        number.unwrap_or_else(|| panic!("no number from {sql}"))
    }

    /// `None` for a stale token. Any other error fails the test.
    fn run(&self, sql: &str) -> Option<Vec<SimpleQueryMessage>> {
        let idle = self.idle.lock().expect("no panic").pop();
        let session = idle.unwrap_or_else(|| {
            let connected =
                self.runtime.block_on(tokio_postgres::connect(&self.server.url(), NoTls));
            let (session, connection) = connected.expect("it listens");
            self.runtime.spawn(connection);
            session
        });
        let result = self.runtime.block_on(session.simple_query(sql));
        self.idle.lock().expect("no panic").push(session);
        let check = |error: &tokio_postgres::Error| {
            let detail = error.as_db_error().and_then(|it| it.detail()).unwrap_or_default();
            assert!(detail.contains("stale_token"), "{sql}: {error:?}");
        };
        result.inspect_err(check).ok()
    }
}
