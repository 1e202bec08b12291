//! Splits a CEL expression into tokens, one at a time as the parser asks for them.
//!
//! Each token is charged to a [`Meter`], which limits the work of compiling. The costs are in its
//! unit, steps.

use crate::conversions::parse_double;
use crate::meter::Meter;
use crate::mistake::{Mistake, Result, quoted};
use crate::op::Op;
use crate::value::Value;

/// The cost of reading, parsing and type-checking one token.
const TOKEN_STEPS: usize = 70;
/// The further cost of each byte of a token.
const BYTE_STEPS: usize = 7;
pub(crate) const TOO_COSTLY: &str = "the rules are too costly: the limit is 100,000 steps, for lists of 16 elements and metadata values \
     of 1 KiB. Use fewer nested macros and searches, shorter patterns, or several bindings";

#[derive(Clone, Copy)]
pub(crate) enum Token<'a> {
    Literal(Value<'a>),
    /// An int literal without its sign. The parser checks its range, because the lowest int fits
    /// only with its minus sign.
    Magnitude(u64),
    Name(&'a str),
    /// A field name in backticks, which may contain characters such as `-`.
    Field(&'a str),
    Operator(Op),
    Punctuation(u8),
    End,
}

pub(crate) struct Lexer<'a, 'm> {
    source: &'a str,
    meter: &'m mut Meter,
    /// The current token, which is at `start..end` in the source.
    pub(crate) token: Token<'a>,
    pub(crate) start: usize,
    end: usize,
    /// Where the token before the current one ends.
    pub(crate) previous_end: usize,
}

impl<'a, 'm> Lexer<'a, 'm> {
    /// Creates a lexer without a current token. Call [`Self::advance`] to read the first.
    pub(crate) fn new(source: &'a str, meter: &'m mut Meter) -> Self {
        Self { source, meter, token: Token::End, start: 0, end: 0, previous_end: 0 }
    }

    #[inline(never)]
    pub(crate) fn advance(&mut self) -> Result<()> {
        self.previous_end = self.end;
        self.skip(u8::is_ascii_whitespace);
        while self.rest().starts_with(b"//") {
            self.skip(|byte| *byte != b'\n');
            self.skip(u8::is_ascii_whitespace);
        }
        self.start = self.end;
        let token = self.read();
        if self.meter.charge(TOKEN_STEPS + self.text().len() * BYTE_STEPS).is_err() {
            return Err(Mistake::new(self.start, &[TOO_COSTLY]));
        }
        self.token = token?;
        Ok(())
    }

    /// The error that `what` was expected instead of the current token.
    #[inline(never)]
    pub(crate) fn expected(&self, what: &str) -> Box<Mistake> {
        let found = if self.text().is_empty() { "the end".into() } else { quoted(self.text()) };
        Mistake::new(self.start, &["expected ", what, ", but found ", &found])
    }

    fn text(&self) -> &'a str {
        &self.source[self.start..self.end]
    }

    fn rest(&self) -> &'a [u8] {
        &self.source.as_bytes()[self.end..]
    }

    fn skip(&mut self, wanted: impl Fn(&u8) -> bool) {
        self.end += self.rest().iter().take_while(|byte| wanted(byte)).count();
    }

    fn character(&mut self) -> Option<char> {
        let character = self.source[self.end..].chars().next()?;
        self.end += character.len_utf8();
        Some(character)
    }

    fn read(&mut self) -> Result<Token<'a>> {
        let op = match self.rest() {
            [] => return Ok(Token::End),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
                return self.number().ok_or_else(|| {
                    self.expected("a number of 64 bits, or a duration as in duration('30s')")
                });
            }
            [b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'"' | b'\'', ..] => return self.word(),
            [b'`', ..] => return self.field(),
            [sign @ (b'(' | b')' | b'[' | b']' | b'{' | b'}' | b'.' | b',' | b'?' | b':'), ..] => {
                self.end += 1;
                return Ok(Token::Punctuation(*sign));
            }
            [b'|', b'|', ..] => Op::Or,
            [b'&', b'&', ..] => Op::And,
            [b'=', b'=', ..] => Op::Equal,
            [b'!', b'=', ..] => Op::Unequal,
            [b'<', b'=', ..] => Op::AtMost,
            [b'>', b'=', ..] => Op::AtLeast,
            [b'<', ..] => Op::Less,
            [b'>', ..] => Op::Greater,
            [b'!', ..] => Op::Not,
            [b'+', ..] => Op::Add,
            [b'-', ..] => Op::Subtract,
            [b'*', ..] => Op::Multiply,
            [b'/', ..] => Op::Divide,
            [b'%', ..] => Op::Remainder,
            _ => {
                let wanted = match self.character() {
                    Some('=') => "`==`",
                    Some('&') => "`&&`",
                    Some('|') => "`||`",
                    _ => "a value or an operator",
                };
                return Err(self.expected(wanted));
            }
        };
        self.end += op.name().len();
        Ok(Token::Operator(op))
    }

    fn number(&mut self) -> Option<Token<'a>> {
        self.skip(u8::is_ascii_digit);
        let whole_end = self.end;
        if let [b'.', b'0'..=b'9', ..] = self.rest() {
            self.end += 1;
            self.skip(u8::is_ascii_digit);
        }
        if let [b'e' | b'E', b'+' | b'-' | b'0'..=b'9', ..] = self.rest() {
            self.end += 2;
        }
        let is_double = self.end > whole_end;
        self.skip(u8::is_ascii_alphanumeric);
        let text = self.text();
        if is_double {
            return Some(Token::Literal(Value::Double(parse_double(text, self.meter).ok()?)));
        }
        let unsigned = text.strip_suffix(['u', 'U']);
        let digits = unsigned.unwrap_or(text);
        let (digits, radix) = digits.strip_prefix("0x").map_or((digits, 10), |hex| (hex, 16));
        let number = u64::from_str_radix(digits, radix).ok()?;
        Some(match unsigned {
            Some(_) => Token::Literal(Value::Uint(number)),
            None => Token::Magnitude(number),
        })
    }

    /// A name, a keyword, or a string with its prefix.
    fn word(&mut self) -> Result<Token<'a>> {
        self.skip(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        let quote_follows = matches!(self.rest(), [b'"' | b'\'', ..]);
        Ok(match self.text().as_bytes() {
            [] | [b'r' | b'R' | b'b' | b'B'] | [b'b' | b'B', b'r' | b'R'] if quote_follows => {
                Token::Literal(self.string()?)
            }
            b"true" => Token::Literal(Value::Bool(true)),
            b"false" => Token::Literal(Value::Bool(false)),
            b"null" => Token::Literal(Value::Null),
            b"in" => Token::Operator(Op::In),
            _ => Token::Name(self.text()),
        })
    }

    fn field(&mut self) -> Result<Token<'a>> {
        self.end += 1;
        self.skip(|byte| byte.is_ascii_alphanumeric() || b"_.-/ ".contains(byte));
        let name = &self.text()[1..];
        if self.character() != Some('`') || name.is_empty() {
            return Err(self.expected("a field between backticks"));
        }
        Ok(Token::Field(name))
    }

    fn string(&mut self) -> Result<Value<'a>> {
        let is_bytes = self.text().starts_with(['b', 'B']);
        let is_raw = self.text().ends_with(['r', 'R']);
        let is_triple = self.rest().starts_with(&[self.rest()[0]; 3]);
        let quote = &self.rest()[..if is_triple { 3 } else { 1 }];
        self.end += quote.len();
        let mut content = Vec::new();
        while !self.rest().starts_with(quote) {
            let at = self.end;
            let next =
                self.rest().first().filter(|byte| is_triple || !matches!(byte, b'\n' | b'\r'));
            self.end += usize::from(next.is_some());
            match next {
                None => {
                    return Err(Mistake::new(self.start, &["this string has no closing quote"]));
                }
                Some(b'\\') if !is_raw => match self.escape(is_bytes) {
                    Some(byte) if is_bytes => content.push(byte as u8),
                    Some(character) => {
                        content.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes())
                    }
                    None => {
                        let escape = quoted(&self.source[at..self.end]);
                        let advice = ": double the backslash, or write a raw string as in r'\\d'";
                        return Err(Mistake::new(at, &["invalid escape ", &escape, advice]));
                    }
                },
                Some(byte) => content.push(*byte),
            }
        }
        self.end += quote.len();
        let content = content.leak();
        Ok(match str::from_utf8(content) {
            Ok(text) if !is_bytes => Value::String(text),
            _ => Value::Bytes(content),
        })
    }

    /// Reads an escape sequence after its backslash. Returns `None` if it is invalid.
    fn escape(&mut self, is_bytes: bool) -> Option<char> {
        let (mut code, digits, radix) = match self.character()? {
            sign @ ('\\' | '?' | '"' | '\'' | '`') => return Some(sign),
            'a' => return Some('\x07'),
            'b' => return Some('\x08'),
            'f' => return Some('\x0c'),
            'n' => return Some('\n'),
            'r' => return Some('\r'),
            't' => return Some('\t'),
            'v' => return Some('\x0b'),
            'x' | 'X' => (0, 2, 16),
            'u' if !is_bytes => (0, 4, 16),
            'U' if !is_bytes => (0, 8, 16),
            // Three octal digits, up to `\377`.
            first => (first.to_digit(4)?, 2, 8),
        };
        for _ in 0..digits {
            code = code * radix + self.character()?.to_digit(radix)?;
        }
        char::from_u32(code)
    }
}
