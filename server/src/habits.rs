//! Parses the command line, and accepts some forms that people type out of habit, because another
//! of our commands or another program takes them.
//!
//! For example, `acquire --resource a` is read as `acquire a`, `--json` as `--output=json`, and
//! `status` as `cluster status`. A line is rewritten only after the parser has refused it, so no
//! valid line changes its meaning.

use clap::ArgMatches;
use clap::error::{Error, ErrorKind};
use std::ffi::OsString;

/// The commands whose first positional argument is the name of a lock.
const LOCK_FIRST: [&str; 6] = ["acquire", "renew", "release", "lock", "why", "force-release"];
/// The commands whose last positional argument is a fencing token.
const TOKEN_LAST: [&str; 3] = ["renew", "release", "force-release"];
const RESOURCE: &[&str] = &["--resource", "-r"];

/// Parses the command line as it was typed, and if that fails, in its rewritten form.
pub fn parse(typed: impl Iterator<Item = OsString>) -> Result<ArgMatches, Error> {
    let typed: Vec<_> = typed.collect();
    let parse = |line: &[OsString]| crate::args::command().try_get_matches_from(line);
    let error = match parse(&typed) {
        Err(error) if error.use_stderr() => error,
        read => return read,
    };
    let is_unknown =
        matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand);
    let meant = rewrite(typed.clone());
    // If both forms fail, report the error for the line as typed. But if that error is only an
    // unknown word and the line was rewritten, the second error is more likely to name the real
    // mistake.
    match parse(&meant) {
        Err(other) if other.use_stderr() && (!is_unknown || meant == typed) => Err(error),
        read => read,
    }
}

/// Rewrites the habitual forms in `line`, whose first two words are the program and the subcommand.
fn rewrite(mut line: Vec<OsString>) -> Vec<OsString> {
    // Everything from `--` on is the command that `exec` runs, and must stay as it is.
    let job = line.split_off(line.iter().position(|word| word == "--").unwrap_or(line.len()));
    for word in line.iter_mut().skip(2).filter(|word| *word == "--json") {
        *word = "--output=json".into();
    }
    match line.get(1).and_then(|command| command.to_str()) {
        Some("version") => line[1] = "--version".into(),
        Some("status") => line.insert(1, "cluster".into()),
        Some(command) if LOCK_FIRST.contains(&command) => {
            let ends_with_token = TOKEN_LAST.contains(&command) && job.is_empty();
            if let Some(lock) = take_flag(&mut line, RESOURCE) {
                line.insert(2, lock);
            }
            if ends_with_token && let Some(token) = take_flag(&mut line, &["--token"]) {
                line.extend(["--".into(), token]);
            }
        }
        // `grants NAME` becomes `grants --resource NAME`. `exec` gets no such rule, because its
        // first word might be the command to run, with a missing or misplaced `--`.
        Some("grants") => {
            // A number is not taken for a lock's name, because it may be meant as a token.
            let is_lock = |word: &str| !word.starts_with('-') && word.parse::<u64>().is_err();
            let has_flag = take_flag(&mut line.clone(), RESOURCE).is_some();
            if !has_flag && line.get(2).and_then(|word| word.to_str()).is_some_and(is_lock) {
                line.insert(2, "--resource".into());
            }
        }
        _ => {}
    }
    [line, job].concat()
}

/// Removes a flag that has one of these names, written as `NAME VALUE` or `NAME=VALUE`, and returns
/// its value.
fn take_flag(line: &mut Vec<OsString>, names: &[&str]) -> Option<OsString> {
    let joined = |word: &OsString| {
        let (name, value) = word.to_str()?.split_once('=')?;
        names.contains(&name).then(|| value.into())
    };
    if let Some(at) = line.iter().position(|word| joined(word).is_some()) {
        return joined(&line.remove(at));
    }
    let (_, but_last) = line.split_last()?;
    let at = but_last.iter().position(|word| names.iter().any(|name| word == name))?;
    line.remove(at);
    Some(line.remove(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<ArgMatches, Error> {
        parse(["leasehold"].into_iter().chain(line.split(' ')).map(Into::into))
    }

    #[test]
    fn a_habit_is_read_as_the_line_that_it_stands_for() {
        for (habit, proper) in [
            ("acquire --resource a --ttl 1s", "acquire a --ttl 1s"),
            ("renew 5 --resource=a", "renew a 5"),
            ("release -r a 5 --json", "release a 5 --output json"),
            ("exec -r a --json -- job --json", "exec --resource a --output json -- job --json"),
            ("grants a -o json", "grants --resource a --output json"),
            ("force-release --token 5 -r a --reason b", "force-release a --reason b 5"),
            ("status", "cluster status"),
        ] {
            let [habit, proper] = [habit, proper].map(|line| values(&parsed(line).expect(line)));
            assert_eq!(habit, proper);
        }
        assert_eq!(parsed("version").expect_err("it prints").kind(), ErrorKind::DisplayVersion);
    }

    fn values(given: &ArgMatches) -> Vec<String> {
        let raw =
            |id: &clap::Id| format!("{id} {:?}", given.get_raw(id.as_str()).map(Vec::from_iter));
        let mut all: Vec<_> = given.ids().map(raw).collect();
        all.sort();
        all.extend(
            given
                .subcommand()
                .into_iter()
                .flat_map(|(name, inner)| [vec![name.to_owned()], values(inner)].concat()),
        );
        all
    }

    #[test]
    fn what_has_two_readings_is_refused() {
        for line in [
            "grants 34",
            "exec echo hello",
            "exec rm -rf -- b",
            "acquire a --resource b",
            "release a 5 --token 6",
        ] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
