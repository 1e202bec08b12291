//! Uploads that are costly to compile end the child and nothing else.

use super::*;
use std::io::Read;
use std::os::unix::process::ExitStatusExt;

/// A guest with one exported function of this body for each copy.
fn functions(copies: usize, body: &str) -> Vec<u8> {
    let function = |n| format!(r#"(func (export "f{n}") (param i32) {body})"#);
    Guest::with(&(0..copies).map(function).collect::<String>()).build()
}

fn branches(count: usize) -> String {
    "local.get 0 if local.get 0 i32.load local.set 0 end ".repeat(count)
}

/// Passes every structural limit, and keeps the register allocator busy.
fn live_values() -> Vec<u8> {
    let loads: String = (0..8_000).map(|n| format!("local.get 0 i32.load offset={n} ")).collect();
    functions(14, &(loads + &"i32.store ".repeat(4_000)))
}

/// A few kilobytes that stand for 2^40 instances.
fn doubling() -> Vec<u8> {
    let level = |n| {
        format!(
            "(component $c{} (instance (instantiate $c{n})) (instance (instantiate $c{n})))",
            n + 1
        )
    };
    let levels: String = (0..40).map(level).collect();
    wat(&format!(
        "(component (component $c0 (core module) (core instance (instantiate 0)))
           {levels} (instance (instantiate $c40)))"
    ))
}

#[track_caller]
fn stopped(bomb: &[u8], limits: Limits, says: &str) -> Rejection {
    let rejection = compile::in_child(bomb, &limits).err().expect(says);
    assert!(rejection.step == Step::Compile && rejection.to_string().contains(says), "{rejection}");
    call(&load(&allow())).expect("the next upload works");
    rejection
}

fn patient() -> Limits {
    Limits { compile_wall: TIMEOUT, compile_cpu_seconds: 1, ..STANDARD }
}

#[test]
fn plain_bombs_never_reach_the_compiler() {
    alone(|| {
        let nested = "block ".repeat(45_000) + &"end ".repeat(45_000);
        for body in [branches(6_000), "local.get 0 i32.clz local.set 0 ".repeat(14_000), nested] {
            rejected(&functions(1, &body), Step::Structure, "in one function; the limit is 65536");
        }
    });
}

#[test]
fn the_cpu_limit_and_the_wall_limit_stop_the_compiler() {
    let bomb = live_values();
    assert!(!stopped(&bomb, patient(), "s of CPU time").transient);
    let hurried = Limits { compile_wall: Duration::from_millis(50), ..STANDARD };
    assert!(stopped(&bomb, hurried, "limit of 50 ms").transient);
}

/// This bomb takes less than the 1 GiB that mimalloc would have reserved before any limit.
#[test]
fn the_memory_limit_stops_the_compiler() {
    alone(|| {
        // The compiler keeps a map of all blocks for each local that is set in the last one.
        let sets: String = (1..=10_000).map(|n| format!("local.get 0 local.set {n} ")).collect();
        let bomb =
            functions(1, &format!("(local {}) {} {sets}", "i32 ".repeat(10_000), branches(4_000)));
        let compile_bytes = 64 << 20;
        let limits = Limits { compile_bytes, ..*Tier::Large.limits() };
        memory_stays_flat(|| {
            assert!(!stopped(&bomb, limits, "67108864 bytes of memory").transient)
        });
        assert!(compile::in_child(&allow(), &limits).is_ok());
    });
}

#[test]
fn instances_that_double_stop_the_compiler() {
    assert!(!stopped(&doubling(), patient(), "limit").transient);
}

#[test]
fn deeply_nested_components_are_rejected() {
    let empty = wat("(component)");
    let nested = (0..5_000).fold(empty.clone(), |inner, _| {
        let mut outer = [&empty[..], &[4]].concat();
        sections::push_sized(&mut outer, &inner);
        outer
    });
    assert!(!Sandbox::new(false).load(&nested).expect_err("no policy").transient);
}

#[test]
fn compiled_code_is_bounded() {
    stopped(&allow(), Limits { artifact_bytes: 1_000, ..STANDARD }, "code; the limit is 1000");
}

#[test]
fn the_child_inherits_only_the_library_path_and_dies_with_its_parent() {
    let parent = std::thread::spawn(|| {
        let (child, mut socket) = compile::spawn().expect("starts");
        socket.read_exact(&mut [0]).expect("it is ready");
        let environment = std::fs::read_to_string(format!("/proc/{}/environ", child.id()));
        let libraries =
            std::env::var("LD_LIBRARY_PATH").map(|path| format!("LD_LIBRARY_PATH={path}\0"));
        let expected = libraries.unwrap_or_default() + "MIMALLOC_ARENA_RESERVE=32MiB\0";
        assert_eq!(environment.expect("readable"), expected);
        (child, socket)
    });
    let (mut child, _still_open) = parent.join().expect("the parent ends");
    eventually("the child ends", || child.try_wait().expect("a child").is_some());
    assert_eq!(child.wait().expect("a status").signal(), Some(9));
}
