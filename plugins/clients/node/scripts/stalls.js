// Measures how long the event loop may be blocked (a stall) before a lock is lost, for the table in
// the README: node scripts/stalls.js
//
// A case is a pattern of stalls with a length. It has several runs, each of which holds one lock
// while it stalls. The script needs `npm run build` and a Leasehold node at LEASEHOLD_SERVER, and
// takes half a minute.

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { setImmediate, setTimeout } from "node:timers/promises";
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads";
import { Client, LockLost } from "leasehold-client";

const TTL_MS = 4000;
/** The runs of each case. Their first stalls begin at even steps between two renewals. */
const LOCKS = 6;
/** The lengths of the stalls, in percent of the TTL. */
const PATTERNS = { once: [50, 60, 70, 80], "back to back": [10, 20, 25, 30, 40, 50] };

/** Blocks the thread. Unlike a busy loop, it leaves the CPU to the other runs. */
function stall(ms) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

async function work({ pattern, percent, startMs }) {
  await setTimeout(startMs);
  const end = performance.now() + 3 * TTL_MS;
  do {
    await setImmediate();
    stall((TTL_MS * percent) / 100);
  } while (pattern === "back to back" && performance.now() < end);
  await setTimeout(TTL_MS);
}

async function survives(run) {
  try {
    await new Client().request(`stalls/${randomUUID()}`, { ttlMs: TTL_MS }, () => work(run));
    return true;
  } catch (error) {
    if (error instanceof LockLost) return false;
    throw error;
  }
}

/** Starts a worker thread for each run, so that each has an event loop of its own. */
async function startCase(pattern, percent) {
  const workers = [];
  for (let lock = 1; lock <= LOCKS; lock++) {
    const run = { pattern, percent, startMs: ((lock - 0.5) / LOCKS) * (TTL_MS / 3) };
    const worker = new Worker(new URL(import.meta.url), { workerData: run });
    await once(worker, "message");
    workers.push(worker);
  }
  return { name: `${pattern}, ${percent} % of the TTL`, workers };
}

async function runCase({ name, workers }) {
  for (const worker of workers) worker.postMessage("go");
  const results = await Promise.all(workers.map((worker) => once(worker, "message")));
  return `${name}: ${results.flat().filter(Boolean).length} of ${LOCKS} kept`;
}

if (isMainThread) {
  const cases = [];
  for (const [pattern, percents] of Object.entries(PATTERNS)) {
    for (const percent of percents) cases.push(await startCase(pattern, percent));
  }
  // The cases start apart, so that their acquires do not slow each other.
  const lines = cases.map((it, index) => setTimeout(index * 500, it).then(runCase));
  console.log((await Promise.all(lines)).join("\n"));
} else {
  parentPort.postMessage("ready");
  await once(parentPort, "message");
  parentPort.postMessage(await survives(workerData));
}
