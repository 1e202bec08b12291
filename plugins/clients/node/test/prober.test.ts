// A client follows a new leader away from a frozen node, and stays while the leader does.

import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import { Client } from "../src/index.js";
import { answer, type Call, HOUR, MockNode, silence } from "./mock-node.js";

function always<T>(rule: T): T[] {
  return Array.from({ length: 1000 }, () => rule);
}

function leaderAge(ms: number): (call: Call) => void {
  return answer(200, {}, { "Leasehold-Leader-Age-Ms": ms });
}

/** The first node answers no call, and no probe either. */
async function start(t: TestContext) {
  const [own, second, third] = await Promise.all([
    MockNode.start(t),
    MockNode.start(t),
    MockNode.start(t),
  ]);
  for (const route of ["acquire-lock", "batch", "livez"] as const) {
    own.next(route, ...always(silence));
  }
  const warnings: string[] = [];
  const logger = { debug() {}, info() {}, warn: (line: string) => warnings.push(line) };
  const client = new Client({ servers: [own.url, second.url, third.url], logger });
  t.after(() => client.close({ timeoutMs: 0 }));
  return { own, second, third, client, warnings };
}

describe("the prober", { timeout: 120_000 }, () => {
  for (const waitMs of [0, HOUR]) {
    const options = { ttlMs: HOUR, waitMs };

    test(`moves calls with a wait of ${waitMs} to the node that names a new leader`, async (t) => {
      const { own, second, third, client, warnings } = await start(t);
      second.next("livez", ...always(leaderAge(HOUR)));
      third.next("livez", leaderAge(0));
      await Promise.all(["a", "b", "c"].map((name) => client.acquire(name, options)));
      assert.equal(own.seen("batch").length, 1);
      assert.equal(second.seen("acquire-lock").length, 0);
      assert.equal(third.seen("acquire-lock").length, 3);
      assert.match(warnings[0]!, /the leader has changed/);
    });

    test(`leaves a call with a wait of ${waitMs} to its time-out otherwise`, async (t) => {
      const { second, third, client, warnings } = await start(t);
      // The third node sends no age at all.
      second.next("livez", ...always(leaderAge(HOUR)));
      await client.acquire("a", options);
      assert.ok(third.seen("livez").length > 0);
      assert.match(warnings[0]!, /no answer from the server within/);
    });
  }

  test("has one question open at a silent node", async (t) => {
    const { second, third, client } = await start(t);
    second.next("livez", ...always(silence));
    third.next("livez", leaderAge(HOUR), leaderAge(0));
    await client.acquire("a", { ttlMs: HOUR, waitMs: HOUR });
    assert.equal(second.seen("livez").length, 1);
  });

  test("asks no other node for a healthy waiter", async (t) => {
    const { own, second, third, client } = await start(t);
    own.next("livez");
    const waiting = client.acquire("a", { ttlMs: HOUR, waitMs: HOUR });
    await own.until("livez", 3);
    const call = await own.until("acquire-lock");
    call.reply(200, call.usual);
    await waiting;
    assert.deepEqual([second.calls, third.calls], [[], []]);
  });
});
