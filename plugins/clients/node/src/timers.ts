// Timers that run in real time, also under a test's fake timers.
//
// A call that waited for a fake timer would never end, and a renewal would never come. Jest
// replaces only the globals. Sinon, Vitest and node:test patch `node:timers` too, so we take its
// functions at load. If those are fake even then, we use the methods of the scheduler's class in
// `node:timers/promises`, which no tool replaces. They are slower, because each stop makes an
// error.

import timers from "node:timers";
import { scheduler } from "node:timers/promises";

const { setTimeout, clearTimeout } = timers;
const unpatched: typeof scheduler = Object.getPrototypeOf(scheduler);
/** Recognises Node's own functions by their source. A wrong "no" would cost only speed. */
const areTimersReal = /new Timeout\(/.test(`${setTimeout}`) && /unenroll/.test(`${clearTimeout}`);

/** Node.js fires a longer timer at once. This is almost 25 days. */
const TIMER_MAX_MS = 2 ** 31 - 1;
/** The turns of the event loop that a request can need: TCP, a proxy, two for TLS, the answer. */
const TIMEOUT_SLICES = 5;

export interface Lifetime {
  /** It does not keep the process alive. */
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

/** Rejects with the signal's own reason. */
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
 * Starts a time-out that does not blame the server for a blocked event loop, and returns the
 * function that stops it. After `delayMs` it runs in slices, and a stall uses up only one.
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
    // An answer that has arrived during a stall is read first.
    else afterIo(() => isStopped || expire());
  }

  return () => {
    isStopped = true;
    stopTimer();
  };
}
