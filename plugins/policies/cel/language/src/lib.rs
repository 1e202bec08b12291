//! A small implementation of the Common Expression Language (CEL), without protobuf messages, for
//! the built-in policy `cel`.
//!
//! A [`Compiler`] parses an expression, checks its types, folds its constants, and produces code as
//! plain bytes. An [`Evaluator`] interprets those bytes in place, so an evaluation needs no setup.
//! Both count their work in *steps*, and stop with an error at a limit.
//!
//! The crate is made for WebAssembly memory that is discarded after each call. So values and types
//! borrow what they can, and leak what they must allocate. The limit on steps bounds that memory.
//! Do not use this crate in a long-running process.

mod calendar;
mod code;
mod compiler;
mod conversions;
mod estimate;
mod evaluator;
mod extensions;
#[cfg(test)]
mod fuzz;
mod lexer;
mod meter;
mod mistake;
mod op;
mod operators;
mod optionals;
mod parser;
mod regex;
mod signatures;
mod strings;
mod time;
mod types;
mod value;
mod zone;

pub use compiler::Compiler;
pub use evaluator::{Error, Evaluator};
pub use mistake::Mistake;
pub use types::{Kind, Type};
pub use value::Value;
