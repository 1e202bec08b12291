//! Tests the CEL implementation with random expressions, regular expressions and times. Expressions
//! must never cause a panic, and must give the same value whether the compiler or the evaluator
//! computes it. Regular expressions and times must agree with other libraries.
//!
//! The input is the same on every run, unless `CEL_FUZZ_SEED` sets another seed.

use crate::meter::Meter;
use crate::regex::Room;
use crate::value::WRONG_TYPE;
use crate::{Compiler, Evaluator, Kind, Type, Value, regex, time};

const ROUNDS: usize = 5_000;

/// The forms that an expression of each type can take: `B` is a bool, `I` an int, `S` a string, `L`
/// a list, `O` an optional value and `T` a timestamp. In a form, `#I` is replaced by a random int
/// expression, and so on. The first form of each type has no `#`, and ends the recursion.
const GRAMMAR: &[(char, &[&str])] = &[
    (
        'B',
        &[
            "true",
            "!#B",
            "#B && #B",
            "#B || #B",
            "#I < #I",
            "#S >= #S",
            "#L == #L",
            "#S in #L",
            "#T < #T",
            "has({#S: #I}.a)",
            "#S.matches(r'^(a|\\d)+')",
            "#S.endsWith(#S)",
            "#L.all(x, #L.exists(y, x < y || #B))",
            "#L.exists_one(x, x == #S)",
            "double(#S) > 1.5e0",
            "#O.hasValue()",
            "#O == #O",
            "has({#S: {#S: 1}}.?a.a)",
            "cel.bind(x, #S, #B || x == #S)",
        ],
    ),
    (
        'I',
        &[
            "NUMBER",
            "0x2",
            "-#I",
            "#I + #I",
            "#I * #I",
            "#I / #I",
            "#I % #I",
            "size(#L)",
            "int(#S)",
            "int(uint(#I) - 1u)",
            "#S.indexOf(#S, #I)",
            "#S.lastIndexOf(#S)",
            "#S.lastIndexOf(#S, #I)",
            "#B ? #I : #I",
            "#T.getDate('Europe/Berlin')",
            "(#T - #T).getHours()",
        ],
    ),
    (
        'S',
        &[
            "TEXT",
            "''",
            "'\\u00e9,a'",
            "#S + #S",
            "#L[#I]",
            "#O.orValue(#S)",
            "#O.value()",
            "cel.bind(x, #L, cel.bind(y, #I, x[y]))",
            "#L.join(#S)",
            "string(#I)",
            "string(#T)",
            "#S.replace(#S, #S, #I)",
            "#S.substring(#I, #I)",
            "#S.trim().upperAscii()",
            "string(bytes(#S) + b'''\\101''')",
        ],
    ),
    (
        'L',
        &[
            "[TEXT, 'a']",
            "[#S, #S]",
            "#L + #L",
            "[?#O, #S]",
            "[#O, #O].unwrapOpt()",
            "{?#S: #O, 'b': #S}.map(x, x)",
            "#S.split(#S)",
            "#S.split(#S, #I)",
            "#L.map(x, x + #S)",
            "#L.map(x, #B, x)",
            "{#S: 1, #S: 2}.filter(x, #B)",
        ],
    ),
    (
        'O',
        &[
            "optional.of(TEXT)",
            "optional.ofNonZeroValue(#S)",
            "{#S: #S}.?a",
            "{'a': #L}[?#S][#I]",
            "#L[?#I]",
            "#L.last()",
            "#O.or(#O)",
            "#O.optMap(x, x + #S)",
            "#O.optFlatMap(x, #O)",
        ],
    ),
    (
        'T',
        &["timestamp('2026-12-24T18:00:00.5+01:00')", "timestamp(#I)", "#T - duration('1h2.5s')"],
    ),
];
const VARIABLES: &[(&str, Type)] =
    &[("NUMBER", Type::Plain(Kind::Int)), ("TEXT", Type::Plain(Kind::String))];

/// Knuth's linear congruential generator.
struct Random(u64);

impl Random {
    fn new() -> Self {
        Self(std::env::var("CEL_FUZZ_SEED").map_or(1, |seed| seed.parse().expect("a number")))
    }

    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % end
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Joins between 0 and `most` random picks from `words`, which are separated by spaces.
    fn soup(&mut self, words: &str, most: usize) -> String {
        let words: Vec<_> = words.split(' ').collect();
        (0..self.below(most + 1)).map(|_| self.pick(&words)).collect()
    }

    fn expression(&mut self, forms: &[&str], depth: usize) -> String {
        let mut parts = if depth == 0 { forms[0] } else { self.pick(forms) }.split('#');
        let mut source = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (_, forms) = GRAMMAR.iter().find(|(sort, _)| part.starts_with(*sort)).expect(part);
            let depth = self.below(depth);
            source += &format!("({}){}", self.expression(forms, depth), &part[1..]);
        }
        source
    }

    fn source(&mut self) -> String {
        let (_, forms) = self.pick(GRAMMAR);
        self.expression(forms, 4)
    }
}

/// Evaluates `source` with these values for the variables `NUMBER` and `TEXT`. Returns its value or
/// its error as text, or `None` if it does not compile.
fn run(source: &str, number: i64, text: &str) -> Option<Result<String, String>> {
    let compiled = Compiler::new(VARIABLES).compile(source, Kind::Dyn);
    let code = compiled
        .inspect_err(|mistake| assert!(source.is_char_boundary(mistake.at), "{source}"))
        .ok()?;
    let variable = |index: usize| Some([Value::Int(number), Value::String(text)][index]);
    let result = Evaluator::new(&variable).run(&code);
    Some(result.map(|value| format!("{value:?}")).map_err(|error| error.explain(source)))
}

#[test]
fn checked_code_meets_no_wrong_type_and_folding_changes_no_value() {
    let mut random = Random::new();
    let mut values = 0;
    for _ in 0..ROUNDS {
        let source = random.source();
        let number = random.pick(&[0, 1, 2, -1, 1_800_000_000, i64::MIN, i64::MAX]);
        let text = random.soup("a 7 é ,", 3);
        let Some(result) = run(&source, number, &text) else { continue };
        assert!(!result.as_ref().is_err_and(|why| why.ends_with(WRONG_TYPE)), "{source}");
        let constant =
            source.replace("NUMBER", &number.to_string()).replace("TEXT", &format!("'{text}'"));
        if let Some(folded) = run(&constant, 0, "") {
            values += usize::from(result.is_ok());
            assert_eq!(folded.ok(), result.ok(), "{constant}");
        }
    }
    assert!(values > ROUNDS / 2, "{values}");
}

#[test]
fn damaged_expressions_never_panic() {
    let mut random = Random::new();
    let mut accepted = 0;
    for _ in 0..4 * ROUNDS {
        let mut source = random.source();
        let start = source.floor_char_boundary(random.below(source.len() + 1));
        let end = source.floor_char_boundary(start + random.pick(&[0, 0, 1, 2, 8, 1_000]));
        let damage = "( ) [ ] { } . , ? : ' \" ` \\ \\U é \n // - ! = 0 99999999999999999999 e+ u b r x dyn has null .map .size() .? [? optional. cel.bind(";
        source.replace_range(start..end, &random.soup(damage, 2));
        accepted += usize::from(run(&source, 1, "a").is_some());
    }
    assert!((ROUNDS / 4..2 * ROUNDS).contains(&accepted), "{accepted}");
}

#[test]
fn patterns_match_as_in_another_engine() {
    let mut random = Random::new();
    let mut outcomes = [0; 2];
    let compile = |pattern: &str, bytes| {
        regex::compile(pattern, &mut Meter::default(), &mut Room::new(bytes))
    };
    let words = r"a b B é - . ^ $ | ( (?: ) ) (a|b*) (|a) * + ? {2} {0,2} .{0,3} [ab]{1,3} {1,} {0} [ab] [^a] [A-b] []a-] [^\W1] \d \S \w \. \b \B [[:alpha:]] [[:^digit:]-] [^[:punct:]é]";
    for _ in 0..2 * ROUNDS {
        let _ = compile(&random.soup(r"[ ] ^ - \ { } , 9 ( ) ? d é [: :] word", 8), Room::BYTES);
        let pattern = random.soup("(?i) ^", 1) + &random.soup(words, 6);
        let Ok(table) = compile(&pattern, Room::BYTES) else { continue };
        let program = compile(&pattern, 0).expect(&pattern);
        let other = regex_lite::Regex::new(&pattern).expect(&pattern);
        for _ in 0..8 {
            let text = random.soup("a a b A 1 - é ü . \n", 8);
            let wanted = other.is_match(&text);
            for compiled in [&table, &program] {
                let found = regex::search(&compiled.bytes, &text, &mut Meter::default());
                assert_eq!(found, Ok(wanted), "{pattern} on {text:?}");
            }
            outcomes[usize::from(wanted)] += 1;
        }
    }
    assert!(outcomes.iter().all(|count| *count > ROUNDS), "{outcomes:?}");
}

#[test]
fn a_part_is_found_as_by_the_standard_search() {
    let mut random = Random::new();
    for _ in 0..ROUNDS {
        let [text, part] = [8, 3].map(|most| random.soup("a a b é è", most));
        let found = run(&format!("TEXT.contains('{part}')"), 0, &text);
        assert_eq!(found, Some(Ok(format!("Bool({})", text.contains(&part)))), "{part} in {text}");
    }
}

#[test]
fn times_are_read_and_printed_as_in_another_calendar() {
    let mut random = Random::new();
    for _ in 0..ROUNDS {
        let day = random.below(3_650_000) as i64 - 719_000;
        let seconds = day * 86_400 + random.below(86_400) as i64;
        let text = jiff::Timestamp::from_second(seconds).expect("a time").to_string();
        assert_eq!(time::print_timestamp(seconds, 0), text);
        assert!(
            matches!(time::parse_timestamp(&text), Some(Value::Timestamp(read, 0)) if read == seconds),
            "{text}"
        );
        assert_eq!(time::parse_duration(&time::print_duration(seconds)), Some(seconds));
    }
}
