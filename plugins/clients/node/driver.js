// Lets the conformance runner drive this client.

import { AsyncLocalStorage } from "node:async_hooks";
import { Console } from "node:console";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { Client } from "leasehold-client";
import { now } from "./dist/cjs/clock.js";

const KINDS = {
  NotAcquired: "not_acquired",
  Denied: "denied",
  Unavailable: "unavailable",
  LockLost: "lost",
  RangeError: "invalid",
  AbortError: "cancelled",
  TimeoutError: "cancelled",
};

const ORDERED_FAILURE = new Error("the task has failed, as ordered");

const trace = new AsyncLocalStorage();
let isTracing = false;

/** Patches the requests as a tracing library does. Until then, the client combines its calls. */
function startTracing() {
  isTracing = true;
  for (const module of [http, https]) {
    const { request } = module;
    module.request = (options) => {
      const traceparent = trace.getStore();
      const headers = traceparent ? { ...options.headers, traceparent } : options.headers;
      return request({ ...options, headers });
    };
  }
}

const client = new Client({
  timeoutMs: Number(process.env.TIMEOUT_MS),
  proxy: process.env.PROXY,
  logger: process.env.LOG === "1" ? new Console(process.stderr) : undefined,
});
const guards = new Map();
const cancels = new Map();
const traces = new Map();
/** The releases that a loss has caused, by guard. The order `release` reports their outcome. */
const earlyReleases = new Map();

function say(id, event, fields) {
  console.log(JSON.stringify({ id, event, ...fields }));
}

function lockOptions(order) {
  const cancel = new AbortController();
  cancels.set(order.id, cancel);
  if (order.deadline_ms !== undefined) {
    const deadline = AbortSignal.timeout(order.deadline_ms);
    deadline.addEventListener("abort", () => cancel.abort(deadline.reason));
  }
  return {
    ttlMs: order.ttl_ms,
    waitMs: order.wait_ms,
    maxHoldMs: order.max_hold_ms,
    holdTargetMs: order.hold_target_ms,
    shared: order.shared,
    permits: order.permits,
    metadata: order.metadata,
    shedEarly: order.shed_early,
    holding: order.holding?.flatMap((id) => guards.get(id).all ?? guards.get(id)),
    signal: cancel.signal,
  };
}

function onLoss(order, guard) {
  say(order.id, "lost", { detail: guard.signal.reason.message });
  if (order.hangs) return;
  const release = trace.run(order.trace, () => guard.release());
  release.catch(() => {});
  earlyReleases.set(guard, release);
}

const operations = {
  async acquire(order) {
    const guard = order.resources
      ? await client.acquireAll(order.resources, lockOptions(order))
      : await client.acquire(order.resource, lockOptions(order));
    guards.set(order.id, guard);
    traces.set(order.id, order.trace);
    guard.signal.addEventListener("abort", () => onLoss(order, guard));
    const { token, slot, headers, all } = guard;
    const tokens = all && Object.fromEntries(all.map((it) => [it.resource, it.token]));
    say(order.id, "acquired", { token, tokens, slot, headers });
  },
  async lead(order) {
    const { ttlMs, metadata, signal } = lockOptions(order);
    await client.lead(order.resource, { ttlMs, metadata, signal }, async (guard) => {
      say(order.id, "leading", { token: guard.token });
      if (!guard.signal.aborted) await once(guard.signal, "abort");
      say(order.id, "stopped");
    });
    say(order.id, "ended");
  },
  async leader({ id, resource }) {
    const it = await client.leader(resource);
    const leader = it ? { client_id: it.clientId, token: it.token, metadata: it.metadata } : null;
    say(id, "leader", { leader });
  },
  cancel({ id }) {
    cancels.get(id).abort();
  },
  async release({ id, fails }) {
    const guard = guards.get(id);
    if (fails) guard.fail();
    await trace.run(traces.get(id), () => guard[Symbol.asyncDispose]());
    await earlyReleases.get(guard);
    say(id, "released");
  },
  state({ id, spin_ms = 0 }) {
    const end = performance.now() + spin_ms;
    while (performance.now() < end);
    const { state, remainingMs } = guards.get(id);
    say(id, "state", { state, remaining_ms: remainingMs });
  },
  async once(order) {
    const options = {
      ...lockOptions(order),
      atLeastMs: order.at_least_ms,
      period: order.period,
      untilSuccess: order.until_success,
      alertAfterMs: order.alert_after_ms,
    };
    const task = async ({ signal }) => {
      if (order.work_ms) await setTimeout(order.work_ms, undefined, { signal });
      if (order.fails) throw ORDERED_FAILURE;
    };
    const ran = await client.runIfFree(order.resource, options, task).catch((error) => {
      if (error !== ORDERED_FAILURE) throw error;
      return true;
    });
    say(order.id, "ran", { ran });
  },
  async close({ id, timeout_ms }) {
    say(id, "closed", { freed: await client.close({ timeoutMs: timeout_ms }) });
  },
  clock({ id }) {
    say(id, "clock", { boot_ms: now().boot });
  },
  async cycles({ id, resource, workers, cycles, wait_ms: waitMs }) {
    const work = async (_, worker) => {
      for (let n = 0; n < cycles; n++) {
        await client.request(`${resource}/${worker}`, { waitMs }, () => {});
      }
    };
    await Promise.all(Array.from({ length: workers }, work));
    say(id, "cycled");
  },
};

async function carryOut(order) {
  if (order.trace && !isTracing) startTracing();
  try {
    if (order.op in operations) await trace.run(order.trace, operations[order.op], order);
    else say(order.id, "unsupported");
  } catch (error) {
    const { code, holders, message: detail } = error;
    say(order.id, "failed", { kind: KINDS[error.name] ?? error.stack, code, holders, detail });
  }
}

createInterface({ input: process.stdin })
  .on("line", (line) => carryOut(JSON.parse(line)))
  .on("close", () => process.exit(0));
