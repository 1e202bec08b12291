// A first-come, first-served semaphore that bounds the connections of acquires, so that a burst
// does not use up the application's file descriptors.
//
// An acquire that is sent as a request of its own, and not in a batch, first takes a turn, and
// gives it back when that attempt ends. acquisition.ts has the exception for acquires that wait for
// a held lock. See docs/client-design.md#turns.

import { steadyNow } from "../clock.js";
import { startTimer } from "../timers.js";
import { AttemptFailure } from "./failure.js";

const TURNS_MAX = 64;
/**
 * An acquire is sent with its wait only if at most this many turns are taken, because it keeps its
 * turn while it waits. The other turns stay available for acquires of free locks.
 */
export const WAITING_TURNS_MAX = 32;

export class Turns {
  #taken = 0;
  /** The functions that wake the acquires without a turn, in the order of their arrival. */
  readonly #queue = new Set<() => void>();
  /**
   * One iterator for the queue's whole life, which also yields what is added later. A new iterator
   * for each turn would have to step over the entries that were deleted before.
   */
  readonly #front = this.#queue.values();

  /**
   * Waits for a turn until the deadline. Returns how many turns are taken, counting the caller's.
   */
  async take(deadline: number, signal: AbortSignal): Promise<number> {
    signal.throwIfAborted();
    if (this.#taken < TURNS_MAX) return (this.#taken += 1);
    let wake!: () => void;
    const woken = new Promise<void>((resolve) => (wake = resolve));
    const stopTimer = startTimer(deadline - steadyNow(), wake);
    signal.addEventListener("abort", wake);
    this.#queue.add(wake);
    await woken;
    stopTimer();
    signal.removeEventListener("abort", wake);
    // If the entry is gone, `giveBack` has removed it and has handed its turn to this caller.
    // Otherwise the timer or the signal has ended the wait.
    if (!this.#queue.delete(wake)) return TURNS_MAX;
    signal.throwIfAborted();
    throw new AttemptFailure("timeout", `${TURNS_MAX} earlier acquires are still unanswered`);
  }

  giveBack(): void {
    if (this.#queue.size === 0) {
      this.#taken -= 1;
      return;
    }
    const wake = this.#front.next().value!;
    this.#queue.delete(wake);
    wake();
  }
}
