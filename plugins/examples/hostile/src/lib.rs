//! A policy that misbehaves on purpose, to test the sandbox and the handling of failures. The
//! setting `does` chooses how.

use std::hint::black_box;

use leasehold_policy::{Changes, Key, Load, Outcome, Policy, Problem, Request, Settings};

const ACTS: &str = "allow, trap, loop, recurse, grow, flood, control, loosen, slice";
const DOES: Key = Key::text("does", ACTS).default_text("allow");

struct Hostile;
leasehold_policy::export_policy!(Hostile);

impl Policy for Hostile {
    const KEYS: &[Key] = &[DOES];

    fn check(settings: &Settings) -> Vec<Problem> {
        let does = settings.text(&DOES);
        if ACTS.split(", ").any(|act| act == does) {
            return Vec::new();
        }
        vec![DOES.problem(format!("got \"{does}\"; write one of {ACTS}"))]
    }

    fn evaluate(request: &Request, _: &Load, settings: &Settings) -> Outcome {
        let forever = Some(u64::MAX);
        match settings.text(&DOES) {
            "allow" => Outcome::allow(),
            "loop" => loop {
                black_box(());
            },
            "recurse" => Outcome::shed(recurse(black_box(u32::MAX)), "the stack has no limit"),
            "grow" => loop {
                black_box(Vec::<u8>::with_capacity(1 << 20)).leak();
            },
            // The reason is larger than a result may be, but cheap enough to reach no other limit
            // first.
            "flood" => Outcome::deny("flood", "a".repeat(128 << 10)),
            // Control characters, which the host must remove.
            "control" => Outcome::deny("a\r\nb", "\x1b[2J<b>\0").note("one\ntwo"),
            // Tries to lengthen the TTL and the wait, which a policy may only shorten.
            "loosen" => {
                Outcome::adjust(Changes { ttl_ms: forever, wait_ms: forever, priority: None })
            }
            // A realistic bug: this panics if the ticket is shorter than four bytes.
            "slice" => Outcome::allow().note(&request.metadata("ticket").unwrap_or("none")[..4]),
            _ => panic!("as asked"),
        }
    }
}

/// Keeps nothing in linear memory, so it exhausts the call stack that the host provides.
#[inline(never)]
fn recurse(depth: u32) -> u32 {
    if depth == 0 { 1 } else { recurse(depth - 1).rotate_left(depth) ^ depth }
}
