//! Guests for unit tests, written in WAT against the real world.

use super::sections::push_sized;
use wit_component::{StringEncoding, embed_component_metadata};

/// As in the product, because the allocator decides what the child's memory limit means.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[test]
#[ignore = "the process that compiles a policy for the tests, not a test"]
fn compile_child() {
    let _ = super::compile_main();
}

pub(super) const WIT: &str = leasehold_builtin_policies::WIT;
/// Address 0 holds zeros, which read as `allow`, as an empty list and as an empty description.
const ZEROS: &str = "i32.const 0";
/// Where [`Guest::answering`] puts its words.
pub(super) const ANSWER: &str = "i32.const 128";
/// Where it puts its text.
pub(super) const TEXT: u32 = 256;

/// The parts of a core module. Each function body leaves the address of its result.
pub(super) struct Guest {
    pub(super) pages: u32,
    pub(super) items: String,
    pub(super) describe: String,
    pub(super) check: String,
    pub(super) evaluate: String,
}

impl Guest {
    /// Allows everything, and has these items too.
    pub(super) fn with(items: &str) -> Self {
        let [describe, check, evaluate] = [ZEROS; 3].map(String::from);
        Self { pages: 1, items: items.into(), describe, check, evaluate }
    }

    /// Runs this code, then allows.
    pub(super) fn running(code: &str, items: &str) -> Self {
        Self { evaluate: format!("{code} {ZEROS}"), ..Self::with(items) }
    }

    /// An outcome has its case in word 0, that case's fields from word 2, and notes in 12 and 13.
    pub(super) fn answering(words: &[u32], text: &[u8]) -> Self {
        let escape = |bytes: &[u8]| bytes.iter().map(|b| format!("\\{b:02x}")).collect::<String>();
        let words: String = words.iter().map(|word| escape(&word.to_le_bytes())).collect();
        let data =
            format!(r#"(data ({ANSWER}) "{words}") (data (i32.const {TEXT}) "{}")"#, escape(text));
        Self { evaluate: ANSWER.into(), ..Self::with(&data) }
    }

    pub(super) fn build(&self) -> Vec<u8> {
        self.build_for(WIT)
    }

    pub(super) fn build_for(&self, wit: &str) -> Vec<u8> {
        let Self { pages, items, describe, check, evaluate } = self;
        let mut module = wat(&format!(
            r#"(module {items}
              (memory (export "memory") {pages})
              (global $heap (mut i32) (i32.const 16384))
              (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                global.get $heap
                (i32.and (i32.add (local.get 3) (i32.const 7)) (i32.const -8))
                global.get $heap i32.add global.set $heap)
              (func (export "describe") (result i32) {describe})
              (func (export "check") (param i32) (param $count i32) (result i32) {check})
              (func (export "evaluate") (param $request i32) (result i32) {evaluate}))"#
        ));
        let mut resolve = wit_parser::Resolve::default();
        let package = resolve.push_str("policy.wit", wit).expect("valid WIT");
        let world = resolve.select_world(&[package], None).expect("one world");
        embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false)
            .expect("embeds");
        module
    }
}

pub(crate) fn wat(text: &str) -> Vec<u8> {
    wat::parse_str(text).expect("valid WAT")
}

/// Answers with two words and then two strings.
fn two_texts([first, second]: [u32; 2], left: &str, right: &str) -> Guest {
    let (split, rest) = (left.len() as u32, right.len() as u32);
    Guest::answering(
        &[first, second, TEXT, split, TEXT + split, rest],
        [left, right].concat().as_bytes(),
    )
}

pub(crate) fn allow() -> Vec<u8> {
    Guest::with("").build()
}

pub(crate) fn deny(code: &str, reason: &str) -> Vec<u8> {
    two_texts([1, 0], code, reason).build()
}

pub(crate) fn adjust(ttl_ms: Option<u64>, wait_ms: Option<u64>, priority: Option<u8>) -> Vec<u8> {
    let option = |ms: Option<u64>| ms.map_or([0; 4], |ms| [1, 0, ms as u32, (ms >> 32) as u32]);
    let priority = priority.map_or(0, |priority| u32::from_le_bytes([1, priority, 0, 0]));
    Guest::answering(&[&[2, 0][..], &option(ttl_ms), &option(wait_ms), &[priority]].concat(), b"")
        .build()
}

pub(crate) fn shed(retry_after_ms: u32, reason: &str) -> Vec<u8> {
    Guest::answering(&[3, 0, retry_after_ms, TEXT, reason.len() as u32], reason.as_bytes()).build()
}

pub(crate) fn trap() -> Vec<u8> {
    Guest::running("unreachable", "").build()
}

pub(crate) fn spin() -> Vec<u8> {
    Guest::running("(loop br 0)", "").build()
}

fn if_ttl_above(ms: u64, then: &str) -> Vec<u8> {
    let above = format!("(i64.gt_u (i64.load offset=40 (local.get $request)) (i64.const {ms}))");
    let evaluate = format!("(if {above} (then {then} return)) {ZEROS}");
    Guest { evaluate, ..two_texts([1, 0], "ttl", "too long") }.build()
}

pub(crate) fn deny_ttl_above(ms: u64) -> Vec<u8> {
    if_ttl_above(ms, ANSWER)
}

pub(crate) fn spin_ttl_above(ms: u64) -> Vec<u8> {
    if_ttl_above(ms, "(loop br 0) unreachable")
}

pub(crate) fn trap_ttl_above(ms: u64) -> Vec<u8> {
    if_ttl_above(ms, "unreachable")
}

/// Allows everything. Its `check` reports this problem if it is given any setting.
pub(crate) fn refuse_settings(key: &str, message: &str) -> Vec<u8> {
    let check = format!("(select ({ANSWER}) ({ZEROS}) (local.get $count))");
    // A list of one problem, which follows these two words.
    Guest { check, evaluate: ZEROS.into(), ..two_texts([128 + 8, 1], key, message) }.build()
}

/// The same guest with a custom section of this size.
pub(crate) fn padded(mut guest: Vec<u8>, bytes: usize) -> Vec<u8> {
    guest.push(0);
    push_sized(&mut guest, &vec![0; 1 + bytes]);
    guest
}
