//! CPU time cuts the guilty and spares the innocent, and the ticker costs nothing at rest.

use super::ticker::Ticker;
use super::*;
use std::sync::mpsc;
use std::thread;

fn spinning(cpu: Duration, wall: Duration) -> Policy {
    let evaluate = Budget { cpu, wall, fuel: 20_000_000_000 };
    load_apart(&spin(), Limits { evaluate, ..STANDARD })
}

#[test]
fn each_clock_ends_a_loop() {
    alone(|| {
        let limit = STANDARD.evaluate.cpu;
        fails(&spinning(limit, TIMEOUT), FailureKind::Cpu, "ms of CPU time; the limit is 4 ms");
        fails(
            &spinning(TIMEOUT, limit),
            FailureKind::Busy,
            "ms on a busy machine; the limit is 4 ms",
        );
    });
}

#[test]
fn fuel_ends_a_loop_when_the_ticker_is_dead() {
    alone(|| {
        let (alive, ended) = mpsc::channel::<()>();
        let ticker = Ticker::start(move || {
            let _dropped_with_the_thread = &alive;
            panic!("the ticker dies");
        })
        .expect("starts");
        // The panic must be over before the test measures memory, because it allocates some.
        drop(ticker.wake());
        assert_eq!(ended.recv_timeout(TIMEOUT), Err(mpsc::RecvTimeoutError::Disconnected));
        let runtime = Runtime { ticker, ..Runtime::start(STANDARD).expect("starts") };
        fails(&load_into(&spin(), runtime), FailureKind::Cpu, "fuel; the limit is 5000000");
    });
}

#[test]
fn the_ticker_runs_only_while_a_call_does() {
    let (sender, ticks) = mpsc::channel();
    let ticker = Ticker::start(move || _ = sender.send(())).expect("starts");
    for _ in 0..2 {
        let awake = ticker.wake();
        (0..160).for_each(|_| ticks.recv_timeout(TIMEOUT).expect("a tick"));
        drop(awake);
        eventually("the ticks end", || ticks.recv_timeout(Duration::from_millis(100)).is_err());
    }
}

#[test]
fn time_off_the_cpu_is_not_charged() {
    let budget = Budget { wall: TIMEOUT, ..STANDARD.setup };
    let paused = load(&allow()).code.call(budget, |guest, store| {
        (0..3).try_for_each(|_| {
            thread::sleep(budget.cpu);
            guest.call_describe(&mut *store).map(drop)
        })
    });
    assert_eq!(paused, Ok(()));
}

#[test]
fn a_busy_machine_cuts_no_innocent_call() {
    let work = "(local $n i32) (loop (local.tee $n (i32.add (local.get $n) (i32.const 1)))
                  i32.const 5000 i32.lt_u br_if 0)";
    let evaluate = Budget { wall: TIMEOUT, ..STANDARD.evaluate };
    let policy = load_apart(&Guest::running(work, "").build(), Limits { evaluate, ..STANDARD });
    let threads = thread::available_parallelism().map_or(8, |cores| 4 * cores.get()).min(64);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                (0..count(3_000, 100_000)).for_each(|_| _ = call(&policy).expect("is not cut"))
            });
        }
    });
}

#[test]
fn a_call_is_blamed_only_if_a_clock_ends_it_twice() {
    let policy = load(&allow());
    let budget = Budget { wall: TIMEOUT, ..STANDARD.evaluate };
    let with_stalls = |stalls: u32| {
        let attempts = std::cell::Cell::new(0);
        let result = policy.code.call(budget, |guest, store| {
            attempts.set(attempts.get() + 1);
            // This loop stands for a stall that counts as CPU time. Only the clock ends it.
            while attempts.get() <= stalls {
                store.set_fuel(budget.fuel)?;
                guest.call_describe(&mut *store)?;
            }
            Ok(())
        });
        (result.map_err(|failure| failure.kind), attempts.get())
    };
    assert_eq!(with_stalls(1), (Ok(()), 2));
    assert_eq!(with_stalls(3), (Err(FailureKind::Cpu), 2));
}
