//! The PostgreSQL connection of one simulated lock holder in `fence test`.
//!
//! A holder *seals* (records its token), reads a counter, and writes it. A [`Script`] has the SQL
//! for each of these three parts. This module runs that SQL in the right transactions, and
//! classifies the server's answer:
//!
//! - A serialisation failure or a deadlock means that the holder should retry.
//! - An error of Leasehold's SQL functions (SQLSTATE `LH...`), or one that the user has listed,
//!   means that the fence refused the token.
//! - In a seal or a write, a statement that finds no row or returns false is a refusal too. That is
//!   how `UPDATE ... WHERE last_token <= :token` refuses.
//! - Any other error is passed on to the caller.

use super::connect::{Database, failure};
use super::statement::Statement;
use crate::error::Error;
use crate::isolation::Isolation;
use crate::races::store::{Holder, Session, StepResult};
use std::sync::Arc;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

/// Which statements share a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transactions {
    /// Seal, read and write each have one transaction.
    Parts,
    /// There are no explicit transactions: each statement commits by itself.
    Statements,
    /// Seal, read and write share one transaction.
    Whole,
}

/// What a holder does, in SQL.
#[derive(Debug, Clone)]
pub(crate) struct Script {
    pub(crate) seal: Vec<Statement>,
    pub(crate) read: Vec<Statement>,
    pub(crate) write: Vec<Statement>,
    pub(crate) transactions: Transactions,
    /// The user's SQLSTATEs that mean a refusal.
    pub(crate) refusals: Vec<String>,
    /// Whether these are the user's statements, which use the role's search path.
    pub(crate) own: bool,
}

impl Script {
    /// The steps of a write. The commit counts, since a holder can pause just before it.
    pub(crate) fn steps(&self) -> usize {
        self.write.len() + usize::from(self.transactions != Transactions::Statements)
    }
}

#[derive(Debug)]
pub(crate) struct Connection {
    client: Client,
    script: Arc<Script>,
    /// The backend's process id.
    number: i32,
    /// Whether a transaction is open.
    open: bool,
}

impl Connection {
    pub(crate) async fn open(
        database: &Database,
        script: &Arc<Script>,
        isolation: Isolation,
    ) -> Result<Self, Error> {
        let client = database.session().await?;
        let level = isolation.name();
        let set = format!("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL {level}");
        client.batch_execute(&set).await.map_err(|error| failure(&error))?;
        let number = super::connect::value(&client, "SELECT pg_backend_pid()").await?;
        let number = number.and_then(|number| number.parse().ok()).unwrap_or_default();
        if script.own {
            super::connect::reset_search_path(&client).await?;
        }
        Ok(Self { client, script: script.clone(), number, open: false })
    }

    /// Runs `filled`, which is `statement` with its parameters filled in, and returns the first
    /// column of its first row. `what` names the step in error messages. If `of_rows` is set,
    /// finding no row or returning false counts as a refusal.
    async fn run(
        &self,
        what: &str,
        statement: &Statement,
        filled: &str,
        of_rows: bool,
    ) -> Result<StepResult<Option<String>>, Error> {
        match self.client.simple_query(filled).await {
            Ok(messages) => Ok(judge(&messages, of_rows)),
            Err(error) => {
                self.refusal(&error).ok_or_else(|| statement.explain(failure(&error)).during(what))
            }
        }
    }

    /// Recognises the errors that a race expects: refusals and retries.
    fn refusal(&self, error: &tokio_postgres::Error) -> Option<StepResult<Option<String>>> {
        let code = error.code()?;
        if *code == SqlState::T_R_SERIALIZATION_FAILURE || *code == SqlState::T_R_DEADLOCK_DETECTED
        {
            return Some(StepResult::Again);
        }
        let ours = code.code().starts_with("LH");
        let theirs = self.script.refusals.iter().any(|refusal| refusal == code.code());
        (ours || theirs).then(|| StepResult::Refused(failure(error).to_string()))
    }

    async fn begin(&mut self) -> Result<(), Error> {
        self.open = true;
        self.client.batch_execute("BEGIN").await.map_err(|error| failure(&error))
    }

    async fn commit(&mut self) -> Result<StepResult<()>, Error> {
        self.open = false;
        // COMMIT of a failed transaction rolls back without an error.
        match self.client.batch_execute("COMMIT").await {
            Ok(()) => Ok(StepResult::Done(())),
            Err(error) => {
                let refusal = self.refusal(&error).map(|answer| answer.map(drop));
                refusal.ok_or_else(|| failure(&error).during("COMMIT"))
            }
        }
    }

    /// Runs the statements of a seal or a read, and returns the last value that one of them
    /// returned. With `judged`, a statement that finds no row or returns false counts as a refusal.
    async fn part(
        &mut self,
        what: &str,
        statements: &[Statement],
        holder: Holder<'_>,
        judged: bool,
    ) -> Result<StepResult<Option<String>>, Error> {
        let whole = self.script.transactions == Transactions::Whole;
        // Whether this seal or read needs a transaction of its own. A single statement is one
        // already.
        let own = self.script.transactions == Transactions::Parts && statements.len() > 1;
        if (own || whole) && !self.open {
            self.begin().await?;
        }
        let mut last = None;
        for statement in statements {
            let of_rows = judged && statement.of_rows();
            match self.run(what, statement, &statement.fill(holder, 0), of_rows).await? {
                StepResult::Done(value) => last = value.or(last),
                other => return Ok(other),
            }
        }
        let ended = if own { self.commit().await? } else { StepResult::Done(()) };
        Ok(ended.map(|()| last))
    }
}

/// Extracts the first value of a statement's result. `of_rows` says that the statement must find or
/// change a row. Then no row, or a single `false`, is a refusal.
fn judge(messages: &[SimpleQueryMessage], of_rows: bool) -> StepResult<Option<String>> {
    let mut first = None;
    let mut rows = 0;
    let mut alone = false;
    for message in messages {
        match message {
            SimpleQueryMessage::Row(row) if first.is_none() => {
                alone = row.len() == 1;
                first = row.try_get(0).ok().flatten().map(str::to_owned);
            }
            SimpleQueryMessage::CommandComplete(number) => rows += number,
            _ => {}
        }
    }
    if of_rows && rows == 0 {
        return StepResult::Refused("no row was changed or found".to_owned());
    }
    if of_rows && rows == 1 && alone && first.as_deref() == Some("f") {
        return StepResult::Refused("the SQL statement returned false".to_owned());
    }
    StepResult::Done(first)
}

impl Session for Connection {
    async fn seal(&mut self, holder: Holder<'_>) -> Result<StepResult<()>, Error> {
        let script = self.script.clone();
        if script.seal.is_empty() {
            return Ok(StepResult::Done(()));
        }
        Ok(self.part("seal", &script.seal, holder, true).await?.map(drop))
    }

    async fn read(&mut self, holder: Holder<'_>) -> Result<StepResult<i64>, Error> {
        let script = self.script.clone();
        Ok(match self.part("read", &script.read, holder, false).await? {
            StepResult::Done(value) => StepResult::Done(whole_number(value.as_deref())?),
            StepResult::Refused(why) => StepResult::Refused(why),
            StepResult::Again => StepResult::Again,
        })
    }

    fn steps(&self) -> usize {
        self.script.steps()
    }

    async fn step(
        &mut self,
        number: usize,
        holder: Holder<'_>,
        value: i64,
    ) -> Result<StepResult<()>, Error> {
        let script = self.script.clone();
        // The step after the last statement is the commit.
        let Some(statement) = script.write.get(number) else { return self.commit().await };
        if script.transactions == Transactions::Parts && number == 0 {
            self.begin().await?;
        }
        let what = format!("write, statement {}", number + 1);
        let sql = statement.fill(holder, value);
        Ok(self.run(&what, statement, &sql, statement.of_rows()).await?.map(drop))
    }

    async fn abandon(&mut self) -> Result<(), Error> {
        if !std::mem::take(&mut self.open) {
            return Ok(());
        }
        self.client.batch_execute("ROLLBACK").await.map_err(|error| failure(&error))
    }

    async fn hold(&mut self, holder: Holder<'_>, value: i64, wholly: bool) -> Result<bool, Error> {
        let script = self.script.clone();
        let from = if wholly { 0 } else { script.write.len().saturating_sub(1) };
        self.begin().await?;
        for statement in script.write.iter().skip(from) {
            let done = self.client.simple_query(&statement.fill(holder, value)).await;
            let held = done.is_ok_and(|reply| {
                matches!(judge(&reply, statement.of_rows()), StepResult::Done(_))
            });
            if !held {
                self.abandon().await?;
                // The last statement may fail without the earlier ones, which can supply the token.
                // So try again with the whole write.
                return if wholly {
                    Ok(false)
                } else {
                    Box::pin(self.hold(holder, value, true)).await
                };
            }
        }
        Ok(true)
    }

    fn number(&self) -> Option<i32> {
        Some(self.number)
    }

    async fn waits(&mut self, number: i32) -> Result<bool, Error> {
        let sql =
            format!("SELECT EXISTS (SELECT FROM pg_locks WHERE pid = {number} AND NOT granted)");
        Ok(super::connect::value_in_session(&self.client, &sql).await?.as_deref() == Some("t"))
    }
}

/// Parses the counter that a read has returned.
fn whole_number(value: Option<&str>) -> Result<i64, Error> {
    let value = value.ok_or_else(|| {
        Error::Usage(
            "the fence test's read statement (--read) found no row, or returned NULL: --setup \
             must create the test's counter with the value 0"
                .to_owned(),
        )
    })?;
    value.parse().map_err(|_| {
        Error::Usage(format!(
            "the fence test's read statement (--read) returned {value:?}, but must return a whole \
             number: the counter that --setup sets to 0 and --write updates"
        ))
    })
}
