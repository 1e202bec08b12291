//! Parses a regular expression, and compiles it into the instructions that `program.rs` describes.
//!
//! The syntax is a subset of RE2's. Any other RE2 syntax is refused, so that a pattern never
//! silently means something else here. A counted repetition such as `a{3}` is compiled by copying
//! its body. All work is charged to a [`Meter`], in steps.

use super::program::{self, BOUNDARY, END, FORK, Instruction, Range, START, TAKE, WORD, encode};
use crate::meter::{ELEMENT_STEPS, Fault, Meter};

/// The most instructions of a pattern. It is enough for two repetitions such as `a{0,1000}`.
const INSTRUCTIONS_MAX: usize = 4_096;
const TOO_LARGE: Fault =
    "the pattern is too large: written out, its repetitions may have about 2,000 characters";
/// The highest count in a repetition, as in RE2.
const COUNT_MAX: usize = 1_000;
/// The deepest nesting of groups. It is low because the recursion over groups shares a small stack
/// with the recursion over the enclosing CEL expression.
const DEPTH_MAX: usize = 8;
/// The cost of compiling one byte.
const BYTE_STEPS: usize = 60;

type Program = Vec<Instruction>;
/// A set of characters, as inclusive ranges of code points.
type Class = Vec<(i32, i32)>;

/// The classes of POSIX, which have only ASCII.
const NAMED: [(&str, &[(char, char)]); 14] = [
    ("alnum", &[('0', '9'), ('A', 'Z'), ('a', 'z')]),
    ("alpha", &[('A', 'Z'), ('a', 'z')]),
    ("ascii", &[('\0', '\x7f')]),
    ("blank", &[('\t', '\t'), (' ', ' ')]),
    ("cntrl", &[('\0', '\x1f'), ('\x7f', '\x7f')]),
    ("digit", &[('0', '9')]),
    ("graph", &[('!', '~')]),
    ("lower", &[('a', 'z')]),
    ("print", &[(' ', '~')]),
    ("punct", &[('!', '/'), (':', '@'), ('[', '`'), ('{', '~')]),
    ("space", &[('\t', '\r'), (' ', ' ')]),
    ("upper", &[('A', 'Z')]),
    ("word", WORD),
    ("xdigit", &[('0', '9'), ('A', 'F'), ('a', 'f')]),
];

/// Returns the bytes of a [`program::Program`].
#[inline(never)]
pub(super) fn compile(pattern: &str, meter: &mut Meter) -> Result<Vec<u8>, Fault> {
    meter.charge(pattern.len() * BYTE_STEPS)?;
    let mut parser = Parser { rest: pattern, ignores_case: false, ranges: Vec::new(), meter };
    parser.ignores_case = parser.eat("(?i)");
    let program = parser.alternatives(0)?;
    if !parser.rest.is_empty() {
        return Err("a `)` closes no group");
    }
    Ok(program::Program::write(&program, &parser.ranges))
}

struct Parser<'a> {
    rest: &'a str,
    ignores_case: bool,
    /// The ranges of all classes so far, which `TAKE` instructions refer to by index. The copies of
    /// a repeated body share the same ranges.
    ranges: Vec<Range>,
    meter: &'a mut Meter,
}

impl Parser<'_> {
    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).inspect(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Result<char, Fault> {
        let character =
            self.rest.chars().next().ok_or("the pattern ends inside a class or an escape")?;
        self.rest = &self.rest[character.len_utf8()..];
        Ok(character)
    }

    fn append(&mut self, program: &mut Program, part: &[Instruction]) -> Result<(), Fault> {
        self.meter.charge(ELEMENT_STEPS + 2 * part.len())?;
        program.extend_from_slice(part);
        if program.len() > INSTRUCTIONS_MAX { Err(TOO_LARGE) } else { Ok(()) }
    }

    /// Compiles branches that are separated by `|`, up to a `)` or the end.
    fn alternatives(&mut self, depth: usize) -> Result<Program, Fault> {
        let mut program = Vec::new();
        let mut exits = Vec::new();
        loop {
            let start = program.len();
            while !matches!(self.rest.as_bytes(), [] | [b'|' | b')', ..]) {
                let body = if self.eat("(") { self.group(depth + 1)? } else { self.atom()? };
                self.repeat(&mut program, &body)?;
            }
            if !self.eat("|") {
                break;
            }
            // Put a fork before this branch, which can skip to the next. After the branch, leave
            // room for a jump to the end, whose distance is filled in below.
            program.insert(start, encode(FORK, 1, (program.len() - start) as i32 + 2));
            exits.push(program.len());
            program.push(Instruction::default());
        }
        for exit in exits {
            let distance = (program.len() - exit) as i32;
            program[exit] = encode(FORK, distance, distance);
        }
        Ok(program)
    }

    fn group(&mut self, depth: usize) -> Result<Program, Fault> {
        if depth > DEPTH_MAX {
            return Err("the groups are too deep: write at most 8 levels");
        }
        if self.eat("?") && !self.eat(":") {
            return Err("only `(?:` and a leading `(?i)` are supported");
        }
        let inner = self.alternatives(depth)?;
        if self.eat(")") { Ok(inner) } else { Err("a group has no `)`") }
    }

    /// Appends `body` to `program`, repeated as the quantifier after it says, if there is one.
    #[inline(never)]
    fn repeat(&mut self, program: &mut Program, body: &[Instruction]) -> Result<(), Fault> {
        if !self.rest.starts_with(['*', '+', '?', '{']) {
            return self.append(program, body);
        }
        let (least, most) = match self.next()? {
            '*' => (0, None),
            '+' => (1, None),
            '?' => (0, Some(1)),
            _ => self.counts().ok_or("write a count of at most 1000 as in {2}, {2,} or {2,5}")?,
        };
        // Ignore the `?` of a lazy quantifier. It changes only which part matches, and not whether
        // there is a match.
        self.eat("?");
        let length = body.len() as i32;
        let copies = most.unwrap_or(least.max(1));
        for copy in 0..copies {
            if copy >= least {
                let to_end = (copies - copy) as i32 * (length + 1);
                program.push(encode(FORK, 1, to_end));
            }
            self.append(program, body)?;
        }
        if most.is_none() {
            program.push(encode(FORK, -length, 1));
        }
        Ok(())
    }

    /// Parses the rest of `{2}`, `{2,}` or `{2,5}` into the minimum and the optional maximum.
    fn counts(&mut self) -> Option<(usize, Option<usize>)> {
        let count = |text: &str| match text.as_bytes() {
            b"0" | [b'1'..=b'9', ..] => text.parse().ok().filter(|count| *count <= COUNT_MAX),
            _ => None,
        };
        let (inner, rest) = self.rest.split_once('}')?;
        self.rest = rest;
        let (least, most) = inner.split_once(',').unwrap_or((inner, inner));
        let least = count(least)?;
        let most = if most.is_empty() { None } else { Some(count(most)?) };
        most.is_none_or(|most| least <= most).then_some((least, most))
    }

    #[inline(never)]
    fn atom(&mut self) -> Result<Program, Fault> {
        let (length, instruction) = match self.rest.as_bytes() {
            [b'*' | b'+' | b'?' | b'{', ..] => {
                return Err("a quantifier has nothing to repeat: write `.*` for any text");
            }
            [b'^', ..] => (1, encode(START, 0, 0)),
            [b'$', ..] => (1, encode(END, 0, 0)),
            [b'\\', b'A', ..] => (2, encode(START, 0, 0)),
            [b'\\', b'z', ..] => (2, encode(END, 0, 0)),
            [b'\\', b'b', ..] => (2, encode(BOUNDARY, 1, 0)),
            [b'\\', b'B', ..] => (2, encode(BOUNDARY, 0, 0)),
            _ => {
                let class = self.class()?;
                let take = encode(TAKE, self.ranges.len() as i32, class.len() as i32);
                self.ranges
                    .extend(class.iter().map(|&(low, high)| [low, high].map(i32::to_le_bytes)));
                return Ok(vec![take]);
            }
        };
        self.rest = &self.rest[length..];
        Ok(vec![instruction])
    }

    /// Parses anything that matches one character: `.`, a literal, an escape, or a class in
    /// brackets.
    fn class(&mut self) -> Result<Class, Fault> {
        if self.eat(".") {
            return self.complement(&[('\n' as i32, '\n' as i32)]);
        }
        if !self.eat("[") {
            return self.item(false);
        }
        let is_negated = self.eat("^");
        let mut class = self.item(true)?;
        while !self.eat("]") {
            class.extend(self.item(true)?);
        }
        if is_negated { self.complement(&class) } else { Ok(class) }
    }

    /// Parses a character, a class such as `\d`, or within brackets a range such as `a-z`.
    fn item(&mut self, in_brackets: bool) -> Result<Class, Fault> {
        let ranges: &[(char, char)] = match self.rest.as_bytes() {
            [b'[', b':', ..] => return self.named(),
            [b'\\', b'd' | b'D', ..] => &[('0', '9')],
            [b'\\', b's' | b'S', ..] => &[('\t', '\n'), ('\x0c', '\r'), (' ', ' ')],
            [b'\\', b'w' | b'W', ..] => WORD,
            _ => {
                let low = self.character()?;
                let is_range = in_brackets && !self.rest.starts_with("-]") && self.eat("-");
                let high = if is_range { self.character()? } else { low };
                return if low <= high {
                    self.with_cases(&[(low, high)])
                } else {
                    Err("a range ends before its start")
                };
            }
        };
        let class = self.with_cases(ranges)?;
        self.eat("\\");
        if self.next()?.is_ascii_uppercase() { self.complement(&class) } else { Ok(class) }
    }

    /// Parses a POSIX class such as `[:alpha:]` or `[:^alpha:]`.
    fn named(&mut self) -> Result<Class, Fault> {
        const UNKNOWN: Fault = "write a named class as in [[:alpha:]], [[:digit:]] or [[:^space:]]";
        self.eat("[:");
        let is_negated = self.eat("^");
        let (name, rest) = self.rest.split_once(":]").ok_or(UNKNOWN)?;
        let (_, ranges) = NAMED.iter().find(|(known, _)| *known == name).ok_or(UNKNOWN)?;
        self.rest = rest;
        let class = self.with_cases(ranges)?;
        if is_negated { self.complement(&class) } else { Ok(class) }
    }

    fn character(&mut self) -> Result<char, Fault> {
        if !self.eat("\\") {
            return self.next();
        }
        match self.next()? {
            'n' => Ok('\n'),
            'r' => Ok('\r'),
            't' => Ok('\t'),
            sign if sign.is_ascii() && !sign.is_ascii_alphanumeric() => Ok(sign),
            _ => Err(
                r"the escapes are \d \D \s \S \w \W \b \B \A \z \n \r \t and those of punctuation",
            ),
        }
    }

    /// Converts ranges to a class. Under `(?i)`, it adds the other case of each letter.
    fn with_cases(&mut self, ranges: &[(char, char)]) -> Result<Class, Fault> {
        // Each entry is a range of letters, and the other case of its first letter. Unicode also
        // treats the Kelvin sign as a case of `k`, and the long s as a case of `s`.
        const CASES: [(char, char, char); 6] = [
            ('a', 'z', 'A'),
            ('A', 'Z', 'a'),
            ('k', 'k', '\u{212a}'),
            ('K', 'K', '\u{212a}'),
            ('s', 's', '\u{17f}'),
            ('S', 'S', '\u{17f}'),
        ];
        let mut class = Vec::new();
        for &(low, high) in ranges {
            class.push((low as i32, high as i32));
            if !self.ignores_case {
                continue;
            }
            if !high.is_ascii() {
                return Err("with `(?i)` the pattern must be ASCII");
            }
            self.meter.charge(BYTE_STEPS / 2)?;
            for &(first, last, other) in CASES.iter().filter(|case| low <= case.1 && case.0 <= high)
            {
                let shift = other as i32 - first as i32;
                class.push((low.max(first) as i32 + shift, high.min(last) as i32 + shift));
            }
        }
        Ok(class)
    }

    /// All characters that are not in `class`, whose ranges may overlap and be in any order.
    fn complement(&mut self, class: &[(i32, i32)]) -> Result<Class, Fault> {
        let mut gaps = Vec::new();
        let mut start = 0;
        loop {
            self.meter.charge(ELEMENT_STEPS + 2 * class.len())?;
            let Some(&(low, high)) = class.iter().filter(|(_, high)| *high >= start).min() else {
                break;
            };
            if low > start {
                gaps.push((start, low - 1));
            }
            start = high + 1;
        }
        gaps.push((start, char::MAX as i32));
        Ok(gaps)
    }
}
