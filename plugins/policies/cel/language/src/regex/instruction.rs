//! An instruction is one byte for its kind and two arguments.
//!
//! Jumps are relative, so a repetition can copy its body.

pub(super) type Instruction = [u8; 9];

/// Takes one character from the first to the second argument.
pub(super) const RANGE: u8 = 0;
/// Takes one character of any of the ranges that follow. The argument is their count.
pub(super) const CLASS: u8 = 1;
/// Goes on at both distances.
pub(super) const FORK: u8 = 2;
pub(super) const START: u8 = 3;
pub(super) const END: u8 = 4;
/// `\b` with the argument 1, and `\B` with 0.
pub(super) const BOUNDARY: u8 = 5;

pub(super) fn encode(kind: u8, first: i32, second: i32) -> Instruction {
    let mut bytes = [kind; 9];
    bytes[1..5].copy_from_slice(&first.to_le_bytes());
    bytes[5..].copy_from_slice(&second.to_le_bytes());
    bytes
}

#[inline(always)]
pub(super) fn decode([kind, arguments @ ..]: &Instruction) -> (u8, i32, i32) {
    let arguments = arguments.as_chunks().0;
    (*kind, i32::from_le_bytes(arguments[0]), i32::from_le_bytes(arguments[1]))
}
