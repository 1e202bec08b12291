//! Writes a command's result to standard output, as text or as JSON according to `--output`.

use crate::failure::Failure;
use clap::{Arg, ArgMatches};
use serde::Serialize;
use serde_json::Value;
use std::fmt::Display;
use std::future::pending;
use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// Tables and sentences, for people.
    Human,
    /// One JSON document per line, for programs.
    Json,
}

impl Output {
    /// Prints `value` as JSON, or as `human` renders it.
    pub fn show<T: Serialize, D: Display>(
        self,
        value: &T,
        human: impl FnOnce(&T) -> D,
    ) -> Result<(), Failure> {
        match self {
            Self::Json => line(&json(value)?),
            Self::Human => line(&human(value)),
        }
    }

    /// Like [`Self::show`], for a `text` that says more than `value` contains. The fields of the
    /// object `more` are added to the JSON, so that a program learns all that a person does.
    pub fn show_with(
        self,
        value: &impl Serialize,
        more: Value,
        text: impl Display,
    ) -> Result<(), Failure> {
        let mut all = serde_json::to_value(value).map_err(|it| Failure::Local(it.to_string()))?;
        if let (Value::Object(all), Value::Object(more)) = (&mut all, more) {
            all.extend(more);
        }
        self.show(&all, |_| text)
    }
}

const FLAG: &str = "output";

/// The definition of the flag `--output`.
pub fn flag() -> Arg {
    Arg::new(FLAG)
        .long(FLAG)
        .short('o')
        .value_name("human|json")
        .help("The output format; json prints one document per line")
        .value_parser(["human", "json"])
        .default_value("human")
        .global(true)
        .hide_possible_values(true)
}

/// The value of `--output`, or [`Output::Human`] for a command without that flag.
pub fn format(given: &ArgMatches) -> Output {
    match given.try_get_one::<String>(FLAG) {
        Ok(Some(word)) if word == "json" => Output::Json,
        _ => Output::Human,
    }
}

pub(crate) fn json(value: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(value).map_err(|error| Failure::Local(error.to_string()))
}

static IGNORES_CLOSED_PIPE: AtomicBool = AtomicBool::new(false);

/// Lets the command go on if the reader closes standard output. This is for a command that has work
/// to finish, or whose exit code is a result.
pub(crate) fn ignore_closed_pipe() {
    IGNORES_CLOSED_PIPE.store(true, Ordering::Relaxed);
}

/// Writes a line to standard output. If the reader has closed the pipe, as `head` does, this exits
/// the process with 0, unless `ignore_closed_pipe` was called.
pub fn line(text: &impl Display) -> Result<(), Failure> {
    part(&format!("{text}\n"))
}

/// Like [`line()`], without the line end.
pub(crate) fn part(text: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    match write!(stdout, "{text}").and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
            if IGNORES_CLOSED_PIPE.load(Ordering::Relaxed) { Ok(()) } else { std::process::exit(0) }
        }
        written => written.map_err(Failure::Output),
    }
}

/// Resolves when the reader closes standard output, and never if that is a file. A command that may
/// print nothing for hours would otherwise notice only at its next write.
pub(crate) async fn abandoned() {
    #[expect(deprecated, reason = "its successor is unsafe; this owns its descriptor")]
    let stdout = AsyncFd::with_interest(io::stdout(), Interest::ERROR);
    match &stdout {
        Ok(stdout) if stdout.ready(Interest::ERROR).await.is_ok() => {}
        _ => pending().await,
    }
}
