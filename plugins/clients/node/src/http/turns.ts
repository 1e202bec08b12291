// Bounds the connections of the acquires that go alone, so that a burst does not use up the
// application's file descriptors. See docs/client-design.md#turns.

import { steadyNow } from "../clock.js";
import { startTimer } from "../timers.js";
import { AttemptFailure } from "./failure.js";

const TURNS_MAX = 64;
/** Acquires that turn out to wait keep their turns, and must leave the other turns free. */
export const WAITING_TURNS_MAX = 32;

export class Turns {
  #taken = 0;
  /** The functions that wake the acquires without a turn, in the order of their arrival. */
  readonly #queue = new Set<() => void>();
  /** It also yields what is added later. A new iterator would step over all deleted entries. */
  readonly #front = this.#queue.values();

  /** Returns how many turns are taken, counting the caller's. */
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
    // Only `giveBack` takes a caller out of the queue, and it hands its turn over.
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
