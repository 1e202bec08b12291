// Runs the rounds that rounds.py orders.

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

export const WAIT_MS = 5000;

/**
 * Acquires a lock, awaits `hold`, and releases the lock.
 * @typedef {(name: string, hold: () => Promise<void>) => Promise<unknown>} WithLock
 */

/**
 * @param {WithLock} withLock
 * @param {string} name
 * @param {number} beginMs on the clock of `performance.now`
 * @param {number} seconds
 */
async function work(withLock, name, beginMs, seconds) {
  /** @type {number[]} */
  const times = [];
  const micros = () => Math.round((performance.now() - beginMs) * 1000);
  const hold = async () => {
    times.push(micros());
    if (micros() < 0) await sleep(1);
    times.push(micros());
  };
  while (micros() < seconds * 1e6) {
    times.push(micros());
    await withLock(name, hold);
    times.push(micros());
  }
  return times;
}

/** @param {WithLock} withLock */
export async function serve(withLock) {
  console.log("ready");
  for await (const line of createInterface({ input: process.stdin })) {
    const [begin, seconds, ...names] = line.split(" ");
    const beginMs = performance.now() + Number(begin) - Date.now();
    const workers = names.map((name) => work(withLock, name, beginMs, Number(seconds)));
    for (const times of await Promise.all(workers)) console.log(`cycles ${times.join(" ")}`);
  }
}
