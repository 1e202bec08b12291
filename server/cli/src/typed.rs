//! Rewrites an error message of the service in the words that the user has typed.
//!
//! The service names the fields of its JSON API, such as `ttl_ms`, but the user knows only the
//! flag, `--ttl`. So the field's name is replaced by the flag, and a number of milliseconds is
//! written as a duration such as `30s`.

use crate::duration::human;

/// Phrases in error messages, each with its flag. They are listed because the flag cannot be
/// derived from the error's `field`: that is another field, or is not named like the flag.
///
/// The suite `e2e` provokes each phrase on a real node, so that a rewording fails a test. Add a new
/// phrase to `habits.rs` there, or to `policies/rules.rs` if it comes from the policy `cel`.
const FLAGS: [(&str, &str); 9] = [
    ("`history_ms`", "--age"),
    ("`history_max`", "--max"),
    ("`from`", "--from"),
    ("`rules`", "--rule"),
    ("`message_expressions`", "--message-expression"),
    ("`not_before`", "--not-before"),
    ("`max_ttl`", "--max-ttl"),
    ("If-Match", "--if-revision"),
    ("the client id", "--client-id"),
];

/// Replaces `field`, the API field that the error is about, and the phrases of [`FLAGS`] in
/// `sentence`. `line` is the command line, and only flags that appear in it are put in.
pub(crate) fn with_flag(sentence: String, field: &str, line: &[String]) -> String {
    let named = format!("`{field}`");
    let own = flags_like(field).map(|flag| (named.as_str(), flag));
    let others = FLAGS.map(|(words, flag)| (words, flag.to_owned()));
    let mut said = sentence;
    for (words, flag) in own.chain(others) {
        if said.contains(words) && is_typed(&flag, line) {
            if words.ends_with("_ms`") {
                said = with_units(&said);
            }
            said = said.replace(words, &flag);
        }
    }
    said
}

/// The flags that might stand for an API field. For example, `ttl_ms` gives `--ttl`, `lease_id`
/// gives `--lease`, `scopes` gives `--scope`, and `holding[0].token` gives `--holding`.
fn flags_like(field: &str) -> impl Iterator<Item = String> {
    let outer = field.split('[').next().unwrap_or(field);
    let stems = ["", "_ms", "_id", "s"].into_iter().filter_map(move |end| outer.strip_suffix(end));
    stems.filter(|stem| !stem.is_empty()).map(|stem| format!("--{}", stem.replace('_', "-")))
}

/// Whether the command line has `flag`. Words after `--` belong to the job of `exec`, and do not
/// count.
fn is_typed(flag: &str, line: &[String]) -> bool {
    let mut own = line.iter().take_while(|word| *word != "--");
    own.any(|word| word.split('=').next() == Some(flag) || (word == "-r" && flag == "--resource"))
}

/// Rewrites each number without a unit, which is in milliseconds, as a duration that a flag
/// accepts.
fn with_units(sentence: &str) -> String {
    let words: Vec<&str> = sentence.split(' ').collect();
    let written = words.iter().enumerate().map(|(at, word)| {
        let digits = word.trim_end_matches([',', ';', ':']);
        let has_unit = words
            .get(at + 1)
            .is_some_and(|next| next.starts_with("ms") || next.starts_with("milli"));
        match digits.parse() {
            Ok(ms) if !has_unit => format!("{}{}", exact(ms), &word[digits.len()..]),
            _ => (*word).to_owned(),
        }
    });
    written.collect::<Vec<_>>().join(" ")
}

/// Formats a duration briefly if that loses nothing, and in milliseconds otherwise. The number may
/// be a limit, and a user who typed a rounded limit could be refused again.
fn exact(ms: u64) -> String {
    let short = human(ms);
    let is_exact =
        crate::duration::duration(&short).is_ok_and(|read| read.as_millis() == ms.into());
    if is_exact { short } else { format!("{ms}ms") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_becomes_its_flag_only_if_that_was_typed() {
        let ttl = "`ttl_ms` must be from 500 to 86400000, and is 86400001";
        for (line, field, sentence, said) in [
            (
                "acquire a --ttl=1",
                "ttl_ms",
                ttl,
                "--ttl must be from 500ms to 1d, and is 86400001ms",
            ),
            ("exec -r a -- job --ttl 1", "ttl_ms", ttl, ttl),
            (
                "acquire a --lease x",
                "lease_id",
                "`lease_id` has 32 digits",
                "--lease has 32 digits",
            ),
            ("retention set --age 1ms", "history_ms", "`history_ms` is 1", "--age is 1ms"),
            ("grants --from a --to b", "to", "`to` is before `from`", "--to is before --from"),
            (
                "acquire a --holding b=0",
                "holding[0].token",
                "`holding[0].token` is 0",
                "--holding is 0",
            ),
            ("exec -r  -- job", "resource", "`resource` is empty", "--resource is empty"),
            ("renew a 0", "token", "`token` is 0", "`token` is 0"),
        ] {
            let line: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(with_flag(sentence.to_owned(), field, &line), said);
        }
    }
}
