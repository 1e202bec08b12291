//! Evaluates compiled CEL by walking its tree of nodes.
//!
//! This file has the operations that control which operands are evaluated: `&&`, `||`, `?:`, and
//! the *macros* such as `list.all(x, x > 0)`, which declare a local variable. All other operations
//! get the values of their operands, and are in `operators.rs`. Each node is charged to a
//! [`Meter`], which ends the evaluation when its steps are used up.
//!
//! As CEL specifies, `||`, `&&`, `all` and `exists` ignore an error if another operand decides the
//! result.
//!
//! The evaluator also runs before there is a request, to find rules that would always fail. A
//! variable may then be *unknown*. Reading it gives a special error, which means that the result
//! depends on the request.

use std::ops::Range;

use crate::code::{self, Word};
use crate::meter::{ELEMENT_STEPS, Fault, Meter, NODE_STEPS};
use crate::mistake::{Mistake, quoted};
use crate::op::Op;
use crate::value::{Value, WRONG_TYPE};
use crate::{operators, optionals};

/// The most operands of a function, including its receiver. `replace` with a count has four.
const ARGUMENTS_MAX: usize = 4;

/// The error for reading a variable whose value is not known yet.
const UNKNOWN: Fault = "it depends on the request";

/// Why an expression has no value.
#[derive(Clone, Debug)]
pub struct Error {
    fault: Fault,
    span: Range<usize>,
}

impl Error {
    /// Quotes the part of the source that failed, and says why.
    pub fn explain(&self, source: &str) -> String {
        [&quoted(&source[self.span.clone()]), ": ", self.fault].concat()
    }

    /// Converts the error into a [`Mistake`] whose message ends with `advice`. Returns `None` if
    /// the error only says that a variable was unknown, because a real request may then succeed.
    pub fn certain(&self, source: &str, advice: &str) -> Option<Box<Mistake>> {
        (!self.is_unknown())
            .then(|| Mistake::new(self.span.start, &[&self.explain(source), advice]))
    }

    fn is_unknown(&self) -> bool {
        self.fault == UNKNOWN
    }
}

type Result<T> = std::result::Result<T, Box<Error>>;

/// Evaluates the expressions of one request, which share a budget of steps.
pub struct Evaluator<'a> {
    variable: &'a dyn Fn(usize) -> Option<Value<'a>>,
    code: &'a [u8],
    /// The variables of the enclosing macros, the innermost last. If the value in a `cel.bind` is
    /// an error, that error takes effect only where the variable is read.
    locals: Vec<Result<Value<'a>>>,
    pub(crate) meter: Meter,
}

impl<'a> Evaluator<'a> {
    /// `variable` gives the value of the variable with an index, or `None` if it is unknown. It is
    /// called at each use of a variable, and its work is not charged to the meter.
    pub fn new(variable: &'a dyn Fn(usize) -> Option<Value<'a>>) -> Self {
        Self { variable, code: &[], locals: Vec::new(), meter: Meter::default() }
    }

    /// Runs what the compiler has returned.
    pub fn run(&mut self, code: &'a [u8]) -> Result<Value<'a>> {
        self.run_node(code, *code.last_chunk().expect("the offset of the root"))
    }

    pub(crate) fn run_node(&mut self, code: &'a [u8], node: Word) -> Result<Value<'a>> {
        self.code = code;
        self.value(node)
    }

    fn value(&mut self, node: Word) -> Result<Value<'a>> {
        self.charge(node, NODE_STEPS)?;
        let (op, payload) = code::read(self.code, node);
        let operands = payload.as_chunks().0;
        match op {
            Op::Literal => {
                let value = code::decode(payload);
                // Decoding a string reads all its bytes, to validate them as UTF-8.
                if let Value::String(text) = value {
                    self.charge(node, text.len())?;
                }
                Ok(value)
            }
            Op::Variable => {
                (self.variable)(code::number(operands[0])).ok_or_else(|| self.error(node, UNKNOWN))
            }
            Op::Local => self.locals[self.locals.len() - code::number(operands[0])].clone(),
            Op::Choose => {
                let branch = if self.truth(operands[0])? { operands[1] } else { operands[2] };
                self.value(branch)
            }
            Op::And | Op::Or => {
                self.until(op == Op::Or, operands.len(), |this, index| this.truth(operands[index]))
            }
            Op::List | Op::Map => self.collection(node, op, operands),
            Op::OrValue | Op::OrOptional | Op::OptMap | Op::OptFlatMap => {
                self.if_present(op, operands)
            }
            Op::Bind => {
                let bound = self.value(operands[0]);
                self.with_local(bound, operands[1])
            }
            _ if op.is_comprehension() => self.comprehension(node, op, operands),
            _ => self.call(node, op, operands),
        }
    }

    fn truth(&mut self, node: Word) -> Result<bool> {
        match self.value(node)? {
            Value::Bool(truth) => Ok(truth),
            _ => Err(self.error(node, WRONG_TYPE)),
        }
    }

    /// Evaluates a node that must give an optional value, and returns its content.
    fn content(&mut self, node: Word) -> Result<Option<&'a Value<'a>>> {
        match self.value(node)? {
            Value::Optional(content) => Ok(content),
            _ => Err(self.error(node, WRONG_TYPE)),
        }
    }

    /// The methods of an optional value whose argument is evaluated only if it is needed.
    fn if_present(&mut self, op: Op, operands: &[Word]) -> Result<Value<'a>> {
        match (op, self.content(operands[0])?) {
            (Op::OrValue | Op::OrOptional, None) => self.value(operands[1]),
            (Op::OrValue, Some(content)) => Ok(*content),
            (Op::OptMap, Some(content)) => {
                self.with_local(Ok(*content), operands[1]).map(optionals::of)
            }
            (Op::OptFlatMap, Some(content)) => self.with_local(Ok(*content), operands[1]),
            (_, content) => Ok(Value::Optional(content)),
        }
    }

    /// Evaluates `body` with one more local variable.
    fn with_local(&mut self, local: Result<Value<'a>>, body: Word) -> Result<Value<'a>> {
        // The steps ran out while `local` was computed, so it holds that error. Return it now, so
        // that the message quotes the costly part and not the body.
        if self.meter.is_spent() {
            return local;
        }
        self.locals.push(local);
        let result = self.value(body);
        self.locals.pop();
        result
    }

    /// Runs `count` tests until one gives `decisive`, which is true for `||` and false for `&&`.
    /// That test decides the result, even if earlier tests ended in errors. If no test is decisive,
    /// an error among them becomes the result.
    fn until(
        &mut self,
        decisive: bool,
        count: usize,
        test: impl Fn(&mut Self, usize) -> Result<bool>,
    ) -> Result<Value<'a>> {
        let mut first_error = None;
        for index in 0..count {
            match test(self, index) {
                Ok(truth) if truth == decisive => return Ok(Value::Bool(decisive)),
                Ok(_) => {}
                Err(error) if self.meter.is_spent() => return Err(error),
                // This test may be decisive for some requests, so the other errors are not certain.
                // Report the result as unknown.
                Err(error) if error.is_unknown() => first_error = Some(error),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    fn call(&mut self, node: Word, op: Op, operands: &[Word]) -> Result<Value<'a>> {
        let mut arguments = [Value::Null; ARGUMENTS_MAX];
        let mut unknown = None;
        for (argument, operand) in arguments.iter_mut().zip(operands) {
            match self.value(*operand) {
                Ok(value) => *argument = value,
                // Go on, because a later argument may have an error that occurs for every request.
                Err(error) if error.is_unknown() => unknown = Some(error),
                Err(error) => return Err(error),
            }
        }
        if let Some(error) = unknown {
            return Err(error);
        }
        let result = operators::apply(op, &arguments[..operands.len()], &mut self.meter);
        result.map_err(|fault| self.error(node, fault))
    }

    /// Builds a list or a map from its items. A map's operands are keys and values in turn.
    fn collection(&mut self, node: Word, op: Op, operands: &[Word]) -> Result<Value<'a>> {
        // Charge for the allocation first, because it is made even if the first item fails.
        self.charge(node, operands.len())?;
        let mut items = Vec::with_capacity(operands.len());
        for operand in operands {
            match code::read(self.code, *operand) {
                (Op::Entry, inner) => match self.content(inner.as_chunks().0[0])? {
                    Some(content) => items.push(*content),
                    // The optional value is absent, so remove its key, which was pushed just
                    // before.
                    None if op == Op::Map => items.truncate(items.len() - 1),
                    None => {}
                },
                _ => items.push(self.value(*operand)?),
            }
        }
        if op == Op::List {
            return Ok(Value::List(items.leak()));
        }
        let map = operators::map(items.leak().as_chunks().0, &mut self.meter);
        map.map_err(|fault| self.error(node, fault))
    }

    /// Evaluates a macro that loops over a list's elements or a map's keys.
    fn comprehension(&mut self, node: Word, op: Op, operands: &[Word]) -> Result<Value<'a>> {
        let members = match self.value(operands[0])? {
            Value::List(elements) => elements,
            Value::Map(entries) => {
                self.charge(node, entries.len() * ELEMENT_STEPS)?;
                entries.iter().map(|[key, _]| *key).collect::<Vec<_>>().leak()
            }
            _ => return Err(self.error(node, WRONG_TYPE)),
        };
        self.locals.push(Ok(Value::Null));
        let result = self.iterate(op, members, &operands[1..]);
        self.locals.pop();
        // If the steps ran out inside the loop, this fails too. The error then quotes the whole
        // macro, and not the small node that happened to take the last step.
        self.charge(node, NODE_STEPS)?;
        result
    }

    fn iterate(&mut self, op: Op, members: &[Value<'a>], body: &[Word]) -> Result<Value<'a>> {
        let local = self.locals.len() - 1;
        if matches!(op, Op::All | Op::Exists) {
            return self.until(op == Op::Exists, members.len(), |this, index| {
                this.locals[local] = Ok(members[index]);
                this.truth(body[0])
            });
        }
        let transform = body.last().filter(|_| op == Op::Transform);
        let keeps_all = transform.is_some() && body.len() == 1;
        let mut kept = Vec::new();
        for member in members {
            self.locals[local] = Ok(*member);
            if keeps_all || self.truth(body[0])? {
                kept.push(match transform {
                    Some(node) => self.value(*node)?,
                    None => *member,
                });
            }
        }
        Ok(if op == Op::ExistsOne {
            Value::Bool(kept.len() == 1)
        } else {
            Value::List(kept.leak())
        })
    }

    #[inline(always)]
    fn charge(&mut self, node: Word, steps: usize) -> Result<()> {
        self.meter.charge(steps).map_err(|fault| self.error(node, fault))
    }

    #[cold]
    fn error(&self, node: Word, fault: Fault) -> Box<Error> {
        Box::new(Error { fault, span: code::span(self.code, node) })
    }
}
