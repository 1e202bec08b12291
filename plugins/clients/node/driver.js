// Lets the conformance runner drive this client.

import { createInterface } from "node:readline";
import { now } from "./dist/clock.js";
import { Client } from "./dist/index.js";

const KINDS = {
  NotAcquired: "not_acquired",
  Denied: "denied",
  Unavailable: "unavailable",
  LockLost: "lost",
  RangeError: "invalid",
  AbortError: "cancelled",
};
const client = new Client({ timeoutMs: Number(process.env.TIMEOUT_MS) });
const [guards, cancels] = [new Map(), new Map()];

const say = (id, event, more) => console.log(JSON.stringify({ id, event, ...more }));
const options = (order) => ({
  ttlMs: order.ttl_ms,
  waitMs: order.wait_ms,
  maxHoldMs: order.max_hold_ms,
  shared: order.shared,
  shedEarly: order.shed_early,
});

const operations = {
  async acquire({ id, resource, ...order }) {
    const { signal } = cancels.set(id, new AbortController()).get(id);
    const guard = await client.acquire(resource, { ...options(order), signal });
    guards.set(id, guard);
    guard.signal.addEventListener("abort", () => say(id, "lost", { detail: guard.signal.reason.message }));
    say(id, "acquired", { token: guard.token, headers: guard.headers });
  },
  cancel: ({ id }) => cancels.get(id).abort(),
  async release({ id }) {
    await guards.get(id)[Symbol.asyncDispose]();
    say(id, "released");
  },
  state({ id, spin_ms = 0 }) {
    for (const end = performance.now() + spin_ms; performance.now() < end; );
    say(id, "state", { state: guards.get(id).state, remaining_ms: guards.get(id).remainingMs });
  },
  async once({ id, resource, ...order }) {
    const ran = await client.runIfFree(resource, { ...options(order), atLeastMs: order.at_least_ms }, () => {});
    say(id, "ran", { ran });
  },
  clock: ({ id }) => say(id, "clock", { boot_ms: now().boot }),
  async cycles({ id, resource, workers, cycles }) {
    const work = async (_, worker) => {
      for (let n = 0; n < cycles; n++) await client.request(`${resource}/${worker}`, {}, () => {});
    };
    await Promise.all(Array.from({ length: workers }, work));
    say(id, "cycled");
  },
};

createInterface({ input: process.stdin })
  .on("close", () => process.exit(0))
  .on("line", async (line) => {
    const order = JSON.parse(line);
    try {
      if (order.op in operations) await operations[order.op](order);
      else say(order.id, "unsupported");
    } catch (error) {
      const { code, holders, message: detail } = error;
      say(order.id, "failed", { kind: KINDS[error.name] ?? error.stack, code, holders, detail });
    }
  });
