//! Parses a CEL expression into a syntax tree, by recursive descent with precedence climbing.
//!
//! The nodes are leaked, because all memory is discarded after the call. Variable names and types
//! are checked later, by the compiler.

use std::ops::Range;

use crate::extensions;
use crate::lexer::{Lexer, Token};
use crate::meter::Meter;
use crate::mistake::{Mistake, Result, unknown};
use crate::op::Op;
use crate::value::Value;

/// The deepest nesting of an expression. It bounds the recursion of the parser, the compiler and
/// the evaluator, which would otherwise overflow the policy's 16 KiB of stack. At this depth they
/// use up to 11 KiB, and the policy's `cases.json` runs the deepest rules in the sandbox.
const DEPTH_MAX: usize = 32;
const TOO_DEEP: &str = "the expression is too deep: write at most 32 levels";

/// A node of the syntax tree.
pub(crate) struct Expr<'a> {
    pub(crate) op: Op,
    /// The value of a literal, or the name of a variable.
    pub(crate) value: Value<'a>,
    /// The child nodes. The receiver of a method is its first operand.
    pub(crate) operands: Vec<Tree<'a>>,
    pub(crate) span: Range<usize>,
    /// The offset of the node's operator or name in the source, at which errors point.
    pub(crate) at: usize,
    depth: usize,
}

pub(crate) type Tree<'a> = &'a Expr<'a>;

impl<'a> Expr<'a> {
    /// The name of a variable or a field.
    pub(crate) fn name(&self) -> &'a str {
        if let Value::String(name) = self.value { name } else { "" }
    }
}

pub(crate) fn parse<'a>(source: &'a str, meter: &mut Meter) -> Result<Tree<'a>> {
    let mut parser = Parser { lexer: Lexer::new(source, meter), depth: 0 };
    parser.lexer.advance()?;
    let tree = parser.expression(0)?;
    match parser.lexer.token {
        Token::End => Ok(tree),
        _ => Err(parser.lexer.expected("an operator such as `&&` or `||`")),
    }
}

/// How tightly a binary operator binds, from 1 upwards. Any other operation, such as `!`, has 0.
fn precedence(op: Op) -> u8 {
    match op {
        Op::Or => 1,
        Op::And => 2,
        Op::Equal | Op::Unequal | Op::Less | Op::AtMost | Op::Greater | Op::AtLeast | Op::In => 3,
        Op::Add | Op::Subtract => 4,
        Op::Multiply | Op::Divide | Op::Remainder => 5,
        _ => 0,
    }
}

/// Above the precedence of every binary operator.
const UNARY: u8 = 6;

struct Parser<'a, 'm> {
    lexer: Lexer<'a, 'm>,
    depth: usize,
}

impl<'a> Parser<'a, '_> {
    /// Parses an expression whose binary operators have at least the precedence `weakest`. The
    /// conditional `a ? b : c` is included only if `weakest` is 0.
    fn expression(&mut self, weakest: u8) -> Result<Tree<'a>> {
        let start = self.lexer.start;
        if self.depth > DEPTH_MAX {
            return Err(Mistake::new(start, &[TOO_DEEP]));
        }
        self.depth += 1;
        let mut left = self.primary()?;
        loop {
            let at = self.lexer.start;
            left = match self.lexer.token {
                Token::Punctuation(b'.') => self.member(left, start)?,
                Token::Punctuation(b'[') => {
                    self.lexer.advance()?;
                    let op = if self.eat(b'?')? { Op::IndexOptional } else { Op::Index };
                    let index = self.expression(0)?;
                    self.expect(b']')?;
                    self.node(op, start, at, &[left, index])?
                }
                Token::Punctuation(b'?') if weakest == 0 => {
                    let then = self.enclosed(1, b':')?;
                    let otherwise = self.expression(0)?;
                    self.node(Op::Choose, start, at, &[left, then, otherwise])?
                }
                Token::Operator(op) if precedence(op) >= weakest.max(1) => {
                    self.binary(op, left, start)?
                }
                _ => break,
            };
        }
        self.depth -= 1;
        Ok(left)
    }

    /// Parses a binary operator and its right operand. A chain of `&&` or of `||` becomes one node
    /// with many operands, so that a long chain does not count against [`DEPTH_MAX`].
    fn binary(&mut self, op: Op, left: Tree<'a>, start: usize) -> Result<Tree<'a>> {
        let at = self.lexer.start;
        let mut operands = vec![left];
        loop {
            self.lexer.advance()?;
            operands.push(self.expression(precedence(op) + 1)?);
            if !matches!(self.lexer.token, Token::Operator(next @ (Op::And | Op::Or)) if next == op)
            {
                return self.node(op, start, at, &operands);
            }
        }
    }

    fn primary(&mut self) -> Result<Tree<'a>> {
        let at = self.lexer.start;
        match self.lexer.token {
            Token::Literal(value) => self.leaf(Op::Literal, value, at),
            Token::Magnitude(number) => self.int(number.into(), at),
            Token::Name(name) => {
                let variable = self.leaf(Op::Variable, Value::String(name), at)?;
                if self.eat(b'(')? { self.call(None, variable, at) } else { Ok(variable) }
            }
            Token::Operator(sign @ (Op::Not | Op::Subtract)) => {
                self.lexer.advance()?;
                if let (Op::Subtract, Token::Magnitude(number)) = (sign, self.lexer.token) {
                    return self.int(-i128::from(number), at);
                }
                let operand = self.expression(UNARY)?;
                self.node(if sign == Op::Not { Op::Not } else { Op::Negate }, at, at, &[operand])
            }
            Token::Punctuation(b'(') => self.enclosed(0, b')'),
            Token::Punctuation(open @ (b'[' | b'{')) => {
                let (op, close) = if open == b'[' { (Op::List, b']') } else { (Op::Map, b'}') };
                self.lexer.advance()?;
                let items = self.items(None, close)?;
                self.node(op, at, at, &items)
            }
            _ => Err(self.lexer.expected("a value")),
        }
    }

    fn member(&mut self, receiver: Tree<'a>, start: usize) -> Result<Tree<'a>> {
        self.lexer.advance()?;
        let op = if self.eat(b'?')? { Op::SelectOptional } else { Op::Select };
        let (Token::Name(name) | Token::Field(name)) = self.lexer.token else {
            return Err(self.lexer.expected("a name"));
        };
        let field = self.leaf(Op::Literal, Value::String(name), self.lexer.start)?;
        if op == Op::Select && self.eat(b'(')? {
            return self.call(Some(receiver), field, start);
        }
        self.node(op, start, field.at, &[receiver, field])
    }

    fn call(
        &mut self,
        receiver: Option<Tree<'a>>,
        name: Tree<'a>,
        start: usize,
    ) -> Result<Tree<'a>> {
        let (op, receiver) = function(receiver, name)?;
        let mut operands = self.items(receiver, b')')?;
        // Reorder `cel.bind(name, value, body)` to match the other macros, which have the value
        // first and the variable's name second.
        if let (Op::Bind, [name, value, _]) = (op, &mut operands[..]) {
            std::mem::swap(name, value);
        }
        self.node(op, start, name.at, &operands)
    }

    /// Parses comma-separated items up to the bracket `close`, and puts `first` before them. For a
    /// map, the result has keys and values in turn.
    fn items(&mut self, first: Option<Tree<'a>>, close: u8) -> Result<Vec<Tree<'a>>> {
        let mut items = Vec::from_iter(first);
        while !self.eat(close)? {
            let at = self.lexer.start;
            let is_optional = close != b')' && self.eat(b'?')?;
            if close == b'}' {
                items.push(self.expression(0)?);
                self.expect(b':')?;
            }
            let item = self.expression(0)?;
            items.push(if is_optional { self.node(Op::Entry, at, at, &[item])? } else { item });
            if !self.eat(b',')? {
                self.expect(close)?;
                break;
            }
        }
        Ok(items)
    }

    /// Skips the current token, and parses an expression that must be followed by `close`.
    fn enclosed(&mut self, weakest: u8, close: u8) -> Result<Tree<'a>> {
        self.lexer.advance()?;
        let inner = self.expression(weakest)?;
        self.expect(close)?;
        Ok(inner)
    }

    /// Consumes the current token if it is this punctuation, and returns whether it was.
    fn eat(&mut self, sign: u8) -> Result<bool> {
        let found = matches!(self.lexer.token, Token::Punctuation(next) if next == sign);
        if found {
            self.lexer.advance()?;
        }
        Ok(found)
    }

    fn expect(&mut self, sign: u8) -> Result<()> {
        if self.eat(sign)? {
            return Ok(());
        }
        Err(self.lexer.expected(str::from_utf8(&[b'`', sign, b'`']).unwrap_or_default()))
    }

    fn int(&mut self, number: i128, at: usize) -> Result<Tree<'a>> {
        let number = number.try_into().map_err(|_| self.lexer.expected("an int of 64 bits"))?;
        self.leaf(Op::Literal, Value::Int(number), at)
    }

    fn leaf(&mut self, op: Op, value: Value<'a>, at: usize) -> Result<Tree<'a>> {
        self.lexer.advance()?;
        let span = at..self.lexer.previous_end;
        Ok(Box::leak(Box::new(Expr { op, value, operands: Vec::new(), span, at, depth: 0 })))
    }

    fn node(&self, op: Op, start: usize, at: usize, operands: &[Tree<'a>]) -> Result<Tree<'a>> {
        let depth = 1 + operands.iter().map(|operand| operand.depth).max().unwrap_or(0);
        if depth > DEPTH_MAX {
            return Err(Mistake::new(at, &[TOO_DEEP]));
        }
        let span = start..self.lexer.previous_end;
        let operands = operands.to_vec();
        Ok(Box::leak(Box::new(Expr { op, value: Value::Null, operands, span, at, depth })))
    }
}

/// Resolves a call to its operation and its receiver. In a name such as `cel.bind` or
/// `optional.of`, the part before the dot is a namespace, so that call has no receiver.
#[inline(never)]
fn function<'a>(receiver: Option<Tree<'a>>, name: Tree<'a>) -> Result<(Op, Option<Tree<'a>>)> {
    let at = name.at;
    let name = name.name();
    let library = receiver.filter(|receiver| receiver.op == Op::Variable);
    if let Some(op) = library.and_then(|library| Op::named(&[library.name(), ".", name].concat())) {
        return Ok((op, None));
    }
    let Some(op) = Op::named(name) else {
        let lacking = library.and_then(|library| extensions::refuse(library.at, library.name()));
        let lacking = lacking.or_else(|| extensions::refuse(at, name));
        let mut known = Op::NAMES.iter().copied();
        return Err(lacking.unwrap_or_else(|| unknown(at, "function", name, &mut known)));
    };
    match receiver {
        Some(_) if !op.is_method() => {
            Err(Mistake::new(at, &["write `", name, "(x)`, without a dot"]))
        }
        None if !op.is_function() => Err(Mistake::new(at, &["write `x.", name, "(...)`"])),
        _ => Ok((op, receiver)),
    }
}
