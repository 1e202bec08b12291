// A job's delayed try reads the history, and keeps the lock only if the job runs.

import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Client, Denied, LockLost, Unavailable } from "../src/index.js";
import { LATE_AFTER_MS } from "../src/late-try.js";
import { FakeClient } from "../src/testing.js";
import { answer, HOUR, MockNode, problem, silence } from "./mock-node.js";

const NAME = "a&b";
const JOB = { atLeastMs: HOUR };
const OWN = 1;

function forbiddenTask(): never {
  assert.fail("the job has run");
}

function grant(token: number, time: string, resource = NAME): object {
  return { resource, token, granted_at: `2030-01-01T${time}.000Z` };
}

function history(...items: object[]) {
  return answer(200, { items });
}

function delayAcquires(t: TestContext, client: Client): void {
  const acquire = client.acquire.bind(client);
  t.mock.method(client, "acquire", async (...args: Parameters<typeof acquire>) => {
    // A timer may fire a little early.
    await setTimeout(LATE_AFTER_MS + 50);
    return await acquire(...args);
  });
}

async function lateClient(t: TestContext): Promise<{ node: MockNode; client: Client }> {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url, timeoutMs: HOUR });
  delayAcquires(t, client);
  t.after(() => client.close({ timeoutMs: 0 }));
  return { node, client };
}

describe("a delayed try", { concurrency: true, timeout: 120_000 }, () => {
  for (const [name, items, mayRun] of [
    ["no earlier grant", [grant(OWN, "12:00:00")], true],
    ["a run that was long over", [grant(OWN, "12:00:00"), grant(7, "10:00:00")], true],
    ["a run that reached into its delay", [grant(OWN, "12:00:00"), grant(7, "11:00:00")], false],
    ["a later grant", [grant(2, "12:00:00"), grant(OWN, "10:00:00")], false],
    ["no grant at all", [], false],
  ] as const) {
    test(`${mayRun ? "runs" : "frees the lock"} if the history has ${name}`, async (t) => {
      const { node, client } = await lateClient(t);
      node.next("grants", history(...items));
      assert.equal(await client.runIfFree(NAME, JOB, mayRun ? () => {} : forbiddenTask), mayRun);
      assert.equal(node.seen("grants")[0]?.request.url, "/v1/grants?resource=a%26b&limit=2");
      assert.equal(node.seen("release-lock").length, mayRun ? 0 : 1);
    });
  }

  test("believes no answer about another resource", async (t) => {
    const { node, client } = await lateClient(t);
    node.next("grants", history(grant(OWN, "12:00:00", "other")), history(grant(2, "12:00:00")));
    assert.equal(await client.runIfFree(NAME, JOB, forbiddenTask), false);
  });

  for (const [rule, error] of [
    [answer(403, problem("forbidden")), Denied],
    [history(grant(OWN, "at noon")), Unavailable],
  ] as const) {
    test(`frees the lock if the read fails as ${error.name}`, async (t) => {
      const { node, client } = await lateClient(t);
      node.next("grants", rule);
      node.next("release-lock", answer(410, problem("grant_ended", { how: "forced" })));
      await assert.rejects(client.runIfFree(NAME, JOB, forbiddenTask), error);
      assert.equal(node.seen("release-lock").length, 1);
    });
  }

  test("leaves no lock after an abort during the read", async (t) => {
    const { node, client } = await lateClient(t);
    const cancel = new AbortController();
    node.next("grants", () => cancel.abort());
    const job = client.runIfFree(NAME, { ...JOB, signal: cancel.signal }, forbiddenTask);
    await assert.rejects(job, { name: "AbortError" });
    await node.until("release-lock");
  });

  test("leaves no lock after a shutdown during the read", async (t) => {
    const { node, client } = await lateClient(t);
    node.next("grants", silence);
    const closing = node.until("grants").then(() => client.close({ timeoutMs: HOUR }));
    await assert.rejects(client.runIfFree(NAME, JOB, forbiddenTask), /the client is closed/);
    assert.ok(await closing);
    assert.equal(node.seen("release-lock").length, 1);
  });

  test("starts no job whose lock was lost during the read", async (t) => {
    const { node, client } = await lateClient(t);
    node.next("grants", (call) => void setTimeout(10).then(() => call.reply(200, call.usual)));
    await assert.rejects(client.runIfFree(NAME, { ...JOB, maxHoldMs: 1 }, forbiddenTask), LockLost);
  });

  for (const options of [{ atLeastMs: 0 }, { waitMs: HOUR }, { shared: true }]) {
    test(`reads nothing with ${JSON.stringify(options)}`, async (t) => {
      const { node, client } = await lateClient(t);
      assert.ok(await client.runIfFree(NAME, { ...JOB, ...options }, () => {}));
      assert.equal(node.seen("grants").length, 0);
    });
  }

  test("meets no earlier run in the fake", async (t) => {
    const locks = new FakeClient();
    await locks.request(NAME, {}, () => {});
    delayAcquires(t, locks);
    assert.ok(await locks.runIfFree(NAME, JOB, (guard) => guard.release()));
  });
});
