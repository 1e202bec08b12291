//! The service names a field of its JSON. This names the flag that the user has typed for it.

use crate::duration::human;

/// The words of errors that are not the `field` of their problem, or not named like their flag.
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

/// `line` is the command line. Words stay as they are if their flag was not typed.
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

/// `ttl_ms` is `--ttl`, `lease_id` is `--lease`, `scopes` is `--scope`, and `holding[0].token` is
/// `--holding`.
fn flags_like(field: &str) -> impl Iterator<Item = String> {
    let outer = field.split('[').next().unwrap_or(field);
    let stems = ["", "_ms", "_id", "s"].into_iter().filter_map(move |end| outer.strip_suffix(end));
    stems.filter(|stem| !stem.is_empty()).map(|stem| format!("--{}", stem.replace('_', "-")))
}

fn is_typed(flag: &str, line: &[String]) -> bool {
    let mut own = line.iter().take_while(|word| *word != "--");
    own.any(|word| word.split('=').next() == Some(flag) || (word == "-r" && flag == "--resource"))
}

/// Writes each bare number of milliseconds as a flag takes it.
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

/// A rounded limit would be a wrong one.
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
