// Which requests the keeper sends, with a service whose answers the test gives.

import { advanceClock } from "./still-clock.js";
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test, type TestContext } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Heap } from "../src/heap.js";
import { Hold } from "../src/hold.js";
import { Keeper } from "../src/keeper.js";
import { createLog } from "../src/log.js";
import { MemoryService } from "../src/memory.js";
import { type Outcome, PAUSE_MAX_MS, type Service } from "../src/service.js";
import { HOUR } from "./mock-node.js";

const REFUSED: Outcome = { kind: "refused" };
const UNANSWERED: Outcome = { kind: "failed", problem: {} };

interface Request {
  readonly tokens: number[];
  end(outcome: Outcome): void;
}

class Rig {
  readonly service: Service = new MemoryService();
  readonly keeper = new Keeper(this.service, createLog());
  readonly open = new Set<Request>();
  readonly #events = new EventEmitter();
  #lastToken = 0;

  constructor(t: TestContext) {
    t.after(() => this.keeper.stop());
    this.service.attempt = (operations) =>
      new Promise((resolve) => {
        const end = (outcome: Outcome) => {
          this.open.delete(request);
          resolve(operations.map(() => outcome));
        };
        const request = { tokens: operations.map(({ token }) => token), end };
        this.open.add(request);
        this.#events.emit("request");
      });
  }

  get sizes(): number[] {
    return [...this.open].map(({ tokens }) => tokens.length);
  }

  get renewed(): Outcome {
    return { kind: "renewed", validity: { from: this.service.now(), ms: HOUR } };
  }

  /** Adds locks with a TTL of an hour, of which this share is left. */
  keep(count: number, leftShare: number, maxHoldMs = Infinity): Hold[] {
    const validity = { from: this.service.now(), ms: leftShare * HOUR };
    return Array.from({ length: count }, () => {
      const token = (this.#lastToken += 1);
      const grant = { resource: "r", token, mode: "shared", ttlMs: HOUR, validity } as const;
      return this.keeper.keep(grant, maxHoldMs);
    });
  }

  async untilSent(): Promise<void> {
    await once(this.#events, "request");
  }

  async endAll(outcome: Outcome): Promise<void> {
    for (const request of this.open) request.end(outcome);
    await nextTurn();
  }
}

test("the heap agrees with a sorted list", () => {
  const heap = new Heap<number>();
  const keys = new Map<number, number>();
  let seed = 1;
  const random = (bound: number) => (seed = (seed * 48_271) % 2_147_483_647) % bound;
  for (let step = 0; step < 3000; step += 1) {
    const [item, key] = [random(100), random(1000)];
    for (const it of [heap, keys]) {
      if (key % 3 === 0) it.delete(item);
      else it.set(item, key);
    }
    assert.equal(heap.first?.key ?? Infinity, Math.min(...keys.values()));
  }
  const sorted = [...keys.values()].toSorted((a, b) => a - b);
  assert.deepEqual(
    heap.takeUpTo(500).map((item) => keys.get(item)),
    sorted.filter((key) => key <= 500),
  );
});

test("the most urgent lock goes first, and those that are soon due join it", async (t) => {
  const rig = new Rig(t);
  for (const leftShare of [0.8, 0.7, 0.6, 0.3]) rig.keep(1, leftShare);
  await rig.untilSent();
  assert.deepEqual(
    [...rig.open].map(({ tokens }) => tokens),
    [[4, 3, 2]],
  );
});

test("a renewal, and a lock that comes and goes, touch no idle lock", async (t) => {
  const rig = new Rig(t);
  const idle = new Set<unknown>(rig.keep(100, 1));
  const spies = (["advance", "renewalDueInMs", "changesInMs"] as const).map(
    (name) => t.mock.method(Hold.prototype, name).mock,
  );
  const [hold] = rig.keep(1, 0.6);
  await rig.untilSent();
  await rig.endAll(rig.renewed);
  await rig.keeper.release(hold!);
  const touched = new Set(spies.flatMap(({ calls }) => calls.map((call) => call.this)));
  // The first idle lock is asked whether it would join the request.
  assert.equal([...touched].filter((it) => idle.has(it)).length, 1);
});

test("refused batches shrink to single requests, and grow again after the pause", async (t) => {
  const rig = new Rig(t);
  const holds = rig.keep(2500, 0.6);
  await rig.untilSent();
  for (const [size, count] of [
    [256, 4],
    [64, 16],
    [16, 64],
    [4, 64],
  ] as const) {
    assert.deepEqual(rig.sizes, Array(count).fill(size));
    await rig.endAll(REFUSED);
  }
  assert.deepEqual(rig.sizes, Array(64).fill(1));
  assert.ok(holds.every(({ renewal }) => !renewal.failure));
  advanceClock(PAUSE_MAX_MS);
  await rig.endAll(rig.renewed);
  assert.deepEqual(rig.sizes, Array(4).fill(256));
});

test("unanswered renewals go alone beside the batches, whose size stays", async (t) => {
  const rig = new Rig(t);
  rig.keep(400, 0.4);
  await rig.untilSent();
  await rig.endAll(UNANSWERED);
  advanceClock(300);
  await rig.untilSent();
  assert.deepEqual(rig.sizes, [...Array(64).fill(1), 256, 80]);
});

test("a jump of the wall clock ends a lock whose timer is far off", async (t) => {
  const rig = new Rig(t);
  const [hold] = rig.keep(1, 1);
  const before = rig.service.now();
  rig.service.now = () => ({ ...before, wall: before.wall + HOUR });
  await once(hold!.signal, "abort");
  assert.match(hold!.loss!.message, /clock has jumped/);
});

for (const [name, stallMs] of [
  ["the maximum hold time", 1000],
  ["the maximum hold time and the validity", HOUR],
] as const) {
  test(`an answer after the end of ${name} does not delay the news of the loss`, async (t) => {
    const rig = new Rig(t);
    const [hold] = rig.keep(1, 0.6, 1000);
    await rig.untilSent();
    advanceClock(stallMs);
    await rig.endAll(rig.renewed);
    assert.ok(hold!.signal.aborted);
  });
}
