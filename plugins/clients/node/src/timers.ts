// Timers that run in real time, also under a test's fake timers.

import timers from "node:timers";

// Jest replaces the globals. Other tools patch this module too, but after it was loaded.
const { setTimeout, clearTimeout, setImmediate } = timers;

/** Node.js fires a longer timer at once. This is almost 25 days. */
const TIMER_MAX_MS = 2 ** 31 - 1;
/** The turns of the event loop that a request can need: TCP, a proxy, two for TLS, the answer. */
const TIMEOUT_SLICES = 5;

export interface Lifetime {
  /** It does not keep the process alive. */
  readonly isBackground?: boolean;
}

export function startTimer(ms: number, callback: () => void, lifetime?: Lifetime): NodeJS.Timeout {
  const timer = setTimeout(callback, Math.min(Math.max(Math.ceil(ms), 1), TIMER_MAX_MS));
  return lifetime?.isBackground ? timer.unref() : timer;
}

export const stopTimer: (timer: NodeJS.Timeout | undefined) => void = clearTimeout;

/** Calls back once the event loop has served the sockets that are ready. */
export const afterThisTurn: (callback: () => void) => void = setImmediate;

/** Rejects with the signal's own reason. */
export function sleep(ms: number, signal?: AbortSignal, lifetime?: Lifetime): Promise<void> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => {
      stopTimer(timer);
      reject(signal?.reason);
    };
    const wake = () => {
      signal?.removeEventListener("abort", abort);
      resolve();
    };
    const timer = startTimer(ms, wake, lifetime);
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
  let timer = startTimer(delayMs + sliceMs, endSlice, lifetime);

  function endSlice(): void {
    slicesLeft -= 1;
    if (slicesLeft > 0) {
      timer = startTimer(sliceMs, endSlice, lifetime);
      return;
    }
    // The event loop reads its sockets after the timers and before the immediates.
    setImmediate(() => {
      if (!isStopped) expire();
    });
  }

  return () => {
    isStopped = true;
    stopTimer(timer);
  };
}
