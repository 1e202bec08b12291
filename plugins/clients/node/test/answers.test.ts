// Which answers the client believes.

import assert from "node:assert/strict";
import { test } from "node:test";
import { shedPauseMs } from "../src/http/acquisition.js";
import { Client, NotAcquired } from "../src/index.js";
import { answer, type Call, HOUR, MockNode, problem } from "./mock-node.js";

const JOB = { atLeastMs: 0, ttlMs: HOUR };
const grantWith = (fields: object) => (call: Call) => call.reply(200, { ...call.usual, ...fields });

const RETRIED = {
  "a gateway's 429": answer(429, { code: "held" }),
  "an HTML 500": answer(500, "<h1>Oops</h1>"),
  "the answer to another request": answer(409, problem("held"), {
    "Leasehold-Correlation-Id": "x",
  }),
  "a grant of another lock": grantWith({ resource: "other" }),
  "a grant to another client": grantWith({ client_id: "other" }),
  "a grant in another mode": grantWith({ mode: "shared" }),
  "an oversized answer": grantWith({ padding: "x".repeat(5_000_000) }),
  no_leader: answer(503, problem("no_leader")),
};
for (const [name, rule] of Object.entries(RETRIED)) {
  test(`${name} is retried on a new connection`, async (t) => {
    const node = await MockNode.start(t);
    node.next("acquire-lock", rule);
    assert.ok(await new Client({ servers: node.url }).runIfFree("r", JOB, () => {}));
    const releases = node.seen("release-lock").map((call) => call.body);
    assert.deepEqual(releases, [{ resource: "r", token: 2 }]);
    assert.ok(node.calls[0]!.request.socket !== node.calls[1]!.request.socket);
  });
}

const LASTING = {
  "a health check's 200": answer(200, { status: "ok" }),
  "a 200 of null": answer(200, "null"),
  "a token in quotes": grantWith({ token: "7" }),
  "a token that a number cannot hold": grantWith({ token: 2 ** 53 }),
  "a gateway's 409": answer(409, { code: "held" }),
  "a refusal with malformed holders": answer(409, problem("held", { holders: [null] })),
};
for (const [name, rule] of Object.entries(LASTING)) {
  test(`${name} fails the call once every server has given it`, async (t) => {
    const nodes = [await MockNode.start(t), await MockNode.start(t)];
    for (const node of nodes) node.next("acquire-lock", rule);
    const client = new Client({ servers: nodes.map((node) => node.url) });
    const job = client.runIfFree("r", JOB, () => {});
    await assert.rejects(job, { name: "Unavailable", message: /is not from Leasehold/ });
    await client.close();
    for (const node of nodes) assert.equal(node.seen("acquire-lock").length, 1);
  });
}

test("only held and wait_timeout mean that a lock is not free", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  const runRefused = (code: string) => {
    node.next("acquire-lock", answer(409, problem(code)));
    return client.runIfFree("r", JOB, () => {});
  };
  assert.equal(await runRefused("held"), false);
  assert.equal(await runRefused("wait_timeout"), false);
  await assert.rejects(runRefused("conflict"), { code: "conflict" });
});

test("only the advice for a full queue is capped", () => {
  for (const [reason, retry_after_ms, pauseMs] of [
    ["queue_full", 700, 700],
    ["queue_full", HOUR, 5000],
    ["policy", HOUR, HOUR],
  ] as const) {
    assert.equal(shedPauseMs(new NotAcquired("shed", { reason, retry_after_ms })), pauseMs);
  }
});

test("a shed wait has a last try at its end", async (t) => {
  const node = await MockNode.start(t);
  node.next("acquire-lock", answer(429, problem("shed", { retry_after_ms: HOUR })));
  await new Client({ servers: node.url }).request("r", { waitMs: 4000 }, () => {});
  assert.equal(node.seen("acquire-lock").length, 2);
});

for (const doubts of [0, 1]) {
  test(`a refused proxy login after ${doubts} doubtful attempts has as many clean-ups`, async (t) => {
    const node = await MockNode.start(t);
    node.next("acquire-lock", answer(doubts ? 502 : 407, ""), answer(407, ""));
    node.next("withdraw", answer(403, problem("forbidden")));
    const warnings: string[] = [];
    const logger = { debug() {}, info() {}, warn: (line: string) => warnings.push(line) };
    const client = new Client({ servers: node.url, proxy: node.url, logger });
    await assert.rejects(client.acquire("r"), /the proxy refuses the login/);
    await client.close();
    assert.equal(node.seen("withdraw").length, doubts);
    assert.equal(warnings.filter((line) => line.includes('"r"')).length, doubts);
  });
}

test("a refused TTL is named by the option behind it", async (t) => {
  const node = await MockNode.start(t);
  const client = new Client({ servers: node.url });
  const refusal = problem("invalid_request", { field: "ttl_ms", allowed: "500 to 86400000" });
  const cases = [
    [{ atLeastMs: 0, ttlMs: 100 }, "ttlMs is 100"],
    [{ atLeastMs: 1000, ttlMs: Infinity }, "ttlMs is Infinity"],
  ] as const;
  for (const [options, given] of cases) {
    node.next("acquire-lock", answer(400, refusal));
    const message = `${given}, but the service allows a TTL of 500 to 86400000 ms`;
    await assert.rejects(
      client.runIfFree("r", options, () => {}),
      { name: "RangeError", message },
    );
    assert.equal(typeof node.calls.at(-1)!.body.ttl_ms, "number");
  }
});

test("an error has the service's code and its advice on when to retry", async (t) => {
  const node = await MockNode.start(t);
  node.next("acquire-lock", answer(403, problem("policy_denied", { retry_after_ms: 7 })));
  const denied = { name: "Denied", code: "policy_denied", retryAfterMs: 7 };
  await assert.rejects(new Client({ servers: node.url }).acquire("r"), denied);
});
