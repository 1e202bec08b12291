//! Judges requests by rules of one line, written in CEL.

mod program;
#[cfg(test)]
mod tests;
mod variables;

use cel_language::{Compiler, Evaluator, Kind, Mistake, Value};
use leasehold_policy::{
    Changes, Facts, Key, Load, Needs, Outcome, Policy, PolicyWithFacts, Prepared, Problem, Request,
    Settings,
};

use program::Entry;
use variables::{Fact, Input, VARIABLES, Variable};

const RULES: Key =
    Key::texts("rules", "Expressions that must all be true, as in has(metadata.ticket).");
const MESSAGES: Key =
    Key::texts("messages", "What a denied client is told, for each rule in turn.");
const MAX_TTL: Key =
    Key::text("max_ttl", "An expression for the longest TTL, as in duration('30s').");

/// Each rule has its own code and may have its own problem, so this bounds both.
const RULES_MAX: usize = 16;

struct Cel;
leasehold_policy::export_policy_with_facts!(Cel);

impl Policy for Cel {
    const KEYS: &[Key] = &[RULES, MESSAGES, MAX_TTL];

    fn check(settings: &Settings) -> Vec<Problem> {
        let rules = settings.texts(&RULES).len();
        let messages = settings.texts(&MESSAGES).len();
        let problem = if rules > RULES_MAX {
            RULES.problem(format!("got {rules} rules, but a binding takes at most {RULES_MAX}"))
        } else if rules == 0 && settings.text(&MAX_TTL).is_empty() {
            RULES.problem("no rule is given: set rules, max_ttl or both")
        } else if messages > rules {
            MESSAGES.problem(format!("got more messages ({messages}) than rules ({rules})"))
        } else {
            return compile(settings).err().unwrap_or_default();
        };
        vec![problem]
    }

    fn evaluate(request: &Request, load: &Load, settings: &Settings) -> Outcome {
        let Ok(compiled) = compile(settings) else { panic!("the rules were not checked") };
        match compiled.facts.first() {
            Some(&(rule, Variable { name, .. })) => cannot_evaluate(
                rule,
                "",
                &format!("`{name}` needs a leader newer than release 0.3.0"),
            ),
            None => judge(&compiled.program, &Input::new(request, load, &Facts::NONE)),
        }
    }
}

impl PolicyWithFacts for Cel {
    fn prepare(settings: Settings) -> (Needs, Prepared) {
        let Ok(compiled) = compile(&settings) else { panic!("the rules were not checked") };
        let reads = |fact| compiled.facts.iter().any(|(_, variable)| variable.fact == Some(fact));
        let needs = Needs {
            holding: reads(Fact::Holding),
            previous: reads(Fact::Previous),
            held: reads(Fact::Held),
        };
        (needs, Prepared::new(Settings::default(), compiled.program))
    }

    fn evaluate_with_facts(
        request: &Request,
        load: &Load,
        facts: &Facts,
        prepared: &Prepared,
    ) -> Outcome {
        judge(&prepared.data, &Input::new(request, load, facts))
    }
}

#[derive(Default)]
struct Compiled {
    program: Vec<u8>,
    /// Each use of a fact, with the number of its rule.
    facts: Vec<(Option<u8>, &'static Variable)>,
}

fn compile(settings: &Settings) -> Result<Compiled, Vec<Problem>> {
    let declared: Vec<_> = VARIABLES.iter().map(|one| (one.name, one.of_type)).collect();
    let mut compiler = Compiler::new(&declared);
    let rules = settings.texts(&RULES).into_iter().zip((1..).map(Some));
    let max_ttl = Some((settings.text(&MAX_TTL), None)).filter(|(source, _)| !source.is_empty());
    let mut messages = settings.texts(&MESSAGES).into_iter();
    let mut compiled = Compiled::default();
    let mut problems = Vec::new();
    for (source, rule) in rules.chain(max_ttl) {
        let message = messages.next().unwrap_or_default().as_bytes();
        match compiler.compile(source, if rule.is_some() { Kind::Bool } else { Kind::Duration }) {
            Ok(code) => {
                let entry = Entry { rule, code: &code, source: source.as_bytes(), message };
                entry.append_to(&mut compiled.program);
                let used = compiler.used().iter().map(|index| &VARIABLES[*index]);
                compiled.facts.extend(used.filter(|one| one.fact.is_some()).map(|one| (rule, one)));
            }
            Err(mistake) => problems.push(problem(rule, source, &mistake)),
        }
    }
    if problems.is_empty() { Ok(compiled) } else { Err(problems) }
}

fn problem(rule: Option<u8>, source: &str, mistake: &Mistake) -> Problem {
    let (line, column) = mistake.position(source);
    // The server puts "; " between problems, and a quoted part of the rule may have that too.
    let message = format!("line {line}, column {column}: {}", mistake.message.replace("; ", ";"));
    match rule {
        Some(number) => RULES.problem(format!("rule {number}, {message}")),
        None => MAX_TTL.problem(message),
    }
}

fn judge(mut program: &[u8], input: &Input) -> Outcome {
    let variable = |index: usize| (VARIABLES[index].read)(input);
    let mut evaluator = Evaluator::new(&variable);
    let text = |bytes| str::from_utf8(bytes).unwrap_or_default();
    while let Some(Entry { rule, code, source, message }) = Entry::take_from(&mut program) {
        return match (rule, evaluator.run(code)) {
            (Some(_), Ok(Value::Bool(true))) => continue,
            (Some(number), Ok(Value::Bool(false))) => {
                let reason = match text(message) {
                    "" => format!("failed rule: {}", text(source)),
                    message => message.into(),
                };
                Outcome::deny(&format!("rule_{number}"), reason)
            }
            (None, Ok(Value::Duration(nanos @ 1..))) => {
                let ttl_ms = Some((nanos.unsigned_abs() / 1_000_000).max(1));
                Outcome::adjust(Changes { ttl_ms, ..Changes::NONE })
            }
            (Some(_), Ok(_)) => cannot_evaluate(rule, text(message), "the result is not a bool"),
            (None, Ok(_)) => {
                cannot_evaluate(rule, text(message), "the result is not a duration above zero")
            }
            (_, Err(error)) => cannot_evaluate(rule, text(message), &error.explain(text(source))),
        };
    }
    Outcome::allow()
}

/// The rule's own message comes first, since a missing key is often just what it asks for.
fn cannot_evaluate(rule: Option<u8>, message: &str, why: &str) -> Outcome {
    let Some(number) = rule else {
        return Outcome::deny("max_ttl_error", format!("max_ttl cannot be evaluated: {why}"));
    };
    let cause = format!("rule {number} cannot be evaluated: {why}");
    let reason = if message.is_empty() { cause } else { format!("{message} ({cause})") };
    Outcome::deny(&format!("rule_{number}_error"), reason)
}
