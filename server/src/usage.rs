//! Improves the parser's error for a mistyped command line, by suggesting what was probably meant.

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use std::ffi::OsString;

/// Names that other programs use for a command, each with the name of ours.
const SYNONYMS: [(&str, &str); 7] = [
    ("start", "serve"),
    ("server", "serve"),
    ("run", "exec"),
    ("unlock", "release"),
    ("history", "grants"),
    ("list", "locks"),
    ("ls", "locks"),
];

/// Adds a suggestion to a parser's error where there is a good one. It also removes the parser's
/// own suggestions of hidden, internal commands.
#[must_use]
pub fn with_advice(mut error: Error, typed: impl Iterator<Item = OsString>) -> Error {
    let typed: Vec<String> = typed.map(|word| word.to_string_lossy().into_owned()).collect();
    let first = typed.get(1).map_or("", String::as_str);
    let is = |kind, word: &str| error.get(kind).is_some_and(|value| value.to_string() == word);
    if is(ContextKind::InvalidSubcommand, first) {
        let mut similar = match error.remove(ContextKind::SuggestedSubcommand) {
            Some(ContextValue::Strings(names)) => names,
            _ => Vec::new(),
        };
        let whole = crate::args::command();
        similar.retain(|name| whole.find_subcommand(name).is_some_and(|one| !one.is_hide_set()));
        if let Some((_, ours)) = SYNONYMS.iter().find(|(theirs, _)| *theirs == first) {
            similar = vec![(*ours).to_owned()];
        }
        if !similar.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(similar));
        }
    } else if let Some(advice) = on_argument(&error, &typed) {
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }
    error
}

/// Advice on an argument that the parser does not know.
fn on_argument(error: &Error, typed: &[String]) -> Option<String> {
    if error.kind() != ErrorKind::UnknownArgument {
        return None;
    }
    let unknown = error.get(ContextKind::InvalidArg)?.to_string();
    match (typed.get(1)?.as_str(), unknown.as_str()) {
        (command, "--port") => {
            let words = typed.iter().flat_map(|word| word.split('='));
            let port = words.skip_while(|word| *word != "--port").nth(1);
            let port: u16 = port.and_then(|port| port.parse().ok()).unwrap_or(7070);
            let is_server = ["serve", "demo", "fence-proxy"].contains(&command);
            let flag = if is_server { "--listen " } else { "--server http://" };
            Some(format!("did you mean `{flag}127.0.0.1:{port}`?"))
        }
        // People who come from `flock(1)` try its options, in this and the next three cases.
        ("exec", "-n" | "--nb" | "--nonblock") => Some("to try once, use `--wait 0s`".to_owned()),
        ("exec", "-w" | "--timeout") => Some("to limit the wait, use `--wait TIME`".to_owned()),
        ("exec", "-s" | "-x") => Some("use `--mode shared` or `--mode exclusive`".to_owned()),
        ("exec", "-c" | "--command") => {
            Some("to run a line of shell, use `-- sh -c '...'`".to_owned())
        }
        ("exec", word) if !word.starts_with('-') => {
            Some("name the lock with `--resource`, and put the job after `--`".to_owned())
        }
        (_, "-o" | "--output" | "--json" | "--server") if typed[1].starts_with('-') => {
            Some(format!("put `{unknown}` after the command"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(line: &str) -> String {
        let command = crate::args::command().term_width(200);
        let error = command.try_get_matches_from(line.split(' ')).expect_err("nothing to run");
        with_advice(error, line.split(' ').map(Into::into)).to_string()
    }

    #[test]
    fn a_mistyped_line_gets_a_suggestion() {
        for (line, advice) in [
            ("leasehold start", "'serve'"),
            ("leasehold exec a -- job", "name the lock with `--resource`"),
            ("leasehold exec -r a -n -- job", "`--wait 0s`"),
            ("leasehold exec -r a -c job", "`-- sh -c '...'`"),
            ("leasehold -o json locks", "put `-o` after the command"),
            ("leasehold exec-st", "'exec'"),
            ("leasehold serve --port 21090", "`--listen 127.0.0.1:21090`"),
            ("leasehold locks --port=81", "`--server http://127.0.0.1:81`"),
        ] {
            let message = message(line);
            assert!(message.contains(advice) && !message.contains("exec-starter"), "{message}");
        }
    }

    #[test]
    fn only_the_long_help_has_the_tuning_flags() {
        for (command, flag) in [("serve", "--end-piece-max"), ("fence-proxy", "--checks-max")] {
            let short = message(&format!("leasehold {command} -h"));
            assert!(short.contains("--data-dir") && !short.contains(flag), "{short}");
            assert!(message(&format!("leasehold {command} --help")).contains(flag));
        }
    }

    #[test]
    fn paragraphs_fill_the_terminal_and_examples_keep_their_lines() {
        let help = message("leasehold lock --help");
        assert!(
            help.contains("could not be written, 75 the lock was not acquired (held"),
            "{help}"
        );
        assert!(help.contains("Example:\n  leasehold lock "), "{help}");
    }
}
