//! What `cases.json` cannot say: the problems of settings, the needs, and nodes without facts.

use leasehold_policy::testing::Case;
use leasehold_policy::{Needs, Outcome, PolicyWithFacts};

use crate::Cel;

fn rules(rules: &[&str]) -> Case {
    Case::default().set("rules", rules)
}

#[test]
fn a_mistake_is_named_with_its_position() {
    for (rule, column, message) in [
        ("", 1, "expected a value, but found the end"),
        ("'é' == principle", 8, "unknown variable `principle` (did you mean `principal`?)"),
        ("load.queue > 1", 1, "unknown variable `load.queue` (did you mean `load.queue_depth`?)"),
        ("load.holders.all(h, h.age > ttl)", 23, "unknown field `age`"),
        ("mode.startswith('a')", 6, "unknown function `startswith` (did you mean `startsWith`?)"),
        ("mode = 'shared'", 6, "expected `==`, but found `=`"),
        ("mode == 'a", 9, "this string has no closing quote"),
        ("mode 'a; b'", 6, "expected an operator such as `&&` or `||`, but found `'a;b'`"),
        ("metadata.amount < 5", 17, "`<` does not take (string, int): convert with int()"),
        ("ttl < 30", 5, "`<` does not take (duration, int): write a duration"),
        ("ttl.getMilliseconds() < 5000", 5, "`getMilliseconds` does not take (duration): compare"),
        ("ttl < duration('1d')", 7, "`duration('1d')`: the text is not a duration"),
        ("now < timestamp('2027-02-29T00:00:00Z')", 7, "`timestamp("),
        ("now.getHours('Berlin') < 9", 14, "`Berlin`: write a time zone"),
        ("mode.matches(domain)", 14, "`matches` takes a string literal"),
        ("mode.matches('(?=a)')", 14, "`(?=a)`: only `(?:`"),
        ("mode.matches('[[:alpha:]]')", 14, "`[[:alpha:]]`: named classes"),
        ("metadata.ticket", 1, "expected the type bool, but found string"),
        ("has(previous.how)", 1, "`has` tests a key of a map"),
    ] {
        let problems = rules(&["true", rule]).check::<Cel>();
        let start = format!("rules: rule 2, line 1, column {column}: {message}");
        assert!(matches!(&problems[..], [one] if one.starts_with(&start)), "{rule}: {problems:?}");
    }
    assert_eq!(
        rules(&[]).set("max_ttl", "// short\n  30").check::<Cel>(),
        ["max_ttl: line 2, column 3: expected the type duration, but found int"]
    );
}

#[test]
fn what_is_beyond_a_limit_is_refused() {
    let doubling = format!("['a']{} == []", ".map(x, x + x)".repeat(30));
    let squared = "holding.all(a, holding.all(b, a + b == b + a))";
    for (case, why) in [
        (rules(&[]), "no rule is given"),
        (rules(&["true"; 17]), "at most 16"),
        (rules(&["true"]).set("messages", &["a", "b"][..]), "more messages"),
        (rules(&[&"true && ".repeat(300)]), "too long"),
        (rules(&[&"(".repeat(2_000)]), "too deep"),
        (rules(&[&"!".repeat(2_000)]), "too deep"),
        (rules(&[&"1 + ".repeat(500)]), "too deep"),
        (rules(&["holding.all(a, holding.all(b, holding.all(c, a + b != c)))"]), "too costly"),
        (rules(&[squared; 3]), "too costly"),
        (rules(&[&doubling]), "too costly"),
        (rules(&["mode.matches('(a{1000}){1000}')"]), "too large"),
    ] {
        let problems = case.check::<Cel>();
        assert!(matches!(&problems[..], [one] if one.contains(why)), "{why}: {problems:?}");
    }
}

#[test]
fn a_binding_needs_only_the_facts_that_it_reads() {
    for (rule, needs) in [
        ("load.holders.all(holding, holding.held > waited)", Needs::NONE),
        ("holding == []", Needs { holding: true, ..Needs::NONE }),
        ("previous.ended < now", Needs { previous: true, ..Needs::NONE }),
        ("held < ttl", Needs { held: true, ..Needs::NONE }),
    ] {
        assert_eq!(Cel::prepare(rules(&[rule, "true"]).settings).0, needs, "{rule}");
    }
}

#[test]
fn a_node_without_facts_judges_only_rules_that_need_none() {
    assert_eq!(rules(&["domain == 'jobs'"]).evaluate::<Cel>(), Outcome::allow());
    let reason = "rule 2 cannot be evaluated: `permits` needs a leader newer than release 0.3.0";
    assert_eq!(
        rules(&["true", "permits == 0"]).evaluate::<Cel>(),
        Outcome::deny("rule_2_error", reason)
    );
}
