// What a job's acquire says about its run, what a release says about the work, and the fake's rule.

import { advanceClock } from "./still-clock.js";
import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import type { Task } from "../src/guard.js";
import { HttpService } from "../src/http/service.js";
import { Client, type JobOptions, LockLost } from "../src/index.js";
import { FakeClient } from "../src/testing.js";
import { answer, type Call, HOUR, MockNode, problem } from "./mock-node.js";

const JOB = { atLeastMs: HOUR };
const LONG_CLOSE = { timeoutMs: 60_000 };
const NOT_FOUND = answer(404, "<h1>Not Found</h1>");

function nothing(): void {}

async function failing(): Promise<never> {
  throw new Error("in the task");
}

function forbidden(): never {
  assert.fail("the task has run");
}

/** The body of a release without its grant, and its header. */
function reportOf({ body, request }: Call): [object, unknown] {
  const { resource: _resource, token: _token, ...rest } = body;
  return [rest, request.headers["work-outcome"]];
}

async function start(t: TestContext): Promise<{ node: MockNode; client: Client }> {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  t.after(() => client.close({ timeoutMs: 0 }));
  return { node, client };
}

test("every attempt of a job describes the same run", async (t) => {
  const { node, client } = await start(t);
  node.next("acquire-lock", answer(503, problem("overloaded", { retry_after_ms: 5 })));
  const options = { atLeastMs: 144 * HOUR, period: "today", untilSuccess: true, alertAfterMs: 0.5 };
  assert.ok(await client.runIfFree("r", { ...options, holdTargetMs: 1000 }, nothing));
  const [first, second] = node.seen("acquire-lock").map(({ body }) => body);
  const { due_at, ...job } = first!.job as { due_at: string };
  assert.ok(Math.abs(Date.parse(due_at) - Date.now()) < 60_000);
  assert.deepEqual(job, {
    at_least_ms: 144 * HOUR,
    period: "today",
    until_success: true,
    alert_after_ms: 1,
  });
  assert.deepEqual([first!.ttl_ms, first!.hold_target_ms], [10_000, undefined]);
  assert.deepEqual(second, first);
});

test("each job option makes a job, which cannot wait or share", async (t) => {
  const { node, client } = await start(t);
  for (const options of [
    { period: "today", waitMs: 1 },
    { untilSuccess: true, shared: true },
    { alertAfterMs: HOUR, permits: 2 },
  ]) {
    await assert.rejects(client.runIfFree("r", options, forbidden), /sleep inside the lock/);
  }
  const dated = client.runIfFree("r", { period: new Date() as never }, forbidden);
  await assert.rejects(dated, /RangeError: period is .*must be a string/);
  await assert.rejects(client.acquire("r", { period: "x" } as never), /"period" is unknown/);
  assert.ok(await client.runIfFree("r", { waitMs: HOUR }, nothing));
  assert.equal(node.seen("acquire-lock")[0]!.body.job, undefined);
  assert.deepEqual(node.seen("release-lock").map(reportOf), [[{}, undefined]]);
});

test("a job fails at once at a cluster without jobs", async (t) => {
  const { node, client } = await start(t);
  for (const [status, code] of [
    [400, "invalid_request"],
    [409, "conflict"],
  ] as const) {
    node.next("acquire-lock", answer(status, problem(code, { field: "job" })));
    await assert.rejects(client.runIfFree("r", JOB, forbidden), /RangeError: .*command version 9/);
  }
  assert.equal(node.calls.length, 2);
});

test("the release of a job has its outcome in the body", async (t) => {
  const { node, client } = await start(t);
  const close: Task<unknown> = ({ signal }) => {
    const aborted = once(signal, "abort");
    void client.close(LONG_CLOSE);
    return aborted;
  };
  const cases: [Task<unknown>, object][] = [
    [nothing, { outcome: "succeeded" }],
    [failing, { outcome: "failed" }],
    [(guard) => guard.fail(), { outcome: "failed" }],
    [(guard) => guard.release(), { at_least_ms: 0 }],
    [(guard) => (guard.fail(), guard.release()), { outcome: "failed", at_least_ms: 0 }],
    [close, { outcome: "failed" }],
  ];
  for (const [task] of cases) await client.runIfFree("r", JOB, task).catch(nothing);
  const expected = cases.map(([, body]) => [body, undefined]);
  assert.deepEqual(node.seen("release-lock").map(reportOf), expected);
});

for (const [name, block] of Object.entries<(client: Client) => Promise<unknown>>({
  request: (client) => client.request("r", {}, failing),
  requestAll: (client) => client.requestAll(["r"], {}, failing),
})) {
  test(`${name} reports a failure in a header, and repeats it`, async (t) => {
    const { node, client } = await start(t);
    node.next("release-lock", NOT_FOUND);
    await assert.rejects(block(client), /in the task/);
    assert.ok(await client.close(LONG_CLOSE));
    const failed = [{}, "failed"];
    assert.deepEqual(node.seen("release-lock").map(reportOf), [failed, failed]);
  });
}

test("an error after a loss is no failure of a plain lock, but a call of fail is", async (t) => {
  for (const outcome of [undefined, "failed"]) {
    const { node, client } = await start(t);
    const work = client.request("r", {}, async (guard) => {
      const aborted = once(guard.signal, "abort");
      void client.close(LONG_CLOSE);
      await aborted;
      if (outcome) guard.fail();
      guard.check();
    });
    await assert.rejects(work, LockLost);
    assert.deepEqual(node.seen("release-lock").map(reportOf), [[{}, outcome]]);
  }
});

test("a leader's term has no outcome", async (t) => {
  const { node, client } = await start(t);
  const term = client.lead("r", {}, (guard) => (guard.fail(), failing()));
  await assert.rejects(term, /in the task/);
  assert.deepEqual(node.seen("release-lock").map(reportOf), [[{}, undefined]]);
});

test("concurrent releases that need the header go alone", async (t) => {
  const { node, client } = await start(t);
  const held = await client.acquireAll([..."abcd"]);
  held.fail();
  await held.release();
  const outcomes = node.seen("release-lock").map((call) => reportOf(call)[1]);
  assert.deepEqual(outcomes, Array(4).fill("failed"));
});

test("a job that is aborted as its grant arrives withdraws it, with no fallback", async (t) => {
  const { node, client } = await start(t);
  const cancel = new AbortController();
  const { acquire } = HttpService.prototype;
  t.mock.method(
    HttpService.prototype,
    "acquire",
    function (this: HttpService, ...args: Parameters<typeof acquire>) {
      return acquire.apply(this, args).finally(() => cancel.abort());
    },
  );
  node.next("withdraw", NOT_FOUND);
  const job = client.runIfFree("r", { ...JOB, signal: cancel.signal }, forbidden);
  await assert.rejects(job, { name: "AbortError" });
  await client.close(LONG_CLOSE);
  assert.deepEqual(
    node.calls.map(({ route }) => route),
    ["acquire-lock", "withdraw"],
  );
});

test("the fake runs a period once, or until it has a success", async () => {
  const locks = new FakeClient();
  const run = (options: JobOptions) => locks.runIfFree("r", options, nothing);
  await assert.rejects(locks.runIfFree("r", { period: "1" }, failing), /in the task/);
  const lost = locks.runIfFree("r", { period: "1", untilSuccess: true }, () => locks.lose("r"));
  await assert.rejects(lost, LockLost);
  assert.equal(await run({ period: "2" }), true);
  assert.equal(await run({ period: "1" }), false);
  assert.ok(await locks.runIfFree("r", { period: "1", untilSuccess: true }, (it) => it.release()));
  assert.equal(await run({ period: "1", untilSuccess: true }), true);
  assert.equal(await run({ period: "1", untilSuccess: true }), false);
});

test("the fake's at-least time refuses runs and tries, but no waiter", async () => {
  const locks = new FakeClient();
  assert.equal(await locks.runIfFree("r", JOB, nothing), true);
  assert.deepEqual(locks.held, []);
  advanceClock(HOUR - 1000);
  assert.equal(await locks.runIfFree("r", JOB, forbidden), false);
  await assert.rejects(locks.acquire("r"), { code: "held" });
  await locks.request("r", { waitMs: 1 }, nothing);
  advanceClock(2000);
  assert.equal(await locks.runIfFree("r", JOB, (guard) => guard.release()), true);
  assert.equal(await locks.runIfFree("r", JOB, nothing), true);
});

test("the fake counts an aborted call as no run", async () => {
  const locks = new FakeClient();
  const cancel = new AbortController();
  const job = locks.runIfFree("r", { ...JOB, signal: cancel.signal }, forbidden);
  cancel.abort();
  await assert.rejects(job, { name: "AbortError" });
  assert.equal(await locks.runIfFree("r", JOB, nothing), true);
});
