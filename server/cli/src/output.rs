//! Standard output: for people or for programs.

use crate::failure::Failure;
use clap::{Arg, ArgMatches};
use serde::Serialize;
use serde_json::Value;
use std::fmt::Display;
use std::future::pending;
use std::io::{self, Write as _};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// People: tables and sentences.
    Human,
    /// Programs: the JSON of the service, one document a line.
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

    /// Like [`Self::show`], for a `text` that says more than `value`. The JSON gets the fields of the
    /// object `more`, so that a program learns all that a person does.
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

/// `--output`.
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

/// The value of `--output`; human for a command without that flag.
pub fn format(given: &ArgMatches) -> Output {
    match given.try_get_one::<String>(FLAG) {
        Ok(Some(word)) if word == "json" => Output::Json,
        _ => Output::Human,
    }
}

pub(crate) fn json(value: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(value).map_err(|error| Failure::Local(error.to_string()))
}

/// Writes a line. Exits with 0 on a closed pipe, as after `head`.
pub fn line(text: &impl Display) -> Result<(), Failure> {
    part(&format!("{text}\n"))
}

/// Like [`line()`], without the line end.
pub(crate) fn part(text: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    match write!(stdout, "{text}").and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        written => written.map_err(Failure::Output),
    }
}

/// Resolves when the reader closes standard output, for a command that may be idle for hours. Never
/// resolves for a file.
pub(crate) async fn abandoned() {
    #[expect(deprecated, reason = "its successor is unsafe; this owns its descriptor")]
    let stdout = AsyncFd::with_interest(io::stdout(), Interest::ERROR);
    match &stdout {
        Ok(stdout) if stdout.ready(Interest::ERROR).await.is_ok() => {}
        _ => pending().await,
    }
}

/// Escapes client-supplied text, so that it cannot control the terminal or break a row.
pub fn escape(text: &str) -> String {
    if text.is_empty() {
        return "-".to_owned();
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) { escaped.extend(c.escape_default()) } else { escaped.push(c) }
    }
    // A space at an end cannot be seen otherwise.
    if text.starts_with(' ') || text.ends_with(' ') { format!("\"{escaped}\"") } else { escaped }
}

/// Control characters, and invisible or bidirectional ones that could disguise a name.
pub(crate) fn needs_escape(c: char) -> bool {
    c.is_control()
        || (c.is_whitespace() && c != ' ')
        || matches!(c,
            '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}'
            | '\u{feff}' | '\u{ad}' | '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{180e}' | '\u{3164}'
            | '\u{ffa0}' | '\u{e0000}'..='\u{e007f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_does_not_look_like_another() {
        assert_eq!(escape("payments/42 "), "\"payments/42 \"");
        assert_eq!(escape("pay\u{ad}ments\u{a0}4 2"), "pay\\u{ad}ments\\u{a0}4 2");
    }

    #[test]
    fn nothing_that_is_shown_steers_the_terminal() {
        assert_eq!(escape("a\u{1b}[2Jb\nc"), "a\\u{1b}[2Jb\\nc");
        assert_eq!(escape("schlüssel/Ω"), "schlüssel/Ω");
        assert_eq!(escape("a\u{202e}b\u{2066}c"), "a\\u{202e}b\\u{2066}c");
        assert_eq!(escape("\u{feff}a\u{200b}\u{2028}"), "\\u{feff}a\\u{200b}\\u{2028}");
        assert_eq!(escape("עברית/名前"), "עברית/名前");
    }
}
