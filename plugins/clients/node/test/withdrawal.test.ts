// The clean-up of an acquire whose outcome is unknown.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Acquisition } from "../src/http/acquisition.js";
import { Client } from "../src/index.js";
import { answer, type Call, MockNode, problem, silence } from "./mock-node.js";

/** Returns the warnings, and the routes of the clean-up in the order of their first use. */
async function abandonAcquire(node: MockNode): Promise<{ routes: string[]; warnings: string[] }> {
  const warnings: string[] = [];
  const logger = { debug() {}, info() {}, warn: (line: string) => warnings.push(line) };
  const client = new Client({ servers: node.url, logger });
  node.next("acquire-lock", silence);
  const refused = assert.rejects(client.acquire("r", { waitMs: 60_000 }));
  await node.until("acquire-lock");
  assert.ok(await client.close({ timeoutMs: 60_000 }));
  await refused;
  const routes = new Set(node.calls.slice(1).map((call) => call.route));
  return { routes: [...routes], warnings };
}

describe("a clean-up", () => {
  test("withdraws its request, and asks for no lock", async (t) => {
    const node = await MockNode.start(t);
    assert.deepEqual((await abandonAcquire(node)).routes, ["withdraw"]);
    const { client_id, request_id } = node.calls[0]!.body;
    assert.deepEqual(node.calls[1]!.body, { client_id, request_id, resource: "r" });
  });

  for (const [name, unknown] of Object.entries({
    "the problem not_found": answer(404, problem("not_found")),
    "a gateway's 403": answer(403, ""),
    "a gateway's 404": answer(404, ""),
    "a gateway's 405": answer(405, ""),
  })) {
    test(`takes three steps after ${name}, without a warning`, async (t) => {
      const node = await MockNode.start(t);
      node.next("withdraw", unknown);
      node.next("cancel-wait", answer(200, { cancelled: false }));
      const routes = ["withdraw", "cancel-wait", "acquire-lock", "release-lock"];
      assert.deepEqual(await abandonAcquire(node), { routes, warnings: [] });
    });
  }

  for (const [name, failure] of Object.entries({
    "a gateway's 502": answer(502, ""),
    "a mirror of the request": (call: Call) => call.reply(200, call.body),
    "an answer without the id": answer(200, { was: "holding" }),
    "an answer with another id": answer(200, { request_id: "other", was: "holding" }),
  })) {
    test(`withdraws again after ${name}`, async (t) => {
      const node = await MockNode.start(t);
      node.next("withdraw", failure);
      assert.deepEqual((await abandonAcquire(node)).routes, ["withdraw"]);
      assert.ok(node.seen("withdraw").length > 1);
    });
  }

  const shed = answer(429, problem("shed", { retry_after_ms: 1 }));
  const usedUp = (call: Call) => call.reply(200, { ...call.usual, valid_for_ms: 0 });
  for (const [name, rules, withdrawals] of [
    ["follows a refusal after a grant that came too late", [usedUp], 1],
    ["follows a refusal after a doubtful attempt and a shed one", [answer(502, ""), shed], 1],
    ["is not needed if every attempt was refused", [shed, shed], 0],
  ] as const) {
    test(name, async (t) => {
      const node = await MockNode.start(t);
      node.next("acquire-lock", ...rules, answer(429, problem("shed")));
      const client = new Client({ servers: node.url });
      await assert.rejects(client.acquire("r", { waitMs: 60_000 }), { code: "shed" });
      assert.ok(await client.close({ timeoutMs: 60_000 }));
      assert.equal(node.seen("withdraw").length, withdrawals);
    });
  }

  test("that had no room for its first try still waits for its batch", async (t) => {
    const { promise: batchEnded, resolve: endBatch } = Promise.withResolvers<void>();
    const combiner = {
      call({ onAbandoned }: { onAbandoned(batchEnded: Promise<void>): void }) {
        onAbandoned(batchEnded);
        throw new Error("cancelled");
      },
    };
    const call = t.mock.fn();
    const request = { resource: "r", waitMs: 0, holding: [] };
    const acquisition = new Acquisition({ call } as never, console, "me", request as never);
    await assert.rejects(acquisition.run(combiner as never, 0, AbortSignal.abort()), /cancelled/);
    const cleanedUp = acquisition.cleanUp({ deadline: Infinity });
    await nextTurn();
    assert.equal(call.mock.callCount(), 0);
    endBatch();
    await cleanedUp;
    assert.equal(call.mock.callCount(), 1);
  });

  test("withdraws again after a gateway has known no route at all", async (t) => {
    const node = await MockNode.start(t);
    node.next("withdraw", answer(404, ""));
    node.next("cancel-wait", answer(404, ""));
    assert.deepEqual((await abandonAcquire(node)).routes, ["withdraw", "cancel-wait"]);
    assert.equal(node.calls.at(-1)!.route, "withdraw");
  });
});
