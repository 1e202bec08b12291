//! The Redis connection of one simulated lock holder in `fence test`.
//!
//! A holder *seals* (records its token), reads a counter, and writes it. A [`Script`] has the
//! commands for each of these three parts. This module runs them, and decides from each reply
//! whether the fence has refused the token.

use super::command::Command;
use super::connect::{describe, failure, text};
use crate::error::Error;
use crate::races::store::{Holder, Session, StepResult};
use ::redis::aio::MultiplexedConnection;
use ::redis::{RedisError, Value};
use std::sync::Arc;

/// The error codes with which Leasehold's function library refuses a call.
const REFUSALS: [&str; 5] =
    ["STALETOKEN", "TOKENUSED", "TOKENREQUIRED", "INVALIDREQUEST", "SHAREDTOKEN"];

/// What a holder does, in commands.
#[derive(Debug, Clone)]
pub(crate) struct Script {
    pub(crate) seal: Vec<Command>,
    pub(crate) read: Vec<Command>,
    pub(crate) write: Vec<Command>,
    /// The user's error codes or replies that mean a refusal.
    pub(crate) refusals: Vec<String>,
}

pub(crate) struct Connection {
    pub(crate) connection: MultiplexedConnection,
    pub(crate) script: Arc<Script>,
}

impl Connection {
    /// Runs one command. `what` names the step in error messages. `judged` is set for the commands
    /// of a write, where a reply such as null counts as a refusal too.
    async fn run(
        &mut self,
        what: &str,
        command: &Command,
        holder: Holder<'_>,
        value: i64,
        judged: bool,
    ) -> Result<StepResult<Value>, Error> {
        let command = command.fill(holder, value);
        match command.query_async::<Value>(&mut self.connection).await {
            Ok(answer) => Ok(self.judge(answer, judged)),
            Err(error) if self.refuses(error.code()) => Ok(StepResult::Refused(describe(&error))),
            Err(error) => Err(failure(&error).during(what)),
        }
    }

    /// Whether an error code means that the fence has refused the token.
    fn refuses(&self, code: Option<&str>) -> bool {
        code.is_some_and(|code| {
            REFUSALS.contains(&code) || self.script.refusals.iter().any(|word| word == code)
        })
    }

    /// Classifies a reply that is not itself an error. `judged` is set for the commands of a write.
    /// For those, null, false and the replies that the user has listed count as refusals too.
    fn judge(&self, answer: Value, judged: bool) -> StepResult<Value> {
        let says = text(&answer);
        let theirs = says.is_some_and(|says| self.script.refusals.contains(&says));
        let nothing = matches!(answer, Value::Nil | Value::Boolean(false));
        if judged && (nothing || theirs) {
            return StepResult::Refused(
                "Redis answered the write command with nil, false or a word given with --refusal, \
                 which the test counts as a refusal"
                    .to_owned(),
            );
        }
        // In a `MULTI` transaction, a refusal is one of the replies in the array that `EXEC`
        // returns.
        if let Value::Array(answers) = &answer {
            for one in answers {
                if let Value::ServerError(error) = one
                    && self.refuses(Some(error.code()))
                {
                    return StepResult::Refused(describe(&RedisError::from(error.clone())));
                }
            }
        }
        StepResult::Done(answer)
    }
}

impl Session for Connection {
    async fn seal(&mut self, holder: Holder<'_>) -> Result<StepResult<()>, Error> {
        let script = self.script.clone();
        for command in &script.seal {
            // The first seal of a resource returns null, so null must not count as a refusal here.
            match self.run("seal", command, holder, 0, false).await? {
                StepResult::Done(_) => {}
                StepResult::Refused(why) => return Ok(StepResult::Refused(why)),
                StepResult::Again => return Ok(StepResult::Again),
            }
        }
        Ok(StepResult::Done(()))
    }

    async fn read(&mut self, holder: Holder<'_>) -> Result<StepResult<i64>, Error> {
        let script = self.script.clone();
        let mut last = None;
        for command in &script.read {
            match self.run("read", command, holder, 0, false).await? {
                StepResult::Done(value) => last = text(&value).or(last),
                StepResult::Refused(why) => return Ok(StepResult::Refused(why)),
                StepResult::Again => return Ok(StepResult::Again),
            }
        }
        let last = last.ok_or_else(|| {
            Error::Usage(
                "the fence test's Redis read command (--read) returned no value: --setup must \
                 create the test's counter with the value 0"
                    .to_owned(),
            )
        })?;
        last.parse().map(StepResult::Done).map_err(|_| {
            Error::Usage(format!(
                "the fence test's Redis read command (--read) returned {last:?}, but must return \
                 a whole number: the counter that --setup sets to 0 and --write updates"
            ))
        })
    }

    fn steps(&self) -> usize {
        self.script.write.len()
    }

    async fn step(
        &mut self,
        number: usize,
        holder: Holder<'_>,
        value: i64,
    ) -> Result<StepResult<()>, Error> {
        let script = self.script.clone();
        let Some(command) = script.write.get(number) else { return Ok(StepResult::Done(())) };
        let what = format!("write, command {}", number + 1);
        Ok(self.run(&what, command, holder, value, true).await?.map(drop))
    }
}
