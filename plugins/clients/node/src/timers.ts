// Timers that run in real time, even if an application's test has installed fake timers.
//
// A call that waited for a fake timer would never end, and a renewal would never come. Jest
// replaces only the globals. Sinon, Vitest and node:test patch `node:timers` too, so we take its
// functions when this module loads. If they are fake even then, we use the methods of the
// scheduler's class in `node:timers/promises`, which no tool replaces. These are slower, because
// stopping such a timer creates an error object.

import timers from "node:timers";
import { scheduler } from "node:timers/promises";

const { setTimeout, clearTimeout } = timers;
const unpatched: typeof scheduler = Object.getPrototypeOf(scheduler);
/**
 * Recognises Node's own functions by their source code. If that ever fails for the real functions,
 * the timers only become slower.
 */
const areTimersReal = /new Timeout\(/.test(`${setTimeout}`) && /unenroll/.test(`${clearTimeout}`);

/** The longest delay, almost 25 days. Node.js would fire a longer timer at once. */
const TIMER_MAX_MS = 2 ** 31 - 1;
/**
 * How many turns of the event loop a request can need: one for TCP, one for a proxy, two for TLS,
 * and one for the answer. See `startIoTimeout`.
 */
const TIMEOUT_SLICES = 5;

export interface Lifetime {
  /** If set, the timer or socket does not keep the process alive. */
  readonly isBackground?: boolean;
}

/** Returns the function that stops the timer. */
export function startTimer(ms: number, callback: () => void, lifetime?: Lifetime): () => void {
  const delayMs = Math.min(Math.max(Math.ceil(ms), 1), TIMER_MAX_MS);
  if (areTimersReal) {
    const timer = setTimeout(callback, delayMs);
    if (lifetime?.isBackground) timer.unref();
    return () => clearTimeout(timer);
  }
  const stop = new AbortController();
  const options = { signal: stop.signal, ref: !lifetime?.isBackground };
  unpatched.wait.call(scheduler, delayMs, options).then(callback, () => {});
  return () => stop.abort();
}

/** Calls back once the event loop has served the sockets that are ready. */
export function afterIo(callback: () => void): void {
  void unpatched.yield.call(scheduler).then(callback);
}

/** Resolves after `ms`. If the signal aborts first, it rejects with the signal's own reason. */
export function sleep(ms: number, signal?: AbortSignal, lifetime?: Lifetime): Promise<void> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => {
      stopTimer();
      reject(signal?.reason);
    };
    const wake = () => {
      signal?.removeEventListener("abort", abort);
      resolve();
    };
    const stopTimer = startTimer(ms, wake, lifetime);
    signal?.addEventListener("abort", abort, { once: true });
  });
}

/**
 * Calls `expire` after `delayMs` plus `ms`, and returns the function that stops the timeout.
 *
 * A single timer would blame the server for a blocked event loop: it could fire before the request
 * has even been sent. So `ms` is split into `TIMEOUT_SLICES` timers that run one after another.
 * However long the loop is blocked, that uses up only one slice, and the request can make a step in
 * each.
 */
export function startIoTimeout(
  delayMs: number,
  ms: number,
  expire: () => void,
  lifetime?: Lifetime,
): () => void {
  const sliceMs = ms / TIMEOUT_SLICES;
  let slicesLeft = TIMEOUT_SLICES;
  let isStopped = false;
  let stopTimer = startTimer(delayMs + sliceMs, endSlice, lifetime);

  function endSlice(): void {
    slicesLeft -= 1;
    if (slicesLeft > 0) stopTimer = startTimer(sliceMs, endSlice, lifetime);
    // An answer may have arrived while the loop was blocked, so the sockets are read first.
    else afterIo(() => isStopped || expire());
  }

  return () => {
    isStopped = true;
    stopTimer();
  };
}
